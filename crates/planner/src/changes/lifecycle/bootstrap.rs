//! Forms a cluster from its initial members: that of a new service, and that of a restore, reseed or rollback.
//!
//! etcd derives all IDs from the token and the initial members' peer URLs. They are stored before the first launch, so
//! no crash can lead to a second cluster under the same IDs. An attempt that fails is cleared away as a whole.

use etcd_config::DeployStrategy;
use etcd_launch::{
    ClusterId, ClusterToken, Founder, Phase, PodIndex, SupersededIdentity,
};

use super::rebuild;
use super::transition::{self, Input};
use crate::floor::{plan_order, stopping};
use crate::health::{quorum, quorum_loss};
use crate::members::giving_up;
use crate::model::finding::Reason;
use crate::model::overrides::PlanName;
use crate::model::record::{
    Cluster, Enrolled, Incarnation, Membership, RestoreSource, Seat, StopCause,
};
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

/// More than etcd commits. A raft index derived from the clock is therefore above those of all earlier
/// clusters, also of those that the persisted state does not know.
const RAFT_ENTRIES_PER_MS: u64 = 100;

/// Chooses the initial members and their IDs, once each of them has a reservation.
pub(crate) fn begin(draft: &mut Draft<'_>) {
    if draft.record.cluster != Cluster::Unborn {
        return;
    }
    if draft.record.lifecycle().lacks_source() {
        for pod in draft.seat_names() {
            let why = "it waits for a restore or a reseed".to_owned();
            draft.wait(pod, WaitingReason::AbandoningBirth { why });
        }
        return;
    }
    let pods = initial_pods(draft);
    if pods.is_empty() || is_held(draft, &pods) || lacks_reservations(draft, &pods) {
        return;
    }
    if rebuild::awaits_backup(&draft.record, &draft.model.target) {
        return rebuild::check_backup(draft, &pods);
    }

    let founders = as_founders(draft, &pods);
    let (token, first_raft_index) = match take_staged(draft, &founders) {
        Some(staged) => staged,
        None => (new_token(draft), first_raft_index(draft)),
    };
    let (cluster_id, member_ids) = match (draft.turn.identify_founders)(&token, &founders)
    {
        Ok(ids) => ids,
        Err(why) => {
            for pod in pods {
                let why =
                    cause!("the ids of the initial members cannot be computed: {why}");
                draft.wait(pod, WaitingReason::MembershipUnsettled { why });
            }
            return;
        }
    };
    for ((pod, founder), member_id) in pods.into_iter().zip(founders).zip(member_ids) {
        let seat = draft.seat_mut(pod);
        // The cluster may form before this member is launched, and must not give it its former scheme.
        if let Some(recipe) = &mut seat.wish.recipe {
            recipe.tls = recipe.tls.at_peer_url(&founder.peer_url);
        }
        seat.membership = Membership::Founder(Enrolled {
            member_id,
            peer_url: founder.peer_url,
            launched: false,
            started: false,
        });
    }
    let cluster = Incarnation {
        first_raft_index,
        token,
        cluster_id,
        since: draft.now(),
    };
    transition::apply(&mut draft.record, Input::Bootstrap(cluster));
}

/// The token and first raft index of the staged data. They are used once, and only if members that have to restore
/// by themselves get the same data.
fn take_staged(
    draft: &mut Draft<'_>,
    founders: &[Founder],
) -> Option<(ClusterToken, Option<u64>)> {
    let staged = draft.record.staging.take()?;
    let etcd = &draft.model.target.program;
    let seats = draft.record.seats.values();
    let mut recipes = seats.filter_map(|seat| seat.wish.recipe.as_ref());
    let has_same_etcd = recipes.all(|recipe| recipe.program.has_same_etcd(etcd));
    (staged.founders == founders && has_same_etcd)
        .then_some((staged.token, staged.first_raft_index))
}

pub(crate) fn new_token(draft: &mut Draft<'_>) -> ClusterToken {
    let random = draft.names.next();
    ClusterToken(format!("{}-{random}", draft.model.target.token_prefix))
}

pub(crate) fn as_founders(draft: &Draft<'_>, pods: &[PodIndex]) -> Vec<Founder> {
    let founder = |pod: &PodIndex| {
        Some(Founder {
            name: pod.task_name(),
            peer_url: draft.peer_url(*pod)?,
        })
    };
    pods.iter().filter_map(founder).collect()
}

pub(crate) fn first_raft_index(draft: &Draft<'_>) -> Option<u64> {
    let target = &draft.model.target;
    // Staging begins before the source has passed its check.
    let is_restored = draft.record.is_restoring() || target.restore_from.is_some();
    // Authentication needs client certificates.
    let may_have_tokens = is_restored && target.tuning.client_cert_auth;
    may_have_tokens.then_some(draft.calendar().0 * RAFT_ENTRIES_PER_MS)
}

/// The pods that form the cluster. The others join later as learners.
fn initial_pods(draft: &Draft<'_>) -> Vec<PodIndex> {
    match draft.record.restore_source() {
        Some(RestoreSource::Member { pod, .. }) if draft.record.seats.has(*pod) => {
            vec![*pod]
        }
        Some(RestoreSource::Member { .. }) => Vec::new(),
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
fn deployed_pods(draft: &Draft<'_>) -> Vec<PodIndex> {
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
    let takes_part = |pod: &PodIndex| {
        let seat = draft.seat(*pod);
        let cannot_restore = fetches_snapshot && seat.wish.paused.is_some();
        let is_skipped = seat.placement.is_none()
            && draft.record.overrides.is_forced(PlanName::Deploy, *pod);
        !cannot_restore && !is_skipped
    };
    let pods = draft.wanted_pods().filter(takes_part);
    pods.take(at_most).collect()
}

/// All members that can start now begin with the same backup. So from the first write on, a majority has what
/// clients write.
fn restoring_pods(draft: &Draft<'_>) -> Vec<PodIndex> {
    let target = &draft.model.target;
    let can_begin = |pod: &PodIndex| {
        let seat = draft.seat(*pod);
        seat.placement.is_some()
            && seat.wish.paused.is_none()
            && plan_order::obstacle(&draft.record, target, *pod).is_none()
    };
    let mut pods: Vec<PodIndex> = draft.wanted_pods().filter(can_begin).collect();
    // As in growth, a sole voter gets a second only together with a third.
    if let [first, second] = pods[..]
        && draft.seat(first).deployed
        && !draft.seat(second).deployed
    {
        pods.pop();
    }
    pods
}

/// Whether a plan holds back one of the initial members, and with it all of them.
fn is_held(draft: &mut Draft<'_>, pods: &[PodIndex]) -> bool {
    // The member whose data is left comes first, whatever the order of the plan is.
    let is_reseed = matches!(
        draft.record.restore_source(),
        Some(RestoreSource::Member { .. })
    );
    let mut held = Vec::new();
    for &pod in pods {
        let obstacle = if is_reseed {
            plan_order::obstacle_to_repair(&draft.record, pod)
        } else {
            plan_order::obstacle(&draft.record, &draft.model.target, pod)
        };
        if let Some(reason) = obstacle {
            draft.wait(pod, reason);
            held.push(pod);
        }
    }
    wait_for(draft, pods, &held)
}

fn lacks_reservations(draft: &mut Draft<'_>, pods: &[PodIndex]) -> bool {
    let mut unplaced = pods.to_vec();
    unplaced.retain(|pod| draft.seat(*pod).placement.is_none());
    wait_for(draft, pods, &unplaced)
}

/// Lets all `pods` wait for the `late` ones, and returns whether there is any.
fn wait_for(draft: &mut Draft<'_>, pods: &[PodIndex], late: &[PodIndex]) -> bool {
    if late.is_empty() {
        return false;
    }
    for &pod in pods {
        let pods = late.to_vec();
        draft.wait(pod, WaitingReason::OtherFounders { pods });
    }
    true
}

/// Records the cluster as formed as soon as one of its members proves a quorum.
pub(crate) fn observe_quorum(draft: &mut Draft<'_>) {
    let Cluster::Forming(cluster) = &draft.record.cluster else {
        return;
    };
    let mut pods = draft.model.pods();
    if pods.any(|pod| proven_cluster(draft, pod) == Some(cluster.cluster_id)) {
        record_formed(draft);
    }
}

/// An initial member opens its client port only after a majority has agreed to its first entry, so its executor's
/// report that it answers is proof too.
fn proven_cluster(draft: &Draft<'_>, pod: PodIndex) -> Option<ClusterId> {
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
    transition::apply(&mut draft.record, Input::Quorum);
    for pod in draft.seat_names() {
        if is_lost(draft.seat(pod)) {
            let why = why_lost(draft, pod);
            giving_up::lose_member(draft, pod, &why);
        }
    }
}

/// Decides what becomes of a forming cluster whose initial members are lost, or have other addresses.
pub(crate) fn review_attempt(draft: &mut Draft<'_>) {
    if matches!(draft.record.cluster, Cluster::Forming(_)) {
        review_lost_members(draft);
    }
    if matches!(draft.record.cluster, Cluster::Forming(_)) {
        review_moved_members(draft);
    }
}

/// The IDs depend on all initial members, so a lost one cannot be exchanged before the cluster has formed.
///
/// The cluster may have formed, and taken writes, while no scheduler ran. It is given up only if too few members have
/// ever started for that, or too few are left.
fn review_lost_members(draft: &mut Draft<'_>) {
    let seats = draft.record.seats.values();
    let members: Vec<&Seat> = seats
        .filter(|seat| seat.membership.enrolled().is_some())
        .collect();
    let lost = members.iter().filter(|seat| is_lost(seat));
    let lost: Vec<PodIndex> = lost.map(|seat| seat.name()).collect();
    let Some(&first_lost) = lost.first() else {
        return;
    };

    let majority = quorum::majority(members.len());
    let started = members.iter().filter(|seat| may_have_started(seat)).count();
    let left = members.len() - lost.len();
    if started < majority || left < majority {
        let why = format!("{first_lost}: {}", why_lost(draft, first_lost));
        transition::apply(&mut draft.record, Input::Abandon(why));
        return;
    }
    for pod in lost {
        let why = Cause::FoundersForm;
        draft.wait(pod, WaitingReason::RemovalBlocked { why });
    }
}

/// Members whose hosts have moved may never meet. If a majority was launched, the cluster may have formed unseen,
/// and is then treated like any other after such a move.
fn review_moved_members(draft: &mut Draft<'_>) {
    let record = &draft.record;
    if !record.seats.values().any(Seat::has_moved) {
        return;
    }
    let voters = quorum::voters(record);
    let left = voters.iter().filter(|pod| !is_lost(&record.seats[**pod]));
    let are_scattered = quorum_loss::are_scattered(record, &left.collect::<Vec<_>>());
    let seats = record.seats.values();
    let members = seats.filter_map(|seat| seat.membership.enrolled());
    let launched = members.filter(|member| member.launched).count();

    if launched == 0 || are_scattered && launched < quorum::majority(voters.len()) {
        let why = cause!("a host has another address than before").into();
        transition::apply(&mut draft.record, Input::Abandon(why));
    } else if are_scattered {
        record_formed(draft);
    }
}

fn is_lost(seat: &Seat) -> bool {
    matches!(seat.membership, Membership::Founder(_)) && seat.placement.is_none()
}

fn why_lost(draft: &Draft<'_>, pod: PodIndex) -> String {
    let mut former = draft.record.abandoned.iter();
    match former.rfind(|former| former.pod == pod) {
        Some(former) => former.why.clone(),
        None => Cause::PlaceGone.into(),
    }
}

fn may_have_started(seat: &Seat) -> bool {
    let member = seat.membership.enrolled();
    seat.runs() || member.is_some_and(|member| member.started)
}

/// Stops the members of a cluster that is given up. Once none runs, their IDs are retired and there is no cluster.
pub(crate) fn stop_members(draft: &mut Draft<'_>) {
    let Cluster::Abandoning { incarnation, why } = draft.record.cluster.clone() else {
        return;
    };
    let mut is_any_running = false;
    for pod in draft.seat_names() {
        draft.wait(pod, WaitingReason::AbandoningBirth { why: why.clone() });
        if draft.seat(pod).runs() {
            is_any_running = true;
            stopping::stop_at_once(draft, pod, StopCause::AbandonedBirth);
        }
    }
    if is_any_running {
        return;
    }

    for seat in draft.record.seats.values_mut() {
        if let Some(member_id) = seat.membership.member_id() {
            seat.superseded.insert(SupersededIdentity {
                cluster_id: incarnation.cluster_id,
                member_id,
            });
        }
        if seat.is_being_compared() {
            seat.wish.paused = None;
        }
        seat.note(|notes| notes.holds = None);
        seat.membership = Membership::Absent;
        seat.launch = None;
        seat.generation = seat.generation.next();
    }
    transition::apply(&mut draft.record, Input::AllStopped);
    draft.record.unmanaged.clear();
    // Restored data has its own setting of whether authentication is enabled.
    draft.record.authentication_in_doubt |= draft.record.restore.is_some();
    draft.waiting.clear();
}
