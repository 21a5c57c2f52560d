//! Drains a member from load balancers before it is removed, or ahead of a planned stop so that the
//! stop is not delayed by the drain.
//!
//! An executor that misses the drain message drains when it is asked to stop. An executor whose
//! member is not stopped after all ends the drain by itself.

use etcd_launch::{DRAIN_EXPIRES_AFTER, DRAIN_TIME, SlotName};

use crate::health::member_list::SETTLED_AFTER;
use crate::health::quorum;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// Drains the member that stops next during the last seconds of the wait for the previously
/// restarted member to settle.
pub(crate) fn begin_while_settling(draft: &mut Draft<'_>, pod: SlotName) {
    let (model, now) = (draft.model, draft.now());
    let settling_starts = quorum::voters(&draft.state)
        .into_iter()
        .filter_map(|voter| quorum::settling_since(model, voter));
    let Some(last_settling_start) = settling_starts
        .max()
        .filter(|since| now.since(*since) < SETTLED_AFTER)
    else {
        return;
    };
    draft.wake_at(last_settling_start.plus(SETTLED_AFTER));
    // By this time, the previously restarted member is back in the load balancers.
    let begin = last_settling_start.plus(SETTLED_AFTER.saturating_sub(DRAIN_TIME));
    if now < begin {
        draft.wake_at(begin);
    } else {
        begin_early(draft, pod);
    }
}

/// Drains the member that stops next ahead of its stop, at most once per task. Does nothing unless
/// all voters serve and a majority of them stays in the load balancers.
pub(crate) fn begin_early(draft: &mut Draft<'_>, pod: SlotName) {
    let voters = quorum::voters(&draft.state);
    let all_serve = voters.iter().all(|voter| draft.status(*voter).is_serving());
    if all_serve
        && draft.model.seen(pod).drain_requested_at.is_none()
        && leaves_majority_in_load_balancers(draft, pod)
    {
        drain(draft, pod);
    }
}

/// Returns when a member that was drained but not stopped will be back in the load balancers, or
/// `None` if it is in them now.
pub(crate) fn back_in_load_balancers_at(
    model: &Model,
    pod: SlotName,
) -> Option<Timestamp> {
    let returns_at = model
        .seen(pod)
        .drain_requested_at?
        .plus(DRAIN_EXPIRES_AFTER + DRAIN_TIME);
    (returns_at > model.clock).then_some(returns_at)
}

fn leaves_majority_in_load_balancers(draft: &Draft<'_>, pod: SlotName) -> bool {
    let voters = quorum::voters(&draft.state);
    let backends = voters.iter().filter(|&&voter| {
        voter != pod
            && draft.status(voter).is_serving()
            && back_in_load_balancers_at(draft.model, voter).is_none()
    });
    backends.count() >= quorum::majority(voters.len())
}

/// Makes a serving member wait if draining it would leave the load balancers without a majority of
/// the voters, because another member is still drained. That happens if the restart order changes
/// after an early drain. Returns whether the member has to wait.
pub(crate) fn wait_for_drained_members(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let is_backend = draft.status(pod).is_serving()
        && back_in_load_balancers_at(draft.model, pod).is_none();
    if !is_backend || leaves_majority_in_load_balancers(draft, pod) {
        return false;
    }
    for other in quorum::voters(&draft.state) {
        if let Some(time) = back_in_load_balancers_at(draft.model, other) {
            let why = Cause::NotInLoadBalancers { other };
            draft.wait(pod, WaitingReason::WaitingForOthers { why });
            draft.wake_at(time);
            return true;
        }
    }
    false
}

/// Ends a member's drain if another voter has failed since, and the load balancers need the drained
/// member for a majority. The quorum guard would not let that member stop anyway.
pub(crate) fn end_if_needed(draft: &mut Draft<'_>) {
    let voters = quorum::voters(&draft.state);
    if voters.iter().all(|voter| draft.status(*voter).is_serving()) {
        return;
    }
    for pod in voters {
        let is_needed = draft.status(pod).is_serving()
            && !leaves_majority_in_load_balancers(draft, pod);
        if is_needed {
            end(draft, pod);
        }
    }
}

/// Returns a member to the load balancers, if it is drained and has not been told to stop.
pub(crate) fn end(draft: &mut Draft<'_>, pod: SlotName) {
    let Some(launch) = draft.model.running(pod) else {
        return;
    };
    let effect = Effect::EndDrain {
        pod,
        agent_id: launch.agent_id.clone(),
        executor_id: launch.executor_id.clone(),
    };
    let is_drained = back_in_load_balancers_at(draft.model, pod).is_some();
    if is_drained
        && !draft.slot(pod).is_stop_requested()
        && !draft.effects.contains(&effect)
    {
        draft.effects.push(effect);
    }
}

/// Drains a member from the load balancers, unless an earlier drain is still in effect. Returns
/// whether the drain needs more time.
pub(crate) fn drain(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let drained_at = draft.model.seen(pod).drain_requested_at;
    let is_due =
        drained_at.is_none_or(|since| draft.now().since(since) >= DRAIN_EXPIRES_AFTER);
    let launch = match draft.model.running(pod) {
        Some(launch) if is_due => launch,
        _ => return is_in_progress(draft, pod),
    };
    draft.effects.push(Effect::Drain {
        pod,
        agent_id: launch.agent_id.clone(),
        executor_id: launch.executor_id.clone(),
    });
    draft.wake_in(DRAIN_TIME);
    true
}

/// Whether an early drain needs more time. The stop has to wait for it, because the executor of an
/// already drained member stops etcd without delay.
pub(super) fn is_in_progress(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let end = draft
        .model
        .seen(pod)
        .drain_requested_at
        .map(|since| since.plus(DRAIN_TIME));
    match end {
        Some(end) if end > draft.now() => {
            draft.wake_at(end);
            true
        }
        _ => false,
    }
}
