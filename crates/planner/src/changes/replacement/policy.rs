//! `service.replace_after`.

use etcd_launch::PodIndex;

use std::time::Duration;

use super::{cancel, has_begun, request_now, validate};
use crate::floor::priority::Priority;
use crate::health::history;
use crate::model::Model;
use crate::model::record::{HowToReplace, ReplaceCause, Seat};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Requests one replacement at a time, and only while the other members have a quorum.
pub(crate) fn replace_failed_member(draft: &mut Draft<'_>) {
    keep_returned_members(draft);
    // The replacement of a serving member waits for all voters, so a repair must not wait for it.
    let is_repair = |(pod, seat): (PodIndex, &Seat)| {
        seat.is_to_be_replaced() && Priority::of(draft, pod) == Priority::Repair
    };
    if draft.record.seats.iter().any(is_repair) {
        return;
    }
    for pod in draft.seat_names() {
        if !history::counts_for_replacement(draft.model, pod) {
            continue;
        }
        let (seat, how) = (draft.seat(pod), HowToReplace::default());
        match due_at(draft.model, seat).filter(|_| seat.deployed) {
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
    for pod in draft.seat_names() {
        let seat = draft.seat(pod);
        let is_pending = seat.duty.cause() == Some(ReplaceCause::Policy)
            && !pod.is_leaving()
            && !has_begun(seat);
        if is_pending && seat.votes() && draft.model.finding(pod).is_up() {
            cancel(&mut draft.record, pod);
        }
    }
}

/// When `service.replace_after` ends for a member that is down. `None` while its downtime does not count, because it
/// has no witness or the scheduler sees no majority.
#[must_use]
pub fn due_at(model: &Model, seat: &Seat) -> Option<Timestamp> {
    seat.down_since?;
    let after = Duration::from_millis(model.target.replace_after_ms?);
    model.history(seat.name()).counted_downtime.reaches(after)
}
