//! Simulates an operator's routine work, in runs whose only fault is a crash of the scheduler.

use etcd_launch::SlotName;
use etcd_planner::commands::validation::Command;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{ReplaceLocation, ReplaceOptions};

use super::World;

/// While the service is converged, new work begins with a chance of one in this many per tick.
const NEW_WORK_ONCE_IN: u64 = 5;

impl World {
    pub(super) fn do_planned_work(&mut self) {
        if self.is_converged() && self.chance.once_in(NEW_WORK_ONCE_IN) {
            self.begin_planned_work();
        }
    }

    pub(super) fn begin_planned_work(&mut self) {
        let members = self.model.target.members;
        let pod = SlotName::of(u16::try_from(self.pick(members.into())).unwrap());
        let heartbeat = self.model.target.tuning.heartbeat_interval_ms;
        let replace = |place| Command::ReplacePod {
            pod,
            how: ReplaceOptions {
                place,
                force: false,
            },
        };
        let host = self.model.state.slots()[pod]
            .placement()
            .unwrap()
            .hostname
            .clone();
        let command = match self.pick(12) {
            0 => replace(ReplaceLocation::Any),
            1 => replace(ReplaceLocation::Elsewhere),
            2 => replace(ReplaceLocation::InPlace),
            3 => Command::RestartPod { pod },
            4 => Command::DrainAgent { host },
            5 => Command::Maintain {
                pod: None,
                keep_revisions: None,
            },
            6 => return self.set_target(members, 250 - heartbeat),
            7 => {
                let members = [1, 3, 5][self.pick(3)];
                return self.set_target(members, heartbeat);
            }
            8 => return self.restore_a_backup(),
            9 => return self.set_tls(),
            10 => {
                return self
                    .tell_plan(PlanVerb::Start, PlanPart::plan(PlanName::RotateCa));
            }
            _ => {
                return self.tell_plan(
                    PlanVerb::Start,
                    PlanPart::plan(PlanName::RollingRestart),
                );
            }
        };
        if let Ok((event, _)) = command.validate(&self.model, "alice".into()) {
            self.note(|| format!("planned: {event:?}"));
            self.inbox.push(event);
        }
    }
}
