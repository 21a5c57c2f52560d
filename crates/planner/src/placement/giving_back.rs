//! Gives back old places that no pod uses any more.
//!
//! If etcd never started on a place, nothing can be lost there, and neither before the
//! cluster is founded. Any other place may have the newest copy of the data, or the only
//! one. It is kept until the pod's present member is a voter, all voters have proved
//! themselves, and no member is joining. Then the voters have every write that was ever
//! confirmed. That can change before the agent offers the place, so the release guard
//! looks at the quorum again then. An offer that shows the place proves that its task has
//! ended.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::SlotName;

use super::proof_requests;
use super::release_guard::{self, Backups, ReleaseBlocker, Subject, Voters};
use crate::health::{member_list, quorum};
use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, OperationId, ReservationId};
use crate::model::retries::{Call, OperationKind};
use crate::model::state::{Lifecycle, Membership, PersistedState, Slot, Volume};
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// A member that barely works gives a good answer now and then. So only one that was healthy in
/// every answer for this long may displace another member, or its data.
pub(crate) const PROVED_AFTER: Duration = Duration::from_secs(10);

/// An old place counts as gone if its agent's offers have lacked it for this long. Before
/// that, its reservation may still be under way, or a task may still be ending there, for
/// example after a lost agent has returned.
const ABSENT_AFTER: Duration = Duration::from_secs(60);

/// If offers have shown only a part of an old place for this long, nothing more is left
/// of it.
const REST_AFTER: Duration = Duration::from_secs(20);

/// How long Mesos must not offer declined resources again while offers are needed only for
/// old places. The filter does not hide those places, since it covers only the resources
/// that were declined.
const REFUSE_FOR: Duration = Duration::from_secs(60);

/// How long Mesos must not offer a volume again while the backup store is listed for it.
const LISTED_AFTER: Duration = Duration::from_secs(1);

/// Releases the volumes that are no longer needed if an offer shows them, and forgets those that are gone.
pub(crate) fn give_back_places(draft: &mut Draft<'_>) {
    if draft.state.left_volumes().is_empty() {
        return;
    }
    let voters = voters(draft);
    end_claims(draft, &voters);
    for volume in draft.state.left_volumes().to_vec() {
        let backups = Backups::from_model(draft.model, draft.now());
        if release_guard::permit(Subject::Reservation(&volume), &backups, &voters).is_ok()
            && !is_being_given_back(draft, volume.id())
            && !draft.model.inventory.has_reader_task(volume.id())
        {
            release_if_offered(draft, &volume, &voters);
        }
    }
}

/// The voters, as the release of a volume needs them.
fn voters(draft: &Draft<'_>) -> Voters {
    Voters::of(&draft.state, has_proved_quorum(draft))
}

/// Ends the claim of each pod that has no more use for a volume. The release guard still decides about its data.
fn end_claims(draft: &mut Draft<'_>, voters: &Voters) {
    let has_never_formed = draft.state.lifecycle() == Lifecycle::Absent;
    let mut kept_for = BTreeSet::new();
    // The newest volume of a pod is last.
    for position in (0..draft.state.left_volumes().len()).rev() {
        let volume = &draft.state.left_volumes()[position];
        if !volume.awaits_replacement() || voters.needs_safety_backup_from(volume) {
            continue;
        }
        let pod = volume.pod().slot();
        let is_unneeded = draft.state.slots().get(pod).is_some_and(Slot::votes)
            || !draft.model.target.wants(pod)
            || kept_for.contains(&pod);
        if !(has_never_formed || is_unneeded && voters_have_all(draft)) {
            kept_for.insert(pod);
            continue;
        }
        let volume = &mut draft.state.left_volumes_mut()[position];
        if let Some(departure) = volume.departure_mut().filter(|_| has_never_formed) {
            // No client has written anything.
            departure.had_voter = false;
        }
        volume.disown(None);
        // While it was kept, its offers were declined.
        draft.wants_declined_offers = true;
    }
}

fn release_if_offered(draft: &mut Draft<'_>, volume: &Volume, voters: &Voters) {
    let (id, placement) = (volume.id(), volume.placement());
    let Some(mut departure) = volume.departure().cloned() else {
        return;
    };
    // An agent's resources may come in several offers, one for each role.
    let mut could_show = draft.untaken_offers();
    could_show.retain(|offer| placement.would_be_in(offer));
    let shown: Vec<(OfferId, RoomSeen)> = could_show
        .iter()
        .filter(|offer| offer.reserved.contains_key(id))
        .filter_map(|offer| Some((offer.id.clone(), RoomSeen::of(offer, placement)?)))
        .collect();
    let mut needs_operator = false;
    if let [(offer_id, seen)] = shown.as_slice() {
        // Without the volume, the rest is complete only if the volume was never created.
        let is_whole = seen.reserved.covers(&placement.amounts());
        departure.absent_since = None;
        departure.partial_since = if is_whole {
            None
        } else {
            departure.partial_since.or(Some(seen.at))
        };
        // An executor and its task end one after the other, and an offer between them shows only a part. If the part
        // does not grow, the rest was given back before.
        let is_rest = departure
            .partial_since
            .is_some_and(|since| seen.at.since(since) >= REST_AFTER);
        let call = Call::Operation(volume.pod().slot(), OperationKind::Release);
        let subject = if seen.has_volume {
            Subject::Volume(volume)
        } else {
            Subject::Reservation(volume)
        };
        let backups = Backups::from_model(draft.model, draft.now());
        match release_guard::permit(subject, &backups, voters) {
            Ok(permit)
                if (is_whole || seen.has_volume && is_rest)
                    && draft.backs_off(call).is_none() =>
            {
                draft
                    .effects
                    .extend(permit.into_effect(offer_id.clone(), seen));
            }
            Ok(_) => {}
            Err(hold) => needs_operator = hold.needs_operator(),
        }
    } else if !shown.is_empty() {
        // The parts are in several offers. Those are declined, and Mesos then offers the parts together.
        departure.absent_since = None;
    } else if let Some(newest) = could_show.iter().map(|offer| offer.received).max() {
        let absent_since = *departure.absent_since.get_or_insert(newest);
        if newest.since(absent_since) >= ABSENT_AFTER {
            draft.state.take_left_volumes(|volume| volume.id() == id);
            return;
        }
    }
    draft.state.change_volume(id, |volume| {
        if let Some(stored) = volume.departure_mut() {
            *stored = departure;
        }
        if needs_operator {
            volume.retain_for_operator();
        }
    });
}

/// Forgets a place after its agent has unreserved everything. If a disk provider is
/// involved, only offers show that both are done.
pub(crate) fn forget_what_was_given_back(state: &mut PersistedState, done: &OperationId) {
    state.take_left_volumes(|place| {
        let disk = place.placement().disk.as_ref();
        let has_provider = disk.is_some_and(|disk| disk.source.provider_id.is_some());
        let is_done = place.placement().unreserve_operation() == *done;
        // If the place was being resized, a part of it may have been in another offer.
        let is_all = !has_provider && place.placement().is_as_recorded();
        place.is_unowned() && is_done && is_all
    });
}

/// Whether offers are needed to give back old places. They are as long as such places
/// exist, since lost agents may return at any time.
pub(crate) fn are_looked_for(draft: &Draft<'_>) -> bool {
    draft
        .state
        .left_volumes()
        .iter()
        .any(|place| place.is_unowned())
}

/// How long declined resources are refused while offers are needed only to give back old
/// places. A part of a place is among the declined resources, and is needed again soon.
pub(crate) fn look_again_after(draft: &Draft<'_>) -> Duration {
    let (left, voters) = (draft.state.left_volumes(), voters(draft));
    let backups = Backups::from_model(draft.model, draft.now());
    let hold =
        |volume| release_guard::permit(Subject::Volume(volume), &backups, &voters).err();
    let mut offered = left
        .iter()
        .filter(|volume| proof_requests::is_offered(draft.model, volume));
    if offered.any(|volume| hold(volume) == Some(ReleaseBlocker::Unproved)) {
        return LISTED_AFTER;
    }
    let is_held = |volume| {
        matches!(
            hold(volume),
            Some(
                ReleaseBlocker::NoQuorum
                    | ReleaseBlocker::SafetyBackup
                    | ReleaseBlocker::BackupUnchecked
                    | ReleaseBlocker::BackupUnconfirmed
                    | ReleaseBlocker::SlowStore
            )
        )
    };
    if left.iter().any(is_held) {
        return PROVED_AFTER;
    }
    match left
        .iter()
        .filter_map(Volume::departure)
        .any(|left| left.partial_since.is_some())
    {
        true => REST_AFTER,
        false => REFUSE_FOR,
    }
}

/// Why old members and their data are still needed: a voter has not proved itself.
pub(crate) fn unproved(draft: &Draft<'_>) -> Option<Cause> {
    let why = member_list::unsettled(draft).or_else(|| member_list::lagging(draft.model));
    why.or_else(|| {
        let mut voters = quorum::voters(&draft.state).into_iter();
        let unproved = voters.find(|voter| !has_proved_itself(draft, *voter))?;
        Some(Cause::NotHealthyLongEnough(unproved))
    })
}

/// Whether a member has been a healthy voter for some time without a break.
pub(crate) fn has_proved_itself(draft: &Draft<'_>, index: SlotName) -> bool {
    let since = draft.model.seen(index).healthy_since();
    draft.status(index).is_serving()
        && since.is_some_and(|since| draft.now().since(since) >= PROVED_AFTER)
}

/// Whether a majority of the voters has served for some time without a break.
fn has_proved_quorum(draft: &Draft<'_>) -> bool {
    let voters = quorum::voters(&draft.state).into_iter();
    let proved = voters.filter(|voter| has_proved_itself(draft, *voter));
    proved.count() >= quorum::majority(quorum::voter_count(&draft.state))
}

/// Whether the voters have every acknowledged write: all have proved themselves, and no member is joining.
fn voters_have_all(draft: &Draft<'_>) -> bool {
    // A pod without a member may be waiting for resources. It needs no old place of
    // another pod.
    let nobody_is_joining = draft
        .state
        .slots()
        .values()
        .all(|slot| slot.votes() || *slot.membership() == Membership::Absent);
    draft.state.cluster().is_formed() && nobody_is_joining && unproved(draft).is_none()
}

fn is_being_given_back(draft: &Draft<'_>, reservation_id: &ReservationId) -> bool {
    draft.model.is_in_flight(|effect| {
        matches!(
            effect,
            Effect::Release { placement, .. } if placement.reservation_id == *reservation_id
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::offer::{Disk, DiskKind, DiskSource, Megabytes};
    use crate::model::state::{Placement, TargetId};
    use crate::model::time::Timestamp;

    fn place(reservation: &str, provider: Option<&str>) -> Volume {
        let mut placement = Placement::sample(reservation);
        placement.disk = provider.map(|provider| Disk {
            source: DiskSource {
                kind: DiskKind::Mount,
                root: None,
                id: None,
                profile: None,
                vendor: None,
                provider_id: Some(provider.to_owned()),
                metadata: Vec::new(),
            },
            size: Megabytes(1),
        });
        Volume::left_by(etcd_launch::PodIndex(0), placement, Timestamp(1), "")
    }

    #[test]
    fn what_the_agent_has_taken_back_is_forgotten() {
        let check = |done: &str, expected: &[&str]| {
            let mut state = PersistedState::new(TargetId("t".into()));
            *state.edit_left_volumes() = vec![
                place("given-back", None).unused(),
                place("kept", None),
                place("in-part", Some("provider")).unused(),
            ];
            forget_what_was_given_back(&mut state, &OperationId(done.into()));
            let left: Vec<&str> = state
                .left_volumes()
                .iter()
                .map(|place| place.placement().reservation_id.0.as_str())
                .collect();
            assert_eq!(left, expected, "{done}");
        };
        check("unreserve__given-back", &["kept", "in-part"]);
        check("destroy__given-back", &["given-back", "kept", "in-part"]);
        check("unreserve__kept", &["given-back", "kept", "in-part"]);
        check("unreserve__in-part", &["given-back", "kept", "in-part"]);
    }
}
