//! Asks the master for the state of the service's tasks.

use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_launch::SlotName;

use crate::model::effect::Effect;
use crate::model::offer::{AgentId, TaskId};
use crate::reconcile::draft::Draft;

/// Delay between two requests about the same tasks. It doubles from the first value to
/// the last, as in the SDK. A new leading master answers only for agents that have
/// registered with it.
const BACKOFF: Backoff = Backoff::from_secs(4, 30);

/// How often the master is asked about all tasks, also unknown ones.
const ASK_FOR_ALL_EVERY: Duration = Duration::from_secs(3600);

/// Asks about tasks whose state is not known from the present subscription.
pub(crate) fn ask_about_tasks(draft: &mut Draft<'_>) {
    let Some(session) = draft.model.session() else {
        return;
    };
    let now = draft.now();
    if session
        .reconciled_implicitly
        .is_none_or(|asked| now.since(asked) >= ASK_FOR_ALL_EVERY)
    {
        draft.effects.push(Effect::ReconcileAll);
    }
    let unknown = tasks_in_doubt(draft);
    if unknown.is_empty() {
        return;
    }
    let ask_again_at = session
        .reconciled
        .map(|(asked, times)| asked.plus(BACKOFF.delay(times.max(1))));
    match ask_again_at {
        Some(moment) if moment > now => draft.wake_at(moment),
        _ => draft.effects.push(Effect::Reconcile { tasks: unknown }),
    }
}

/// Whether Mesos no longer knows how the pod's task is. Its agent may return with another
/// id, which only offers show.
pub(crate) fn is_out_of_sight(draft: &Draft<'_>, index: SlotName) -> bool {
    // A new master says nothing for ten minutes, if it still expects the agent with the old id.
    let asked = draft.model.session().and_then(|session| session.reconciled);
    let is_unanswered =
        asked.is_some_and(|(_, times)| times > 1) && draft.model.task(index).is_none();
    draft.slot(index).runs() && (is_unanswered || !draft.is_reachable(index))
}

fn tasks_in_doubt(draft: &Draft<'_>) -> Vec<(TaskId, AgentId)> {
    draft
        .state
        .slots()
        .iter()
        .filter(|(index, _)| !draft.accept_in_flight(*index))
        .filter_map(|(index, slot)| match slot.running() {
            Some(launch) => {
                let doubted = &draft.model.observed.doubted_tasks;
                let in_doubt = draft.model.task(index).is_none_or(|seen| {
                    seen.state.is_out_of_reach() || doubted.contains(&launch.task_id)
                });
                in_doubt.then(|| (launch.task_id.clone(), launch.agent_id.clone()))
            }
            // No task runs there, so only this inquiry shows whether the agent is gone
            // for good.
            None => {
                let placement = slot.placement()?;
                Some((placement.inquiry(), placement.agent_id.clone()))
            }
        })
        .chain(verification_in_doubt(draft))
        .chain(readers_in_doubt(draft))
        .collect()
}

/// The task that verifies a backup. Nobody else asks whether it has ended.
fn verification_in_doubt(draft: &Draft<'_>) -> Option<(TaskId, AgentId)> {
    let verifies = |effect: &Effect| matches!(effect, Effect::VerifyBackup { .. });
    let verification = draft.model.observed.verification.as_ref()?;
    let agent_id = verification.launched_on.clone()?;
    let is_being_launched = draft.model.is_in_flight(verifies);
    (!is_being_launched).then(|| (verification.task_id.clone(), agent_id))
}

/// The readers that have not started. Mesos may have lost their launches.
fn readers_in_doubt(draft: &Draft<'_>) -> impl Iterator<Item = (TaskId, AgentId)> {
    let tasks = draft
        .model
        .inventory
        .readers
        .values()
        .filter_map(|reader| reader.task.as_ref());
    let in_doubt =
        tasks.filter(|task| !task.is_running && !draft.accept_in_flight(task.pod));
    in_doubt.map(|task| (task.task_id.clone(), task.agent_id.clone()))
}
