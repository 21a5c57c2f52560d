//! Forms a cluster from its initial members: that of a new service, and that of a restore, reseed or rollback.
//!
//! etcd derives all IDs from the token and the initial members' peer URLs. They are stored before the first launch, so
//! no crash can lead to a second cluster under the same IDs. An attempt that fails is cleared away as a whole.

use std::net::IpAddr;

use etcd_config::DeployStrategy;
use etcd_launch::{ClusterId, ClusterToken, InitialMember, Phase, SlotName};

use super::rebuild;
use crate::health::{quorum, quorum_loss};
use crate::members::giving_up;
use crate::model::finding::Reason;
use crate::model::overrides::PlanName;
use crate::model::state::{
    ClusterInput, Incarnation, Lifecycle, MembersPhase, Membership, Restore,
    RestoreSource, Slot, StopCause,
};
use crate::model::target::MissingProtection;
use crate::quorum_guard::{plan_order, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// More than etcd commits. A raft index derived from the clock is therefore above those of all earlier
/// clusters, also of those that the persisted state does not know.
const RAFT_ENTRIES_PER_MS: u64 = 100;

/// Chooses the initial members and their IDs, once each of them has a reservation.
pub(crate) fn begin(draft: &mut Draft<'_>) {
    if draft.state.cluster().phase() != MembersPhase::Absent {
        return;
    }
    if draft.state.lifecycle().lacks_source() {
        for pod in draft.slot_names() {
            let why = "it waits for a restore or a reseed".to_owned();
            draft.wait(pod, WaitingReason::AbandoningBirth { why });
        }
        return;
    }
    let pods = initial_pods(draft);
    if pods.is_empty() || is_held(draft, &pods) || lacks_reservations(draft, &pods) {
        return;
    }
    if lacks_protections(draft, &pods) {
        return;
    }
    if rebuild::awaits_backup(&draft.state, &draft.model.target) {
        return rebuild::check_backup(draft, &pods);
    }

    let initial_members = as_initial_members(draft, &pods);
    let (token, first_raft_index) = match take_staged(draft, &initial_members) {
        Some(staged) => staged,
        None => (new_token(draft), first_raft_index(draft)),
    };
    let (cluster_id, member_ids) =
        match (draft.turn.identify_initial_members)(&token, &initial_members) {
            Ok(ids) => ids,
            Err(why) => {
                for pod in pods {
                    let why = Cause::InitialIdsUnknown { why: why.clone() };
                    draft.wait(pod, WaitingReason::MembershipUnsettled { why });
                }
                return;
            }
        };
    for ((pod, initial_member), member_id) in
        pods.into_iter().zip(initial_members).zip(member_ids)
    {
        draft
            .slot_mut(pod)
            .enroll_initial_member(member_id, initial_member.peer_url);
    }
    let cluster = Incarnation {
        first_raft_index,
        token,
        cluster_id,
        since: draft.now(),
    };
    draft
        .state
        .cluster_mut()
        .apply(ClusterInput::Bootstrap(cluster));
}

/// The token and first raft index of the staged data. They are used once, and only if members that have to restore
/// by themselves get the same data.
fn take_staged(
    draft: &mut Draft<'_>,
    initial_members: &[InitialMember],
) -> Option<(ClusterToken, Option<u64>)> {
    let staged = draft.state.end_staging()?;
    let etcd = &draft.model.target.program;
    let slots = draft.state.slots().values();
    let mut launch_configs = slots.filter_map(|slot| slot.launch_config());
    let has_same_etcd =
        launch_configs.all(|launch_config| launch_config.program.has_same_etcd(etcd));
    (staged.initial_members == initial_members && has_same_etcd)
        .then_some((staged.token, staged.first_raft_index))
}

pub(crate) fn new_token(draft: &mut Draft<'_>) -> ClusterToken {
    let random = draft.names.next();
    ClusterToken(format!("{}-{random}", draft.model.target.token_prefix))
}

pub(crate) fn as_initial_members(
    draft: &Draft<'_>,
    pods: &[SlotName],
) -> Vec<InitialMember> {
    let initial_member = |pod: &SlotName| {
        Some(InitialMember {
            name: pod.task_name(),
            peer_url: draft.peer_url(*pod)?,
        })
    };
    pods.iter().filter_map(initial_member).collect()
}

pub(crate) fn first_raft_index(draft: &Draft<'_>) -> Option<u64> {
    let target = &draft.model.target;
    // Staging begins before the source has passed its check.
    let is_restored = draft.state.is_restoring() || target.restore_from.is_some();
    // Authentication needs client certificates.
    let may_have_tokens = is_restored && target.tuning.client_cert_auth;
    may_have_tokens.then_some(draft.calendar().0 * RAFT_ENTRIES_PER_MS)
}

/// The pods that form the cluster. The others join later as learners.
fn initial_pods(draft: &Draft<'_>) -> Vec<SlotName> {
    match draft.state.restore_source() {
        Some(RestoreSource::Reseed(source) | RestoreSource::Rollback(source)) => {
            Vec::from_iter(draft.state.slots().name_of(source.slot))
        }
        Some(RestoreSource::Backup { .. }) => {
            let restoring = restoring_pods(draft);
            if restoring.is_empty() {
                deployed_pods(draft)
            } else {
                restoring
            }
        }
        None => deployed_pods(draft),
    }
}

/// All pods at once or only the first, as the deployment's strategy says. Nobody waits for a pod without a
/// reservation whose step was forced to complete.
fn deployed_pods(draft: &Draft<'_>) -> Vec<SlotName> {
    let target = &draft.model.target;
    // Each agent would fetch this snapshot by itself, and it may change between.
    let fetches_snapshot = target.snapshot_to_fetch().is_some();
    let at_most = match target.deploy_strategy {
        DeployStrategy::Parallel if !fetches_snapshot => usize::MAX,
        DeployStrategy::Parallel
        | DeployStrategy::Serial
        | DeployStrategy::SerialCanary
        | DeployStrategy::ParallelCanary => 1,
    };
    let takes_part = |pod: &SlotName| {
        let slot = draft.slot(*pod);
        let cannot_restore = fetches_snapshot && slot.paused().is_some();
        let is_skipped = slot.placement().is_none()
            && draft.state.overrides().is_forced(PlanName::Deploy, *pod);
        !cannot_restore && !is_skipped
    };
    let pods = draft.wanted_pods().filter(takes_part);
    pods.take(at_most).collect()
}

/// All members that can start now begin with the same backup. So from the first write on, a majority has what
/// clients write.
fn restoring_pods(draft: &Draft<'_>) -> Vec<SlotName> {
    let target = &draft.model.target;
    let can_begin = |pod: &SlotName| {
        let slot = draft.slot(*pod);
        slot.placement().is_some()
            && slot.paused().is_none()
            && plan_order::obstacle(&draft.state, target, *pod).is_none()
    };
    let mut pods: Vec<SlotName> = draft.wanted_pods().filter(can_begin).collect();
    // As in growth, a sole voter gets a second only together with a third.
    if let [first, second] = pods[..]
        && draft.slot(first).is_deployed()
        && !draft.slot(second).is_deployed()
    {
        pods.pop();
    }
    pods
}

/// Whether a plan holds back one of the initial members, and with it all of them.
fn is_held(draft: &mut Draft<'_>, pods: &[SlotName]) -> bool {
    // The member whose data is left comes first, whatever the order of the plan is.
    let is_reseed = draft.state.restore().and_then(Restore::member).is_some();
    let mut held = Vec::new();
    for &pod in pods {
        let obstacle = if is_reseed {
            plan_order::obstacle_to_repair(&draft.state, pod)
        } else {
            plan_order::obstacle(&draft.state, &draft.model.target, pod)
        };
        if let Some(reason) = obstacle {
            draft.wait(pod, reason);
            held.push(pod);
        }
    }
    wait_for(draft, pods, &held)
}

fn lacks_reservations(draft: &mut Draft<'_>, pods: &[SlotName]) -> bool {
    let mut unplaced = pods.to_vec();
    unplaced.retain(|pod| draft.slot(*pod).placement().is_none());
    wait_for(draft, pods, &unplaced)
}

/// Whether the first cluster would lack a protection that no operator has given up. If so, its initial `pods` wait.
///
/// The options gate cannot refuse such options, since it does not know whether a scheduler without state will adopt a
/// service that has always run with them.
fn lacks_protections(draft: &mut Draft<'_>, pods: &[SlotName]) -> bool {
    if draft.state.lifecycle() != Lifecycle::Absent {
        return false;
    }
    let is_on_loopback = draft.state.placements().all(|placement| {
        let address = placement.address.parse::<IpAddr>();
        address.is_ok_and(|address| address.is_loopback())
    });
    let mut missing = draft.model.target.missing_protections.clone();
    if is_on_loopback {
        missing.retain(|protection| {
            !matches!(
                protection,
                MissingProtection::Tls | MissingProtection::ClientCertificates
            )
        });
    }
    if missing.is_empty() {
        return false;
    }
    let reason = WaitingReason::Unprotected { missing };
    for &pod in pods {
        draft.wait(pod, reason.clone());
    }
    draft.service_waiting = Some(reason);
    true
}

/// Lets all `pods` wait for the `late` ones, and returns whether there is any.
fn wait_for(draft: &mut Draft<'_>, pods: &[SlotName], late: &[SlotName]) -> bool {
    if late.is_empty() {
        return false;
    }
    for &pod in pods {
        let pods = late.to_vec();
        draft.wait(pod, WaitingReason::OtherInitialMembers { pods });
    }
    true
}

/// Records the cluster as formed as soon as one of its members proves a quorum.
pub(crate) fn observe_quorum(draft: &mut Draft<'_>) {
    let cluster = draft.state.cluster();
    if cluster.phase() != MembersPhase::Forming {
        return;
    }
    let mut pods = draft.model.pods();
    if pods.any(|pod| proven_cluster(draft, pod) == cluster.id()) {
        record_formed(draft);
    }
}

/// An initial member opens its client port only after a majority has agreed to its first entry, so its executor's
/// report that it answers is proof too.
fn proven_cluster(draft: &Draft<'_>, pod: SlotName) -> Option<ClusterId> {
    if draft.model.finding(pod).reason == Reason::ServesScheduler {
        return Some(draft.model.readings(pod)?.cluster_id());
    }
    match draft.model.seen(pod).task.as_ref()?.report.as_ref()?.phase {
        Phase::Answering { cluster_id, .. } => Some(cluster_id),
        _ => None,
    }
}

/// From now on a lost initial member is like any lost member: it is removed, and another one joins.
fn record_formed(draft: &mut Draft<'_>) {
    draft.state.cluster_mut().apply(ClusterInput::Quorum);
    for pod in draft.slot_names() {
        if is_lost(draft.slot(pod)) {
            let why = why_lost(draft, pod);
            giving_up::lose_member(draft, pod, &why);
        }
    }
}

/// Decides what becomes of a forming cluster whose initial members are lost, or have other addresses.
pub(crate) fn review_attempt(draft: &mut Draft<'_>) {
    if draft.state.cluster().phase() == MembersPhase::Forming {
        review_lost_members(draft);
    }
    if draft.state.cluster().phase() == MembersPhase::Forming {
        review_moved_members(draft);
    }
}

/// The IDs depend on all initial members, so a lost one cannot be exchanged before the cluster has formed.
///
/// The cluster may have formed, and taken writes, while no scheduler ran. It is given up only if too few members have
/// ever started for that, or too few are left.
fn review_lost_members(draft: &mut Draft<'_>) {
    let slots = draft.state.slots().values();
    let members: Vec<&Slot> = slots
        .filter(|slot| slot.membership().enrolled().is_some())
        .collect();
    let lost = members.iter().filter(|slot| is_lost(slot));
    let lost: Vec<SlotName> = lost.map(|slot| slot.name()).collect();
    let Some(&first_lost) = lost.first() else {
        return;
    };

    let majority = quorum::majority(members.len());
    let started = members.iter().filter(|slot| may_have_started(slot)).count();
    let left = members.len() - lost.len();
    if started < majority || left < majority {
        let why = format!("{first_lost}: {}", why_lost(draft, first_lost));
        draft.state.cluster_mut().apply(ClusterInput::Abandon(why));
        return;
    }
    for pod in lost {
        let why = Cause::ClusterIsForming;
        draft.wait(pod, WaitingReason::RemovalBlocked { why });
    }
}

/// Members whose hosts have moved may never meet. If a majority was launched, the cluster may have formed unseen,
/// and is then treated like any other after such a move.
fn review_moved_members(draft: &mut Draft<'_>) {
    let state = &draft.state;
    if !state.slots().values().any(Slot::has_moved) {
        return;
    }
    let voters = quorum::voters(state);
    let left = voters.iter().filter(|pod| !is_lost(&state.slots()[**pod]));
    let are_scattered = quorum_loss::are_scattered(state, &left.collect::<Vec<_>>());
    let slots = state.slots().values();
    let members = slots.filter_map(|slot| slot.membership().enrolled());
    let launched = members.filter(|member| member.launched).count();

    if launched == 0 || are_scattered && launched < quorum::majority(voters.len()) {
        let why = Cause::AddressChanged.into();
        draft.state.cluster_mut().apply(ClusterInput::Abandon(why));
    } else if are_scattered {
        record_formed(draft);
    }
}

fn is_lost(slot: &Slot) -> bool {
    matches!(slot.membership(), Membership::InitialMember(_))
        && slot.placement().is_none()
}

fn why_lost(draft: &Draft<'_>, pod: SlotName) -> String {
    let mut former = draft.state.left_volumes().iter();
    match former.rfind(|former| former.pod().slot() == pod) {
        Some(former) => former.departure().map_or("", |left| &left.why).to_owned(),
        None => Cause::ReservationGone.into(),
    }
}

fn may_have_started(slot: &Slot) -> bool {
    let member = slot.membership().enrolled();
    slot.runs() || member.is_some_and(|member| member.started)
}

/// Stops the members of a cluster that is given up. Once none runs, their IDs are retired and there is no cluster.
pub(crate) fn stop_members(draft: &mut Draft<'_>) {
    let cluster = draft.state.cluster();
    let why = cluster.stop_reason().map(str::to_owned);
    let (Some(cluster_id), Some(why)) = (cluster.reported_id(), why) else {
        return;
    };
    let mut is_any_running = false;
    for pod in draft.slot_names() {
        draft.wait(pod, WaitingReason::AbandoningBirth { why: why.clone() });
        if draft.slot(pod).runs() {
            is_any_running = true;
            stopping::stop_at_once(draft, pod, StopCause::AbandonedBirth);
        }
    }
    if is_any_running {
        return;
    }

    for slot in draft.state.slots_mut().values_mut() {
        slot.retire_member(cluster_id);
        if slot.is_being_compared() {
            slot.resume();
        }
        slot.update_reservation_flags(|notes| notes.holds = None);

        slot.forget_launch();
    }
    draft.state.cluster_mut().apply(ClusterInput::AllStopped);
    draft.state.set_unmanaged(Vec::new());
    // Restored data has its own setting of whether authentication is enabled.
    if draft.state.restore().is_some() {
        draft.state.mark_authentication_uncertain();
    }
    draft.waiting.clear();
}
