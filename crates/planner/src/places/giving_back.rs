//! Gives back old places that no pod uses any more.
//!
//! If etcd never started on a place, nothing can be lost there, and neither before the
//! cluster is founded. Any other place may have the newest copy of the data, or the only
//! one. It is kept until the pod's present member is a voter, all voters have proved
//! themselves, and no member is joining. Then the voters have every write that was ever
//! confirmed. That can change before the agent offers the place, so the release guard
//! looks at the quorum again then. An offer that shows the place proves that its task has
//! ended.

use std::time::Duration;

use etcd_launch::SlotName;

use super::release_guard::{self, Retention};
use crate::health::{member_list, quorum};
use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, OperationId, ReservationId};
use crate::model::retries::{Call, OperationKind};
use crate::model::state::{AbandonedPlacement, Fate, Membership, PersistedState};
use crate::turn::draft::Draft;
use crate::words::Cause;

/// A member that barely works gives a good answer now and then. So only one that was healthy in
/// every answer for this long may displace another member, or its data.
const PROVED_AFTER: Duration = Duration::from_secs(10);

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

/// Gives back places that are no longer needed if an offer shows them. Forgets places
/// that are gone.
pub(crate) fn give_back_places(draft: &mut Draft<'_>) {
    draft.state.forget_released_volumes();
    let is_undecided = |place: &AbandonedPlacement| place.fate == Fate::Keep;
    if draft.state.abandoned().iter().any(is_undecided) {
        let voters_have_all = voters_have_all(draft);
        // While a place was kept, its offers were declined, so they are requested again.
        draft.wants_declined_offers |= release_guard::mark_unneeded(
            &mut draft.state,
            &draft.model.target,
            voters_have_all,
        );
    }
    let has_quorum = has_proved_quorum(draft);
    if cfg!(debug_assertions) {
        compare_with_table(draft, has_quorum);
    }
    let abandoned = std::mem::take(draft.state.abandoned_mut());
    let mut kept = Vec::with_capacity(abandoned.len());
    for mut place in abandoned {
        let reservation_id = &place.placement.reservation_id;
        if release_guard::is_needed(&draft.state, &place)
            || is_being_given_back(draft, reservation_id)
            || draft.model.inventory.is_being_saved(reservation_id)
            || draft.model.inventory.has_reader_task(reservation_id)
        {
            kept.push(place);
            continue;
        }
        // An agent's resources may come in several offers, one for each role.
        let mut could_show = draft.untaken_offers();
        could_show.retain(|offer| place.placement.would_be_in(offer));
        let shown: Vec<(OfferId, RoomSeen)> = could_show
            .iter()
            .filter(|offer| offer.reserved.contains_key(reservation_id))
            .filter_map(|it| Some((it.id.clone(), RoomSeen::of(it, &place.placement)?)))
            .collect();
        if let [(offer_id, seen)] = shown.as_slice() {
            // Without the volume, the rest is complete only if the volume was never
            // created.
            let is_whole = seen.reserved.covers(&place.placement.amounts());
            place.absent_since = None;
            place.partial_since = match is_whole {
                true => None,
                false => place.partial_since.or(Some(seen.at)),
            };
            // An executor and its task end one after the other, and an offer between them
            // shows only a part. If the part does not grow, the rest was given back
            // before.
            let is_rest = place
                .partial_since
                .is_some_and(|since| seen.at.since(since) >= REST_AFTER);
            let call = Call::Operation(place.pod.slot(), OperationKind::Release);
            match release_guard::request_permit(
                &draft.state,
                &place,
                seen.has_volume,
                has_quorum,
            ) {
                Ok(permit)
                    if (is_whole || seen.has_volume && is_rest)
                        && draft.backs_off(call).is_none() =>
                {
                    draft
                        .effects
                        .push(permit.into_effect(offer_id.clone(), seen));
                }
                Err(Retention::NeedsOperator) => place.fate = Fate::KeepForOperator,
                Ok(_) | Err(Retention::Needed) => {}
            }
        } else if !shown.is_empty() {
            // The parts are in several offers. Those are declined, and Mesos then offers
            // the parts together.
            place.absent_since = None;
        } else if let Some(newest) = could_show.iter().map(|offer| offer.received).max() {
            let absent_since = *place.absent_since.get_or_insert(newest);
            if newest.since(absent_since) >= ABSENT_AFTER {
                continue;
            }
        }
        kept.push(place);
    }
    *draft.state.abandoned_mut() = kept;
}

/// Forgets a place after its agent has unreserved everything. If a disk provider is
/// involved, only offers show that both are done.
pub(crate) fn forget_what_was_given_back(state: &mut PersistedState, done: &OperationId) {
    state.abandoned_mut().retain(|place| {
        let disk = place.placement.disk.as_ref();
        let has_provider = disk.is_some_and(|disk| disk.source.provider_id.is_some());
        let is_done = place.placement.unreserve_operation() == *done;
        // If the place was being resized, a part of it may have been in another offer.
        let is_all = !has_provider && place.placement.is_as_recorded();
        !(place.fate.is_due() && is_done && is_all)
    });
}

/// Whether offers are needed to give back old places. They are as long as such places
/// exist, since lost agents may return at any time.
pub(crate) fn are_looked_for(draft: &Draft<'_>) -> bool {
    draft
        .state
        .abandoned()
        .iter()
        .any(|place| place.fate.is_due())
}

/// How long declined resources are refused while offers are needed only to give back old
/// places. A part of a place is among the declined resources, and is needed again soon.
pub(crate) fn look_again_after(draft: &Draft<'_>) -> Duration {
    let has_quorum = has_proved_quorum(draft);
    let awaits_voters = |place: &AbandonedPlacement| {
        place.fate == Fate::Superseded
            && !release_guard::is_covered(&draft.state, place, has_quorum)
    };
    if draft.state.abandoned().iter().any(awaits_voters) {
        return PROVED_AFTER;
    }
    let mut places = draft.state.abandoned().iter();
    match places.any(|place| place.partial_since.is_some()) {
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
        Some(Cause::Unproved(unproved))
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
    use crate::model::offer::{
        AgentId, Disk, DiskKind, DiskSource, Hostname, Megabytes, MilliCpus, VolumeId,
    };
    use crate::model::state::{Placement, PlacementStage, TargetId};
    use crate::model::target::Needs;
    use crate::model::time::Timestamp;

    fn place(
        reservation: &str,
        fate: Fate,
        provider: Option<&str>,
    ) -> AbandonedPlacement {
        let disk = provider.map(|provider| Disk {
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
        AbandonedPlacement {
            pod: etcd_launch::PodIndex(0),
            placement: Placement {
                agent_id: AgentId("a".into()),
                hostname: Hostname("h".into()),
                address: "10.0.0.1".into(),
                reservation_id: ReservationId(reservation.into()),
                volume_id: VolumeId("v".into()),
                needs: Needs {
                    cpus: MilliCpus(1),
                    mem: Megabytes(1),
                    volume: Megabytes(1),
                    executor_cpus: MilliCpus(1),
                    executor_mem: Megabytes(1),
                    executor_disk: Megabytes(1),
                    client_port: 1,
                    peer_port: 2,
                    metrics_port: None,
                },
                disk,
                role: None,
                base: Vec::new(),
                user: None,
                network: None,
                domain: None,
                attributes: Default::default(),
                stage: PlacementStage::Confirmed,
                resize: None,
                over_since: None,
                notes: Default::default(),
            },
            since: Timestamp(1),
            why: String::new(),
            fate,
            superseded: Default::default(),
            partial_since: None,
            absent_since: None,
        }
    }

    #[test]
    fn what_the_agent_has_taken_back_is_forgotten() {
        let check = |done: &str, expected: &[&str]| {
            let mut state = PersistedState::new(TargetId("t".into()));
            *state.edit_abandoned() = vec![
                place("given-back", Fate::GiveBack, None),
                place("kept", Fate::Keep, None),
                place("in-part", Fate::GiveBack, Some("provider")),
            ];
            forget_what_was_given_back(&mut state, &OperationId(done.into()));
            let left: Vec<&str> = state
                .abandoned()
                .iter()
                .map(|place| place.placement.reservation_id.0.as_str())
                .collect();
            assert_eq!(left, expected, "{done}");
        };
        check("unreserve__given-back", &["kept", "in-part"]);
        check("destroy__given-back", &["given-back", "kept", "in-part"]);
        check("unreserve__kept", &["given-back", "kept", "in-part"]);
        check("unreserve__in-part", &["given-back", "kept", "in-part"]);
    }
}

/// Asserts that the table of volumes gives the same permits, and the same copies for the ranking.
fn compare_with_table(draft: &Draft<'_>, has_quorum: bool) {
    use super::release_permit::{Subject, Voters, permit};
    use crate::model::state::derived;

    let (model, state) = (draft.model, &draft.state);
    let voters = Voters::of(state, has_quorum);
    for former in state.abandoned() {
        let (row, catalog) = derived::row(model, state, former);
        let old = release_guard::request_permit(state, former, true, has_quorum).is_ok()
            && !model.inventory.is_being_saved(row.id());
        let new = permit(Subject::Volume(&row), &catalog, &voters).is_ok();
        assert_eq!(old, new, "{row:?} {voters:?}");
    }
    let state = &model.state;
    let idle: Vec<_> = crate::copies::idle::volumes(state, &model.inventory).collect();
    let voters = Voters::of(state, has_quorum);
    for former in state
        .abandoned()
        .iter()
        .filter(|_| state.uninstall().is_none())
    {
        let (row, _) = derived::row(model, state, former);
        let old = idle
            .iter()
            .any(|idle| idle.placement.reservation_id == *row.id());
        let new = !row.is_given_up()
            || row.contents().is_being_saved()
            || voters.need_copy_on(&row);
        // The table also ranks a volume whose copy is not awaited any more, and not one whose backups are being looked up.
        assert!(
            old == new || row.has_unsaved_data() || !row.contents().copies.is_empty(),
            "{row:?}"
        );
    }
    if state.replaced().is_empty() {
        return;
    }
    let ranking = crate::copies::rank(model);
    for id in state
        .slots()
        .names()
        .filter_map(|pod| state.reservation_of(pod))
    {
        let is_read = model.inventory.readers.contains_key(id);
        for copy in derived::copies(state, id)
            .iter()
            .filter(|copy| copy.found.is_some() && !is_read)
        {
            let is_ranked = ranking.iter().any(|ranked| {
                ranked.cluster == Some(copy.cluster_id)
                    && ranked
                        .volume()
                        .is_some_and(|volume| volume.reservation == *id)
            });
            assert!(is_ranked, "{copy:?}");
        }
    }
}
