//! Presents the plan `deploy` as the tools of the DC/OS SDK expect it.
//!
//! After the first deployment, the SDK serves its update plan under the name `deploy`, so its tools
//! wait for and control only that plan. This module therefore merges the active update into
//! `deploy`. The merged view is used only for `/v1/plans/deploy` and `/v1/plan`. Everything else
//! reads the planner's own plans.

use etcd_launch::SlotName;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::plans::{PlanView, Status, StepView};

use crate::state::published::Published;

/// The plans that apply new options to deployed members, in the order in which they run.
const ROLLOUT_PLANS: [PlanName; 2] = [PlanName::Update, PlanName::SwitchTls];

/// The plan that the API shows under `name`.
pub(super) fn sdk_view(published: &Published, name: &str) -> Option<PlanView> {
    let mut plan = published.plan(name)?.clone();
    if name != PlanName::Deploy.as_str() {
        return Some(plan);
    }
    if let Some(update) = published.plan(PlanName::Update.as_str()) {
        plan.left_undone.extend(update.left_undone.iter().cloned());
    }
    if let Some((_, rollout)) = active_rollout(published) {
        merge_rollout_into_deploy(published, &mut plan, rollout);
    }
    // As in the SDK, any error sets the status to ERROR, even if the members still run with the
    // previous options.
    if !plan.errors.is_empty() {
        plan.status = Status::Error;
    }
    Some(plan)
}

/// Returns the plans that a command addressed to `plan` is sent to. A command for `deploy` goes to
/// the active rollout, and to `deploy` itself only while that is active too.
pub(super) fn recipients(published: &Published, plan: PlanName) -> Vec<PlanName> {
    if plan != PlanName::Deploy {
        return vec![plan];
    }
    let Some((rollout, _)) = active_rollout(published) else {
        return vec![plan];
    };
    if published
        .plan(plan.as_str())
        .is_some_and(PlanView::is_active)
    {
        vec![plan, rollout]
    } else {
        vec![rollout]
    }
}

/// Whether members are being restarted to switch TLS on or off. This is false while the switch is
/// paused.
pub(super) fn is_switching_tls(published: &Published) -> bool {
    active_rollout(published).is_some_and(|(name, plan)| {
        name == PlanName::SwitchTls && plan.status != Status::Waiting
    })
}

fn active_rollout(published: &Published) -> Option<(PlanName, &PlanView)> {
    ROLLOUT_PLANS.into_iter().find_map(|name| {
        let plan = published.plan(name.as_str())?;
        let is_active =
            !plan.errors.is_empty() || incomplete_steps(published, plan).next().is_some();
        is_active.then_some((name, plan))
    })
}

/// Returns the incomplete steps of `rollout` for pods that are already deployed. A rollout also
/// waits for new pods, but `deploy` keeps its own steps for those.
fn incomplete_steps<'a>(
    published: &'a Published,
    rollout: &'a PlanView,
) -> impl Iterator<Item = &'a StepView> {
    let is_deployed = |pod: SlotName| {
        published
            .state
            .slots()
            .get(pod)
            .is_some_and(|slot| slot.is_deployed())
    };
    rollout
        .phases
        .iter()
        .flat_map(|phase| &phase.steps)
        .filter(move |step| step.status != Status::Complete && is_deployed(step.pod))
}

fn merge_rollout_into_deploy(
    published: &Published,
    deploy: &mut PlanView,
    rollout: &PlanView,
) {
    let is_deploying = deploy.status != Status::Complete;
    for (phase, rollout_phase) in deploy.phases.iter_mut().zip(&rollout.phases) {
        for rollout_step in incomplete_steps(published, rollout) {
            if let Some(step) = phase
                .steps
                .iter_mut()
                .find(|step| step.pod == rollout_step.pod)
            {
                step.clone_from(rollout_step);
            }
        }
        if !is_deploying {
            phase.strategy = rollout_phase.strategy;
        }
        phase.status = combined_status(phase.status, rollout_phase.status);
        phase.waiting = phase
            .waiting
            .take()
            .or_else(|| rollout_phase.waiting.clone());
    }
    deploy.status = combined_status(deploy.status, rollout.status);
    deploy.waiting = deploy.waiting.take().or_else(|| rollout.waiting.clone());
    deploy.errors.extend(rollout.errors.iter().cloned());
}

/// Combines the status of `deploy` with that of a rollout. An incomplete `deploy` takes precedence
/// unless the rollout has failed, because new members join before a rollout continues.
fn combined_status(deploy: Status, rollout: Status) -> Status {
    if deploy == Status::Complete || rollout == Status::Error {
        rollout
    } else {
        deploy
    }
}
