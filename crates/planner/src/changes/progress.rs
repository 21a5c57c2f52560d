//! Derives the progress of each procedure from the persisted state and the members' health.
//!
//! This progress decides when an operation ends, and the plans that operators see display it.

use etcd_launch::SlotName;

use super::update::rolling;
use super::volumes::retained;
use super::{decommission, replacement, undone_steps};
use crate::members::launch_config;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;
use crate::model::state::{Slot, Stage, UpdateFailure};
use crate::quorum_guard::plan_order;

/// Whether a procedure has anything left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WorkStatus {
    Remains,
    /// The procedure has finished, or nobody has started it.
    Done,
    /// The procedure has ended with these errors, or waits for an operator because of them.
    Failed(Vec<String>),
}

pub(crate) fn work_status(model: &Assessment<'_>, plan: PlanName) -> WorkStatus {
    let (state, procedure) = (&model.state, super::of(plan));
    let mut target_pods = (0..model.target.members).map(SlotName::of);
    let is_finished = match plan {
        PlanName::Deploy => target_pods
            .all(|pod| has_been_deployed(model, pod) || is_pod_steady(model, pod)),
        PlanName::Recovery => model.pods().all(|pod| !awaits_recovery(model, pod)),
        PlanName::Decommission => {
            decommission::surplus(state, &model.target).is_empty()
                && retained::awaiting_operator(model).next().is_none()
        }
        PlanName::Maintenance => is_round_over(model),
        PlanName::Restore
            if state.restore().is_some_and(|restore| restore.has_failed()) =>
        {
            true
        }
        PlanName::Update
            if target_pods
                .clone()
                .any(|pod| update_failure(model, pod).is_some()) =>
        {
            true
        }
        PlanName::Update if procedure.activity_outside_steps(model).is_some() => false,
        PlanName::Update
        | PlanName::RollingRestart
        | PlanName::SwitchTls
        | PlanName::RotateCa
        | PlanName::Restore => {
            procedure.is_idle(state)
                || target_pods.all(|pod| has_finished(model, plan, pod))
        }
    };
    if !is_finished {
        return WorkStatus::Remains;
    }
    match procedure.errors(model) {
        errors if errors.is_empty() => WorkStatus::Done,
        errors => WorkStatus::Failed(errors),
    }
}

/// Whether the current defragmentation round is over. A round that only defragments ends with its
/// last member. A round that reclaims space also has to clear the NOSPACE alarm.
fn is_round_over(model: &Assessment<'_>) -> bool {
    let Some(round) = model.state.maintenance().open() else {
        return true;
    };
    round.space.is_none()
        && round.steps.iter().all(|(pod, step)| {
            matches!(step.stage, Stage::Done { .. })
                || undone_steps::is_skipped(&model.state, round, *pod, step)
        })
}

/// Whether the pod has ever had a healthy voter. Returns false while a cluster that was adopted
/// from its volumes has not served yet.
pub(crate) fn has_been_deployed(model: &Assessment<'_>, pod: SlotName) -> bool {
    plan_order::is_deployed(&model.state, pod)
        && !model.state.cluster().is_identity_unknown()
}

/// Whether the pod's task has to start, stop or be replaced. A task that was asked to stop for a
/// replacement counts even if the replacement was then cancelled.
pub(crate) fn needs_launch(slot: &Slot) -> bool {
    slot.is_to_be_replaced()
        || replacement::has_begun(slot)
        || slot.restart().is_some()
        || !slot.runs()
}

/// Whether the pod has exactly one member, and that member serves and has no pending restart or
/// replacement.
pub(crate) fn is_pod_steady(model: &Assessment<'_>, pod: SlotName) -> bool {
    let slots = model.state.slots();
    slots.get(pod).is_some_and(|slot| !needs_launch(slot))
        && model.status(pod).is_serving()
        && !slots.has(pod.leaving())
}

/// Whether the pod has been deployed and is not healthy now. Returns false while an operator has
/// stopped the cluster.
pub(crate) fn needs_recovery(model: &Assessment<'_>, pod: SlotName) -> bool {
    plan_order::plan_of(&model.state, pod) == PlanName::Recovery
        && !is_pod_steady(model, pod)
        && !model.state.is_stopped()
}

/// Whether the `recovery` plan still waits for this pod. A leaving member is covered by its
/// successor's step, and a step that an operator has forced to complete is not waited for.
fn awaits_recovery(model: &Assessment<'_>, pod: SlotName) -> bool {
    !pod.is_leaving()
        && needs_recovery(model, pod)
        && !model.state.overrides().is_forced(PlanName::Recovery, pod)
}

/// The failure of the current update on either member of the pod, unless an operator has skipped that pod.
pub(crate) fn update_failure<'m>(
    model: &'m Assessment<'_>,
    pod: SlotName,
) -> Option<&'m UpdateFailure> {
    if model.state.overrides().is_forced(PlanName::Update, pod) {
        return None;
    }
    let mut of_pod = model
        .state
        .slots()
        .values()
        .filter(|slot| slot.pod().slot() == pod);
    of_pod.find_map(|slot| launch_config::update_failure(model, slot))
}

/// Whether an update waits for the pod to get a voter, for example after a scale-out or a move to
/// another agent.
pub(crate) fn awaits_member(
    model: &Assessment<'_>,
    plan: PlanName,
    pod: SlotName,
) -> bool {
    let state = &model.state;
    let has_member = state.slots().get(pod).is_some_and(|slot| {
        let is_untouched =
            slot.update_attempt().is_none() && slot.update_failure().is_none();
        slot.is_deployed() && (slot.votes() || is_untouched)
    });
    plan == PlanName::Update
        && state.cluster().is_formed()
        && !has_member
        && !state.overrides().is_forced(plan, pod)
}

/// Whether the pod has yet to be stopped for this plan.
pub(crate) fn awaits_stop(model: &Assessment<'_>, plan: PlanName, pod: SlotName) -> bool {
    let is_stopping = model
        .state
        .slots()
        .get(pod)
        .is_some_and(rolling::is_stopping);
    super::is_due(model, &model.state, plan, pod) && !is_stopping
}

/// Whether a rolling restart waits for the pod's member to serve again.
pub(crate) fn awaits_return(
    model: &Assessment<'_>,
    plan: PlanName,
    pod: SlotName,
) -> bool {
    let state = &model.state;
    plan == PlanName::RollingRestart
        && !state
            .rolling_restart()
            .is_some_and(|restart| restart.is_complete)
        && !awaits_stop(model, plan, pod)
        && !state.overrides().is_forced(plan, pod)
        && !model.status(pod).is_serving()
}

/// Whether a plan that processes every member has finished with this pod.
fn has_finished(model: &Assessment<'_>, plan: PlanName, pod: SlotName) -> bool {
    !awaits_member(model, plan, pod)
        && !awaits_return(model, plan, pod)
        && super::is_done(model, &model.state, plan, pod)
}
