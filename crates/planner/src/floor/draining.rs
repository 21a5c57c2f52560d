//! Takes a member out of load balancers before its removal, or early so that its stop need not wait for that.
//!
//! An executor that misses the message drains when it is told to stop, and one that is not stopped after all ends the
//! drain by itself.

use etcd_launch::{DRAIN_EXPIRES_AFTER, DRAIN_TIME, SlotName};

use crate::health::member_list::SETTLED_AFTER;
use crate::health::quorum;
use crate::model::effect::Effect;
use crate::turn::draft::Draft;

/// Drains the member that stops next during the last seconds of settling, once for each task.
pub(crate) fn begin_early(draft: &mut Draft<'_>, pod: SlotName) {
    let (model, now) = (draft.model, draft.now());
    let voters = quorum::voters(&draft.state);
    if voters.len() < 3 || !voters.iter().all(|voter| model.status(*voter).is_serving()) {
        return;
    }
    let answering = voters
        .iter()
        .filter_map(|voter| model.seen(*voter).answering_since());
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
    } else if model.seen(pod).drained.is_none() {
        drain(draft, pod);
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
