//! What the other sources say about a member that the scheduler does not see serving.
//!
//! The scheduler's own probes fail alike whether the member is dead or the scheduler is cut off from it. Mesos is little
//! better, since its master often shares the scheduler's network. So nothing automatic happens to a silent member
//! until its own executor or its peers miss it too.

use std::ops::Range;
use std::time::Duration;

use etcd_launch::PodIndex;

use super::{availability, links, member_status, quorum};
use crate::model::Model;
use crate::model::assessment::{Availability, Downtime, Serves};
use crate::model::time::Timestamp;

/// A member has this long to answer after Mesos has reached its agent again.
const RETURN_GRACE: Duration = Duration::from_secs(10);

pub(super) fn downtime(
    model: &Model,
    pod: PodIndex,
    availability: Availability,
) -> Downtime {
    match availability.serves() {
        Serves::Yes => Downtime::Refuted,
        _ if availability == Availability::Stopped => Downtime::Witnessed,
        _ if leads_serving_members(model, pod) || serves_executor(model, pod) => {
            Downtime::Refuted
        }
        _ if needs_time_to_answer(model, pod) => Downtime::Unconfirmed,
        Serves::No => Downtime::Witnessed,
        Serves::Unknown
            if availability::fails_for_executor(model, pod)
                || is_missed_by_peers(model, pod) =>
        {
            Downtime::Witnessed
        }
        Serves::Unknown => Downtime::Unconfirmed,
    }
}

/// The period in which the member has served its executor without a gap, by a current report.
pub(crate) fn served_executor_during(
    model: &Model,
    pod: PodIndex,
) -> Option<Range<Timestamp>> {
    if !links::is_reporting(model, pod) {
        return None;
    }
    let (reported_at, report) = links::report(model, pod)?;
    let duration = Duration::from_millis(report.diagnostics.serving_for_ms?);
    Some(reported_at.minus(duration)..reported_at)
}

fn serves_executor(model: &Model, pod: PodIndex) -> bool {
    // A report from before the silence may be the last one of a host that has died.
    let silent_since = member_status::unavailable_since(model, pod);
    served_executor_during(model, pod).is_some_and(|period| period.end > silent_since)
}

/// A follower serves a linearizable read only after its leader has confirmed it.
fn leads_serving_members(model: &Model, pod: PodIndex) -> bool {
    let leader = quorum::leader(model);
    quorum::leads(model, &model.record, pod)
        && quorum::answers(model)
            .any(|(_, answer)| answer.linearizable && answer.leader == leader)
}

fn needs_time_to_answer(model: &Model, pod: PodIndex) -> bool {
    let unreachable_at = model.history(pod).unreachable_at;
    let has_just_returned = !model.is_unreachable(pod)
        && unreachable_at.is_some_and(|at| model.clock.since(at) < RETURN_GRACE);
    has_just_returned || member_status::awaits_first_probe(model, pod)
}

/// Whether no serving peer has a Raft stream from the member, or one gets no answers although it has that stream. If
/// none reports its links, Mesos' word has to do.
fn is_missed_by_peers(model: &Model, pod: PodIndex) -> bool {
    let Some(member_id) = model.record.seats[pod].membership.member_id() else {
        return true;
    };
    let peers: Vec<PodIndex> = quorum::answers(model)
        .filter(|(peer, answer)| {
            answer.linearizable && links::report(model, *peer).is_some()
        })
        .map(|(peer, _)| peer)
        .collect();
    if peers.is_empty() {
        // A master that misses a member which answers is itself cut off.
        let is_master_cut_off =
            quorum::answers(model).any(|(peer, _)| model.is_unreachable(peer));
        return model.is_unreachable(pod)
            && !is_master_cut_off
            && !may_be_reported_soon(model);
    }
    let is_connected = |peer: &PodIndex| links::is_up(model, *peer, member_id);
    // The kernel of a frozen host keeps its connections open.
    let finds_it_frozen =
        |peer: &PodIndex| is_connected(peer) && links::is_silent(model, *peer, member_id);
    !peers.iter().any(is_connected) || peers.iter().any(finds_it_frozen)
}

/// Executors need a moment to report to a scheduler that has just subscribed or resumed.
fn may_be_reported_soon(model: &Model) -> bool {
    let Some(session) = model.session() else {
        return true;
    };
    let listening_since = session.since.max(model.evidence.host.resumed_at());
    model.clock.since(listening_since) < RETURN_GRACE
}
