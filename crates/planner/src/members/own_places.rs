//! Finds out from offers whether pods still have their places.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::members::giving_up;
use crate::model::observed::{OfferStream, VolumeSeen};
use crate::model::offer::Offer;
use crate::model::state::{
    Membership, PersistedState, PlacementStage, RestoreSource, Slot,
};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// A requested reservation counts as refused if two offers lack it and this time has
/// passed.
const REQUEST_IS_LOST_AFTER: Duration = Duration::from_secs(10);

/// A volume counts as gone if its agent's offers have lacked it for this long. While an
/// executor ends, its volume is missing from offers for some seconds. Treating that as a
/// loss would cost a member.
const VOLUME_IS_GONE_AFTER: Duration = Duration::from_secs(60);

/// So many offers must show the same before it counts as a fact.
const OFFERS_THAT_PROVE: u32 = 2;

/// If an agent has made no offer for this long, the pod leaves its empty place there. No
/// data is lost, and the agent may never return.
const SILENT_AGENT_IS_LEFT_AFTER: Duration = Duration::from_secs(60);

/// Compares offers with the recorded places. Confirms what offers show, and finally gives
/// up what they never show.
pub(crate) fn look_for_own_places(draft: &mut Draft<'_>) {
    let names = draft.slot_names();
    for offer in draft.untaken_offers() {
        note_unknown_reservations(draft, offer);
        for index in &names {
            let placement = draft.slot(*index).placement();
            if placement.is_some_and(|placement| placement.would_be_in(offer)) {
                look_for_volume(draft, offer, *index);
            }
        }
    }
    for index in names {
        if let Some(why) = why_place_is_gone(draft, index) {
            giving_up::placement_vanished(draft, index, &why);
        }
    }
}

/// Why the pod has lost its place, if it has.
fn why_place_is_gone(draft: &Draft<'_>, index: SlotName) -> Option<String> {
    let slot = draft.slot(index);
    let placement = slot.placement()?;
    let now = draft.now();
    let idle = !draft.accept_in_flight(index) && !slot.runs();
    let (patience, why) = match placement.stage {
        PlacementStage::Requested(_) => {
            if let Some(why) = &draft.model.seen(index).failed_operation
                && idle
            {
                return Some(why.clone());
            }
            (REQUEST_IS_LOST_AFTER, Cause::ReservationNotGranted)
        }
        PlacementStage::Confirmed => (VOLUME_IS_GONE_AFTER, Cause::VolumeNotOffered),
        PlacementStage::GivenUp => return None,
    };
    let seen = draft.volume_seen(index);
    let gone = seen.is_some_and(|seen| {
        !seen.present
            && seen.offers >= OFFERS_THAT_PROVE
            && now.since(seen.since) >= patience
    });
    if gone {
        return Some(why.into());
    }
    let never_used = slot.launch().is_none()
        && (*slot.membership() == Membership::Absent && may_be_left(&draft.state)
            || restores_backup(&draft.state, slot));
    let OfferStream::Flowing { begun, .. } = draft.model.session()?.offers else {
        return None;
    };
    let requested = match placement.stage {
        PlacementStage::Requested(at) => at,
        PlacementStage::Confirmed | PlacementStage::GivenUp => Timestamp::default(),
    };
    let heard = begun
        .max(requested)
        .max(seen.map_or(begun, |seen| seen.newest));
    let silent = idle && never_used && now.since(heard) >= SILENT_AGENT_IS_LEFT_AFTER;
    silent.then(|| Cause::AgentSilent.into())
}

/// Whether places of pods without a member have no data that a restore may need.
fn may_be_left(state: &PersistedState) -> bool {
    state.cluster().is_formed() || state.restore().is_none()
}

/// Whether the pod is to begin with a backup, which it can do on any agent.
fn restores_backup(state: &PersistedState, slot: &Slot) -> bool {
    let source = state.restore_source();
    let is_new =
        matches!(slot.membership(), Membership::InitialMember(it) if !it.launched);
    is_new && matches!(source, Some(RestoreSource::Backup { .. }))
}

fn look_for_volume(draft: &mut Draft<'_>, offer: &Offer, index: SlotName) {
    // A running task uses the volume, so offers say nothing about it.
    let volume = draft.state.reservation_of(index);
    let reader = volume.and_then(|volume| draft.model.inventory.readers.get(volume));
    let in_use = draft.accept_in_flight(index)
        || draft.slot(index).runs()
        || reader.is_some_and(|reader| reader.task.is_some());
    let now = draft.now();
    let Some(placement) = draft.slot_mut(index).placement_mut() else {
        return;
    };
    let present = placement.is_in(offer);
    if present {
        let agent_id = placement.agent_id.clone();
        placement.stage = PlacementStage::Confirmed;
        draft.state.avoided_mut().remove(&agent_id);
    } else if in_use {
        return;
    }
    let seen = draft.volume_seen(index);
    let seen = match seen.filter(|seen| seen.present == present) {
        // An offer that was counted before proves nothing new.
        Some(seen) if seen.newest >= offer.received => seen,
        Some(seen) if seen.offers > 0 => VolumeSeen {
            offers: seen.offers.saturating_add(1),
            newest: offer.received,
            ..seen
        },
        _ => VolumeSeen {
            present,
            since: now,
            offers: 1,
            newest: offer.received,
        },
    };
    draft.see_volume(index, Some(seen));
}

/// Reports reservations that have the service's labels and are missing in the state.
/// They may hold the only copy of data, so the scheduler does not touch them.
fn note_unknown_reservations(draft: &mut Draft<'_>, offer: &Offer) {
    for (id, reserved) in &offer.reserved {
        if !draft.state.has_reservation(id) {
            let whose = reserved
                .pod
                .map_or("no pod".to_owned(), |pod| pod.to_string());
            draft
                .unknown_reservations
                .insert(format!("{id} on {} for {whose}", offer.hostname));
        }
    }
}
