//! `/v1/health`, the state of the service as one number, `/v1/quorum` for simple monitors, and `/v1/livez`, which
//! says only that the scheduler lives.

use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::Health;
use etcd_api::health::HealthCode;
use etcd_api::requests::service::{GetHealth, GetLiveness, GetQuorum};
use etcd_conditions::{Code, Condition, explanation};
use etcd_planner::model::observed::MesosLink;
use etcd_planner::model::state::MembersPhase;
use etcd_planner::plans::{PlanView, Status};

use super::{ApiState, Authorized, answer, status};
use crate::state::freshness;
use crate::state::published::Published;

/// The event loop turns at least every five seconds. After this long it hangs, and only
/// a restart of the scheduler helps. Members keep running meanwhile.
const LOOP_HANGS_AFTER: Duration = Duration::from_secs(120);

pub(crate) async fn health(
    Authorized(GetHealth { verbose }): Authorized<GetHealth>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    let mut faults = state.status_of(&published).conditions;
    faults.retain(Condition::is_fault);
    let (code, mut reasons) = judge(&published, &faults);
    reasons.extend(
        faults
            .iter()
            .map(|fault| explanation(&fault.labelled_cause(), &fault.remedies)),
    );
    let body = Health {
        value: code.number(),
        reasons: verbose.then_some(reasons),
    };
    let status =
        StatusCode::from_u16(code.number()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    answer::json(status, &body)
}

pub(crate) async fn quorum(
    _: Authorized<GetQuorum>,
    State(state): State<ApiState>,
) -> Response {
    // On DC/OS, each update restarts the scheduler, which must not raise an alarm.
    freshness::wait_for_probes(&state.published).await;
    let status = status::whole(&state);
    let code = if status.has_quorum() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    answer::text(code, status.first_line().text)
}

pub(crate) async fn livez(
    _: Authorized<GetLiveness>,
    State(state): State<ApiState>,
) -> Response {
    let silent = Instant::now().saturating_duration_since(state.published().taken);
    if silent <= LOOP_HANGS_AFTER {
        return answer::text(StatusCode::OK, "ok");
    }
    answer::text(
        StatusCode::SERVICE_UNAVAILABLE,
        format!(
            "The scheduler hangs: the event loop stopped {} s ago.",
            silent.as_secs()
        ),
    )
}

/// The first of the SDK's questions that is answered with yes decides. The
/// reasons list all questions up to that one.
fn judge(published: &Published, faults: &[Condition]) -> (HealthCode, Vec<String>) {
    let mut reasons = Vec::new();
    for (place, (code, holds, about)) in
        questions(published, faults).into_iter().enumerate()
    {
        let truth = if holds { "TRUE" } else { "FALSE" };
        reasons.push(format!(
            "Priority {place}. Status Code {} is {truth}, {about}",
            code.number()
        ));
        if holds {
            return (code, reasons);
        }
    }
    (HealthCode::Unknown, reasons)
}

fn questions(
    published: &Published,
    faults: &[Condition],
) -> [(HealthCode, bool, String); 7] {
    let deploy = Steps::of(published.plan("deploy"));
    let recovery = Steps::of(published.plan("recovery"));
    let update = Steps::of(published.plan("update"));
    let failed: Vec<&str> = published
        .status
        .plans
        .iter()
        .filter(|plan| plan.status == Status::Error || !plan.errors.is_empty())
        .map(|plan| plan.name)
        .collect();
    let mut faults = faults.iter();
    let is_degraded = faults.clone().any(Condition::fails_health_check);
    let is_stopped = published.state.is_stopped();
    let waits_for_user = is_stopped
        || faults.any(|fault| {
            fault.code == Code::NoSpace || Code::HEALTH_CHECK_FAULTS.contains(&fault.code)
        })
        || published
            .status
            .plans
            .iter()
            .any(|plan| plan.status == Status::Waiting && plan.is_active());
    [
        (
            HealthCode::Error,
            !failed.is_empty(),
            with_errors(published, &failed),
        ),
        (
            HealthCode::Initializing,
            matches!(published.mesos, MesosLink::Disconnected { .. })
                && published.state.cluster().phase() == MembersPhase::Absent,
            "Never connected to a Mesos master".to_owned(),
        ),
        (HealthCode::Delayed, deploy.is_delayed(), deploy.to_string()),
        (
            HealthCode::Deploying,
            !is_stopped
                && (deploy.is_under_way()
                    || update.is_under_way()
                    || super::deploy_plan::is_switching_tls(published)),
            if deploy.is_under_way() {
                deploy.to_string()
            } else {
                format!("update: {update}")
            },
        ),
        (
            HealthCode::WaitingForUser,
            waits_for_user,
            if is_stopped {
                "An operator has stopped the cluster".to_owned()
            } else {
                "A plan or a full database is waiting for an operator".to_owned()
            },
        ),
        (
            HealthCode::Recovering,
            recovery.is_under_way() || recovery.is_delayed() || is_degraded,
            recovery.to_string(),
        ),
        (
            HealthCode::Running,
            deploy.is_complete() && recovery.is_complete(),
            format!("{deploy}; {recovery}"),
        ),
    ]
}

/// The plans with errors, and the errors.
fn with_errors(published: &Published, failed: &[&str]) -> String {
    let errors = published.status.plans.iter().flat_map(|plan| &plan.errors);
    let errors = errors.fold(String::new(), |text, error| format!("{text}; {error}"));
    format!("Plans with errors: [{}]{errors}", failed.join(", "))
}

/// The statuses of a plan's steps.
struct Steps(Vec<Status>);

impl Steps {
    fn of(plan: Option<&PlanView>) -> Self {
        let phases = plan.into_iter().flat_map(|plan| &plan.phases);
        let steps = phases.flat_map(|phase| &phase.steps);
        Steps(steps.map(|step| step.status).collect())
    }

    fn with(&self, status: Status) -> usize {
        self.0.iter().filter(|it| **it == status).count()
    }

    fn is_complete(&self) -> bool {
        self.with(Status::Complete) == self.0.len()
    }

    /// Nothing but steps that wait after failures is left.
    fn is_delayed(&self) -> bool {
        let delayed = self.with(Status::Delayed);
        delayed > 0 && self.with(Status::Complete) + delayed == self.0.len()
    }

    fn is_under_way(&self) -> bool {
        !self.is_complete() && !self.is_delayed()
    }
}

impl std::fmt::Display for Steps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Steps: Total({}) Pending({}) Prepared({}) Starting({}) Started({}) Completed({}) Delayed({})",
            self.0.len(),
            self.with(Status::Pending),
            self.with(Status::Prepared),
            self.with(Status::Starting),
            self.with(Status::Started),
            self.with(Status::Complete),
            self.with(Status::Delayed),
        )
    }
}
