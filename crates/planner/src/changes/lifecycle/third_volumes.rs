//! Lets the volumes of a pod take turns in its two seats, while [`newest_data`] compares them.
//!
//! An old volume may not have been given back yet when the record is lost. Nothing but its data tells it
//! from the others, and only an executor in a seat can read that. In the end, the seats have the two
//! volumes with the newest data.

use std::cmp::Reverse;

use etcd_launch::PodIndex;

use super::{adoption, newest_data};
use crate::floor::stopping;
use crate::model::adoption::PlaceFound;
use crate::model::record::{AbandonedPlacement, Fate, Holds, Record, Seat, StopCause};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// How much a volume needs a seat, the weakest claim first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    NoData,
    Read {
        is_chosen: bool,
        started_ms: u64,
    },
    NotRead,
    /// The chosen cluster waits no longer for a volume whose host may be lost.
    Overdue {
        started_ms: u64,
    },
}

fn claim(draft: &Draft<'_>, holds: Option<Holds>) -> Claim {
    let Some(Holds {
        cluster_id,
        started_ms,
        ..
    }) = holds
    else {
        return Claim::NotRead;
    };
    let is_chosen =
        Some(cluster_id) == super::transition::selected_cluster(&draft.record);
    let is_late = |since| draft.now().since(since) >= newest_data::ALL_WITHIN;
    match is_chosen && draft.record.adopted.is_some_and(is_late) {
        true => Claim::Overdue { started_ms },
        false => Claim::Read {
            is_chosen,
            started_ms,
        },
    }
}

/// A volume that waits for a seat.
pub(super) fn without_seat(place: PlaceFound, now: Timestamp) -> AbandonedPlacement {
    let holds = place.placement.notes.holds;
    let mut third = adoption::left_over(place, now);
    third.fate = Fate::KeepForOperator;
    third.placement.notes.holds = holds;
    third
}

/// The volumes that wait for a seat. Once a quorum has named the members, there are none.
pub(super) fn all(record: &Record) -> impl Iterator<Item = &AbandonedPlacement> {
    let places = record.abandoned.iter();
    places.filter(|it| it.fate == Fate::KeepForOperator && record.is_cluster_unknown())
}

/// Gives each pod's weakest seat to a volume with a better claim. Returns the seats where that is
/// under way.
pub(super) fn take_turns(draft: &mut Draft<'_>) -> Vec<PodIndex> {
    let mut thirds: Vec<(Claim, AbandonedPlacement)> = all(&draft.record)
        .map(|it| (claim(draft, it.placement.notes.holds), it.clone()))
        .collect();
    thirds.sort_by_key(|(claim, it)| (it.pod, Reverse(*claim)));
    thirds.dedup_by_key(|(_, it)| it.pod);
    let mut making_way = Vec::new();
    for (claim, third) in thirds {
        let seats = [third.pod.leaving(), third.pod].into_iter();
        let known = seats.filter_map(|it| Some((claim_of_seat(draft, it)?, it)));
        let Some((_, index)) = known.min().filter(|(own, _)| *own < claim) else {
            continue;
        };
        let holds = newest_data::found(draft, index);
        draft.seat_mut(index).note(|place| place.holds = holds);
        // A task on a lost agent is killed if the agent returns, since no seat has it then.
        match draft.has_task_to_stop(index) || draft.accept_in_flight(index) {
            true => stopping::stop_at_once(draft, index, StopCause::Pause),
            false => trade(draft, index, third),
        }
        making_way.push(index);
    }
    making_way
}

/// `None` if the seat cannot be had, since its etcd may run.
fn claim_of_seat(draft: &Draft<'_>, index: PodIndex) -> Option<Claim> {
    let seat = draft.record.seats.get(index)?;
    if !newest_data::is_compared(seat) || seat.running().is_some_and(|it| !it.paused) {
        return None;
    }
    Some(match newest_data::may_have_data(&draft.record, seat) {
        true => claim(draft, newest_data::found(draft, index)),
        false => Claim::NoData,
    })
}

fn trade(draft: &mut Draft<'_>, index: PodIndex, third: AbandonedPlacement) {
    let (model, now, pod) = (draft.model, draft.now(), third.pod);
    // Offers are not searched for a volume without a seat, so what they have shown gets old.
    draft.see_volume(index, None);
    draft.wants_declined_offers = true;
    draft.record.abandoned.retain(|it| *it != third);
    let placement = third.placement;
    let target = (&model.target_id, &model.target);
    let new = adoption::unknown_seat(PlaceFound { pod, placement }, None, target, now);
    let seat = draft.seat_mut(index);
    let new = Seat {
        pod,
        duty: seat.duty.clone(),
        wish: seat.wish.clone(),
        generation: seat.generation.next(),
        ..new
    };
    let old = std::mem::replace(seat, new);
    let leave = match newest_data::may_have_data(&draft.record, &old) {
        true => without_seat,
        false => adoption::left_over,
    };
    let left = old
        .placement
        .map(|placement| leave(PlaceFound { pod, placement }, now));
    draft.record.abandoned.extend(left);
}
