//! A cluster is born once: the founders' ids are fixed before the first of
//! them is launched, and a birth that fails is cleared away as a whole.

use etcd_config::DeployStrategy;
use etcd_launch::{ClusterToken, Founder, Phase, PodIndex, SupersededIdentity};

use crate::floor::{plan_order, stopping};
use crate::health::quorum;
use crate::health::quorum_loss;
use crate::members::giving_up;
use crate::model::overrides::PlanName;
use crate::model::record::{
    Cluster, Enrolled, Incarnation, Membership, RestoreSource, Seat, StopCause,
};
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

/// More than etcd commits. A raft index derived from the clock is therefore above those of all earlier
/// clusters, also of those that the persisted state does not know.
const RAFT_ENTRIES_PER_MS: u64 = 100;

/// Once every founder has a place, fixes who they are.
///
/// The record is stored before any founder is launched, so that whatever
/// happens next, nobody can found a second cluster under these names.
pub(crate) fn fix_founders(draft: &mut Draft<'_>) {
    if draft.record.cluster != Cluster::Unborn {
        return;
    }
    if draft.record.awaits_source() {
        for index in draft.seat_names() {
            let why = "it waits for a backup".to_owned();
            draft.wait(index, WaitingReason::AbandoningBirth { why });
        }
        return;
    }
    let pods = founders(draft);
    if pods.is_empty() || hold_founders(draft, &pods) {
        return;
    }
    let homeless: Vec<PodIndex> = pods
        .iter()
        .copied()
        .filter(|index| draft.seat(*index).placement.is_none())
        .collect();
    if !homeless.is_empty() {
        for index in pods {
            let pods = homeless.clone();
            draft.wait(index, WaitingReason::OtherFounders { pods });
        }
        return;
    }
    let founders = as_founders(draft, &pods);
    // The staged token is used once, and only if members that have to restore get the same data.
    let etcd = &draft.model.target.program;
    let has_same_etcd = draft
        .record
        .seats
        .values()
        .filter_map(|it| it.wish.recipe.as_ref())
        .all(|it| it.program.has_same_etcd(etcd));
    let (token, first_raft_index) = match draft.record.staging.take() {
        Some(staged) if staged.founders == founders && has_same_etcd => {
            (staged.token, staged.first_raft_index)
        }
        _ => (new_token(draft), first_raft_index(draft)),
    };
    let identify = draft.turn.identify_founders;
    let (cluster_id, member_ids) = match identify(&token, &founders) {
        Ok(ids) => ids,
        Err(why) => {
            for index in pods {
                let why =
                    cause!("the ids of the initial members cannot be computed: {why}");
                draft.wait(index, WaitingReason::MembershipUnsettled { why });
            }
            return;
        }
    };
    for ((index, founder), member_id) in pods.into_iter().zip(founders).zip(member_ids) {
        // The cluster may form before this member is launched, and must not give it its former scheme.
        if let Some(recipe) = &mut draft.seat_mut(index).wish.recipe {
            recipe.tls = recipe.tls.at_peer_url(&founder.peer_url);
        }
        draft.seat_mut(index).membership = Membership::Founder(Enrolled {
            member_id,
            peer_url: founder.peer_url,
            launched: false,
            started: false,
        });
    }
    draft.record.cluster = Cluster::Forming(Incarnation {
        first_raft_index,
        token,
        cluster_id,
        since: draft.now(),
    });
}

pub(crate) fn new_token(draft: &mut Draft<'_>) -> ClusterToken {
    let random = draft.names.next();
    ClusterToken(format!("{}-{random}", draft.model.target.token_prefix))
}

pub(crate) fn as_founders(draft: &Draft<'_>, pods: &[PodIndex]) -> Vec<Founder> {
    let founder = |index: &PodIndex| {
        Some(Founder {
            name: index.task_name(),
            peer_url: draft.peer_url(*index)?,
        })
    };
    pods.iter().filter_map(founder).collect()
}

pub(crate) fn first_raft_index(draft: &Draft<'_>) -> Option<u64> {
    let target = &draft.model.target;
    // Staging begins before the source has passed its check.
    let restore = draft.record.restore.as_ref();
    let is_restored = restore.is_some_and(|restore| restore.is_under_way())
        || target.restore_from.is_some();
    // Authentication needs client certificates.
    let may_have_tokens = is_restored && target.tuning.client_cert_auth;
    may_have_tokens.then_some(draft.calendar().0 * RAFT_ENTRIES_PER_MS)
}

/// Who founds the cluster: all members at once, or the first one, and the others join as
/// learners. Nobody waits for a pod without a place whose step was forced to complete: it
/// joins later.
fn founders(draft: &Draft<'_>) -> Vec<PodIndex> {
    match draft.record.restore_source() {
        Some(RestoreSource::Member { pod, .. }) => {
            let is_there = draft.record.seats.has(*pod);
            return is_there.then_some(*pod).into_iter().collect();
        }
        Some(RestoreSource::Backup { .. }) => {
            let founders = restoring_founders(draft);
            if !founders.is_empty() {
                return founders;
            }
        }
        None => {}
    }
    let target = &draft.model.target;
    // Each agent would fetch this snapshot by itself, and it may change between.
    let fetches = target.restore_from.is_some();
    let at_most = match target.deploy_strategy {
        DeployStrategy::Parallel if !fetches => usize::MAX,
        DeployStrategy::Parallel
        | DeployStrategy::Serial
        | DeployStrategy::SerialCanary
        | DeployStrategy::ParallelCanary => 1,
    };
    draft
        .wanted_pods()
        .filter(|index| !fetches || draft.seat(*index).wish.paused.is_none())
        .filter(|index| {
            draft.seat(*index).placement.is_some()
                || !draft.record.overrides.is_forced(PlanName::Deploy, *index)
        })
        .take(at_most)
        .collect()
}

/// All members that can start now begin with the same backup. So from the first write on, a
/// majority has what clients write. The others join later.
fn restoring_founders(draft: &Draft<'_>) -> Vec<PodIndex> {
    let target = &draft.model.target;
    let can_begin = |index: &PodIndex| {
        let seat = draft.seat(*index);
        seat.placement.is_some()
            && seat.wish.paused.is_none()
            && plan_order::obstacle(&draft.record, target, *index).is_none()
    };
    let mut founders: Vec<PodIndex> = draft.wanted_pods().filter(can_begin).collect();
    // As in growth, a sole voter gets a second only together with a third.
    if matches!(founders[..], [first, second] if draft.seat(first).deployed && !draft.seat(second).deployed)
    {
        founders.pop();
    }
    founders
}

/// Whether the founding is held back. It cannot be held back for one founder
/// alone, since a cluster is founded at once.
fn hold_founders(draft: &mut Draft<'_>, founders: &[PodIndex]) -> bool {
    let (record, target) = (&draft.record, &draft.model.target);
    // The member whose data is left comes first, whatever the order of the plan is.
    let repairs = matches!(record.restore_source(), Some(RestoreSource::Member { .. }));
    let obstacle = |index: PodIndex| match repairs {
        true => plan_order::obstacle_to_repair(record, index),
        false => plan_order::obstacle(record, target, index),
    };
    let held: Vec<(PodIndex, WaitingReason)> = founders
        .iter()
        .filter_map(|index| Some((*index, obstacle(*index)?)))
        .collect();
    let pods: Vec<PodIndex> = held.iter().map(|(index, _)| *index).collect();
    for (index, reason) in held {
        draft.wait(index, reason);
    }
    if !pods.is_empty() {
        for index in founders {
            let pods = pods.clone();
            draft.wait(*index, WaitingReason::OtherFounders { pods });
        }
    }
    !pods.is_empty()
}

/// A forming cluster is formed as soon as one of its members proves quorum. A founder's
/// etcd opens its client port only after a majority has agreed to its first entry, so an
/// executor's report that it answers is proof as well.
pub(crate) fn look_for_quorum(draft: &mut Draft<'_>) {
    let Cluster::Forming(incarnation) = draft.record.cluster.clone() else {
        return;
    };
    let proves_quorum = |index: &PodIndex| {
        let answer = quorum::fresh_answer(draft.model, *index);
        let task = draft.model.seen(*index).task.as_ref();
        let report = task.and_then(|seen| seen.report.as_ref());
        let reported = report.and_then(|report| match report.phase {
            Phase::Answering { cluster_id, .. } => Some(cluster_id),
            _ => None,
        });
        answer
            .filter(|answer| answer.leader.is_some() && answer.linearizable)
            .map(|answer| answer.cluster_id)
            .or(reported)
            == Some(incarnation.cluster_id)
    };
    if draft.seat_names().iter().any(proves_quorum) {
        note_formed(draft, incarnation);
    }
}

/// From now on a lost founder is a lost member: it is removed, and another one joins.
fn note_formed(draft: &mut Draft<'_>, incarnation: Incarnation) {
    draft.record.cluster = Cluster::Formed(incarnation);
    for index in draft.seat_names() {
        if is_lost_founder(draft.seat(index)) {
            let why = why_lost(draft, index);
            giving_up::lose_member(draft, index, &why);
        }
    }
}

/// Founders whose hosts have moved may never meet. If a majority was launched, the
/// cluster may have formed unseen. Then it is treated like any other after such a move.
pub(crate) fn settle_moved_founders(draft: &mut Draft<'_>) {
    let Cluster::Forming(incarnation) = draft.record.cluster.clone() else {
        return;
    };
    let (record, mut founders) = (&draft.record, quorum::voters(&draft.record));
    if !record.seats.values().any(Seat::has_moved) {
        return;
    }
    let majority = quorum::majority(founders.len());
    founders.retain(|founder| !is_lost_founder(&record.seats[*founder]));
    let are_scattered =
        quorum_loss::are_scattered(record, &founders.iter().collect::<Vec<_>>());
    let enrolled = record
        .seats
        .values()
        .filter_map(|it| it.membership.enrolled());
    let launched = enrolled.filter(|it| it.launched).count();
    if launched == 0 || are_scattered && launched < majority {
        let why = cause!("a host has another address than before").into();
        draft.record.cluster = Cluster::Abandoning { incarnation, why };
    } else if are_scattered {
        note_formed(draft, incarnation);
    }
}

/// Decides what becomes of a forming cluster that has lost founders.
///
/// Founders' ids are made from all founders' peer URLs, so a lost one cannot be
/// exchanged before the cluster has formed. The cluster may have formed already, and
/// clients may have written to it, while this scheduler was not running: it is given up
/// only if too few founders have ever started for that.
pub(crate) fn settle_lost_founders(draft: &mut Draft<'_>) {
    let Cluster::Forming(incarnation) = draft.record.cluster.clone() else {
        return;
    };
    let pods = draft.seat_names().into_iter();
    let founders: Vec<PodIndex> = pods
        .filter(|index| draft.seat(*index).membership.enrolled().is_some())
        .collect();
    let (lost, left): (Vec<PodIndex>, Vec<PodIndex>) = founders
        .iter()
        .partition(|index| is_lost_founder(draft.seat(**index)));
    if lost.is_empty() {
        return;
    }
    let majority = quorum::majority(founders.len());
    let started = |index: &&PodIndex| may_have_started(draft.seat(**index));
    let may_form = founders.iter().filter(started).count() >= majority;
    if !may_form || left.len() < majority {
        let why = format!("{}: {}", lost[0], why_lost(draft, lost[0]));
        draft.record.cluster = Cluster::Abandoning { incarnation, why };
        return;
    }
    for index in lost {
        let why = Cause::FoundersForm;
        draft.wait(index, WaitingReason::RemovalBlocked { why });
    }
}

fn is_lost_founder(seat: &Seat) -> bool {
    matches!(seat.membership, Membership::Founder(_)) && seat.placement.is_none()
}

fn why_lost(draft: &Draft<'_>, founder: PodIndex) -> String {
    let mut old_places = draft.record.abandoned.iter().rev();
    let old = old_places.find(|old| old.pod == founder);
    old.map_or_else(|| Cause::PlaceGone.into(), |old| old.why.clone())
}

/// Whether a founder's etcd has ever run, as far as we know.
fn may_have_started(seat: &Seat) -> bool {
    seat.runs() || seat.membership.enrolled().is_some_and(|it| it.started)
}

/// Stops the founders of a failed birth; when none can be running any more,
/// the service is as if it had never tried, except that the old identities are
/// known and will never be used again.
pub(crate) fn clear_failed_birth(draft: &mut Draft<'_>) {
    let Cluster::Abandoning { incarnation, why } = draft.record.cluster.clone() else {
        return;
    };
    let mut running = false;
    for index in draft.seat_names() {
        draft.wait(index, WaitingReason::AbandoningBirth { why: why.clone() });
        if draft.seat(index).runs() {
            running = true;
            stopping::stop_at_once(draft, index, StopCause::AbandonedBirth);
        }
    }
    if running {
        return;
    }
    for index in draft.seat_names() {
        let cluster_id = incarnation.cluster_id;
        let seat = draft.seat_mut(index);
        if let Some(member_id) = seat.membership.member_id() {
            seat.superseded.insert(SupersededIdentity {
                cluster_id,
                member_id,
            });
        }
        seat.membership = Membership::Absent;
        seat.launch = None;
        seat.generation = seat.generation.next();
    }
    draft.record.cluster = Cluster::Unborn;
    draft.record.unmanaged.clear();
    // Restored data has its own idea of whether etcd's users are on.
    draft.record.authentication_in_doubt |= draft.record.restore.is_some();
    draft.waiting.clear();
}
