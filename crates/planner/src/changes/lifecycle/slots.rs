//! Moves volumes between member slots and the list of retained volumes, when an adoption or a
//! reseed chooses another volume for a pod.

use etcd_launch::{MemberId, SlotName, TlsStage};

use super::adoption;
use crate::model::Model;
use crate::model::offer::ReservationId;
use crate::model::state::{Departure, PersistedState, PlacementStage, Volume};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

fn take_retained(state: &mut PersistedState, id: &ReservationId) -> Option<Volume> {
    let mut volume = state.take_left_volumes(|volume| volume.id() == id).pop()?;
    volume.placement_mut().stage = PlacementStage::Confirmed;
    Some(volume)
}

/// Assigns a retained volume to a free slot of its pod, if there is one, so that the volume's
/// member can start.
pub(super) fn assign_retained_volume(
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

    let mut slot = adoption::slot_for_unknown_member(
        former,
        None,
        (&model.target_id, &model.target),
        now,
    );
    // TLS may have been switched on or off since the adoption. Use the launch configuration that is
    // furthest behind in that switch, so that this member can reach all peers.
    let launch_configs = draft.state.launch_configs_in_use();
    let lagging_config = match model.target.tls {
        TlsStage::Off => launch_configs.max_by_key(|launch_config| launch_config.tls),
        _ => launch_configs.min_by_key(|launch_config| launch_config.tls),
    };
    if let Some(launch_config) = lagging_config {
        slot.set_launch_config(Some(launch_config.clone()));
    }
    let holds = model.inventory.member_on(volume).map(|(_, holds)| holds);
    slot.update_reservation_flags(|notes| notes.holds = holds);
    // Use a new generation, so that reports from the slot's former tasks do not count for the next
    // task.
    slot = slot.with_generation(draft.slot(pod).generation().next());
    if !is_free {
        slot = slot.into_predecessor(now);
    }
    let name = if is_free { pod } else { pod.leaving() };
    draft.state.slots_mut().insert(pod.pod(), slot);
    complete_peer_url(draft, name);
    draft.wants_declined_offers = true;
}

/// Moves the volume of a slot to the retained volumes. The slot must have no task to stop. A pod's
/// main slot remains, as the slot of a lost member.
pub(super) fn retain_slot_volume(draft: &mut Draft<'_>, slot: SlotName) {
    let now = draft.now();
    empty_slot(&mut draft.state, slot, now);
    draft.wants_declined_offers = true;
}

/// Like [`retain_slot_volume`], but changes only the persisted state, and requests no offers.
pub(super) fn empty_slot(state: &mut PersistedState, name: SlotName, now: Timestamp) {
    let Some(slot) = state.slots_mut().remove(name) else {
        return;
    };
    if let Some(volume) = slot.volume().cloned() {
        adoption::retain_volume(state, volume, now);
    }
    if !name.is_leaving() {
        let empty = adoption::slot_without_volume(slot.generation().next());
        state.slots_mut().insert(name.pod(), empty);
    }
}

/// Sets the peer URL of a member that was adopted on an unreachable agent, once the agent's address
/// is known.
pub(super) fn complete_peer_url(draft: &mut Draft<'_>, slot: SlotName) {
    let member = draft.slot(slot).membership().enrolled();
    if member.is_some_and(|member| member.member_id == MemberId(0))
        && let Some(url) = draft.peer_url(slot)
    {
        draft.slot_mut(slot).observe_peer_url(url);
    }
}

/// Assigns to a pod the retained volume that a reseed starts from. The pod's previous volume is
/// retained instead.
pub(super) fn assign_reseed_source(
    model: &mut Model,
    pod: SlotName,
    volume: &ReservationId,
) {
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
    slot.mark_member_lost(Cause::ReservationGone);
    let has_had_member = slot.reservation_flags().was_used;
    let superseded = slot.superseded().iter().copied().chain(ids).collect();
    let previous_volume = slot.reassign_volume(source);

    if let Some(volume) = previous_volume {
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
