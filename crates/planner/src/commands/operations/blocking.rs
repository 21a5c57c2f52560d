//! Finds the running operation that causes a command to be refused or a pod to wait, so that an
//! operator knows whom to ask.

use std::fmt;

use etcd_launch::SlotName;

use super::overlaps;
use crate::changes::{agents, replacement};
use crate::health::defragmenting;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;
use crate::model::state::{
    Goal, Operation, OperationId, PersistedState, PodGoal, ReplaceCause,
};
use crate::waiting::{Cause, WaitingReason};

/// A restore or reseed that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningRestore {
    /// The backup or the member's data that is restored.
    pub source: String,
    /// The ID and the author of the restore's operation. `None` for a restore that was started by
    /// an option instead of a command.
    pub operation: Option<(OperationId, String)>,
}

impl fmt::Display for RunningRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a restore of {} is running", self.source)?;
        if let Some((id, author)) = &self.operation {
            write!(f, " (operation {id}, by {author})")?;
        }
        f.write_str(". Follow it with `plan watch restore`")
    }
}

/// The restore that is running, if there is one.
#[must_use]
pub fn restore(state: &PersistedState) -> Option<RunningRestore> {
    if !state.is_restoring() {
        return None;
    }
    let restore = state.restore()?;
    Some(RunningRestore {
        source: restore.what.clone(),
        operation: restore_operation(state)
            .map(|operation| (operation.id, operation.author.clone())),
    })
}

fn restore_operation(state: &PersistedState) -> Option<&Operation> {
    state
        .operations()
        .running()
        .find(|operation| matches!(operation.goal, Goal::Restore { .. }))
}

fn defragmentation_operation(state: &PersistedState) -> Option<&Operation> {
    state
        .operations()
        .running()
        .find(|operation| operation.goal == Goal::Plan(PlanName::Maintenance))
}

/// Returns a running operation that stopping the cluster would interrupt. An update that was
/// accepted while the cluster was stopped does not count: it has not begun while the members start,
/// and must not keep an operator from stopping them again.
pub(crate) fn operation_blocking_stop(state: &PersistedState) -> Option<&Operation> {
    let is_down = state.cluster().shutdown().is_some();
    state.operations().running().find(|operation| {
        let has_not_begun = is_down && matches!(operation.goal, Goal::Update(_));
        overlaps::changes_members(&operation.goal) && !has_not_begun
            || matches!(operation.goal, Goal::PrefixRestore { .. })
    })
}

/// The running operations that change the members one after another, the oldest first.
pub(crate) fn rollouts(state: &PersistedState) -> impl Iterator<Item = &Operation> {
    state.operations().running().filter(|operation| {
        matches!(
            operation.goal,
            Goal::Update(_)
                | Goal::Rollout(..)
                | Goal::Plan(PlanName::RollingRestart | PlanName::RotateCa)
        )
    })
}

/// The running operations whose subject is this pod or its host, the oldest first.
fn operations_on_pod(
    state: &PersistedState,
    pod: SlotName,
) -> impl Iterator<Item = &Operation> {
    let pod = pod.current();
    state
        .operations()
        .running()
        .filter(move |operation| match &operation.goal {
            Goal::Pod(subject, _) => *subject == pod,
            Goal::GoneHost(_, pods, _) => pods.contains(&pod),
            Goal::Drain(host) => agents::pods_on(state, host)
                .iter()
                .any(|pod_on_host| pod_on_host.current() == pod),
            _ => false,
        })
}

/// Returns the operation that is changing this pod's member. Returns `None` for the scheduler's
/// automatic repairs, which have no operation.
pub(crate) fn operation_changing_pod<'m>(
    model: &'m Assessment<'_>,
    pod: SlotName,
) -> Option<&'m Operation> {
    let state = &model.state;
    if replacement::is_restarting(model, pod) {
        let restart = operations_on_pod(state, pod).find(|operation| {
            matches!(
                operation.goal,
                Goal::Pod(_, PodGoal::Restart { .. } | PodGoal::Resume)
            )
        });
        return restart.or_else(|| rollouts(state).next());
    }
    if defragmenting::busy(model, state, model.clock) == Some(pod) {
        return defragmentation_operation(state);
    }
    if let Some(operation) = operations_on_pod(state, pod).next() {
        return Some(operation);
    }
    let mut slots = state
        .slots()
        .values()
        .filter(|slot| slot.pod() == pod.pod());
    let is_in_rollout = slots.any(|slot| {
        slot.update_attempt().is_some()
            || slot.replacement().cause() == Some(ReplaceCause::Update)
            || !slot.is_deployed()
            || !model.target.wants(pod.current())
    });
    if is_in_rollout {
        rollouts(state).next()
    } else {
        None
    }
}

/// Returns the operation that is changing the pod which `cause` waits for.
pub(crate) fn operation_behind_cause<'m>(
    model: &'m Assessment<'_>,
    cause: &Cause,
) -> Option<&'m Operation> {
    if *cause == Cause::LastReplacement {
        let mut volumes = model.state.left_volumes().iter();
        let old = volumes.find(|volume| volume.awaits_replacement())?;
        return operation_changing_pod(model, old.pod().slot());
    }
    operation_changing_pod(model, cause.awaited_pod()?)
}

/// Returns the operation that this pod waits for, or `None` if the pod's own pending change belongs
/// to that same operation.
pub(crate) fn awaited_operation<'m>(
    model: &'m Assessment<'_>,
    pod: SlotName,
    reason: &WaitingReason,
) -> Option<&'m Operation> {
    let state = &model.state;
    state.operations().running().next()?;
    let awaited = match reason {
        WaitingReason::RestoreIsStaging => return restore_operation(state),
        WaitingReason::MembershipUnsettled {
            why: Cause::RestartEndsFirst(_),
        } => return operation_changing_pod(model, pod),
        WaitingReason::OneAtATime { busy } => operation_changing_pod(model, *busy)?,
        WaitingReason::WaitingForOthers { why }
        | WaitingReason::MembershipUnsettled { why } => {
            operation_behind_cause(model, why)?
        }
        WaitingReason::StopWouldCostQuorum { .. } => {
            let absent = state
                .slots()
                .names()
                .filter(|other| *other != pod && !model.status(*other).is_serving());
            absent
                .filter_map(|other| operation_changing_pod(model, other))
                .next()?
        }
        _ => return None,
    };
    // Find the operation that the pod's own change belongs to. If no operation names the pod, the
    // change is part of a rollout or a defragmentation, or is an automatic repair.
    let own_operation =
        operations_on_pod(state, pod)
            .next()
            .or_else(|| match defragmentation_operation(state) {
                Some(defragmentation) if defragmentation.id != awaited.id => {
                    Some(defragmentation)
                }
                defragmentation => rollouts(state).last().or(defragmentation),
            });
    (own_operation.map(|operation| operation.id) != Some(awaited.id)).then_some(awaited)
}
