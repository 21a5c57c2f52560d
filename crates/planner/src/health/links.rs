//! The links between members, as their executors report them.
//!
//! Raft gets by with one direction between two members, so both can serve while the other one fails.

use std::time::Duration;

use etcd_launch::health::{HealthReport, LinkState, REPORT_INTERVAL};
use etcd_launch::{MemberId, PodIndex};

use crate::health::quorum;
use crate::model::Model;
use crate::model::time::Timestamp;
use crate::words::Cause;

/// Two reports in a row may be lost.
const REPORT_EXPIRES_AFTER: Duration = REPORT_INTERVAL.saturating_mul(3);

/// etcd dials a missing peer continuously, but one attempt can take some seconds.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(5);

/// An election, or the start of a small member, takes less.
const MAY_HANG_AFTER: Duration = Duration::from_secs(30);

/// The current report of a pod's executor, and when it came.
pub(crate) fn report(model: &Model, pod: PodIndex) -> Option<(Timestamp, &HealthReport)> {
    let (at, report) = model.seen(pod).health.as_ref()?;
    (model.clock.since(*at) <= REPORT_EXPIRES_AFTER).then_some((*at, report))
}

/// Whether a member's data would be gone with its process.
pub(crate) fn is_data_deleted(model: &Model, pod: PodIndex) -> bool {
    model
        .seen(pod)
        .health
        .as_ref()
        .is_some_and(|(_, report)| report.is_data_deleted)
}

pub(crate) fn is_up(model: &Model, from: PodIndex, to: MemberId) -> bool {
    report(model, from)
        .is_some_and(|(_, report)| report.links.outgoing.get(&to) == Some(&LinkState::Up))
}

/// The state of a link, unless it was reported before `since`.
fn state(
    model: &Model,
    from: PodIndex,
    to: PodIndex,
    since: Timestamp,
) -> Option<&LinkState> {
    let (_, report) = report(model, from).filter(|(at, _)| *at >= since)?;
    report
        .links
        .outgoing
        .get(&model.record.seats.get(to)?.membership.member_id()?)
}

fn error(model: &Model, from: PodIndex, to: PodIndex) -> Option<&str> {
    // Each start of etcd brings a task status.
    let started = model.seen(to).task.as_ref()?.at;
    match state(model, from, to, started.plus(RECONNECTS_WITHIN))? {
        LinkState::Up => None,
        LinkState::Down(error) => Some(error),
    }
}

/// Whether both directions fail.
pub(crate) fn are_partitioned(model: &Model, one: PodIndex, other: PodIndex) -> bool {
    error(model, one, other).is_some() && error(model, other, one).is_some()
}

/// A link that fails although etcd runs at both ends.
pub(crate) struct FailedLink {
    pub(crate) from: PodIndex,
    pub(crate) to: PodIndex,
    /// Both members, the peer URL and etcd's errors.
    pub(crate) cause: String,
}

fn failed_link(model: &Model, from: PodIndex, to: PodIndex) -> Option<FailedLink> {
    let error = error(model, from, to)?;
    // A member that hangs, or still loads its data, neither answers nor complains.
    if quorum::fresh_answer(model, to).is_none() && self::error(model, to, from).is_none()
    {
        return None;
    }
    let seat = model
        .record
        .seats
        .get(to)
        .filter(|seat| !seat.is_told_to_stop() && !seat.has_moved())?;
    let url = &seat.membership.enrolled()?.peer_url;
    let mut cause = format!("{from} cannot connect to {to} at {url} ({error})");
    if let Some(rejected) =
        report(model, to).and_then(|(_, report)| report.links.rejected.as_ref())
    {
        cause += &format!(", and {to} last rejected {rejected}");
    }
    Some(FailedLink { from, to, cause })
}

pub(crate) fn failed(model: &Model) -> impl Iterator<Item = FailedLink> {
    let seats = &model.record.seats;
    let pods = move || {
        seats
            .iter()
            .filter(|(_, seat)| !seat.is_told_to_stop())
            .map(|(pod, _)| pod)
    };
    let sources = pods().filter(|pod| report(model, *pod).is_some());
    sources
        .flat_map(move |from| pods().filter_map(move |to| failed_link(model, from, to)))
}

/// The first link that fails, and what to do about it.
pub(crate) fn advice(model: &Model) -> Option<String> {
    let FailedLink { from, to, cause } = failed(model).next()?;
    let placement = |pod| model.record.seats[pod].placement.as_ref();
    let (source, target) = (placement(from)?, placement(to)?);
    // The report of a member that hangs is outdated.
    let restart = restart_advice(model, [from, to].into_iter()).unwrap_or_default();
    Some(format!(
        "{cause}. Allow connections from agent {} to port {} of agent {}{restart}",
        source.hostname, target.needs.peer_port, target.hostname
    ))
}

/// A further sentence if one of these members may hang. The oldest task comes first, which gives each a turn.
pub(crate) fn restart_advice(
    model: &Model,
    pods: impl Iterator<Item = PodIndex>,
) -> Option<String> {
    let is_long_ago = |since| model.clock.since(since) >= MAY_HANG_AFTER;
    let silent =
        pods.filter(|pod| model.seen(*pod).silent_since.is_some_and(is_long_ago));
    let pod = silent.min_by_key(|pod| {
        model.record.seats[*pod]
            .running()
            .map(|launch| launch.issued)
    })?;
    Some(format!(
        ". If `logs {pod}` shows no progress, run `pod restart {pod}`"
    ))
}

/// Why it is not proven that the other healthy voters have connected to this member since its launch.
pub(crate) fn unconfirmed(model: &Model, to: PodIndex) -> Option<Cause> {
    let launched = model.record.seats.get(to)?.running()?.issued;
    let mut others = model
        .record
        .seats
        .names()
        .filter(|from| *from != to && quorum::is_healthy_voter_seen(model, *from));
    let from = others.find(|from| {
        let seen = model.seen(*from);
        let is_overdue = |since| model.clock.since(since) > REPORT_EXPIRES_AFTER;
        let is_old_executor =
            seen.health.is_none() && seen.answering_since.is_some_and(is_overdue);
        !is_old_executor && state(model, *from, to, launched) != Some(&LinkState::Up)
    })?;
    Some(match failed_link(model, from, to) {
        Some(link) => Cause::Said(link.cause),
        None => cause!("waiting for {from} to connect to the peer port of {to}"),
    })
}
