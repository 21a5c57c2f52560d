//! What a procedure says of its plan, in its own file: when it is due, what is done, what
//! waits for an operator, and which commands it knows.

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::plan_command::{PlanCommand, PlanRefusal};
use crate::model::state::{PersistedState, Slot, Slots};
use crate::model::target::{LaunchConfig, Target};
use crate::turn::draft::Draft;
use crate::waiting::WaitingReason;

/// A procedure that operators see as a plan. What it does not say is as in most plans.
pub(crate) trait Procedure {
    // When it is due.

    /// Whether an operator has to start it, and none has.
    fn is_idle(&self, _: &PersistedState) -> bool {
        false
    }

    /// Whether a pod has to be restarted for it now.
    fn is_due(&self, _: &Model, _: &PersistedState, _: &Slot) -> bool {
        false
    }

    /// Whether a pod is not through yet. `None` if that only depends on its restart.
    fn is_left(
        &self,
        _: &Assessment<'_>,
        _: &PersistedState,
        _: SlotName,
    ) -> Option<bool> {
        None
    }

    // What is done with a pod that is due.

    /// The other launch configuration that the pod gets, if it gets one.
    fn launch_config(
        &self,
        _: &Model,
        _: &PersistedState,
        _: &Slot,
    ) -> Option<LaunchConfig> {
        None
    }

    /// The last step before the restart.
    fn prepare(&self, draft: &mut Draft<'_>, index: SlotName) -> Next {
        let launch_config =
            self.launch_config(draft.model, &draft.state, draft.slot(index));
        Next::Restart(launch_config.map(Box::new))
    }

    // What waits for an operator.

    /// Why a pod is not restarted before an operator has acted.
    fn held_back(&self, _: &Draft<'_>, _: SlotName) -> Option<WaitingReason> {
        None
    }

    /// What an operator has to approve before the plan goes on.
    fn awaits(&self, _: &Assessment<'_>, _: &PersistedState) -> Option<WaitingReason> {
        None
    }

    /// An operator has approved it.
    fn approve(&self, _: &mut Model) {}

    // Which commands it knows.

    /// Whether no member can be left out, because the others could not call it.
    fn needs_all(&self) -> bool {
        false
    }

    /// Judges a command that means something else to this plan than to the others.
    fn judge(&self, _: &Model, _: &PlanCommand) -> Option<Result<(), PlanRefusal>> {
        None
    }

    /// Carries out such a command. Returns false if it is no such command.
    fn carry_out(&self, _: &mut Model, _: &PlanCommand) -> bool {
        false
    }

    /// Does the step of a pod again.
    fn repeat(&self, slots: &mut Slots, step: SlotName) {
        if let Some(slot) = slots.get_mut(step) {
            slot.clear_failures();
            slot.restart_if_running();
        }
    }

    // What operators see.

    /// The order in which it goes through the pods.
    fn strategy(&self, _: &Target) -> DeployStrategy {
        DeployStrategy::Serial
    }

    /// What it does before its first step, or after its last.
    fn preparing(&self, _: &Model) -> Option<WaitingReason> {
        None
    }

    /// What has gone wrong.
    fn errors(&self, _: &Model) -> Vec<String> {
        Vec::new()
    }
}

/// What becomes of a pod whose turn it is.
pub(crate) enum Next {
    /// It is restarted, with another launch configuration if there is one.
    Restart(Option<Box<LaunchConfig>>),
    /// Its member is replaced by one on a new volume.
    Move,
    /// It runs on for now.
    Wait,
}
