//! Finds the plan steps that count as complete although their work was not done, because an
//! operator forced the step or the scheduler gave up.

use std::collections::BTreeSet;

use etcd_conditions::{Action, PlanCommand, Remedy, explanation};
use etcd_launch::SlotName;

use super::progress::needs_recovery;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;
use crate::model::state::{PersistedState, Round, Stage, Step};

/// A step that counts as complete although its work was not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UndoneStep {
    pub(crate) pod: SlotName,
    pub(crate) plan: PlanName,
    /// Why the pod's replacement was given up. It is `None` if an operator has forced the step.
    pub(crate) replacement_failure: Option<String>,
}

impl UndoneStep {
    pub(crate) fn cause_and_remedy(&self) -> (String, Option<Remedy>) {
        let UndoneStep {
            pod,
            plan,
            replacement_failure: given_up,
        } = self;
        if let Some(why) = given_up {
            return (format!("{pod} was not replaced: {why}"), None);
        }
        let what = match plan {
            PlanName::Deploy => "is no member yet",
            PlanName::Recovery => "is not healthy",
            PlanName::Update => "runs with older options",
            _ => "was not restarted",
        };
        let retry = Action::plan(PlanCommand::ForceRestart, plan);
        (
            format!("{pod} {what}, because its {plan} step was forced to complete"),
            Some(Remedy::command("Retry it with", retry)),
        )
    }
}

/// Returns one message for each pod whose step in `plan` counts as complete although it was not
/// done.
pub(crate) fn undone_step_messages(
    model: &Assessment<'_>,
    plan: PlanName,
) -> Vec<String> {
    if plan == PlanName::Maintenance {
        return skipped_defragmentation_messages(&model.state);
    }
    let describe = |step: &UndoneStep| {
        let (cause, remedy) = step.cause_and_remedy();
        explanation(&cause, remedy.as_slice())
    };
    steps(model, plan).iter().map(describe).collect()
}

/// Returns one message for each skipped step of the newest defragmentation round.
///
/// `status` does not warn about these steps. A fragmented database is no risk until it nears its
/// quota, which has its own warning.
fn skipped_defragmentation_messages(state: &PersistedState) -> Vec<String> {
    let Some(round) = &state.maintenance().round else {
        return Vec::new();
    };
    let mut sentences = Vec::new();
    for (pod, step) in &round.steps {
        if is_skipped(state, round, *pod, step) {
            sentences.push(format!(
                "{pod} was not defragmented, because its step was skipped"
            ));
        }
    }
    sentences
}

/// Returns the steps of `plan` that count as complete although their work was not done.
pub(crate) fn steps(model: &Assessment<'_>, plan: PlanName) -> Vec<UndoneStep> {
    let target_pods = (0..model.target.members).map(SlotName::of);
    let pods_with_slot = model.state.slots().names();
    let pods: BTreeSet<SlotName> = target_pods.chain(pods_with_slot).collect();
    let undone = pods
        .into_iter()
        .filter_map(|pod| undone_step(model, plan, pod));
    undone.collect()
}

fn undone_step(
    model: &Assessment<'_>,
    plan: PlanName,
    index: SlotName,
) -> Option<UndoneStep> {
    let state = &model.state;
    let slot = state.slots().get(index);
    let not_replaced = slot.and_then(|slot| slot.replacement().given_up_reason());
    if let (PlanName::Recovery, Some(why)) = (plan, not_replaced) {
        return Some(UndoneStep {
            pod: index,
            plan,
            replacement_failure: Some(why.to_owned()),
        });
    }
    if !state.overrides().is_forced(plan, index) {
        return None;
    }
    let is_undone = match plan {
        PlanName::Deploy => !slot.is_some_and(|slot| slot.is_deployed()),
        PlanName::Recovery => needs_recovery(model, index),
        PlanName::Update => {
            slot.is_some_and(|slot| !model.target.is_launch_config_of(slot))
        }
        PlanName::RollingRestart => {
            let runs_since = slot.and_then(|slot| Some(slot.running()?.issued));
            let requested_at = state.rolling_restart().map(|it| it.since);
            runs_since.is_some() && runs_since < requested_at
        }
        _ => false,
    };
    is_undone.then_some(UndoneStep {
        pod: index,
        plan,
        replacement_failure: None,
    })
}

/// Whether a step counts as complete without a defragmentation, as after `plan stop` or `plan force-complete`.
pub(crate) fn is_skipped(
    state: &PersistedState,
    round: &Round,
    pod: SlotName,
    step: &Step,
) -> bool {
    let has_ended_without_error = round.end.as_ref().is_some_and(|end| end.why.is_none());
    step.stage == Stage::Pending
        && (has_ended_without_error
            || state.overrides().is_forced(PlanName::Maintenance, pod))
}
