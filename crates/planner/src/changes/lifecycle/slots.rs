//! Moves volumes between member slots and the retained ones, when an adoption or a reseed has chosen another one.

use etcd_launch::{MemberId, PodIndex, SupersededIdentity, TlsStage};

use super::adoption;
use crate::model::Model;
use crate::model::adoption::PlaceFound;
use crate::model::offer::ReservationId;
use crate::model::record::{
    AbandonedPlacement, Membership, Placement, PlacementStage, Record, Seat,
};
use crate::model::time::Timestamp;
use crate::places::release_guard;
use crate::turn::draft::Draft;
use crate::words::Cause;

fn take_retained(
    record: &mut Record,
    volume: &ReservationId,
) -> Option<AbandonedPlacement> {
    let is_it = |former: &AbandonedPlacement| former.placement.reservation_id == *volume;
    let position = record.abandoned.iter().position(is_it)?;
    let mut former = record.abandoned.remove(position);
    former.placement.stage = PlacementStage::Confirmed;
    Some(former)
}

/// Gives a retained volume a free slot of its pod, if there is one, and lets its member start there.
pub(super) fn seat_adopted(draft: &mut Draft<'_>, pod: PodIndex, volume: &ReservationId) {
    let is_free = draft.seat(pod).placement.is_none();
    if !is_free && draft.record.seats.has(pod.leaving()) {
        return;
    }
    let Some(former) = take_retained(&mut draft.record, volume) else {
        return;
    };
    let (model, now) = (draft.model, draft.now());
    let place = PlaceFound {
        pod,
        placement: former.placement,
    };
    let mut seat =
        adoption::unknown_seat(place, None, (&model.target_id, &model.target), now);
    // TLS may have been switched since the adoption, and it has to reach the peer that is furthest behind.
    let recipes = draft.record.recipes_in_use();
    let behind = match model.target.tls {
        TlsStage::Off => recipes.max_by_key(|recipe| recipe.tls),
        _ => recipes.min_by_key(|recipe| recipe.tls),
    };
    if let Some(recipe) = behind {
        seat.wish.recipe = Some(recipe.clone());
    }
    let reader = model.inventory.readers.get(volume);
    let holds = reader
        .and_then(|reader| reader.in_place)
        .map(|(_, holds)| holds);
    seat.note(|notes| notes.holds = holds);
    // The reports of the slot's former tasks must not count for this one.
    seat.generation = draft.seat(pod).generation.next();
    if !is_free {
        seat = seat.into_predecessor(now);
    }
    let slot = if is_free { pod } else { pod.leaving() };
    draft.record.seats.insert(pod, seat);
    complete_peer_url(draft, slot);
    draft.wants_declined_offers = true;
}

/// Takes the volume out of a slot that has no task to stop. The pod's own slot stays, as that of a lost member.
pub(super) fn retain_adopted(draft: &mut Draft<'_>, slot: PodIndex) {
    let now = draft.now();
    empty_slot(&mut draft.record, slot, now);
    draft.wants_declined_offers = true;
}

/// Retains a volume on which a paused executor has found only data that is set aside. It is no member's, and a reader
/// reports the rest.
pub(super) fn retain_memberless(model: &mut Model, slot: PodIndex) {
    if let Some(launch) = model.running(slot).cloned() {
        model
            .observed
            .stray_tasks
            .insert(launch.task_id, launch.agent_id);
    }
    empty_slot(&mut model.record, slot, model.clock);
}

fn empty_slot(record: &mut Record, slot: PodIndex, now: Timestamp) {
    let Some(seat) = record.seats.remove(slot) else {
        return;
    };
    if let Some(placement) = seat.placement {
        let place = PlaceFound {
            pod: seat.pod,
            placement,
        };
        adoption::retain(record, place, now);
    }
    if !slot.is_leaving() {
        let empty = Seat {
            generation: seat.generation.next(),
            ..adoption::seat_without_volume()
        };
        record.seats.insert(slot, empty);
    }
}

/// A member that was found on an unreachable agent gets its peer URL once the agent's address is known.
pub(super) fn complete_peer_url(draft: &mut Draft<'_>, slot: PodIndex) {
    let url = draft.peer_url(slot);
    if let Some((member, url)) = draft.seat_mut(slot).membership.enrolled_mut().zip(url)
        && member.member_id == MemberId(0)
    {
        member.peer_url = url;
    }
}

/// Gives a pod the retained volume that a reseed begins with. The volume that it had is retained instead.
pub(super) fn seat_source(model: &mut Model, pod: PodIndex, volume: &ReservationId) {
    let (record, now) = (&mut model.record, model.clock);
    let ids = record.ids_of(pod);
    if !record.seats.has(pod) {
        return;
    }
    let Some(source) = take_retained(record, volume) else {
        return;
    };
    let Some(seat) = record.seats.get_mut(pod) else {
        return;
    };

    if let Some(launch) = seat.launch.take().filter(|launch| launch.end.is_none()) {
        let strays = &mut model.observed.stray_tasks;
        strays.insert(launch.task_id, launch.agent_id);
    }
    if let Some(member_id) = seat.membership.member_id() {
        seat.membership = Membership::lost(member_id, Cause::PlaceGone);
    }
    let has_had_member = seat.notes().was_used;
    let superseded = seat.superseded.iter().copied().chain(ids).collect();
    let left: Option<Placement> = seat.placement.replace(source.placement);
    seat.superseded.extend(source.superseded);
    seat.generation = seat.generation.next();
    seat.note(|notes| notes.was_used = true);

    if let Some(placement) = left {
        if has_had_member {
            record.mark_unread(&placement.reservation_id);
        }
        let why = cause!("a reseed has chosen another volume").to_string();
        let fate = release_guard::fate_on_leaving(has_had_member);
        record.abandoned.push(AbandonedPlacement {
            superseded,
            ..AbandonedPlacement::new(pod, placement, now, &why, fate)
        });
    }
}

/// Lets the executor in a slot set aside the data of this member, which is how it finds a reseed's source.
pub(super) fn supersede(record: &mut Record, slot: PodIndex, member: SupersededIdentity) {
    if let Some(seat) = record.seats.get_mut(slot) {
        seat.superseded.insert(member);
    }
}
