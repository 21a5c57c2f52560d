//! The links between members, as their executors report them.
//!
//! Raft gets by with one direction between two members, so both can serve while the other one fails.

use std::ops::Range;
use std::time::Duration;

use etcd_launch::health::{HealthReport, LinkState};
use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::Source;
use crate::health::planned;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::time::Timestamp;
use crate::waiting::{Cause, LinkFailure};

/// etcd dials a missing peer continuously, but one attempt can take some seconds.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(5);

/// The current report of a pod's executor, and when it came.
pub(crate) fn report(model: &Model, pod: SlotName) -> Option<(Timestamp, &HealthReport)> {
    let (at, report) = model.seen(pod).health.as_ref()?;
    (!Source::HealthReport.has_expired(model.clock.since(*at))).then_some((*at, report))
}

/// Notes the links that this report shows as down, and the one before as up.
pub(crate) fn note_losses(model: &mut Model, from: SlotName, new: &HealthReport) {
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
        .retain(|_, at| !Source::HealthReport.has_expired(now.since(*at)));
    model
        .observed
        .links_lost
        .extend(lost.into_iter().map(|to| ((from, to), now)));
}

/// The death of a host breaks its links first, while its last answers still look fresh.
fn has_outlived_link(model: &Model, from: SlotName, to: SlotName) -> bool {
    let member_id = model
        .state
        .slots()
        .get(to)
        .and_then(|slot| slot.membership().member_id());
    let Some(lost) = member_id.and_then(|id| model.observed.links_lost.get(&(from, id)))
    else {
        return true;
    };
    let answered = model
        .seen(to)
        .last_probe()
        .filter(|probe| probe.answer.is_ok());
    let reported = report(model, to).map(|(at, _)| at);
    let sign = reported.max(answered.map(|probe| probe.at));
    sign.is_some_and(|at| at.since(*lost) >= Duration::from_secs(1))
}

/// Whether a member's data would be gone with its process.
pub(crate) fn is_data_deleted(model: &Model, pod: SlotName) -> bool {
    model
        .seen(pod)
        .health
        .as_ref()
        .is_some_and(|(_, report)| report.is_data_deleted)
}

pub(crate) fn is_up(model: &Model, from: SlotName, to: MemberId) -> bool {
    report(model, from)
        .is_some_and(|(_, report)| report.links.outgoing.get(&to) == Some(&LinkState::Up))
}

/// Whether the requests of one pod's etcd to a member keep failing.
pub(crate) fn is_silent(model: &Model, from: SlotName, to: MemberId) -> bool {
    report(model, from)
        .is_some_and(|(_, report)| report.diagnostics.silent_peers.contains(&to))
}

/// The state of a link, unless it was reported before `since`.
fn state(
    model: &Model,
    from: SlotName,
    to: SlotName,
    since: Timestamp,
) -> Option<&LinkState> {
    let (_, report) = report(model, from).filter(|(at, _)| *at >= since)?;
    report
        .links
        .outgoing
        .get(&model.state.slots().get(to)?.membership().member_id()?)
}

fn error(model: &Model, from: SlotName, to: SlotName) -> Option<&str> {
    // Each start of etcd brings a task status.
    let started = model.seen(to).task.as_ref()?.at;
    match state(model, from, to, started.plus(RECONNECTS_WITHIN))? {
        LinkState::Up => None,
        LinkState::Down(error) => Some(error),
    }
}

/// Whether both directions fail.
pub(crate) fn are_partitioned(model: &Model, one: SlotName, other: SlotName) -> bool {
    error(model, one, other).is_some() && error(model, other, one).is_some()
}

/// Whether the executor has sent its last periodic report.
pub(crate) fn is_reporting(model: &Model, pod: SlotName) -> bool {
    report(model, pod).is_some_and(|(at, _)| {
        !Source::ExecutorHeartbeat.has_expired(model.clock.since(at))
    })
}

/// The period in which the member has served its executor without a gap, by a current report.
pub(crate) fn served_executor_during(
    model: &Model,
    pod: SlotName,
) -> Option<Range<Timestamp>> {
    let (reported_at, report) =
        report(model, pod).filter(|_| is_reporting(model, pod))?;
    let duration = Duration::from_millis(report.diagnostics.serving_for_ms?);
    Some(reported_at.minus(duration)..reported_at)
}

fn failed_link(
    model: &Assessment<'_>,
    from: SlotName,
    to: SlotName,
) -> Option<LinkFailure> {
    let error = error(model, from, to).filter(|_| has_outlived_link(model, from, to))?;
    let source_started = model.seen(from).task.as_ref().map(|task| task.at);
    state(
        model,
        from,
        to,
        source_started.unwrap_or_default().plus(RECONNECTS_WITHIN),
    )?;
    // A member that hangs, or still loads its data, neither answers nor complains. A learner
    // cannot answer before it has got the data through this link.
    let awaits_data = model.state.slots().get(to)?.membership().is_learner()
        && model.state.slots()[from]
            .membership()
            .member_id()
            .is_some_and(|id| is_up(model, to, id));
    let is_alive =
        model.responds(to) || model.is_seen_serving(to) && is_reporting(model, to);
    if !is_alive && self::error(model, to, from).is_none() && !awaits_data {
        return None;
    }
    let slot = model
        .state
        .slots()
        .get(to)
        .filter(|slot| !slot.is_told_to_stop() && !slot.has_moved())?;
    let peer_url = slot.membership().enrolled()?.peer_url.clone();
    let rejected =
        report(model, to).and_then(|(_, report)| report.links.rejected.clone());
    Some(LinkFailure {
        from,
        to,
        peer_url,
        error: error.to_owned(),
        rejected,
    })
}

pub(crate) fn failed(model: &Assessment<'_>) -> impl Iterator<Item = LinkFailure> {
    let slots = model.state.slots();
    let pods = move || {
        slots
            .iter()
            .filter(|(pod, slot)| {
                !slot.is_told_to_stop()
                    && !planned::is_being_removed(model, *pod)
                    && !planned::is_restarted_by_executor(model, *pod)
            })
            .map(|(pod, _)| pod)
    };
    let sources = pods().filter(|pod| report(model, *pod).is_some());
    sources
        .flat_map(move |from| pods().filter_map(move |to| failed_link(model, from, to)))
}

/// Why it is not proven that the other healthy voters have connected to this member since its launch.
pub(crate) fn unconfirmed(model: &Assessment<'_>, to: SlotName) -> Option<Cause> {
    let launched = model.running(to)?.issued;
    let mut others = model
        .pods()
        .filter(|from| *from != to && model.status(*from).is_serving());
    let from = others.find(|from| {
        let seen = model.seen(*from);
        let is_overdue =
            |since| Source::HealthReport.has_expired(model.clock.since(since));
        let is_old_executor =
            seen.health.is_none() && seen.answering_since().is_some_and(is_overdue);
        !is_old_executor && state(model, *from, to, launched) != Some(&LinkState::Up)
    })?;
    Some(match failed_link(model, from, to) {
        Some(link) => Cause::LinkFails(Box::new(link)),
        None => Cause::PeerNotConnected { from, to },
    })
}
