//! Takes a member out of load balancers before its removal, or early so that its stop need not wait for that.
//!
//! An executor that misses the message drains when it is told to stop, and one that is not stopped after all ends the
//! drain by itself.

use etcd_launch::{DRAIN_EXPIRES_AFTER, DRAIN_TIME, SlotName};

use crate::health::member_list::SETTLED_AFTER;
use crate::health::quorum;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// Drains the member that stops next during the last seconds of settling.
pub(crate) fn begin_while_settling(draft: &mut Draft<'_>, pod: SlotName) {
    let (model, now) = (draft.model, draft.now());
    let answering = quorum::voters(&draft.state)
        .into_iter()
        .filter_map(|voter| model.seen(voter).answering_since());
    let Some(newest) = answering
        .max()
        .filter(|since| now.since(*since) < SETTLED_AFTER)
    else {
        return;
    };
    draft.wake_at(newest.plus(SETTLED_AFTER));
    // By then, load balancers have the previous member again.
    let begin = newest.plus(SETTLED_AFTER.saturating_sub(DRAIN_TIME));
    if now < begin {
        draft.wake_at(begin);
    } else {
        begin_early(draft, pod);
    }
}

/// Drains the member that stops next, once for each task, if a majority of the voters stays in the load balancers.
pub(crate) fn begin_early(draft: &mut Draft<'_>, pod: SlotName) {
    let voters = quorum::voters(&draft.state);
    let all_serve = voters.iter().all(|voter| draft.status(*voter).is_serving());
    if all_serve && draft.model.seen(pod).drained.is_none() && leaves_majority(draft, pod)
    {
        drain(draft, pod);
    }
}

/// When load balancers have a member again that was drained and has not stopped. `None` if they have it now.
pub(crate) fn returns_at(model: &Model, pod: SlotName) -> Option<Timestamp> {
    let returns_at = model
        .seen(pod)
        .drained?
        .plus(DRAIN_EXPIRES_AFTER + DRAIN_TIME);
    (returns_at > model.clock).then_some(returns_at)
}

fn leaves_majority(draft: &Draft<'_>, pod: SlotName) -> bool {
    let voters = quorum::voters(&draft.state);
    let backends = voters.iter().filter(|&&voter| {
        voter != pod
            && draft.status(voter).is_serving()
            && returns_at(draft.model, voter).is_none()
    });
    backends.count() >= quorum::majority(voters.len())
}

/// Lets a serving member wait while the drain of another one would leave the load balancers without a majority of the
/// voters. That happens if the next member changes after its early drain. Returns whether the member waits.
pub(crate) fn wait_for_others(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let is_backend =
        draft.status(pod).is_serving() && returns_at(draft.model, pod).is_none();
    if !is_backend || leaves_majority(draft, pod) {
        return false;
    }
    for other in quorum::voters(&draft.state) {
        if let Some(time) = returns_at(draft.model, other) {
            let why = Cause::NotInLoadBalancers { other };
            draft.wait(pod, WaitingReason::WaitingForOthers { why });
            draft.wake_at(time);
            return true;
        }
    }
    false
}

/// Ends the drain of a member that load balancers need for a majority, because another voter has failed since. The
/// quorum guard does not let it stop then.
pub(crate) fn end_if_needed(draft: &mut Draft<'_>) {
    let voters = quorum::voters(&draft.state);
    if voters.iter().all(|voter| draft.status(*voter).is_serving()) {
        return;
    }
    for pod in voters {
        let is_needed = returns_at(draft.model, pod).is_some()
            && draft.status(pod).is_serving()
            && !draft.slot(pod).is_told_to_stop()
            && !leaves_majority(draft, pod);
        if is_needed && let Some(launch) = draft.model.running(pod) {
            draft.effects.push(Effect::EndDrain {
                pod,
                agent_id: launch.agent_id.clone(),
                executor_id: launch.executor_id.clone(),
            });
        }
    }
}

/// Drains a member, unless that is done and has not expired. Returns whether it needs more time.
pub(crate) fn drain(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let drained = draft.model.seen(pod).drained;
    let is_due =
        drained.is_none_or(|since| draft.now().since(since) >= DRAIN_EXPIRES_AFTER);
    let Some(launch) = draft.model.running(pod).filter(|_| is_due) else {
        return is_in_progress(draft, pod);
    };
    draft.effects.push(Effect::Drain {
        pod,
        agent_id: launch.agent_id.clone(),
        executor_id: launch.executor_id.clone(),
    });
    draft.wake_in(DRAIN_TIME);
    true
}

/// Whether an early drain needs more time. The executor of a drained member stops it at once.
pub(super) fn is_in_progress(draft: &mut Draft<'_>, pod: SlotName) -> bool {
    let end = draft
        .model
        .seen(pod)
        .drained
        .map(|since| since.plus(DRAIN_TIME));
    end.filter(|end| *end > draft.now())
        .inspect(|end| draft.wake_at(*end))
        .is_some()
}
