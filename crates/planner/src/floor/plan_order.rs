//! What keeps a pod waiting although it could continue: the order of its plan, and
//! operators' pauses.
//!
//! Only new work waits: finding a place, founding, adding a member, restarting a running
//! member, and in the recovery plan launching again. Work that has begun is finished.

use etcd_launch::PodIndex;

use crate::model::overrides::{Approval, Interruption, PhaseName, PlanName, PlanPart};
use crate::model::record::{EndKind, Record};
use crate::model::target::Target;
use crate::words::WaitingReason;

/// The plan that the pod belongs to now: recovery once its deployment is complete.
pub(crate) fn plan_of(record: &Record, index: PodIndex) -> PlanName {
    if is_deployed(record, index) {
        PlanName::Recovery
    } else {
        PlanName::Deploy
    }
}

/// Whether the pod's step of the deploy plan is complete: the pod was a healthy voter, or
/// an operator forced the step to complete.
pub(crate) fn is_deployed(record: &Record, index: PodIndex) -> bool {
    record.seats.get(index).is_some_and(|seat| seat.deployed)
        || record.overrides.is_forced(PlanName::Deploy, index)
}

/// Why no new work begins for a pod.
pub(crate) fn obstacle(
    record: &Record,
    target: &Target,
    index: PodIndex,
) -> Option<WaitingReason> {
    interruption(record, index)
        .map(WaitingReason::from)
        .or_else(|| order(record, target, index))
}

/// The same for a repair, which does not wait for the order of pods.
pub(crate) fn obstacle_to_repair(
    record: &Record,
    index: PodIndex,
) -> Option<WaitingReason> {
    interruption(record, index).map(WaitingReason::from)
}

/// The same for a launch. A first deployment, a join or a requested restart that has
/// begun continues even while plans are paused.
pub(crate) fn obstacle_to_launch(
    record: &Record,
    index: PodIndex,
) -> Option<WaitingReason> {
    let seat = record.seats.get(index)?;
    let recovers = plan_of(record, index) == PlanName::Recovery && seat.votes();
    let ended_by_itself = seat.last_end().is_some_and(|it| it.kind != EndKind::Asked);
    if recovers && ended_by_itself {
        obstacle_to_repair(record, index)
    } else {
        None
    }
}

/// Whether the canary of the deploy plan waits for an operator's approval.
pub(crate) fn awaits_approval(record: &Record, target: &Target) -> bool {
    let mut pods = (0..target.members).map(PodIndex);
    let first_is_up = pods
        .next()
        .is_some_and(|first| lets_others_begin(record, first));
    let rest_is_up = pods.all(|index| lets_others_begin(record, index));
    target.deploy_strategy.has_canary()
        && match record.overrides.approved {
            Approval::Nothing => !first_is_up || !rest_is_up,
            Approval::First => first_is_up && !rest_is_up,
            Approval::All => false,
        }
}

/// Whether later pods may continue. A running voter with a requested restart must not
/// hold them back: of two voters neither can stop before a third has joined.
fn lets_others_begin(record: &Record, index: PodIndex) -> bool {
    let seat = record.seats.get(index);
    let is_to_be_restarted =
        seat.is_some_and(|seat| seat.wish.restart_asked && seat.votes());
    is_to_be_restarted || is_deployed(record, index)
}

fn interruption(record: &Record, index: PodIndex) -> Option<&Interruption> {
    let plan = plan_of(record, index);
    record.overrides.interruption_over(plan, index)
}

/// Why a pod waits for the order of the deploy plan.
fn order(record: &Record, target: &Target, index: PodIndex) -> Option<WaitingReason> {
    if plan_of(record, index) != PlanName::Deploy {
        return None;
    }
    let strategy = target.deploy_strategy;
    let approval = || WaitingReason::AwaitsApproval {
        part: PlanPart::phase(PlanName::Deploy, PhaseName::agents()),
    };
    let earlier = (0..index.0)
        .map(PodIndex)
        .find(|earlier| !lets_others_begin(record, *earlier));
    let is_first = index == PodIndex(0);
    if strategy.has_canary() {
        match record.overrides.approved {
            Approval::Nothing => return Some(approval()),
            Approval::First if !is_first && earlier != Some(PodIndex(0)) => {
                return Some(approval());
            }
            Approval::First | Approval::All => {}
        }
    }
    let waits_for = if strategy.is_serial() {
        earlier
    } else if strategy.has_canary() {
        // Only the canary comes first. The other pods have no order.
        earlier.filter(|earlier| *earlier == PodIndex(0))
    } else {
        None
    };
    waits_for.map(|pod| WaitingReason::EarlierStep { pod })
}
