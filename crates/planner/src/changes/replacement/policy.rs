//! Automatically replaces a member that has been down for longer than `service.replace_after`.

use std::time::Duration;

use etcd_launch::SlotName;

use super::{cancel, has_begun, request_during_pass, validate};
use crate::health::history;
use crate::model::Model;
use crate::model::state::{ReplaceCause, ReplaceOptions, Slot};
use crate::model::time::Timestamp;
use crate::quorum_guard::priority::Priority;
use crate::reconcile::draft::Draft;

/// Requests the replacement of a member whose downtime exceeds `service.replace_after`: one member
/// at a time, and only while the other members have a quorum.
pub(crate) fn replace_failed_member(draft: &mut Draft<'_>) {
    cancel_for_recovered_members(draft);
    // Wait only for another repair. The replacement of a serving member itself waits until all
    // voters are healthy, so waiting for it would deadlock.
    let is_repair = |(pod, slot): (SlotName, &Slot)| {
        slot.is_to_be_replaced() && Priority::for_pod(draft, pod) == Priority::Repair
    };
    if draft.state.slots().iter().any(is_repair) {
        return;
    }
    for pod in draft.slot_names() {
        if !history::counts_for_replacement(draft.model, pod) {
            continue;
        }
        let (slot, options) = (draft.slot(pod), ReplaceOptions::default());
        if !slot.is_deployed() {
            continue;
        }
        match due_at(draft.model, slot) {
            Some(due) if draft.now() < due => draft.wake_at(due),
            Some(_)
                if validate(draft.model, pod, options, ReplaceCause::Policy).is_ok() =>
            {
                return request_during_pass(draft, pod, options, ReplaceCause::Policy);
            }
            _ => {}
        }
    }
}

/// Cancels an automatic replacement that has not begun if its member is up again. This can happen
/// because a request may wait a long time for an agent.
fn cancel_for_recovered_members(draft: &mut Draft<'_>) {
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

/// Returns when a down member's downtime reaches `service.replace_after`.
///
/// Returns `None` if the member is not down, the option is not set, or the downtime is not being
/// counted because no other source confirms it or the scheduler sees no majority.
#[must_use]
pub fn due_at(model: &Model, slot: &Slot) -> Option<Timestamp> {
    slot.down_since()?;
    let replace_after = Duration::from_millis(model.target.replace_after_ms?);
    model
        .history(slot.name())
        .counted_downtime
        .reaches(replace_after)
}
