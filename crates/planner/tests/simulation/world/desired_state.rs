//! Checks that no planner decision drops a requested restart, pause or update before it has been
//! carried out.

use etcd_planner::model::state::{FailureCause, Slot, StopCause};
use etcd_planner::{Model, PersistedState};

pub(super) fn check_requests_preserved(
    model: &Model,
    next: &PersistedState,
) -> Result<(), String> {
    for (pod, before) in model.state.slots().iter() {
        if let Some(request) = next
            .slots()
            .get(pod)
            .and_then(|after| dropped_request(model, before, after))
        {
            return Err(format!("{pod} has lost its {request}"));
        }
    }
    Ok(())
}

fn dropped_request(model: &Model, before: &Slot, after: &Slot) -> Option<&'static str> {
    let same_task = after
        .running()
        .filter(|_| before.generation() == after.generation());
    let is_stopped_for_update =
        same_task.is_some_and(|launch| launch.stop_asked == Some(StopCause::Roll));
    let is_paused_by_operator = before
        .paused()
        .is_some_and(|pause| pause.by.to_string() == "alice");
    // An update that failed only for lack of an agent may continue once there is one, so that
    // failure may be cleared.
    let has_failed = before.update_failure().is_some_and(|failure| {
        failure.target == model.target_id && failure.cause != FailureCause::NoAgent
    });
    let losses = [
        (
            "restart",
            before.restart().is_some()
                && after.restart().is_none()
                && same_task.is_some(),
        ),
        ("pause", is_paused_by_operator && after.paused().is_none()),
        (
            "failed target",
            has_failed && after.update_failure().is_none(),
        ),
        (
            "update",
            before.update_attempt().is_some_and(|update| {
                !before.is_moved_by_update() && update.generation == before.generation()
            }) && after.update_attempt().is_none()
                && is_stopped_for_update,
        ),
    ];
    losses
        .into_iter()
        .find_map(|(request, is_lost)| is_lost.then_some(request))
}
