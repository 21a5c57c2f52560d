//! `/v1/debug`: how the scheduler sees plans, tasks, reservations and offers.

use axum::extract::State;
use axum::response::Response;
use etcd_api::debug::{
    DebugPhase, DebugPlan, DebugPlans, DebugStep, ElementKind, InvalidInput, PhaseTasks,
    PlanTasks, Reservations, SchedulerState, StepTask, StepTasks, TopologyElement,
};
use etcd_api::requests::debug::{
    GetDebugPlans, GetOffers, GetOffersV1, GetTaskStatuses, ListReservations,
};
use etcd_planner::plans::{PlanView, Status, StepView};

use super::plans::progress;
use super::pods::newest_launch;
use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer};
use crate::state::published::Published;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(plans)
        .add(task_statuses)
        .add(reservations)
        .add(offers)
        .add(offers_v1)
}

/// The requested part of the plans. The `sync` parameter of the SDK is ignored, because
/// answers are always up to date.
struct Selection {
    plan: Option<String>,
    phase: Option<String>,
    step: Option<String>,
}

impl Selection {
    /// The requested part, or why it does not exist. The SDK tells that with status 200.
    fn of(&self, published: &Published) -> Result<Vec<PlanView>, Refused> {
        let fits = |wanted: &Option<String>, name: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == name)
        };
        let mut plans = published.status.plans.clone();
        plans.retain(|plan| fits(&self.plan, plan.name));
        for plan in &mut plans {
            plan.phases.retain(|phase| fits(&self.phase, &phase.name));
            for phase in &mut plan.phases {
                phase.steps.retain(|step| fits(&self.step, &step.name));
            }
        }
        let phases = || plans.iter().flat_map(|plan| &plan.phases);
        let invalid_input = match (&self.plan, &self.phase, &self.step) {
            (None, Some(_), _) => "`phase` needs `plan`".to_owned(),
            (_, None, Some(_)) => "`step` needs `phase`".to_owned(),
            (Some(plan), ..) if plans.is_empty() => format!("plan {plan} not found"),
            (_, Some(phase), _) if phases().next().is_none() => {
                format!("phase {phase} not found")
            }
            (.., Some(step)) if phases().all(|phase| phase.steps.is_empty()) => {
                format!("step {step} not found")
            }
            _ => return Ok(plans),
        };
        Err(answer::ok(&InvalidInput { invalid_input }).into())
    }
}

async fn plans(
    Authorized(GetDebugPlans { plan, phase, step }): Authorized<GetDebugPlans>,
    State(state): State<ApiState>,
) -> Answer {
    let selection = Selection { plan, phase, step };
    let published = state.published();
    let active = published
        .status
        .plans
        .iter()
        .filter(|plan| plan.is_active());
    Ok(answer::ok(&DebugPlans {
        plans: selection
            .of(&published)?
            .iter()
            .map(|plan| debug_plan(&published, plan))
            .collect(),
        scheduler_state: scheduler_state(&published),
        active_plans: active.map(|plan| plan.name.to_owned()).collect(),
        service_topology: published.status.plans.iter().map(topology).collect(),
    }))
}

async fn task_statuses(
    Authorized(GetTaskStatuses { plan, phase, step }): Authorized<GetTaskStatuses>,
    State(state): State<ApiState>,
) -> Answer {
    let selection = Selection { plan, phase, step };
    let published = state.published();
    let plans = selection.of(&published)?;
    let plans = plans.iter().map(|plan| PlanTasks {
        name: plan.name.to_owned(),
        phases: plan
            .phases
            .iter()
            .map(|phase| PhaseTasks {
                name: phase.name.clone(),
                steps: phase
                    .steps
                    .iter()
                    .map(|step| step_tasks(&published, step))
                    .collect(),
            })
            .collect(),
    });
    Ok(answer::ok(&plans.collect::<Vec<_>>()))
}

async fn reservations(
    _: Authorized<ListReservations>,
    State(state): State<ApiState>,
) -> Response {
    let mut by_host = Reservations::new();
    for placement in state.published().state.placements() {
        by_host
            .entry(placement.hostname.0.clone())
            .or_default()
            .push(placement.reservation_id.0.clone());
    }
    answer::ok(&by_host)
}

async fn offers(_: Authorized<GetOffers>, State(state): State<ApiState>) -> Response {
    answer::ok(&state.offer_history.shown())
}

/// The SDK's first version answered with a page. Programs read its second, and get that here too.
async fn offers_v1(
    _: Authorized<GetOffersV1>,
    State(state): State<ApiState>,
) -> Response {
    answer::ok(&state.offer_history.shown())
}

/// The SDK's word for what the scheduler is busy with, the most telling one.
fn scheduler_state(published: &Published) -> SchedulerState {
    let busy = |name: &str| {
        published
            .plan(name)
            .is_some_and(|plan| plan.status != Status::Complete)
    };
    if busy("decommission") {
        SchedulerState::Decommissioning
    } else if busy("recovery") {
        SchedulerState::Recovering
    } else if busy("deploy") || busy("update") {
        SchedulerState::Deploying
    } else {
        SchedulerState::Deployed
    }
}

/// The requested part of a plan. The counts are those of the whole plan.
fn debug_plan(published: &Published, plan: &PlanView) -> DebugPlan {
    let (completed_steps, total_steps) =
        published.plan(plan.name).map(progress).unwrap_or_default();
    DebugPlan {
        name: plan.name.to_owned(),
        status: plan.outcome().as_str().to_owned(),
        strategy: plan.strategy.as_str().to_owned(),
        phases: plan
            .phases
            .iter()
            .map(|phase| DebugPhase {
                name: phase.name.clone(),
                status: phase.status.as_str().to_owned(),
                strategy: phase.strategy.as_str().to_owned(),
                steps: phase.steps.iter().map(debug_step).collect(),
            })
            .collect(),
        total_steps,
        completed_steps,
    }
}

fn debug_step(step: &StepView) -> DebugStep {
    DebugStep {
        name: step.name.clone(),
        status: step.status.as_str().to_owned(),
        errors: step.waiting.iter().map(ToString::to_string).collect(),
    }
}

fn topology(plan: &PlanView) -> TopologyElement {
    let element = |name: &str, kind, children| TopologyElement {
        name: name.to_owned(),
        kind,
        children,
    };
    let phases = plan.phases.iter().map(|phase| {
        let steps = phase.steps.iter();
        let steps = steps.map(|step| element(&step.name, ElementKind::Step, None));
        element(&phase.name, ElementKind::Phase, Some(steps.collect()))
    });
    element(plan.name, ElementKind::Plan, Some(phases.collect()))
}

fn step_tasks(published: &Published, step: &StepView) -> StepTasks {
    let launch = newest_launch(published, step.pod);
    StepTasks {
        name: step.name.clone(),
        task_status: vec![StepTask {
            name: step.pod.task_name(),
            task_id: launch.map(|launch| launch.task_id.0.clone()),
            task_status: published.task_state(step.pod).map(str::to_owned),
        }],
    }
}
