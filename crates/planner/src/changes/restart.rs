//! Restarts that an operator asked for: one pod at a time, never at the cost of quorum. A
//! leader hands over the leadership first.

use etcd_launch::PodIndex;

use crate::floor::{plan_order, stopping};
use crate::health::member_status;
use crate::model::Model;
use crate::model::record::{Cluster, Failures, StopCause};
use crate::turn::draft::Draft;
use crate::words::{WaitingReason, WouldLoseQuorum};

/// Whether a pod may be restarted, at once or after other members that the scheduler is
/// working on.
///
/// # Errors
///
/// Which pods must come back first.
pub fn judge(model: &Model, index: PodIndex) -> Result<(), WouldLoseQuorum> {
    // Restarting a member that is already down costs no quorum.
    match member_status::of(model, index).is_serving() {
        true => stopping::judge(model, index),
        false => Ok(()),
    }
}

/// Continues the restart that has begun, or begins the next one.
pub(crate) fn restart_one_pod(draft: &mut Draft<'_>) {
    if matches!(draft.record.cluster, Cluster::Abandoning { .. }) {
        return;
    }
    forget_restarts_of_stopped_pods(draft);
    let asked: Vec<PodIndex> = draft
        .seat_names()
        .into_iter()
        .filter(|index| draft.seat(*index).wish.restart_asked)
        .collect();
    let asked = without_held(draft, asked);
    let mut all = asked.iter().copied();
    let begun = all.find(|index| draft.seat(*index).is_told_to_stop());
    // A healthy member may be unable to stop until one that is down has been restarted.
    // Without a quorum none is healthy, and only one that hangs may stop.
    let rank = |index: &PodIndex| {
        (
            draft.status(*index).is_serving(),
            !stopping::is_unresponsive(draft, *index),
        )
    };
    let Some(chosen) = begun.or_else(|| asked.iter().copied().min_by_key(rank)) else {
        return;
    };
    for index in asked.into_iter().filter(|index| *index != chosen) {
        draft.wait(index, WaitingReason::OneAtATime { busy: chosen });
    }
    stopping::stop(draft, chosen, StopCause::Restart);
}

/// Filters out restarts that wait because their plan is paused. A restart of a deployed
/// pod does not wait for that. The order of the steps does not matter, since restarts are
/// done one by one in any case.
fn without_held(draft: &mut Draft<'_>, asked: Vec<PodIndex>) -> Vec<PodIndex> {
    asked
        .into_iter()
        .filter(|index| {
            let seat = draft.seat(*index);
            if seat.is_told_to_stop() || seat.deployed {
                return true;
            }
            let Some(reason) = plan_order::obstacle_to_repair(&draft.record, *index)
            else {
                return true;
            };
            draft.wait(*index, reason);
            false
        })
        .collect()
}

/// A pod without a running task needs no stop. It is launched again without back-off.
fn forget_restarts_of_stopped_pods(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        let seat = draft.seat_mut(index);
        if seat.wish.restart_asked && !seat.runs() {
            seat.wish.restart_asked = false;
            seat.failures = Failures::default();
        }
    }
}
