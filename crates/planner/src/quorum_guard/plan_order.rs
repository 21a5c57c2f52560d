//! What keeps a pod waiting although it could continue: the order of its plan, and
//! operators' pauses.
//!
//! Only new work waits: finding a place, founding, adding a member, restarting a running
//! member, and in the recovery plan launching again. Work that has begun is finished.

use etcd_launch::SlotName;

use crate::model::overrides::{Approval, PhaseName, PlanName, PlanPart};
use crate::model::state::{EndKind, PersistedState};
use crate::model::target::Target;
use crate::waiting::WaitingReason;

/// The plan that the pod belongs to now: recovery once its deployment is complete.
pub(crate) fn plan_of(state: &PersistedState, index: SlotName) -> PlanName {
    if is_deployed(state, index) {
        PlanName::Recovery
    } else {
        PlanName::Deploy
    }
}

/// Whether the pod's step of the deploy plan is complete: the pod was a healthy voter, or
/// an operator forced the step to complete.
pub(crate) fn is_deployed(state: &PersistedState, index: SlotName) -> bool {
    state
        .slots()
        .get(index)
        .is_some_and(|slot| slot.is_deployed())
        || state.overrides().is_forced(PlanName::Deploy, index)
}

/// Why no new work begins for a pod.
pub(crate) fn obstacle(
    state: &PersistedState,
    target: &Target,
    index: SlotName,
) -> Option<WaitingReason> {
    obstacle_to_repair(state, index).or_else(|| order(state, target, index))
}

/// The same for a repair, which does not wait for the order of pods.
pub(crate) fn obstacle_to_repair(
    state: &PersistedState,
    index: SlotName,
) -> Option<WaitingReason> {
    let plan = plan_of(state, index);
    let interruption = state.overrides().interruption_over(plan, index);
    interruption.map(WaitingReason::from)
}

/// The same for a launch. A first deployment, a join or a requested restart that has
/// begun continues even while plans are paused.
pub(crate) fn obstacle_to_launch(
    state: &PersistedState,
    index: SlotName,
) -> Option<WaitingReason> {
    let slot = state.slots().get(index)?;
    let recovers = plan_of(state, index) == PlanName::Recovery && slot.votes();
    let ended_by_itself = slot.last_end().is_some_and(|it| it.kind != EndKind::Asked);
    if recovers && ended_by_itself {
        obstacle_to_repair(state, index)
    } else {
        None
    }
}

/// Whether the canary of the deploy plan waits for an operator's approval.
pub(crate) fn awaits_approval(state: &PersistedState, target: &Target) -> bool {
    let mut pods = (0..target.members).map(SlotName::of);
    let first_is_up = pods
        .next()
        .is_some_and(|first| lets_others_begin(state, first));
    let rest_is_up = pods.all(|index| lets_others_begin(state, index));
    target.deploy_strategy.has_canary()
        && match state.overrides().approved {
            Approval::Nothing => !first_is_up || !rest_is_up,
            Approval::First => first_is_up && !rest_is_up,
            Approval::All => false,
        }
}

/// Whether later pods may continue. A running voter with a requested restart must not
/// hold them back: of two voters neither can stop before a third has joined.
fn lets_others_begin(state: &PersistedState, index: SlotName) -> bool {
    let slot = state.slots().get(index);
    let is_to_be_restarted =
        slot.is_some_and(|slot| slot.restart().is_some() && slot.votes());
    is_to_be_restarted || is_deployed(state, index)
}

/// Why a pod waits for the order of the deploy plan.
fn order(
    state: &PersistedState,
    target: &Target,
    index: SlotName,
) -> Option<WaitingReason> {
    if plan_of(state, index) != PlanName::Deploy {
        return None;
    }
    let strategy = target.deploy_strategy;
    let approval = || WaitingReason::AwaitsApproval {
        part: PlanPart::phase(PlanName::Deploy, PhaseName::agents()),
    };
    let earlier = (0..index.pod().0)
        .map(SlotName::of)
        .find(|earlier| !lets_others_begin(state, *earlier));
    let is_first = index == SlotName::of(0);
    if strategy.has_canary() {
        match state.overrides().approved {
            Approval::Nothing => return Some(approval()),
            Approval::First if !is_first && earlier != Some(SlotName::of(0)) => {
                return Some(approval());
            }
            Approval::First | Approval::All => {}
        }
    }
    let waits_for = if strategy.is_serial() {
        earlier
    } else if strategy.has_canary() {
        // Only the canary comes first. The other pods have no order.
        earlier.filter(|earlier| *earlier == SlotName::of(0))
    } else {
        None
    };
    waits_for.map(|pod| WaitingReason::EarlierStep { pod })
}
