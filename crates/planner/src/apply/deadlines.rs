//! Measures each wait against the deadline of its reason.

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

/// A reason that is gone for less is only between two attempts. Passes are at most 5 s apart, so after a longer gap
/// the scheduler itself has been suspended.
const GAP: Duration = Duration::from_secs(10);
/// Members are probed at different moments, so a smaller lag says nothing.
const BEHIND_BY: u64 = 100;

/// A wait pauses while one of a higher rank holds it up. So only the cause of a queue becomes overdue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Queued,
    Pending,
    /// Work of its own, or a wait for an operator.
    Independent,
}

fn rank(code: Code) -> Rank {
    let row = code.declaration();
    match row.category {
        _ if row.deadline == Some(Deadline::Operator) => Rank::Independent,
        Category::Waiting(Progress::Queued) => Rank::Queued,
        Category::Waiting(Progress::Pending) => Rank::Pending,
        _ => Rank::Independent,
    }
}

/// A pod that is out until an operator acts holds up only the queues, and the waits for other members.
fn holds_up(subject: &Subject, cause: Code, wait: Code) -> bool {
    let is_of_plan = matches!(
        cause,
        Code::AwaitsApproval
            | Code::ClientsRenew
            | Code::ClientsSwitch
            | Code::Interrupted
    );
    let is_pod_out = matches!(subject, Subject::Pod(_))
        && cause.declaration().deadline == Some(Deadline::Operator)
        && !is_of_plan;
    let needs_other_pods = rank(wait) == Rank::Queued
        || matches!(
            wait,
            Code::MembershipUnsettled
                | Code::OthersNotWell
                | Code::RemovalBlocked
                | Code::StopWouldCostQuorum
        );
    rank(cause) > rank(wait) && (!is_pod_out || needs_other_pods)
}

/// After each pass, with the reasons of its decision.
pub(super) fn record_pass(
    model: &mut Model,
    of_pods: impl IntoIterator<Item = (SlotName, WaitingReason)>,
    of_service: Option<WaitingReason>,
) {
    let of_plans = PlanName::ALL.into_iter().filter_map(|plan| {
        let reason = changes::of(plan).preparing(model)?;
        Some((Subject::Plan(plan.to_string()), reason))
    });
    let reasons: Vec<(Subject, WaitingReason)> = of_pods
        .into_iter()
        .map(|(pod, reason)| (pod.into(), reason))
        .chain(of_service.map(|reason| (Subject::Service, reason)))
        .chain(of_plans)
        .collect();

    let now = model.clock;
    let mut waits = std::mem::take(&mut model.waits);
    waits.retain(|_, wait| now.since(wait.seen_at) <= GAP);
    for wait in waits.values_mut() {
        if let Some(code) = wait.running.take() {
            *wait.elapsed.entry(code).or_default() += now.since(wait.seen_at);
        }
        wait.overdue
            .take_if(|overdue| now.since(overdue.seen_at) > GAP);
    }
    for (subject, reason) in &reasons {
        let progress = progress(model, subject);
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
            .any(|(other, cause)| holds_up(other, cause.condition_code(), code))
        {
            wait.running = Some(code);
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

/// The largest database that members have, or are to get.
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

fn progress(model: &Model, subject: &Subject) -> ProgressMark {
    let reports = model
        .observed
        .slots
        .values()
        .filter_map(|seen| seen.volume.as_ref());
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
        mark.served_in = model.history(pod).served_in;
        mark.copied = match model.readings(pod) {
            // One that keeps up applies entries too, which brings no wait nearer to its end.
            _ if model.history(pod).unavailable_since().is_none() => 0,
            Some(answer) if member_status::lag(model, pod) > Some(BEHIND_BY) => {
                answer.applied_index()
            }
            Some(_) => 0,
            None => model
                .seen(pod)
                .disk_room
                .map_or(0, |report| report.data_bytes),
        };
    }
    mark
}
