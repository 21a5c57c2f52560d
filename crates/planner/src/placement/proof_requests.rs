//! Finds the deletions of volumes and data copies that only await proof that their backup still
//! exists, and requests a listing of the backup store as that proof.

use std::collections::BTreeMap;
use std::time::Duration;

use super::release_guard::{self, Backups, ReleaseBlocker, Subject, Voters};
use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::backup_proof::ProofRequest;
use crate::model::offer::{Offer, ReservationId};
use crate::model::state::{DataCopy, Owner, Volume};

/// How long a proof request stays open after the last offer of its volume. The request has to
/// outlast the gap between two offers, because offers are declined until the proof arrives. This is
/// longer than the interval between two REVIVE calls.
const MAX_OFFER_GAP: Duration = Duration::from_secs(150);

/// Creates, renews and drops the requests for backup proofs after a planner pass.
pub(crate) fn update_requests(model: &mut Model) {
    // If Mesos offers a volume again, the volume was not destroyed after all.
    let offered = model
        .state
        .left_volumes()
        .iter()
        .filter(|volume| is_offered(model, volume));
    for id in offered.map(Volume::id).cloned().collect::<Vec<_>>() {
        model.inventory.destroyed_volumes.remove(&id);
    }
    model.inventory.known_backups.requests = current_requests(model);
}

fn current_requests(model: &Model) -> BTreeMap<(ReservationId, String), ProofRequest> {
    let mut requests = BTreeMap::new();
    for volume in model.state.volumes() {
        for copy in &volume.contents().copies {
            let Some(backup) = copy.backup_id() else {
                continue;
            };
            let key = (volume.id().clone(), backup.clone());
            let earlier = model.inventory.known_backups.requests.get(&key).copied();
            if let Some(request) = request_for_copy(model, volume, copy, earlier) {
                requests.insert(key, request);
            }
        }
    }
    requests
}

fn request_for_copy(
    model: &Model,
    volume: &Volume,
    copy: &DataCopy,
    earlier_request: Option<ProofRequest>,
) -> Option<ProofRequest> {
    let now = model.clock;
    let (subject, is_offered_or_reported) = match volume.owner() {
        Owner::Slot => (
            Subject::Copy(volume, copy),
            is_reported(model, volume, copy),
        ),
        _ => (Subject::Volume(volume), is_offered(model, volume)),
    };
    // Assume a quorum here, because a lost quorum may return at any moment. The release guard
    // checks the real quorum at the time of the deletion.
    let voters = Voters::of(&model.state, true);
    let permit =
        release_guard::permit(subject, &Backups::from_model(model, now), &voters);
    if !matches!(
        permit,
        Ok(_) | Err(ReleaseBlocker::Unproved | ReleaseBlocker::SlowStore)
    ) {
        return None;
    }
    if is_offered_or_reported {
        let since = earlier_request.map_or(now, |request| request.since);
        return Some(ProofRequest {
            since,
            renewed_at: now,
        });
    }

    let earlier_request = earlier_request?;
    let expects_offer = volume.is_unowned()
        && now.since(earlier_request.renewed_at) < MAX_OFFER_GAP
        && !model.inventory.destroyed_volumes.contains(volume.id())
        && !quorum_loss::is_agent_lost(model, &volume.placement().agent_id);
    expects_offer.then_some(earlier_request)
}

/// Whether a current offer contains the volume itself, and not only its reservation.
pub(super) fn is_offered(model: &Model, volume: &Volume) -> bool {
    let has_volume = |offer: &Offer| {
        let reserved = offer.reserved.get(volume.id());
        reserved.is_some_and(|reserved| {
            reserved.volumes.contains_key(&volume.placement().volume_id)
        })
    };
    model.observed.offers.values().any(has_volume)
}

/// Whether the executor on a slot's volume has reported `copy` to this scheduler, and can be asked
/// to delete it.
pub(crate) fn is_reported(model: &Model, volume: &Volume, copy: &DataCopy) -> bool {
    let Some(pod) = model.state.slot_with_reservation(volume.id()) else {
        return false;
    };
    let Some((_, report)) = &model.seen(pod).volume_report else {
        return false;
    };
    let launch = model.state.slots()[pod].running();
    launch.is_some_and(|launch| !launch.paused)
        && !model.is_unreachable(pod)
        && model.state.is_current_executor(pod, report.generation)
        && report
            .kept
            .iter()
            .flatten()
            .any(|kept| copy.found == Some(*kept))
}
