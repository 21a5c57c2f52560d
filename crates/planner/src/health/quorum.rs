//! Whether a voter may stop now, decided from the members' answers.

use std::time::Duration;

use etcd_launch::{MemberId, PodIndex};

use crate::health::{member_status, tolerance};
use crate::model::Model;
use crate::model::observed::MemberAnswer;
use crate::model::record::Record;
use crate::turn::draft::Draft;
use crate::words::StopWouldCostQuorum;

/// An older answer is outdated. Members are asked every second or two, so at least five
/// attempts have failed by then.
const ANSWER_IS_FRESH: Duration = Duration::from_secs(10);

/// Whether a member's etcd has answered without a break for at least this long.
pub(crate) fn has_answered_for(
    draft: &Draft<'_>,
    index: PodIndex,
    time: Duration,
) -> bool {
    let since = draft.model.seen(index).answering_since;
    since.is_some_and(|since| draft.now().since(since) >= time)
}

/// How many healthy voters the cluster needs to accept writes.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The newest answer of a pod's etcd, if it is fresh.
pub fn fresh_answer(model: &Model, index: PodIndex) -> Option<&MemberAnswer> {
    let probe = model.seen(index).probe.as_ref()?;
    let fresh = model.clock.since(probe.at) <= ANSWER_IS_FRESH;
    probe.answer.as_ref().ok().filter(|_| fresh)
}

/// Whether a pod's member is a healthy voter by its newest answer. It has the recorded
/// ids, follows a leader, answers reads that need a quorum, and has no corruption alarm.
pub fn is_healthy_voter_seen(model: &Model, index: PodIndex) -> bool {
    member_status::of(model, index).is_serving()
}

/// The pods whose members are voters.
pub fn voters(record: &Record) -> Vec<PodIndex> {
    record
        .seats
        .iter()
        .filter(|(_, seat)| seat.membership.has_vote())
        .map(|(index, _)| index)
        .collect()
}

/// The number of voters in etcd's member list, including those that were added by hand.
pub fn voter_count(record: &Record) -> usize {
    voters(record).len() + record.unmanaged_voters().count()
}

/// The number of healthy voters other than this one that reach each other, and the number of
/// all voters. A voter that was told to stop, or that is to be paused, may still answer but no
/// longer counts.
pub fn health_without(model: &Model, record: &Record, index: PodIndex) -> (usize, usize) {
    let mut healthy = voters(record);
    healthy.retain(|voter| {
        *voter != index
            && member_status::of(model, *voter).is_serving()
            && !is_going_down(record, *voter)
    });
    (
        tolerance::connected_voters(model, &healthy),
        voter_count(record),
    )
}

/// Whether a pod's member was told to stop, or an operator has paused it.
pub(crate) fn is_going_down(record: &Record, index: PodIndex) -> bool {
    let seat = record.seats.get(index);
    seat.is_some_and(|seat| seat.wish.paused.is_some() || seat.is_told_to_stop())
}

/// Whether the cluster still accepts writes while this pod is stopped.
///
/// A cluster with one member may always stop it. Whoever runs such a cluster accepts an
/// outage during a restart.
pub fn may_stop(
    model: &Model,
    record: &Record,
    index: PodIndex,
) -> Result<(), StopWouldCostQuorum> {
    let (healthy_without, voters) = health_without(model, record, index);
    if voters <= 1 || healthy_without >= majority(voters) {
        Ok(())
    } else {
        Err(StopWouldCostQuorum {
            healthy_without,
            voters,
        })
    }
}

/// Whether a pod's member leads.
pub(crate) fn leads(model: &Model, record: &Record, index: PodIndex) -> bool {
    let seat = record.seats.get(index);
    let member_id = seat.and_then(|seat| seat.membership.member_id());
    member_id.is_some() && leader(model) == member_id
}

/// The leader, according to the fresh answer with the newest raft term.
pub fn leader(model: &Model) -> Option<MemberId> {
    model
        .record
        .seats
        .names()
        .filter_map(|index| fresh_answer(model, index))
        .filter(|answer| answer.leader.is_some())
        // A member that was cut off still names the leader of an old term.
        .max_by_key(|answer| answer.raft_term)
        .and_then(|answer| answer.leader)
}
