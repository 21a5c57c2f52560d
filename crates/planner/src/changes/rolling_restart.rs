//! The `rolling-restart` plan: restarts every member whose task was launched before an operator
//! started the plan.

use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::{PersistedState, RollingRestart, Slot};
use crate::procedure::Procedure;

pub(crate) struct RollingRestartPlan;

impl Procedure for RollingRestartPlan {
    fn is_idle(&self, state: &PersistedState) -> bool {
        state.rolling_restart().is_none()
    }

    fn is_due(&self, _: &Model, state: &PersistedState, slot: &Slot) -> bool {
        let restart = state.rolling_restart();
        let restart = restart.filter(|restart| !restart.is_complete);
        let mut launches = restart.zip(slot.running()).into_iter();
        launches.any(|(restart, launch)| launch.issued < restart.since)
    }

    fn execute_plan_command(&self, model: &mut Model, command: &PlanCommand) -> bool {
        let state = &mut model.state;
        let is_for_whole_plan = command.part.phase.is_none();
        match command.verb {
            PlanVerb::Start | PlanVerb::Restart if is_for_whole_plan => {
                *state.rolling_restart_mut() = Some(RollingRestart {
                    since: model.clock,
                    by: command.by.clone(),
                    is_complete: false,
                });
                state
                    .overrides_mut()
                    .plan_completed(PlanName::RollingRestart);
                state
                    .overrides_mut()
                    .forget_forced(PlanName::RollingRestart);
                true
            }
            PlanVerb::Stop if is_for_whole_plan => {
                *state.rolling_restart_mut() = None;
                true
            }
            _ => false,
        }
    }
}
