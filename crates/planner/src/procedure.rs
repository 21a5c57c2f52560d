//! The `Procedure` trait, through which each procedure defines its plan: when a pod is due, what is
//! done to it, what waits for an operator, and which plan commands it handles.

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::plan_command::{PlanCommand, PlanRefusal};
use crate::model::state::{PersistedState, Slot, Slots};
use crate::model::target::{LaunchConfig, Target};
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// A procedure that operators see as a plan. The default methods give the behaviour that most plans
/// share.
pub(crate) trait Procedure {
    // When the procedure is due.

    /// Whether the plan runs only when an operator starts it, and no operator has.
    fn is_idle(&self, _: &PersistedState) -> bool {
        false
    }

    /// Whether the procedure needs the pod to be restarted now.
    fn is_due(&self, _: &Model, _: &PersistedState, _: &Slot) -> bool {
        false
    }

    /// Whether the procedure still has work to do on the pod. `None` if that depends only on
    /// whether the pod has been restarted.
    fn has_work_left(
        &self,
        _: &Assessment<'_>,
        _: &PersistedState,
        _: SlotName,
    ) -> Option<bool> {
        None
    }

    // What is done with a pod that is due.

    /// Returns the new launch configuration for the pod, or `None` if the pod keeps its current
    /// one.
    fn launch_config(
        &self,
        _: &Model,
        _: &PersistedState,
        _: &Slot,
    ) -> Option<LaunchConfig> {
        None
    }

    /// Runs the last step before a pod's restart, and decides whether the pod restarts, moves or
    /// waits.
    fn prepare(&self, draft: &mut Draft<'_>, pod: SlotName) -> PodAction {
        let launch_config =
            self.launch_config(draft.model, &draft.state, draft.slot(pod));
        PodAction::Restart(launch_config.map(Box::new))
    }

    // What waits for an operator.

    /// Returns why the pod may not be restarted until an operator has acted, if anything holds it
    /// back.
    fn operator_hold(&self, _: &Draft<'_>, _: SlotName) -> Option<WaitingReason> {
        None
    }

    /// Returns the approval that the plan is waiting for from an operator, if any.
    fn awaited_approval(
        &self,
        _: &Assessment<'_>,
        _: &PersistedState,
    ) -> Option<WaitingReason> {
        None
    }

    /// Records that an operator has given the approval that the plan was waiting for.
    fn approve(&self, _: &mut Model) {}

    // How the procedure handles plan commands.

    /// Whether the plan must be applied to every member, because the other members could not
    /// connect to a skipped one. The steps of such a plan cannot be forced to complete.
    fn requires_all_members(&self) -> bool {
        false
    }

    /// Validates a plan command that has a special meaning for this plan. Returns `None` for
    /// commands that follow the general rules.
    fn validate_plan_command(
        &self,
        _: &Model,
        _: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        None
    }

    /// Executes a plan command that has a special meaning for this plan. Returns `false` for
    /// commands that follow the general rules.
    fn execute_plan_command(&self, _: &mut Model, _: &PlanCommand) -> bool {
        false
    }

    /// Resets a pod's step, so that the plan runs it again.
    fn repeat(&self, slots: &mut Slots, step: SlotName) {
        if let Some(slot) = slots.get_mut(step) {
            slot.clear_failures();
            slot.restart_if_running();
        }
    }

    // What operators see.

    /// The order in which the plan processes the pods.
    fn strategy(&self, _: &Target) -> DeployStrategy {
        DeployStrategy::Serial
    }

    /// Describes the work that the plan is doing before its first step or after its last, if any.
    fn activity_outside_steps(&self, _: &Model) -> Option<WaitingReason> {
        None
    }

    /// The error messages that are shown with the plan.
    fn errors(&self, _: &Model) -> Vec<String> {
        Vec::new()
    }
}

/// What a procedure does with the pod that is next in its order.
pub(crate) enum PodAction {
    /// The pod is restarted, with the new launch configuration if one is given.
    Restart(Option<Box<LaunchConfig>>),
    /// The pod's member is replaced by a new member on a new volume.
    Move,
    /// The pod keeps running for now.
    Wait,
}
