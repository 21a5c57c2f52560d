//! Whether a member serves clients: seen, seen not to, or unknown. Silence is no proof.

use std::time::Duration;

use etcd_launch::room::{TOLD_EVERY, TOLD_WITHOUT_QUORUM_EVERY};
use etcd_launch::{Phase, PodIndex};

use super::{certificates, quorum};
use crate::model::Model;
use crate::model::assessment::{Assessment, Availability, Serves};
use crate::model::observed::{NoAnswer, TaskState};

/// How long an executor's successful read counts. One message may be lost.
const SUCCESS_EXPIRES_AFTER: Duration = TOLD_EVERY.saturating_mul(2);
/// It reports a failed read more often.
const FAILURE_EXPIRES_AFTER: Duration = TOLD_WITHOUT_QUORUM_EVERY.saturating_mul(2);

pub(super) fn of(model: &Model, pod: PodIndex) -> Availability {
    if stop_reason(model, pod).is_some() {
        return Availability::Stopped;
    }
    if let Some(answer) = quorum::fresh_answer(model, pod) {
        if answer.linearizable && answer.leader.is_some() {
            return Availability::ServesScheduler;
        }
        return Availability::AnswersWithoutQuorum;
    }
    if probe_error(model, pod).is_some_and(|error| error.wants_user) {
        return Availability::RejectsScheduler;
    }
    let without_report = match model.phase(pod) {
        _ if model.is_unreachable(pod) => return Availability::AgentUnreachable,
        None | Some(Phase::Answering { .. }) => Availability::Silent,
        Some(Phase::EtcdStarted) => Availability::NotStarted,
        Some(_) => return Availability::NotStarted,
    };
    by_executor(model, pod).unwrap_or(without_report)
}

fn by_executor(model: &Model, pod: PodIndex) -> Option<Availability> {
    let report = model.seen(pod).disk_room?;
    if report.etcd?.serves {
        // A report from before the silence may be the last one of a host that has died.
        let is_current = model.seen(pod).silent_since <= Some(report.at)
            && model.clock.since(report.at) <= SUCCESS_EXPIRES_AFTER;
        return is_current.then_some(Availability::ServesExecutor);
    }
    // A member without a quorum writes nothing, and a slow one does. After a later status, it may answer.
    let is_proof = fails_for_executor(model, pod)
        && report.log_end.is_some()
        && model.task(pod).is_none_or(|task| task.at <= report.at)
        // Such files exclude the executor too, but no client that is connected.
        && certificates::file_error(model, pod).is_none();
    is_proof.then_some(Availability::Unresponsive)
}

/// Whether the executor's last read has failed. The member may only be slow, so this alone decides only the verdict.
pub(super) fn fails_for_executor(model: &Model, pod: PodIndex) -> bool {
    model.seen(pod).disk_room.is_some_and(|report| {
        model.clock.since(report.at) <= FAILURE_EXPIRES_AFTER
            && model.running(pod).is_none_or(|launch| !launch.paused)
            && report.etcd.is_some_and(|signs| !signs.serves)
    })
}

fn stop_reason(model: &Model, pod: PodIndex) -> Option<&'static str> {
    match (model.record.seats.get(pod), model.running(pod)) {
        (None, _) => Some("not there"),
        (Some(seat), _) if seat.membership.is_lost() => Some("data lost"),
        (Some(seat), _) if seat.notes().host_gone => Some("host gone"),
        (_, None) => Some("not running"),
        (Some(seat), Some(launch)) if launch.paused && seat.is_being_compared() => {
            Some("volume being read")
        }
        (_, Some(launch)) => launch.paused.then_some("paused"),
    }
}

fn probe_error(model: &Model, pod: PodIndex) -> Option<&NoAnswer> {
    model.seen(pod).probe.as_ref()?.answer.as_ref().err()
}

/// Why the scheduler does not see the member serve, for operators.
pub(crate) fn describe(model: &Model, pod: PodIndex) -> String {
    let state = model.task(pod).map(|task| task.state);
    match of(model, pod) {
        Availability::Stopped => stop_reason(model, pod).unwrap_or_default().to_owned(),
        Availability::NotStarted if let Some(phase) = model.phase(pod) => {
            phase.to_string()
        }
        Availability::AnswersWithoutQuorum => "etcd has no quorum".to_owned(),
        Availability::Unresponsive => "etcd does not answer".to_owned(),
        Availability::AgentUnreachable if let Some(placement) = model.placement(pod) => {
            format!("agent {} unreachable", placement.hostname)
        }
        _ if let Some(error) = probe_error(model, pod) => error.why.clone(),
        _ if state == Some(TaskState::Staging) => {
            "the agent prepares the container".to_owned()
        }
        Availability::ServesExecutor => "no recent probe".to_owned(),
        _ => "not asked yet".to_owned(),
    }
}

/// The voters that may serve clients. Empty only if so many were seen not to, or are `fenced`, that the others
/// have no majority: then no write is acknowledged that is not on the disks.
pub(crate) fn possible_quorum(
    model: &Assessment<'_>,
    fenced: &[PodIndex],
) -> Vec<PodIndex> {
    // A lost member may have been a learner.
    let voting = model.record.seats.values().filter(|seat| seat.votes());
    let mut voters = quorum::voters(&model.record);
    voters.retain(|pod| {
        !fenced.contains(pod) && model.availability(*pod).serves() != Serves::No
    });
    if voters.len() < quorum::majority(voting.count())
        && !voters.iter().any(|pod| model.is_seen_serving(*pod))
    {
        voters.clear();
    }
    voters
}
