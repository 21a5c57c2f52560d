//! What a procedure says of its plan, in its own file: when it is due, what is done, what
//! waits for an operator, and which commands it knows.

use etcd_config::DeployStrategy;
use etcd_launch::PodIndex;

use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::plan_command::{PlanCommand, PlanRefusal};
use crate::model::record::{Failures, Record, Seat, Seats};
use crate::model::target::{Recipe, Target};
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// A procedure that operators see as a plan. What it does not say is as in most plans.
pub(crate) trait Procedure {
    // When it is due.

    /// Whether an operator has to start it, and none has.
    fn is_idle(&self, _: &Record) -> bool {
        false
    }

    /// Whether a pod has to be restarted for it now.
    fn is_due(&self, _: &Model, _: &Record, _: &Seat) -> bool {
        false
    }

    /// Whether a pod is not through yet. `None` if that only depends on its restart.
    fn is_left(&self, _: &Assessment<'_>, _: &Record, _: PodIndex) -> Option<bool> {
        None
    }

    // What is done with a pod that is due.

    /// The other recipe that the pod gets, if it gets one.
    fn recipe(&self, _: &Model, _: &Record, _: &Seat) -> Option<Recipe> {
        None
    }

    /// The last step before the restart.
    fn prepare(&self, draft: &mut Draft<'_>, index: PodIndex) -> Next {
        let recipe = self.recipe(draft.model, &draft.record, draft.seat(index));
        Next::Restart(recipe.map(Box::new))
    }

    // What waits for an operator.

    /// Why a pod is not restarted before an operator has acted.
    fn held_back(&self, _: &Draft<'_>, _: PodIndex) -> Option<WaitingReason> {
        None
    }

    /// What an operator has to approve before the plan goes on.
    fn awaits(&self, _: &Assessment<'_>, _: &Record) -> Option<WaitingReason> {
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
    fn repeat(&self, seats: &mut Seats, step: PodIndex) {
        if let Some(seat) = seats.get_mut(step) {
            seat.failures = Failures::default();
            seat.wish.restart_asked = seat.runs();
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
    /// It is restarted, with another recipe if there is one.
    Restart(Option<Box<Recipe>>),
    /// Its member is replaced by one on a new volume.
    Move,
    /// It runs on for now.
    Wait,
}
