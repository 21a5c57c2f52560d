//! Reports a failed update. It remains a fault until the options change or the update is retried,
//! regardless of what its pod waits for in the meantime.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Remedy};

use crate::members::launch_config;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;

pub(super) fn condition(model: &Assessment<'_>) -> Option<Condition> {
    let (pod, why) = launch_config::failed_update_pod(model, &model.state)?;
    let failure = launch_config::update_failure(model, &model.state.slots()[pod])?;
    let outcome = match (failure.is_rolled_back(), model.status(pod).is_serving()) {
        (true, true) => ". The member runs with its old options",
        (true, false) => ". The member returns to its old options",
        (false, _) => "",
    };
    let condition = Condition::new(
        Code::UpdateFailed,
        pod,
        format!("the update failed: {why}{outcome}"),
    );
    if failure.lacks_agent() {
        let add_capacity = Remedy::new(
            "Add what is missing to an agent, or add an agent. The update then continues",
            [Action::AddAgent],
        );
        let cancel =
            Remedy::command("Or roll back the options with", Action::CancelUpdate);
        return Some(condition.with_remedies([add_capacity, cancel]));
    }

    // Only the scheduler knows the earlier options. If its facts show that `update cancel` cannot
    // roll back, this remedy is replaced later, in `status/advice.rs`.
    let cancel = Remedy::command(
        "To return to the last options that the members ran, run",
        Action::CancelUpdate,
    );
    let retry = Action::plan(PlanCommand::ForceRestart, PlanName::Update);
    let retry = Remedy::command(
        "If you correct the cause on the agents, try again with",
        retry,
    );
    // A pod that the target no longer includes has no update step to restart.
    let retry = model.target.wants(pod).then_some(retry);
    Some(condition.with_remedies([cancel].into_iter().chain(retry)))
}
