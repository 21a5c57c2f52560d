//! Restarts all members that were launched before an operator asked for it.

use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::record::{Record, RollingRestart, Seat};
use crate::procedure::Procedure;

pub(crate) struct Plan;

impl Procedure for Plan {
    fn is_idle(&self, record: &Record) -> bool {
        record.rolling_restart.is_none()
    }

    fn is_due(&self, _: &Model, record: &Record, seat: &Seat) -> bool {
        let restart = record.rolling_restart.as_ref();
        let restart = restart.filter(|restart| !restart.is_complete);
        let mut launches = restart.zip(seat.running()).into_iter();
        launches.any(|(restart, launch)| launch.issued < restart.since)
    }

    fn carry_out(&self, model: &mut Model, command: &PlanCommand) -> bool {
        let record = &mut model.record;
        let is_whole = command.part.phase.is_none();
        match command.verb {
            PlanVerb::Start | PlanVerb::Restart if is_whole => {
                record.rolling_restart = Some(RollingRestart {
                    since: model.clock,
                    by: command.by.clone(),
                    is_complete: false,
                });
                record.overrides.plan_completed(PlanName::RollingRestart);
                record.overrides.forget_forced(PlanName::RollingRestart);
                true
            }
            PlanVerb::Stop if is_whole => {
                record.rolling_restart = None;
                true
            }
            _ => false,
        }
    }
}
