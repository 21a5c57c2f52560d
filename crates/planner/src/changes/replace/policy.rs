//! Replaces members that have been down for long, without an operator's request.

use std::time::Duration;

use etcd_launch::PodIndex;

use super::{Condition, ask, condition, judge};
use crate::health::defragmenting;
use crate::health::planned;
use crate::health::serving::{self, Serving};
use crate::model::Model;
use crate::model::record::{HowToReplace, ReplaceCause, Seat};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Requests the replacement of a member that has been down for longer than the target
/// allows. Replaces one member at a time, and only while the others have quorum.
pub(crate) fn replace_what_is_down_for_long(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        note_how_long_it_is_down(draft, index);
    }
    let pods = draft.seat_names();
    if pods
        .iter()
        .any(|index| draft.seat(*index).is_to_be_replaced() || index.is_leaving())
    {
        return;
    }
    for index in pods {
        let seat = draft.seat(index);
        let Some(due) = due_at(draft.model, seat).filter(|_| seat.deployed) else {
            continue;
        };
        let how = HowToReplace::default();
        if draft.now() < due {
            draft.wake_at(due);
        } else if judge(draft.model, index, how).is_ok() {
            ask(draft, index, how, ReplaceCause::Policy);
            return;
        }
    }
}

/// When `service.replace_after` ends for a member that is down. Only downtime that this scheduler has measured counts.
#[must_use]
pub fn due_at(model: &Model, seat: &Seat) -> Option<Timestamp> {
    let after = Duration::from_millis(model.target.replace_after_ms?);
    Some(model.measured_since(seat.down_since?).plus(after))
}

fn note_how_long_it_is_down(draft: &mut Draft<'_>, index: PodIndex) {
    let seat = draft.seat(index);
    let is_told_to_stop = seat.wish.restart_asked || seat.is_told_to_stop();
    // A pod that an operator stops does not count as down. On a lost agent it does, since
    // the task cannot be told to stop.
    let is_wanted_so =
        seat.wish.paused.is_some() || is_told_to_stop && draft.is_reachable(index);
    let now = draft.now();
    let is_maintained =
        defragmenting::busy(draft.model, &draft.record, now) == Some(index);
    // The scheduler may be the one that is cut off.
    let is_served = matches!(serving::of_member(draft.model, index), Serving::Seen(_));
    let counts = (seat.deployed || draft.record.cluster.is_formed())
        && seat.votes()
        && !is_wanted_so
        && !is_maintained
        && !is_served;
    match condition(draft, index) {
        Condition::Down if counts && planned::was_never_sent(seat) => {}
        Condition::Down if counts => {
            draft.seat_mut(index).down_since.get_or_insert(now);
        }
        Condition::Unknown if counts => {}
        Condition::Down | Condition::Unknown | Condition::Healthy => {
            draft.seat_mut(index).down_since = None;
        }
    }
}
