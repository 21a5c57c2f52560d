//! Replacement in which the old member leaves first: it is stopped and marked as lost.
//! `members/joining.rs` then removes it from the cluster, and adds its successor.

use etcd_launch::SlotName;

use super::{give_up, is_up, obstacle};
use crate::health::{member_list, quorum, quorum_loss};
use crate::members::giving_up;
use crate::model::state::{
    LossCause, Membership, ReplaceInput, ReplaceMethod, Slot, StopCause,
};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::{StopWouldCostQuorum, WaitingReason};

pub(super) fn advance(draft: &mut Draft<'_>, pod: SlotName, strategy: ReplaceMethod) {
    let (slot, is_up, obstacle) =
        (draft.slot(pod), is_up(draft, pod), obstacle(draft, pod));
    // If a healthy member has to wait, its strategy is chosen again: the resources offered for the
    // successor may be gone by then, and a member that is down may need to be replaced first.
    let should_reconsider =
        is_up && (strategy == ReplaceMethod::LeaveFirst || obstacle.is_some());
    let unsettled = if slot.membership().is_learner()
        && !member_list::is_proven_learner(draft, pod)
    {
        Some(Cause::LearnerUnconfirmed { pod })
    } else if is_up && strategy == ReplaceMethod::JoinFirst {
        // `update_slots` starts a join-first replacement, by adding the successor's slot.
        Some(Cause::SuccessorJoinsElsewhere)
    } else if is_up {
        member_list::unsettled(draft)
    } else {
        None
    };
    let reason =
        obstacle.or(unsettled.map(|why| WaitingReason::MembershipUnsettled { why }));
    let reason = match reason {
        Some(reason) if !has_begun(slot) => reason,
        _ => return retire(draft, pod, strategy),
    };
    draft.poll(pod, reason);
    if should_reconsider {
        draft
            .slot_mut(pod)
            .apply_replacement(ReplaceInput::Reconsider);
    }
}

/// Whether the slot's task has been asked to stop for a replacement.
pub(crate) fn has_begun(slot: &Slot) -> bool {
    let launch = slot.launch();
    launch.is_some_and(|launch| launch.stop_asked == Some(StopCause::Replace))
}

/// Stops the old member's task, and then marks the member as lost so that it is removed. A task
/// that cannot be stopped is not waited for, because the cluster ignores a member once it is
/// removed.
pub(super) fn retire(draft: &mut Draft<'_>, pod: SlotName, strategy: ReplaceMethod) {
    let (slot, is_hung) = (draft.slot(pod), stopping::does_not_stop(draft, pod));
    let quorum_risk = if slot.membership().has_vote() {
        draft.count_without(pod).allows_stop().err()
    } else {
        None
    };
    if quorum::voters(&draft.state) == [pod] {
        if slot.is_to_be_replaced() && !pod.is_leaving() {
            give_up(draft, pod, "it has become the only voter");
        }
        let quorum_risk = StopWouldCostQuorum {
            healthy_without: 0,
            voters: 1,
        };
        draft.wait(pod, quorum_risk.into());
    } else if draft.has_task_to_stop(pod) && !is_hung {
        // Do not stop a crashing member while there is no quorum to remove it. It would only be
        // launched again, and its executor would never get to report damaged data.
        let crashes = stopping::runs_no_etcd(draft.model, &draft.state, pod);
        match quorum_risk {
            Some(quorum_risk) if crashes && !slot.is_stop_requested() => {
                draft.wait(pod, quorum_risk.into())
            }
            _ => stopping::stop(draft, pod, StopCause::Replace),
        }
    } else if slot.runs() && strategy == ReplaceMethod::InPlace && !is_hung {
        // The volume cannot be reused until the old task has ended. Choose the strategy again,
        // since another agent may be suitable.
        let hostname = slot.hostname();
        draft.wait(pod, WaitingReason::NoAgentLeft { hostname });
        draft
            .slot_mut(pod)
            .apply_replacement(ReplaceInput::Reconsider);
    } else if let Some(quorum_risk) = quorum_risk {
        draft.wait(pod, quorum_risk.into());
    } else {
        abandon_member(draft, pod, strategy == ReplaceMethod::InPlace, is_hung);
    }
}

/// Marks the member as lost, and gives up its reservation unless it is replaced in place.
fn abandon_member(
    draft: &mut Draft<'_>,
    pod: SlotName,
    is_in_place: bool,
    is_hung: bool,
) {
    let (now, why) = (draft.now(), reason(draft.slot(pod)));
    if !is_in_place {
        giving_up::abandon_placement(draft, pod, &why.to_string());
        if let Some(old) = draft.state.slots_mut().get_mut(pod.leaving()) {
            old.apply_replacement(ReplaceInput::RestartSearch(now));
        }
    }
    let slot = draft.slot_mut(pod);
    // In a replacement in place, keep the launch of a hung task, so that the successor waits until
    // the old etcd has exited.
    if !(is_hung && is_in_place) {
        slot.forget_launch();
    }
    slot.clear_failures();
    if is_in_place && slot.replacement().request().is_some() {
        giving_up::lose_member_revocably(draft, pod, why);
    } else {
        giving_up::lose_member(draft, pod, why);
    }
    draft
        .slot_mut(pod)
        .apply_replacement(ReplaceInput::MemberLeft);
}

/// Returns why the member is replaced, in the form that operators see.
pub(super) fn reason(slot: &Slot) -> LossCause {
    let cause = slot.replacement().cause();
    cause.map_or_else(|| "its data is rebuilt".into(), LossCause::Replaced)
}

/// Reinstates a voter that was marked as lost for a replacement in place, if the other members lose
/// their quorum before etcd has removed that voter.
pub(crate) fn roll_back_without_quorum(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        if let Membership::Lost {
            may_return: Some(_),
            member_id,
            ..
        } = draft.slot(pod).membership()
            && !draft.state.is_restoring()
            && draft.slot(pod).placement().is_some()
            && quorum_loss::outage(draft.model).is_some()
            && member_list::unconfirmed(draft).is_none_or(|list| {
                list.iter().any(|member| member.member_id == *member_id)
            })
        {
            draft.slot_mut(pod).reinstate_member();
            if draft.state.volume_fault(pod).is_none() {
                let why = "the other members lost their quorum meanwhile. Try again";
                draft
                    .slot_mut(pod)
                    .apply_replacement(ReplaceInput::GiveUp(why.to_owned()));
            }
        }
    }
}
