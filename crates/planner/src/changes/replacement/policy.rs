//! `service.replace_after`.

use std::time::Duration;

use super::{request_now, validate};
use crate::model::Model;
use crate::model::record::{HowToReplace, ReplaceCause, Seat};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Requests one replacement at a time, and only while the other members have a quorum.
pub(crate) fn replace_failed_member(draft: &mut Draft<'_>) {
    if draft.record.seats.values().any(Seat::is_to_be_replaced) {
        return;
    }
    for pod in draft.seat_names() {
        let (seat, how) = (draft.seat(pod), HowToReplace::default());
        match due_at(draft.model, seat).filter(|_| seat.deployed) {
            Some(due) if draft.now() < due => draft.wake_at(due),
            Some(_) if validate(draft.model, pod, how).is_ok() => {
                return request_now(draft, pod, how, ReplaceCause::Policy);
            }
            _ => {}
        }
    }
}

/// When `service.replace_after` ends for a member that is down. Only downtime that this scheduler has measured counts.
#[must_use]
pub fn due_at(model: &Model, seat: &Seat) -> Option<Timestamp> {
    let after = Duration::from_millis(model.target.replace_after_ms?);
    Some(model.measured_since(seat.down_since?).plus(after))
}
