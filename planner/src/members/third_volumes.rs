//! Lets the volumes of a pod take turns in its two seats, while [`newest_data`] compares them.
//!
//! An old volume may not have been given back yet when the record is lost. Nothing but its data tells it
//! from the others, and only an executor in a seat can read that. In the end, the seats have the two
//! volumes with the newest data.

use etcd_launch::{ClusterId, PodIndex};

use crate::floor::stopping;
use crate::members::{adoption, newest_data};
use crate::model::adoption::PlaceFound;
use crate::model::record::{AbandonedPlacement, Fate, Holds, Record, Seat, StopCause};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// How much a volume needs a seat.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    NoData,
    Data { is_chosen: bool, started_ms: u64 },
    NotRead,
}

impl Claim {
    fn of(holds: Holds, chosen: Option<ClusterId>) -> Claim {
        Claim::Data {
            is_chosen: Some(holds.cluster_id) == chosen,
            started_ms: holds.started_ms,
        }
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
pub(super) fn take_turns(
    draft: &mut Draft<'_>,
    chosen: Option<ClusterId>,
) -> Vec<PodIndex> {
    let claim = |third: &AbandonedPlacement| {
        let holds = third.placement.notes.holds;
        holds.map_or(Claim::NotRead, |holds| Claim::of(holds, chosen))
    };
    let mut thirds: Vec<AbandonedPlacement> = all(&draft.record).cloned().collect();
    thirds.sort_by_key(|it| (it.pod, std::cmp::Reverse(claim(it))));
    thirds.dedup_by_key(|it| it.pod);
    let mut making_way = Vec::new();
    for third in thirds {
        let seats = [third.pod.leaving(), third.pod].into_iter();
        let known = seats.filter_map(|it| Some((claim_of_seat(draft, it, chosen)?, it)));
        let weakest = known.min().filter(|(own, _)| *own < claim(&third));
        let Some((_, index)) = weakest else {
            continue;
        };
        let holds = newest_data::found(draft, index);
        draft.seat_mut(index).note(|place| place.holds = holds);
        if draft.seat(index).runs() || draft.accept_in_flight(index) {
            stopping::stop_now(draft, index, StopCause::Pause);
        } else {
            trade(draft, index, third);
        }
        making_way.push(index);
    }
    making_way
}

/// `None` if the seat cannot be had: its member may start, or its volume is not read yet.
fn claim_of_seat(
    draft: &Draft<'_>,
    index: PodIndex,
    chosen: Option<ClusterId>,
) -> Option<Claim> {
    let seat = draft.record.seats.get(index)?;
    if !newest_data::is_compared(seat) || seat.runs() && !draft.is_reachable(index) {
        return None;
    }
    match newest_data::may_have_data(seat) {
        true => Some(Claim::of(newest_data::found(draft, index)?, chosen)),
        false => Some(Claim::NoData),
    }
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
        duty: std::mem::take(&mut seat.duty),
        wish: seat.wish.clone(),
        generation: seat.generation.next(),
        ..new
    };
    let old = std::mem::replace(seat, new);
    let leave = match newest_data::may_have_data(&old) {
        true => without_seat,
        false => adoption::left_over,
    };
    let left = old
        .placement
        .map(|placement| leave(PlaceFound { pod, placement }, now));
    draft.record.abandoned.extend(left);
}
