//! Tells the API whether a member serves clients. The planner's own decisions use the `Assessment`
//! instead.

use etcd_launch::SlotName;
use etcd_launch::health::ProcessState;

use super::witness_table::WitnessTable;
use super::{finding, links};
use crate::model::Model;
use crate::model::finding::{Finding, HealthUncertainty, Liveness, Reason};
use crate::model::observed::TaskState;

/// Whether a member serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Serving {
    /// The member has just served a read that a quorum confirmed.
    Observed(ServingWitness),
    /// The member was observed not to serve. The text gives operators the reason.
    NotServing(String),
    /// The member may or may not serve. The text tells operators why this is unknown.
    Unknown(String),
}

/// Who has seen that a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingWitness {
    /// The scheduler, whose probe has returned the member's full status.
    Scheduler,
    /// The scheduler, although etcd then rejected its read for lack of authentication.
    SchedulerAuthRejected,
    /// Only the member's executor. The scheduler's own probes get no answer.
    Executor,
}

/// Whether a pod's member serves clients.
pub fn of_member(model: &Model, pod: SlotName) -> Serving {
    let finding = finding::derive(&WitnessTable::of(model, pod));
    match finding.reason {
        Reason::ServesScheduler => Serving::Observed(ServingWitness::Scheduler),
        Reason::RejectsScheduler => {
            Serving::Observed(ServingWitness::SchedulerAuthRejected)
        }
        Reason::ServesExecutor => Serving::Observed(ServingWitness::Executor),
        _ if finding.is_known_not_serving() => {
            Serving::NotServing(describe(model, pod, finding))
        }
        _ => Serving::Unknown(describe(model, pod, finding)),
    }
}

/// Returns a text for operators that explains why the scheduler does not see the member serve.
pub(crate) fn describe(model: &Model, pod: SlotName, finding: Finding) -> String {
    let state = model.task(pod).map(|task| task.state);
    match finding.reason {
        Reason::Stopped(why) => why.as_str().to_owned(),
        Reason::NotStarted if let Some(phase) = model.phase(pod) => phase.to_string(),
        Reason::AnswersWithoutQuorum => "etcd has no quorum".to_owned(),
        Reason::Unresponsive => process_state(model, pod)
            .unwrap_or("etcd does not answer")
            .to_owned(),
        Reason::AgentUnreachable if let Some(placement) = model.placement(pod) => {
            format!("agent {} unreachable", placement.hostname)
        }
        Reason::Silent
            if finding.liveness
                == Liveness::Unconfirmed(HealthUncertainty::AgentUnregistered)
                && let Some(placement) = model.placement(pod) =>
        {
            format!(
                "agent {} has not registered with the master",
                placement.hostname
            )
        }
        _ if let Some(error) = probe_error(model, pod) => error.to_owned(),
        _ if state == Some(TaskState::Staging) => {
            "the agent prepares the container".to_owned()
        }
        Reason::ServesExecutor => "no recent probe".to_owned(),
        _ => "not asked yet".to_owned(),
    }
}

/// Returns a text for operators if the member's etcd process is suspended or blocked on disk I/O.
pub(crate) fn process_state(model: &Model, pod: SlotName) -> Option<&'static str> {
    match links::health_report(model, pod)?.1.diagnostics.process? {
        ProcessState::BlockedOnIo => Some("etcd is blocked on disk I/O"),
        ProcessState::Suspended => Some("the etcd process is suspended"),
        _ => None,
    }
}

/// Returns the error message of the member's last probe, if that probe failed.
pub(crate) fn probe_error(model: &Model, pod: SlotName) -> Option<&str> {
    let error = model.seen(pod).last_probe()?.answer.as_ref().err()?;
    Some(&error.why)
}
