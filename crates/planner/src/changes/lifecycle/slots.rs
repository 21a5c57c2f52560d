//! Moves volumes between member slots and the retained ones, when an adoption or a reseed has chosen another one.

use etcd_launch::{MemberId, SlotName, TlsStage};

use super::adoption;
use crate::model::Model;
use crate::model::offer::ReservationId;
use crate::model::state::{Departure, PersistedState, PlacementStage, Volume};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;
use crate::waiting::Cause;

fn take_retained(state: &mut PersistedState, id: &ReservationId) -> Option<Volume> {
    let mut volume = state.take_left_volumes(|volume| volume.id() == id).pop()?;
    volume.placement_mut().stage = PlacementStage::Confirmed;
    Some(volume)
}

/// Gives a retained volume a free slot of its pod, if there is one, and lets its member start there.
pub(super) fn assign_adopted(
    draft: &mut Draft<'_>,
    pod: SlotName,
    volume: &ReservationId,
) {
    let is_free = draft.slot(pod).placement().is_none();
    if !is_free && draft.state.slots().has(pod.leaving()) {
        return;
    }
    let Some(former) = take_retained(&mut draft.state, volume) else {
        return;
    };
    let (model, now) = (draft.model, draft.now());

    let mut slot =
        adoption::unknown_slot(former, None, (&model.target_id, &model.target), now);
    // TLS may have been switched since the adoption, and it has to reach the peer that is furthest behind.
    let launch_configs = draft.state.launch_configs_in_use();
    let behind = match model.target.tls {
        TlsStage::Off => launch_configs.max_by_key(|launch_config| launch_config.tls),
        _ => launch_configs.min_by_key(|launch_config| launch_config.tls),
    };
    if let Some(launch_config) = behind {
        slot.set_launch_config(Some(launch_config.clone()));
    }
    let holds = model.inventory.member_on(volume).map(|(_, holds)| holds);
    slot.note(|notes| notes.holds = holds);
    // The reports of the slot's former tasks must not count for this one.
    slot = slot.with_generation(draft.slot(pod).generation().next());
    if !is_free {
        slot = slot.into_predecessor(now);
    }
    let name = if is_free { pod } else { pod.leaving() };
    draft.state.slots_mut().insert(pod.pod(), slot);
    complete_peer_url(draft, name);
    draft.wants_declined_offers = true;
}

/// Takes the volume out of a slot that has no task to stop. The pod's own slot stays, as that of a lost member.
pub(super) fn retain_adopted(draft: &mut Draft<'_>, slot: SlotName) {
    let now = draft.now();
    empty_slot(&mut draft.state, slot, now);
    draft.wants_declined_offers = true;
}

pub(super) fn empty_slot(state: &mut PersistedState, name: SlotName, now: Timestamp) {
    let Some(slot) = state.slots_mut().remove(name) else {
        return;
    };
    if let Some(volume) = slot.volume().cloned() {
        adoption::retain(state, volume, now);
    }
    if !name.is_leaving() {
        let empty = adoption::slot_without_volume(slot.generation().next());
        state.slots_mut().insert(name.pod(), empty);
    }
}

/// A member that was found on an unreachable agent gets its peer URL once the agent's address is known.
pub(super) fn complete_peer_url(draft: &mut Draft<'_>, slot: SlotName) {
    let member = draft.slot(slot).membership().enrolled();
    if member.is_some_and(|member| member.member_id == MemberId(0))
        && let Some(url) = draft.peer_url(slot)
    {
        draft.slot_mut(slot).observe_peer_url(url);
    }
}

/// Gives a pod the retained volume that a reseed begins with. The volume that it had is retained instead.
pub(super) fn assign_source(model: &mut Model, pod: SlotName, volume: &ReservationId) {
    let (state, now) = (&mut model.state, model.clock);
    let ids = state.ids_of(pod);
    if !state.slots().has(pod) {
        return;
    }
    let Some(source) = take_retained(state, volume) else {
        return;
    };
    let Some(slot) = state.slots_mut().get_mut(pod) else {
        return;
    };

    if let Some(launch) = slot.forget_launch().filter(|launch| launch.end.is_none()) {
        let strays = &mut model.observed.stray_tasks;
        strays.insert(launch.task_id, launch.agent_id);
    }
    slot.lose_member(Cause::PlaceGone);
    let has_had_member = slot.notes().was_used;
    let superseded = slot.superseded().iter().copied().chain(ids).collect();
    let left = slot.reassign(source);

    if let Some(volume) = left {
        let why = Cause::ReseedChoseOtherVolume.to_string();
        let volume = state.leave_volume(
            volume,
            Departure::new(now, &why, superseded, has_had_member),
        );
        if has_had_member {
            volume.mark_unread();
        }
    }
}
