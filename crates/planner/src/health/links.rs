//! The links between members, as their executors report them.
//!
//! Raft gets by with one direction between two members, so both can serve while the other one fails.

use std::ops::Range;
use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy};
use etcd_launch::health::{HealthReport, LinkState};
use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::Source;
use crate::health::planned;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::time::Timestamp;
use crate::waiting::Cause;

/// etcd dials a missing peer continuously, but one attempt can take some seconds.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(5);

/// An election, or the start of a small member, takes less.
const MAY_HANG_AFTER: Duration = Duration::from_secs(30);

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

/// A link that fails although etcd runs at both ends.
pub(crate) struct FailedLink {
    pub(crate) from: SlotName,
    pub(crate) to: SlotName,
    /// Both members, the peer URL and etcd's errors.
    pub(crate) cause: String,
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
) -> Option<FailedLink> {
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
    let url = &slot.membership().enrolled()?.peer_url;
    let mut cause = format!("{from} cannot connect to {to} at {url} ({error})");
    if let Some(rejected) =
        report(model, to).and_then(|(_, report)| report.links.rejected.as_ref())
    {
        cause += &format!(", and {to} last rejected {rejected}");
    }
    Some(FailedLink { from, to, cause })
}

pub(crate) fn failed(model: &Assessment<'_>) -> impl Iterator<Item = FailedLink> {
    let slots = model.state.slots();
    let pods = move || {
        slots
            .iter()
            .filter(|(pod, slot)| {
                !slot.is_told_to_stop() && !planned::is_being_removed(model, *pod)
            })
            .map(|(pod, _)| pod)
    };
    let sources = pods().filter(|pod| report(model, *pod).is_some());
    sources
        .flat_map(move |from| pods().filter_map(move |to| failed_link(model, from, to)))
}

/// For each pod whose peer port is not reached, the first link that fails.
pub(crate) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = Vec::new();
    for FailedLink { from, to, cause } in failed(model) {
        let placement = |pod| model.placement(pod);
        let (Some(source), Some(target)) = (placement(from), placement(to)) else {
            continue;
        };
        if conditions.iter().any(|known| known.pod() == Some(to)) {
            continue;
        }
        let text = format!(
            "Allow connections from agent {} to port {} of agent {}",
            source.hostname, target.needs.peer_port, target.hostname
        );
        let open = Action::OpenPeerPort {
            from: source.hostname.0.clone(),
            to: target.hostname.0.clone(),
        };
        // The report of a member that hangs is outdated.
        let restart = restart_remedy(model, [from, to].into_iter());
        conditions.push(
            Condition::new(Code::PeerLinkDown, to, cause)
                .with([Remedy::new(text, [open])])
                .with(restart),
        );
    }
    conditions
}

/// Applies if one of these members may hang. The oldest task comes first, which gives each a turn.
pub(crate) fn restart_remedy(
    model: &Assessment<'_>,
    pods: impl Iterator<Item = SlotName>,
) -> Option<Remedy> {
    let is_long_ago = |since| model.clock.since(since) >= MAY_HANG_AFTER;
    let silent =
        pods.filter(|pod| model.seen(*pod).silent_since().is_some_and(is_long_ago));
    // An adoption does not know which pods are members, so a second restart helps no more than the first.
    let is_restarted = |pod: &SlotName| {
        let launch = model.running(*pod).filter(|launch| launch.follows_stop);
        let outage = model
            .observed
            .without_quorum_since
            .filter(|_| model.state.is_adopting());
        launch
            .zip(outage)
            .is_some_and(|(launch, since)| launch.issued >= since)
    };
    let pod = silent
        .filter(|pod| !is_restarted(pod) && !model.finding(*pod).is_only_cut_off())
        .min_by_key(|pod| model.running(*pod).map(|launch| launch.issued))?;
    // A restart that was requested waits until the other members have started.
    let is_requested = model
        .state
        .slots()
        .get(pod)
        .is_some_and(|slot| slot.restart().is_some());
    (!is_requested).then(|| restart_if_hanging(pod))
}

pub(crate) fn restart_if_hanging(pod: SlotName) -> Remedy {
    let pod = Pod(pod);
    let (logs, restart) = (Action::logs(pod.0), Action::RestartPod { pod });
    Remedy::new(
        format!("If {logs} shows no progress, run {restart}"),
        [logs, restart],
    )
    .only_if(Precondition::NoProgress { pod })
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
        Some(link) => Cause::Said(link.cause),
        None => cause!("waiting for {from} to connect to the peer port of {to}"),
    })
}
