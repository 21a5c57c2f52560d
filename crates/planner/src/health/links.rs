//! The state of the peer connections (links) between members, as their executors report it.
//!
//! Raft works as long as one of two members can dial the other, so both can serve while the link in
//! the opposite direction is down.

use std::ops::Range;
use std::time::Duration;

use etcd_launch::health::{HealthReport, LinkState};
use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::ObservationKind;
use crate::health::planned;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::time::Timestamp;
use crate::waiting::{Cause, LinkFailure};

/// How long a link to a member that has just started may stay down before it counts as failed. etcd
/// dials a missing peer continuously, but one attempt can take some seconds.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// Returns the latest health report of a pod's executor and its time of arrival, or `None` if there
/// is no report or it has expired.
pub(crate) fn health_report(
    model: &Model,
    pod: SlotName,
) -> Option<(Timestamp, &HealthReport)> {
    let (at, report) = model.seen(pod).health_report.as_ref()?;
    (!ObservationKind::HealthReport.has_expired(model.clock.since(*at)))
        .then_some((*at, report))
}

/// Records the time of loss for each link from `from` that is down in the `new` report and was up
/// in the previous report.
pub(crate) fn record_link_losses(model: &mut Model, from: SlotName, new: &HealthReport) {
    let down = new
        .links
        .outgoing
        .iter()
        .filter(|(_, state)| **state != LinkState::Up);
    let lost: Vec<MemberId> = down
        .map(|(to, _)| *to)
        .filter(|to| is_up(model, from, *to))
        .collect();
    let now = model.clock;
    model
        .observed
        .links_lost
        .retain(|_, at| !ObservationKind::HealthReport.has_expired(now.since(*at)));
    model
        .observed
        .links_lost
        .extend(lost.into_iter().map(|to| ((from, to), now)));
}

/// Whether `to` has shown a sign of life at least a second after the link from `from` went down.
/// Also `true` if no recent loss of that link is recorded.
///
/// When a host dies, its links break first, while its last answers still look fresh. Without this
/// check, a dead host would be reported as a link failure.
fn has_outlived_link(model: &Model, from: SlotName, to: SlotName) -> bool {
    let member_id = model
        .state
        .slots()
        .get(to)
        .and_then(|slot| slot.membership().member_id());
    let Some(lost_at) =
        member_id.and_then(|id| model.observed.links_lost.get(&(from, id)))
    else {
        return true;
    };
    let answered = model
        .seen(to)
        .last_probe()
        .filter(|probe| probe.answer.is_ok());
    let reported = health_report(model, to).map(|(at, _)| at);
    let last_sign_of_life = reported.max(answered.map(|probe| probe.at));
    last_sign_of_life.is_some_and(|at| at.since(*lost_at) >= Duration::from_secs(1))
}

/// Whether the executor reports that the data files of the running etcd were deleted, so that the
/// data would be lost when the process exits.
pub(crate) fn is_data_deleted(model: &Model, pod: SlotName) -> bool {
    model
        .seen(pod)
        .health_report
        .as_ref()
        .is_some_and(|(_, report)| report.is_data_deleted)
}

pub(crate) fn is_up(model: &Model, from: SlotName, to: MemberId) -> bool {
    health_report(model, from)
        .is_some_and(|(_, report)| report.links.outgoing.get(&to) == Some(&LinkState::Up))
}

/// Whether the executor of `from` reports that member `to` does not answer its etcd's heartbeats.
pub(crate) fn is_silent(model: &Model, from: SlotName, to: MemberId) -> bool {
    health_report(model, from)
        .is_some_and(|(_, report)| report.diagnostics.silent_peers.contains(&to))
}

/// Returns the state of the link from `from` to `to`, or `None` if it is unknown or was last
/// reported before `since`.
fn link_state(
    model: &Model,
    from: SlotName,
    to: SlotName,
    since: Timestamp,
) -> Option<&LinkState> {
    let (_, report) = health_report(model, from).filter(|(at, _)| *at >= since)?;
    report
        .links
        .outgoing
        .get(&model.state.slots().get(to)?.membership().member_id()?)
}

fn link_error(model: &Model, from: SlotName, to: SlotName) -> Option<&str> {
    // Each start of etcd causes a task status update, so the time of the last status stands in for
    // etcd's start time.
    let started = model.seen(to).task.as_ref()?.at;
    match link_state(model, from, to, started.plus(RECONNECT_GRACE))? {
        LinkState::Up => None,
        LinkState::Down(error) => Some(error),
    }
}

/// Whether the links between two members are down in both directions.
pub(crate) fn are_partitioned(model: &Model, one: SlotName, other: SlotName) -> bool {
    link_error(model, one, other).is_some() && link_error(model, other, one).is_some()
}

/// Whether the pod's executor is up to date with its periodic health reports.
pub(crate) fn is_reporting(model: &Model, pod: SlotName) -> bool {
    health_report(model, pod).is_some_and(|(at, _)| {
        !ObservationKind::ExecutorHeartbeat.has_expired(model.clock.since(at))
    })
}

/// Returns the period in which all of the executor's own reads from its member have succeeded.
/// `None` if the executor has no current report, or reports no such period.
pub(crate) fn served_executor_during(
    model: &Model,
    pod: SlotName,
) -> Option<Range<Timestamp>> {
    let (reported_at, report) = health_report(model, pod)?;
    if !is_reporting(model, pod) {
        return None;
    }
    let duration = Duration::from_millis(report.diagnostics.serving_for_ms?);
    Some(reported_at.minus(duration)..reported_at)
}

fn failed_link(
    model: &Assessment<'_>,
    from: SlotName,
    to: SlotName,
) -> Option<LinkFailure> {
    let error = link_error(model, from, to)?;
    if !has_outlived_link(model, from, to) {
        return None;
    }
    let source_started = model.seen(from).task.as_ref().map(|task| task.at);
    link_state(
        model,
        from,
        to,
        source_started.unwrap_or_default().plus(RECONNECT_GRACE),
    )?;
    // Blame the link only if the target member is known to be alive. A member that hangs, or is
    // still loading its data, neither answers nor reports link errors of its own. A learner is a
    // special case: it cannot answer until it has received its data through this very link.
    let awaits_data = model.state.slots().get(to)?.membership().is_learner()
        && model.state.slots()[from]
            .membership()
            .member_id()
            .is_some_and(|id| is_up(model, to, id));
    let is_alive =
        model.responds(to) || model.is_seen_serving(to) && is_reporting(model, to);
    if !is_alive && link_error(model, to, from).is_none() && !awaits_data {
        return None;
    }
    let slot = model.state.slots().get(to)?;
    if slot.is_stop_requested() || slot.has_moved() {
        return None;
    }
    let peer_url = slot.membership().enrolled()?.peer_url.clone();
    let rejected =
        health_report(model, to).and_then(|(_, report)| report.links.rejected.clone());
    Some(LinkFailure {
        from,
        to,
        peer_url,
        error: error.to_owned(),
        last_rejected_connection: rejected,
    })
}

/// Returns the links that are down although both members run, and neither is being stopped or
/// removed.
pub(crate) fn failed_links(model: &Assessment<'_>) -> impl Iterator<Item = LinkFailure> {
    let slots = model.state.slots();
    let pods = move || {
        slots
            .iter()
            .filter(|(pod, slot)| {
                !slot.is_stop_requested()
                    && !planned::is_being_removed(model, *pod)
                    && !planned::is_restarted_by_executor(model, *pod)
            })
            .map(|(pod, _)| pod)
    };
    let sources = pods().filter(|pod| health_report(model, *pod).is_some());
    sources
        .flat_map(move |from| pods().filter_map(move |to| failed_link(model, from, to)))
}

/// Checks that every other healthy voter has connected to member `to` since that member's launch.
/// Returns the cause if a connection is not confirmed, or `None` if all are or the member is not
/// running.
pub(crate) fn unconfirmed_link_cause(
    model: &Assessment<'_>,
    to: SlotName,
) -> Option<Cause> {
    let launched_at = model.running(to)?.issued;
    let mut others = model
        .pods()
        .filter(|from| *from != to && model.status(*from).is_serving());
    let from = others.find(|from| {
        let seen = model.seen(*from);
        let is_overdue =
            |since| ObservationKind::HealthReport.has_expired(model.clock.since(since));
        let is_old_executor = seen.health_report.is_none()
            && seen.answering_since().is_some_and(is_overdue);
        !is_old_executor
            && link_state(model, *from, to, launched_at) != Some(&LinkState::Up)
    })?;
    Some(match failed_link(model, from, to) {
        Some(link) => Cause::LinkFails(Box::new(link)),
        None => Cause::PeerNotConnected { from, to },
    })
}
