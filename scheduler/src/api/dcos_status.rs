//! `/v1/dcos-status`: the service's status for the list of services in the DC/OS UI.
//!
//! Marathon's `check` requests it without a token, so the response is only a status code. Unlike a
//! health check, that check never restarts the scheduler. `/v1/health` cannot be used instead: it
//! needs a token, and the DC/OS UI does not know its status 207 and interprets its 203 as a lack of
//! resources.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use etcd_api::requests::service::GetDcosStatus;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_planner::plans::{PlanView, Status};

use super::{ApiState, Authorized};
use crate::state::freshness;
use crate::state::published::Published;

/// The plans that apply the configured options to the members.
const ROLLOUT_PLANS: [&str; 3] = ["deploy", "update", "switch-tls"];

/// The service states that the DC/OS UI can show. The values are the HTTP status codes that
/// `fromHttpCode` expects, in `ServiceStatus.ts` of dcos-ui 5.2 and 6.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DcosStatus {
    Running = 200,
    Deploying = 202,
    DeployingAwaitingResources = 204,
    DegradedRecovering = 205,
    Degraded = 206,
    Delayed = 208,
    Initializing = 318,
    Restoring = 321,
    Unavailable = 503,
}

impl IntoResponse for DcosStatus {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self as u16);
        code.unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
            .into_response()
    }
}

pub(super) async fn show(
    _: Authorized<GetDcosStatus>,
    State(state): State<ApiState>,
) -> DcosStatus {
    // On DC/OS each update restarts the scheduler. Wait for its first probes, so that the restart
    // does not look like an outage.
    freshness::wait_for_probes(&state.published).await;
    let published = state.published();
    classify(&published, &state.status_of(&published).conditions)
}

fn classify(published: &Published, conditions: &[Condition]) -> DcosStatus {
    let state = &published.state;
    let is_plan_in_progress = |name| published.plan(name).is_some_and(is_in_progress);
    let has_condition =
        |predicate: fn(&Condition) -> bool| conditions.iter().any(predicate);
    let has_failed_rollout = ROLLOUT_PLANS
        .into_iter()
        .filter_map(|name| published.plan(name))
        .any(|plan| !plan.errors.is_empty());

    if state.uninstall().is_some() {
        return DcosStatus::Deploying;
    }
    if !state.cluster().is_formed() {
        let needs_operator =
            has_condition(|fault| fault.is_fault() && fault.needs_operator());
        return match (state.restore().is_some(), needs_operator) {
            (true, true) => DcosStatus::Unavailable,
            (true, false) => DcosStatus::Restoring,
            _ if has_condition(lacks_resources) => DcosStatus::DeployingAwaitingResources,
            (false, true) => DcosStatus::Delayed,
            (false, false) => DcosStatus::Deploying,
        };
    }
    match Verdict::from_conditions(conditions) {
        Verdict::Down => DcosStatus::Unavailable,
        _ if has_failed_rollout => DcosStatus::Degraded,
        Verdict::Degraded if is_plan_in_progress("recovery") => {
            DcosStatus::DegradedRecovering
        }
        Verdict::Degraded | Verdict::Attention => DcosStatus::Degraded,
        Verdict::Healthy if !ROLLOUT_PLANS.into_iter().any(is_plan_in_progress) => {
            DcosStatus::Running
        }
        Verdict::Healthy | Verdict::Changing => DcosStatus::Deploying,
    }
}

fn is_in_progress(plan: &PlanView) -> bool {
    plan.is_active() && plan.status != Status::Complete
}

fn lacks_resources(condition: &Condition) -> bool {
    [Code::NoSuitableOffer, Code::CannotBePlaced].contains(&condition.code)
}
