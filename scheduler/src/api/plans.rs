//! `/v1/plans` and its old alias `/v1/plan`: how plans are shown.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::requests::plans::{GetDeployPlan, GetPlan, ListPlans};

use etcd_api::{PhaseInfo, PlanInfo, StepInfo};
use etcd_planner::plans::{PhaseView, PlanView, Status, StepView};

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, deploy_plan, plan_commands};
use crate::adapters::store::stable_uuid;

/// The plan that the SDK's deprecated `/v1/plan` means.
pub(crate) const DEPLOY: &str = "deploy";

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(list)
        .add(show)
        .add(plan_commands::control_plan)
        .add(show_deploy)
        .add(plan_commands::control_deploy_plan)
}

async fn list(_: Authorized<ListPlans>, State(state): State<ApiState>) -> Response {
    let published = state.published();
    let mut names: Vec<&str> = published
        .status
        .plans
        .iter()
        .map(|plan| plan.name)
        .collect();
    names.sort_unstable();
    answer::ok(&names)
}

async fn show(
    Authorized(request): Authorized<GetPlan>,
    State(state): State<ApiState>,
) -> Answer {
    answer_with(&state, &request.plan)
}

async fn show_deploy(
    _: Authorized<GetDeployPlan>,
    State(state): State<ApiState>,
) -> Answer {
    answer_with(&state, DEPLOY)
}

fn answer_with(state: &ApiState, name: &str) -> Answer {
    let published = state.published();
    let plan = deploy_plan::sdk_view(&published, name);
    let plan = plan.ok_or_else(|| no_such_plan(name))?;
    let status = if !plan.errors.is_empty() || plan.status == Status::Error {
        StatusCode::EXPECTATION_FAILED
    } else if plan.status == Status::Complete {
        StatusCode::OK
    } else {
        StatusCode::ACCEPTED
    };
    let info = plan_info(&published.target.service, &plan);
    Ok(answer::json(status, &info))
}

/// How many steps of a plan are complete, and how many it has.
pub(crate) fn progress(plan: &PlanView) -> (usize, usize) {
    let steps = || plan.phases.iter().flat_map(|phase| &phase.steps);
    let complete = steps().filter(|step| step.status == Status::Complete);
    (complete.count(), steps().count())
}

pub(super) fn no_such_plan(name: &str) -> Refused {
    let names = etcd_planner::model::overrides::PlanName::ALL
        .map(|plan| plan.as_str())
        .join(", ");
    Refused::in_words(
        StatusCode::NOT_FOUND,
        format!("Plan {name} not found. There are: {names}"),
    )
}

/// A plan as the SDK writes it.
pub(crate) fn plan_info(service: &str, plan: &PlanView) -> PlanInfo {
    PlanInfo {
        phases: plan
            .phases
            .iter()
            .map(|phase| phase_info(service, plan.name, phase))
            .collect(),
        errors: plan.errors.clone(),
        left_undone: plan.left_undone.clone(),
        strategy: plan.strategy.as_str().to_owned(),
        status: plan.outcome().as_str().to_owned(),
        waiting: plan.waiting.as_ref().map(ToString::to_string),
    }
}

fn phase_info(service: &str, plan: &str, phase: &PhaseView) -> PhaseInfo {
    PhaseInfo {
        id: stable_uuid::from_names(&[service, plan, &phase.name]),
        name: phase.name.clone(),
        steps: phase
            .steps
            .iter()
            .map(|step| step_info(service, plan, &phase.name, step))
            .collect(),
        strategy: phase.strategy.as_str().to_owned(),
        status: phase.status.as_str().to_owned(),
        waiting: phase.waiting.as_ref().map(ToString::to_string),
    }
}

fn step_info(service: &str, plan: &str, phase: &str, step: &StepView) -> StepInfo {
    let id = stable_uuid::from_names(&[service, plan, phase, &step.name]);
    let status = step.status.as_str();
    let mut message = format!("{} [{id}] with status: {status}", step.name);
    if let Some(reason) = &step.waiting {
        message.push_str(&format!("; waits: {reason}"));
    }
    StepInfo {
        id,
        status: status.to_owned(),
        name: step.name.clone(),
        message,
        waiting: step.waiting.as_ref().map(ToString::to_string),
    }
}
