//! Tracks how long each pod, plan and the service has been waiting, and marks a wait as overdue
//! once it exceeds the deadline of its waiting reason.

use std::time::Duration;

use etcd_conditions::{Category, Code, Deadline, Progress, Subject};
use etcd_launch::SlotName;
use etcd_launch::volume_jobs::JobState;

use crate::changes;
use crate::health::{member_status, planned};
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::state::RestoreSource;
use crate::model::waits::{Overdue, ProgressMark, Wait};
use crate::waiting::WaitingReason;

/// A wait is forgotten once its reason has not been seen for this long. A shorter absence is only
/// the time between two attempts. Planner passes are at most 5 s apart, so a longer gap between
/// passes means that the scheduler itself was suspended.
const WAIT_EXPIRY: Duration = Duration::from_secs(10);
/// The lag, in Raft entries, above which a member counts as catching up. Members are probed at
/// different times, so a smaller lag is only noise.
const CATCHING_UP_LAG: u64 = 100;

/// The precedence of a waiting reason. A wait's timer is paused while a wait of a higher rank
/// blocks it, so only the root cause becomes overdue, and not the waits queued behind it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Queued,
    Pending,
    /// The wait is for work in progress or for an operator, and no other wait blocks it.
    Independent,
}

fn rank(code: Code) -> Rank {
    let declaration = code.declaration();
    match declaration.category {
        _ if declaration.deadline == Some(Deadline::Operator) => Rank::Independent,
        Category::Waiting(Progress::Queued) => Rank::Queued,
        Category::Waiting(Progress::Pending) => Rank::Pending,
        _ => Rank::Independent,
    }
}

/// Whether `subject`'s waiting reason `cause` blocks `wait`, which pauses that wait's timer.
///
/// A pod that is out of service until an operator acts blocks only queued waits, and waits that
/// depend on other members.
fn blocks(subject: &Subject, cause: Code, wait: Code) -> bool {
    let is_plan_level_cause = matches!(
        cause,
        Code::AwaitsApproval
            | Code::ClientsRenew
            | Code::ClientsSwitch
            | Code::Interrupted
    );
    let is_pod_out_of_service = matches!(subject, Subject::Pod(_))
        && cause.declaration().deadline == Some(Deadline::Operator)
        && !is_plan_level_cause;
    let needs_other_pods = rank(wait) == Rank::Queued
        || matches!(
            wait,
            Code::MembershipUnsettled
                | Code::OthersNotWell
                | Code::RemovalBlocked
                | Code::StopWouldCostQuorum
        );
    rank(cause) > rank(wait) && (!is_pod_out_of_service || needs_other_pods)
}

/// Updates the timers of all waits. Called after each planner pass, with the waiting reasons of its
/// decision.
pub(super) fn record_pass(
    model: &mut Model,
    pod_reasons: impl IntoIterator<Item = (SlotName, WaitingReason)>,
    service_reason: Option<WaitingReason>,
) {
    let plan_reasons = PlanName::ALL.into_iter().filter_map(|plan| {
        let reason = changes::of(plan).activity_outside_steps(model)?;
        Some((Subject::Plan(plan.to_string()), reason))
    });
    let reasons: Vec<(Subject, WaitingReason)> = pod_reasons
        .into_iter()
        .map(|(pod, reason)| (pod.into(), reason))
        .chain(service_reason.map(|reason| (Subject::Service, reason)))
        .chain(plan_reasons)
        .collect();

    let now = model.clock;
    let mut waits = std::mem::take(&mut model.waits);
    waits.retain(|_, wait| now.since(wait.seen_at) <= WAIT_EXPIRY);
    for wait in waits.values_mut() {
        if let Some(code) = wait.running_reason.take() {
            *wait.elapsed.entry(code).or_default() += now.since(wait.seen_at);
        }
        wait.overdue
            .take_if(|overdue| now.since(overdue.seen_at) > WAIT_EXPIRY);
    }
    for (subject, reason) in &reasons {
        let progress = progress_mark(model, subject);
        let wait = waits.entry(subject.clone()).or_default();
        if wait.progress != progress {
            *wait = Wait {
                progress,
                ..Wait::default()
            };
        }
        wait.seen_at = now;
        let code = reason.condition_code();
        if !reasons
            .iter()
            .any(|(other, cause)| blocks(other, cause.condition_code(), code))
        {
            wait.running_reason = Some(code);
            check_deadline(model, wait, reason);
        }
    }
    model.waits = waits;
}

fn check_deadline(model: &Model, wait: &mut Wait, reason: &WaitingReason) {
    let code = reason.condition_code();
    let grace_period = Duration::from_millis(model.target.stop_grace_ms);
    let deadline = code
        .declaration()
        .deadline
        .and_then(|deadline| deadline.duration(database_bytes(model), grace_period));
    if let Some(deadline) = deadline
        && wait.elapsed.get(&code) >= Some(&deadline)
        && wait
            .overdue
            .as_ref()
            .is_none_or(|overdue| overdue.code == code)
    {
        wait.overdue = Some(Overdue {
            code,
            cause: reason.cause_and_remedies().0,
            deadline,
            seen_at: model.clock,
        });
    }
}

/// Returns the size of the largest database that the members have, or will get from a restore.
fn database_bytes(model: &Model) -> u64 {
    let candidate = model
        .inventory
        .restore_candidate
        .as_ref()
        .map(|(_, source)| source);
    let restored = match model.state.restore_source().or(candidate) {
        Some(RestoreSource::Backup { bytes, .. }) => *bytes,
        _ => 0,
    };
    planned::database_bytes(model).max(restored)
}

/// Returns the counters that show whether work advances. A change of any of them restarts the
/// wait's timer.
fn progress_mark(model: &Model, subject: &Subject) -> ProgressMark {
    let reports = model
        .observed
        .slots
        .values()
        .filter_map(|seen| seen.volume_report.as_ref());
    let jobs = reports.flat_map(|(_, report)| report.stage.iter().chain(&report.export));
    let percentages = jobs.filter_map(|job| match job.state {
        JobState::Transferring { percent } => Some(u64::from(percent)),
        _ => None,
    });
    let mut mark = ProgressMark {
        restores: model.state.cluster().restores(),
        transferred_percent: percentages.sum(),
        ..ProgressMark::default()
    };
    if let Subject::Pod(pod) = subject {
        let pod = pod.0;
        mark.served_in = model.history(pod).last_served_generation;
        mark.catch_up_progress = match model.readings(pod) {
            // An available member applies entries all the time, which is no progress for any wait.
            _ if model.history(pod).unavailable_since().is_none() => 0,
            Some(answer) if member_status::lag(model, pod) > Some(CATCHING_UP_LAG) => {
                answer.applied_index()
            }
            Some(_) => 0,
            None => model
                .seen(pod)
                .disk_space_report
                .map_or(0, |report| report.data_bytes),
        };
    }
    mark
}
