//! Validates requests to replace a member, and to cancel a replacement.

use etcd_launch::SlotName;

use super::strategy::{self, Choice, Refusal};
use super::{facts, preview};
use crate::health::{member_list, quorum};
use crate::model::assessment::Assessment;
use crate::model::offer::Hostname;
use crate::model::overrides::PlanName;
use crate::model::state::{ReplaceCause, ReplaceLocation, ReplaceOptions};
use crate::quorum_guard::{plan_order, stopping};
use crate::waiting::{WaitingReason, WouldLoseQuorum};

/// Why a member cannot be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceRefusal {
    /// No other member has the data.
    #[error(
        "the pod has the only voter, and its data would be lost. The new member has to \
         join first, on another agent that node.placement_constraint allows. Add an agent, or raise node.count"
    )]
    OnlyVoter,
    /// The remaining members would have no quorum.
    #[error(transparent)]
    WouldLoseQuorum(#[from] WouldLoseQuorum),
    /// The initial members' member ids are computed from the places of all initial members, so no place
    /// may change yet.
    #[error("the cluster has not formed yet. See what it waits for in `status`")]
    NotFormed,
    /// An operator works in the pod's container.
    #[error("the pod is paused. Resume it first: `debug pod resume {0}`")]
    Paused(SlotName),
    /// A replacement of this pod has already begun.
    #[error(
        "the pod is being replaced already. To keep the old member: `pod replace {0} --cancel`"
    )]
    BeingReplaced(SlotName),
    /// The same, and it is too late to cancel it.
    #[error("the pod is being replaced already, and the old member is being removed")]
    AlmostReplaced,
    /// Another plan, or a part of a plan, is paused for this pod.
    #[error("{0}")]
    PlanPaused(String),
    /// The placement constraint excludes the member's host, and the new member has no other.
    #[error("{cause}. {}", if *.needs_force {
        "Another agent is allowed only once the old member has left, so use --force to move it"
    } else {
        "To move it, add an agent or correct node.placement_constraint"
    })]
    ExcludedHost {
        /// Which constraint excludes which host.
        cause: String,
        /// Whether only the old member keeps the new one from another agent.
        needs_force: bool,
    },
    /// The agent that `--to` names cannot hold the new member.
    #[error("the new member cannot go to {host}: {why}")]
    UnsuitableHost {
        /// As the operator has named it.
        host: Hostname,
        /// The reason.
        why: String,
    },
    /// A paused recovery plan begins no replacement.
    #[error("the plan recovery is paused. Resume it first: `plan resume recovery`")]
    RecoveryPaused,
    /// The operator asked for another agent, and no other agent is suitable.
    #[error(
        "no other agent is suitable. Add an agent, or leave out --elsewhere to replace \
         the member in place"
    )]
    NowhereElse,
}

/// Why a replacement cannot be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CancelRefusal {
    /// No replacement is under way.
    #[error("the pod is not being replaced")]
    NotReplaced,
    /// The old member is being removed from the cluster.
    #[error("too late: the old member is being removed")]
    TooLate,
}

/// Whether a pod's member may be replaced now, and where. Another agent is checked against the constraints only; offers
/// decide later.
///
/// # Errors
///
/// Why the member cannot be replaced.
pub fn validate(
    model: &Assessment<'_>,
    pod: SlotName,
    how: ReplaceOptions,
    cause: ReplaceCause,
) -> Result<ReplaceLocation, ReplaceRefusal> {
    let state = &model.state;
    let Some(slot) = state.slots().get(pod) else {
        return Ok(how.place);
    };
    if slot.is_to_be_replaced() || state.slots().has(pod.leaving()) {
        return Err(match validate_cancel(model, pod.current()) {
            Ok(()) => ReplaceRefusal::BeingReplaced(pod.current()),
            Err(_) => ReplaceRefusal::AlmostReplaced,
        });
    }
    if !state.cluster().is_formed() {
        return Err(ReplaceRefusal::NotFormed);
    }
    if slot.paused().is_some() {
        return Err(ReplaceRefusal::Paused(pod));
    }
    if let Some(reason) = plan_order::obstacle_to_repair(state, pod) {
        return Err(match &reason {
            WaitingReason::Interrupted { part, .. }
                if part.plan == PlanName::Recovery && part.phase.is_none() =>
            {
                ReplaceRefusal::RecoveryPaused
            }
            _ => ReplaceRefusal::PlanPaused(reason.to_string()),
        });
    }
    let facts = facts::for_new_request(model, pod, how, cause);
    match strategy::choose(facts) {
        Choice::Refuse(Refusal::SoleVoter) => return Err(ReplaceRefusal::OnlyVoter),
        // Its advice, to leave out the flag, would be refused on an excluded host.
        Choice::Refuse(Refusal::NoOtherAgent | Refusal::NoCapacity)
            if !facts.request.is_host_excluded =>
        {
            return Err(ReplaceRefusal::NowhereElse);
        }
        Choice::Refuse(
            Refusal::ExcludedHost | Refusal::NoOtherAgent | Refusal::NoCapacity,
        ) => {
            return Err(ReplaceRefusal::ExcludedHost {
                cause: preview::excluded_host_message(model, state, pod),
                needs_force: can_move_only_by_force(model, pod),
            });
        }
        Choice::Use(_) | Choice::Wait(_) => {}
    }
    if !slot.membership().has_vote() {
        return Ok(how.place);
    }
    stopping::judge(model, pod)?;
    Ok(if facts.may_move() {
        ReplaceLocation::Elsewhere
    } else {
        ReplaceLocation::InPlace
    })
}

/// Whether the old member itself keeps its successor from every other agent, by its zone or its address.
pub(crate) fn can_move_only_by_force(model: &Assessment<'_>, pod: SlotName) -> bool {
    let may_move = |force| {
        let how = ReplaceOptions {
            place: ReplaceLocation::Any,
            force,
        };
        facts::for_new_request(model, pod, how, ReplaceCause::Operator).may_move()
    };
    may_move(true) && !may_move(false)
}

/// Whether the replacement can be cancelled, so that the old member stays.
///
/// # Errors
///
/// Why the replacement cannot be cancelled.
pub fn validate_cancel(
    model: &Assessment<'_>,
    pod: SlotName,
) -> Result<(), CancelRefusal> {
    let slots = model.state.slots();
    let is_in_time = match (slots.get(pod.leaving()), slots.get(pod)) {
        (Some(old), Some(new)) => {
            let others = quorum::count_without(model, &model.state, pod);
            let can_leave =
                others.allows_stop().is_ok() && !member_list::is_changing(model);
            old.votes() && (!new.votes() || can_leave)
        }
        (Some(_), None) => false,
        (None, Some(slot)) if slot.is_to_be_replaced() => {
            !member_list::is_being_removed(model, pod)
        }
        // The old member has left, and the new one is joining.
        (None, Some(slot)) if slot.is_deployed() && !slot.votes() => false,
        (None, _) => return Err(CancelRefusal::NotReplaced),
    };
    is_in_time.then_some(()).ok_or(CancelRefusal::TooLate)
}
