//! Launches pods on the places that they have.

use std::time::Duration;

use etcd_launch::certificates::CERTIFICATE_DIRECTORY;
use etcd_launch::{
    ClusterStart, DataHistory, FORMAT, InitialMember, LaunchSpec, SlotName,
};

use crate::health::other_clusters::{self, LaunchHold};
use crate::health::{member_list, quorum};
use crate::members::{launch_choice, peer_url};
use crate::model::effect::{LaunchOrder, OfferOperation};
use crate::model::offer::{ExecutorId, OfferId, TaskId};
use crate::model::retries::OperationKind;
use crate::model::state::{
    EndKind, Launch, MembersPhase, Membership, Placement, Restore, RestoreSource,
    SwitchStep, VolumeFault,
};
use crate::model::target::{Needs, Network};
use crate::model::time::Timestamp;
use crate::placement::{amounts, lent_memory, reserving, surplus, volume_size};
use crate::quorum_guard::plan_order;
use crate::reconcile::draft::{Draft, DraftAccept};
use crate::waiting::{Cause, WaitingReason};

/// How long an offer is held for a launch that waits for etcd's member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Launches every pod that has a member id, an offer of its reserved resources, and no
/// running task.
pub(crate) fn launch_pods(draft: &mut Draft<'_>) {
    let hold = other_clusters::launch_hold(draft.model);
    for index in draft.slot_names() {
        if !is_to_be_launched(draft, index) {
            continue;
        }
        if let Some(hold) = hold {
            let reason = match hold {
                LaunchHold::AwaitingTaskList => WaitingReason::AwaitingTaskList,
                LaunchHold::LaterCluster(cluster) => {
                    WaitingReason::LaterClusterRuns { cluster }
                }
            };
            draft.wait(index, reason);
            continue;
        }
        if let Some(reason) = back_off(draft, index) {
            draft.wait(index, reason);
            continue;
        }
        // A launch may share the ACCEPT of its reservation.
        if !draft.accepts.contains_key(&index)
            && draft.waits_to_retry(index, OperationKind::Launch)
            || peer_url::delays_launch(draft, index)
        {
            continue;
        }
        let resizes = draft.slot(index).placement();
        let resizes = resizes.is_some_and(Placement::next_launch_resizes);
        match own_resources(draft, index, Placement::needs_of_next_launch) {
            // A reader takes the offer.
            Some(_) if draft.slot(index).is_being_compared() => {
                if let Some(reason) = data_at_fault(draft, index) {
                    draft.wait(index, reason);
                }
            }
            Some((offer_id, _)) => {
                let is_reserved_now = draft.accepts.contains_key(&index);
                if is_reserved_now || !volume_size::resize_volume(draft, index, &offer_id)
                {
                    launch(draft, index, offer_id);
                }
            }
            None => {
                if resizes
                    && let Some((_, offered)) =
                        own_resources(draft, index, |placement| placement.needs)
                {
                    amounts::note_missing(draft, index, offered);
                }
                if let Some(reason) = data_at_fault(draft, index) {
                    draft.wait(index, reason);
                } else if let Some(placement) = draft.slot(index).placement() {
                    let hostname = placement.hostname.clone();
                    let agents = draft.model.observed.agents.as_ref();
                    let agent = agents.and_then(|it| it.get(&placement.agent_id));
                    let reason = match agent {
                        Some(agent) if agent.is_drained => {
                            WaitingReason::AgentDrained { hostname }
                        }
                        Some(agent) if agent.is_deactivated => {
                            WaitingReason::AgentDeactivated { hostname }
                        }
                        None if agents.is_some() => {
                            WaitingReason::AgentNotListed { hostname }
                        }
                        _ => WaitingReason::OwnResourcesNotOffered { hostname },
                    };
                    draft.wait(index, reason);
                    reserving::reserve_lost_resources(draft, index);
                }
            }
        }
    }
}

/// Whether the pod can be launched, apart from its resources and a back-off.
pub(crate) fn is_to_be_launched(draft: &Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    let born = matches!(
        draft.state.cluster().phase(),
        MembersPhase::Forming | MembersPhase::Formed
    );
    // The source of a later restore is not that of the other initial members.
    let is_undecided = draft.state.lifecycle().step() == Some(SwitchStep::Outdated);
    let is_being_read = slot.is_being_compared()
        && slot
            .volume()
            .is_some_and(|volume| draft.model.inventory.has_reader_task(volume.id()));
    born && !is_undecided
        && !is_being_read
        && slot.placement().is_some()
        && slot.membership().enrolled().is_some()
        && !slot.runs()
        && !draft.accept_in_flight(index)
        && !reserving::has_pending_request(slot)
        && plan_order::obstacle_to_launch(&draft.state, index).is_none()
}

fn back_off(draft: &mut Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let failures = draft.slot(index).failures();
    let until = failures
        .retry_at
        .filter(|retry_at| *retry_at > draft.now())?;
    let reason = data_at_fault(draft, index).unwrap_or(WaitingReason::BackOff {
        until,
        failures: failures.in_a_row,
        last: failures.last.clone().unwrap_or_default(),
    });
    draft.wake_at(until);
    Some(reason)
}

/// Why an operator has to act before a launch can succeed, if the last one was refused
/// because of its data. The pod is still launched again, with growing delays, since
/// somebody may have brought back the right volume.
pub(crate) fn data_at_fault(draft: &Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let slot = draft.slot(index);
    if slot.is_being_compared()
        && draft.state.volume_fault(index) == Some(VolumeFault::Missing)
    {
        return Some(WaitingReason::VolumeEmpty);
    }
    let end = slot.last_end()?;
    let (why, failures) = (end.why.clone(), slot.failures().in_a_row);
    let has_quorum = draft.count_without(index).serving > 0;
    match end.kind {
        EndKind::DataMissing => Some(WaitingReason::DataMissing { why }),
        EndKind::DataBehind if !has_quorum => {
            Some(WaitingReason::DataBehindWithoutQuorum { why })
        }
        EndKind::DataDamaged if !has_quorum => {
            Some(WaitingReason::DataDamagedWithoutQuorum { why })
        }
        EndKind::DataBehind => Some(WaitingReason::DataBehind { why, failures }),
        EndKind::DataDamaged => Some(WaitingReason::DataDamaged { why, failures }),
        EndKind::TooLittleMemory { .. } => {
            lent_memory::shortage(slot).map(WaitingReason::TooLittleMemory)
        }
        EndKind::Asked
        | EndKind::Failed
        | EndKind::Gone
        | EndKind::PlaceUnusable
        | EndKind::AgentGivenUp => None,
    }
}

/// The offer with the pod's volume and the needed part of its reservation, and when it
/// came. If the reservation is being made in this turn, that offer.
fn own_resources(
    draft: &Draft<'_>,
    index: SlotName,
    needs: fn(&Placement) -> Needs,
) -> Option<(OfferId, Timestamp)> {
    if let Some(accept) = draft.accepts.get(&index) {
        return Some((accept.offer_id.clone(), draft.now()));
    }
    let placement = draft.slot(index).placement()?;
    let amounts = needs(placement).beside_volume(placement.takes_ports());
    draft
        .untaken_offers()
        .into_iter()
        .filter(|offer| offer.agent_id == placement.agent_id)
        .find(|offer| {
            let reserved = offer.reserved.get(&placement.reservation_id);
            reserved.is_some_and(|reserved| {
                reserved.volumes.contains_key(&placement.volume_id)
                    && reserved.resources.covers(&amounts)
            })
        })
        .map(|offer| (offer.id.clone(), offer.received))
}

fn launch(draft: &mut Draft<'_>, index: SlotName, offer_id: OfferId) {
    let Some(peers) = peers(draft, index) else {
        let why = Cause::NoMemberList;
        draft.wait(index, WaitingReason::MembershipUnsettled { why });
        return hold_offer_briefly(draft, &offer_id);
    };
    let launch_config = launch_choice::choose(draft.model, &draft.state, index);
    let programs = launch_config.program.clone();
    draft.slot_mut(index).set_launch_config(Some(launch_config));
    if let Some(why) = draft.model.observed.why_not_at_hand(&programs) {
        draft.wait(
            index,
            WaitingReason::BinariesMissing {
                why: why.to_owned(),
            },
        );
        return;
    }
    let Some(lent_mem) = lent_memory::lend(draft, index, &offer_id) else {
        return;
    };
    amounts::take_up(draft, index);
    let last = draft.slot(index).launch();
    if last.is_some_and(|last| last.lent_mem > lent_mem) {
        surplus::set_surplus_since(draft, index, Some(draft.now()));
    }
    let Some(mut placement) = draft.slot(index).placement().cloned() else {
        return;
    };
    placement.needs.mem.0 += lent_mem.0;
    let service = draft.model.target.service.trim_start_matches('/');
    let service = service.replace('/', ".");
    let (task, name) = (index.task_name(), draft.names.next());
    let task_id = TaskId(format!("{service}__{task}__{name}"));
    let executor_id = ExecutorId(format!("{service}__etcd__{}", draft.names.next()));
    let (now, target) = (draft.now(), draft.model.target_id.clone());
    draft.slot_mut(index).next_generation();
    let Some(spec) = launch_spec(draft, index, &placement, peers) else {
        return;
    };
    let slot = draft.slot_mut(index);
    let follows_stop = slot
        .last_end()
        .is_some_and(|end| end.kind == EndKind::Asked)
        || slot.launch().is_some_and(|last| last.follows_stop);
    let member_id = spec.identity.member_id;
    debug_assert!(
        !slot.superseded().iter().any(|it| it.member_id == member_id),
        "{index} starts as a member that was removed"
    );
    slot.begin_launch(Launch {
        task_id: task_id.clone(),
        executor_id: executor_id.clone(),
        agent_id: placement.agent_id.clone(),
        generation: slot.generation(),
        issued: now,
        target,
        member_id: Some(member_id),
        paused: slot.paused().is_some(),
        follows_stop,
        seen: false,
        lent_mem,
        stop_asked: None,
        end: None,
    });
    draft.see_volume(index, None);
    let agent_id = placement.agent_id.clone();
    let order = LaunchOrder {
        task_id,
        executor_id,
        placement,
        spec,
        programs,
    };
    let accept = draft.accepts.entry(index).or_insert(DraftAccept {
        offer_id,
        agent_id,
        operations: Vec::new(),
    });
    accept
        .operations
        .push(OfferOperation::Launch(Box::new(order)));
}

/// Keeps an offer for a launch that lacks only the member list. A new learner's offer and that list
/// arrive within milliseconds of each other, and a declined offer would return only after 5 s.
fn hold_offer_briefly(draft: &mut Draft<'_>, offer_id: &OfferId) {
    let Some(offer) = draft.model.observed.offers.get(offer_id) else {
        return;
    };
    let held_until = offer.received.plus(MEMBER_LIST_TIMEOUT);
    if draft.now() < held_until {
        draft.keeps_offers = true;
        draft.wake_at(held_until);
    }
}

fn launch_spec(
    draft: &Draft<'_>,
    index: SlotName,
    placement: &Placement,
    peers: Vec<InitialMember>,
) -> Option<LaunchSpec> {
    let slot = draft.slot(index);
    let launch_config = slot.launch_config().cloned()?;
    let start = match draft.state.cluster().phase() {
        MembersPhase::Forming => ClusterStart::New,
        // Once the cluster has formed, `new` would start another cluster.
        _ => ClusterStart::Existing,
    };
    let was_started = slot.membership().enrolled()?.started;
    // An initial member may have been called started when it had only begun to restore. It restores nothing
    // if it has a log.
    let is_new = start == ClusterStart::New;
    let deletes_old = (draft.state.restore()).is_some_and(|it| it.deletes_old);
    let new_revisions = draft.state.restore().map_or(0, Restore::new_revisions);
    let mut restored_bytes = 0;
    let (restore_from, reseed_from) = match draft.state.restore_source() {
        _ if !is_new => (None, None),
        // The option may have come while several initial members start. They must not differ.
        None if peers.len() > 1 => (None, None),
        None => (draft.model.target.snapshot_to_fetch().cloned(), None),
        Some(RestoreSource::Backup { path, bytes, .. }) => {
            restored_bytes = *bytes;
            (Some(path.clone()), None)
        }
        Some(RestoreSource::Reseed(source) | RestoreSource::Rollback(source)) => {
            (None, Some(source.identity))
        }
    };
    let deletes_old = deletes_old && restored_bytes > 0;
    let is_restored = restore_from.is_some() || reseed_from.is_some();
    let cluster = draft.state.cluster().incarnation().filter(|_| is_restored);
    let first_raft_index = cluster.and_then(|it| it.first_raft_index);
    let starts_with_peers = draft.state.cluster().shutdown().is_some()
        && !draft.model.pods().any(|pod| draft.status(pod).is_serving());
    Some(LaunchSpec {
        starts_with_peers,
        format: FORMAT,
        pod: index,
        generation: slot.generation(),
        etcd: launch_config.program.etcd(),
        identity: draft.state.identity_of(index)?,
        start,
        restore_from,
        snapshot_url: None,
        reseed_from,
        new_revisions,
        first_raft_index,
        restored_bytes,
        history: DataHistory {
            // Otherwise the volume with the last copy would count as lost.
            was_started: was_started && reseed_from.is_none(),
            superseded: slot.superseded().iter().copied().collect(),
            superseded_can_go: others_have_all(draft, index) || deletes_old,
            volume_bytes: placement.volume_size().0 << 20,
            reached: slot.wal_high_water_mark(),
        },
        peers,
        tls: launch_config.tls,
        service: draft.model.target.service.clone(),
        certificate_directory: (launch_config.tls.has_certificates()
            && !draft.model.target.members_sign)
            .then(|| CERTIFICATE_DIRECTORY.to_owned()),
        advertise_host: placement.address.clone(),
        listen_host: placement.network.as_ref().and_then(Network::listen_host),
        client_port: placement.needs.client_port,
        peer_port: placement.needs.peer_port,
        metrics_port: placement.needs.metrics_port,
        tuning: launch_config.tuning,
        stop_grace_ms: launch_config.stop_grace_ms,
        paused: slot.paused().is_some(),
    })
}

/// etcd's `initial-cluster` for a launch. `None` if it is not known well enough.
///
/// etcd uses the list only for a member without data. A learner that has never started
/// must get exactly its cluster's member list, or etcd refuses to start. All others get
/// the list from the state. They cannot wait for etcd's list: a member may have been
/// promoted without the scheduler seeing it, and the quorum that confirms the list may
/// need it.
fn peers(draft: &Draft<'_>, index: SlotName) -> Option<Vec<InitialMember>> {
    // A voter that was added by hand needs the exact list, too.
    let is_new = matches!(
        draft.slot(index).membership(),
        Membership::Learner(enrolled) | Membership::Voter(enrolled) if !enrolled.started
    );
    if !is_new {
        return Some(
            draft
                .state
                .slots()
                .iter()
                .filter_map(|(other, slot)| {
                    let peer_url = slot.membership().enrolled()?.peer_url.clone();
                    let name = name_among_peers(other, index);
                    Some(InitialMember { name, peer_url })
                })
                .collect(),
        );
    }
    // An older list may lack the member itself, and etcd would refuse to start.
    let mut peers = Vec::new();
    for member in member_list::members_now(draft.model)? {
        let recorded = draft
            .state
            .slots()
            .iter()
            .find(|(_, slot)| slot.membership().member_id() == Some(member.member_id))
            .map(|(other, _)| name_among_peers(other, index));
        // etcd's list has no name for a member that has not started. The state has one.
        let name = recorded.unwrap_or_else(|| member.name.clone());
        for peer_url in &member.peer_urls {
            peers.push(InitialMember {
                name: name.clone(),
                peer_url: peer_url.clone(),
            });
        }
    }
    peers.sort();
    Some(peers)
}

/// Whether a member that does not vote yet may delete the data of a former member on its
/// volume. All voters must be healthy, and at least two.
fn others_have_all(draft: &Draft<'_>, index: SlotName) -> bool {
    let is_learner = draft.slot(index).membership().is_learner();
    let voters = quorum::voters(&draft.state);
    let is_healthy = |voter: &SlotName| draft.status(*voter).is_serving();
    is_learner && voters.len() >= 2 && voters.iter().all(is_healthy)
}

/// A member's name in the list that another member is launched with. A leaving member and
/// its successor have the same name, and names in the list must be unique.
fn name_among_peers(other: SlotName, launched: SlotName) -> String {
    if other != launched && (other.is_leaving() || other.current() == launched.current())
    {
        format!("{}-other", other.task_name())
    } else {
        other.task_name()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_member_gets_a_list_of_unique_names() {
        let all = [SlotName::of(1), SlotName::of(2), SlotName::of(2).leaving()];
        for launched in all {
            let names = BTreeSet::from(all.map(|it| name_among_peers(it, launched)));
            assert_eq!(names.len(), all.len(), "{launched}: {names:?}");
        }
    }
}
