//! `service.replace_after`.

use std::time::Duration;

use etcd_launch::SlotName;

use super::{cancel, has_begun, request_now, validate};
use crate::floor::priority::Priority;
use crate::health::history;
use crate::model::Model;
use crate::model::state::{ReplaceCause, ReplaceOptions, Slot};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Requests one replacement at a time, and only while the other members have a quorum.
pub(crate) fn replace_failed_member(draft: &mut Draft<'_>) {
    keep_returned_members(draft);
    // The replacement of a serving member waits for all voters, so a repair must not wait for it.
    let is_repair = |(pod, slot): (SlotName, &Slot)| {
        slot.is_to_be_replaced() && Priority::of(draft, pod) == Priority::Repair
    };
    if draft.state.slots().iter().any(is_repair) {
        return;
    }
    for pod in draft.slot_names() {
        if !history::counts_for_replacement(draft.model, pod) {
            continue;
        }
        let (slot, how) = (draft.slot(pod), ReplaceOptions::default());
        match due_at(draft.model, slot).filter(|_| slot.is_deployed()) {
            Some(due) if draft.now() < due => draft.wake_at(due),
            Some(_) if validate(draft.model, pod, how, ReplaceCause::Policy).is_ok() => {
                return request_now(draft, pod, how, ReplaceCause::Policy);
            }
            _ => {}
        }
    }
}

/// A request may wait long for an agent. If its member serves again meanwhile, the reason for it is gone.
fn keep_returned_members(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        let is_pending = slot.replacement().cause() == Some(ReplaceCause::Policy)
            && !pod.is_leaving()
            && !has_begun(slot);
        if is_pending && slot.votes() && draft.model.finding(pod).is_up() {
            cancel(&mut draft.state, pod);
        }
    }
}

/// When `service.replace_after` ends for a member that is down. `None` while its downtime does not count, because it
/// has no witness or the scheduler sees no majority.
#[must_use]
pub fn due_at(model: &Model, slot: &Slot) -> Option<Timestamp> {
    slot.down_since()?;
    let after = Duration::from_millis(model.target.replace_after_ms?);
    model.history(slot.name()).counted_downtime.reaches(after)
}
