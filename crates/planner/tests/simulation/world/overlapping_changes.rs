//! Scenarios with two overlapping changes, on no more agents than those changes need.

use etcd_launch::SlotName;
use etcd_planner::changes::replacement;
use etcd_planner::health::{assess, member_status};
use etcd_planner::model::command::Command;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{ReplaceCause, ReplaceOptions};

use super::World;

/// The time limit in ticks, which is enough to move each of nine members.
const CONVERGENCE_TIMEOUT_TICKS: u64 = 2_500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Replace,
    Grow,
    Shrink,
    /// An update that restarts the members.
    Restart,
    /// An update that replaces the members.
    Move,
}

impl Change {
    pub(crate) const ALL: [Change; 5] = [
        Self::Replace,
        Self::Grow,
        Self::Shrink,
        Self::Restart,
        Self::Move,
    ];

    pub(crate) fn members_after(self, members: u16) -> u16 {
        match self {
            Self::Grow => members + 2,
            Self::Shrink => members - 2,
            Self::Replace | Self::Restart | Self::Move => members,
        }
    }
}

impl World {
    /// Begins both changes, and runs until the service has converged. If `host_dies` is set, a
    /// member's host dies before one of the changes or after both.
    pub(crate) fn run_overlapping_changes(
        &mut self,
        changes: [Change; 2],
        host_dies: bool,
    ) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        let mut dies_before = host_dies.then(|| self.pick(3));
        for step in 0..3 {
            // Kill the host only when the cluster tolerates a failure. While a member is stopped
            // for a change, a second failure may cost the quorum.
            if dies_before.take_if(|before| *before == step).is_some() {
                self.run_until(CONVERGENCE_TIMEOUT_TICKS, |world| {
                    world.tolerates_a_failure()
                })?;
                self.kill_any_member_host();
            }
            if let Some(change) = changes.get(step) {
                self.begin_change(*change);
            }
            for _ in 0..=self.chance.below(30) {
                self.step()?;
            }
        }
        self.run_until(CONVERGENCE_TIMEOUT_TICKS, |world| {
            if world.tick.is_multiple_of(10) {
                world.tell_plan(
                    PlanVerb::Continue,
                    PlanPart::plan(PlanName::Decommission),
                );
                world.replace_dead_members();
            }
            world.is_converged()
        })
    }

    /// Kills a member's host, and then begins a scale-out that reserves all spare agents. Checks
    /// that the dead member is still replaced.
    pub(crate) fn repair_during_growth(&mut self) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        let pod = self.kill_any_member_host();
        self.begin_change(Change::Grow);
        for _ in 0..15 + self.chance.below(30) {
            self.step()?;
        }
        self.run_until(600, |world| {
            world.replace_dead_members();
            member_status::of(&world.model, pod).is_serving()
        })
    }

    fn tolerates_a_failure(&self) -> bool {
        let is_stopping = self.stored.slots().values().any(|slot| {
            slot.running()
                .is_some_and(|launch| launch.stop_asked.is_some())
        });
        !is_stopping && self.current_cluster().unwrap().tolerates(1, &[], self.tick)
    }

    pub(super) fn begin_change(&mut self, change: Change) {
        self.note(|| format!("the operator begins: {change:?}"));
        let mut target = self.model.target.clone();
        match change {
            Change::Replace => {
                let pod = SlotName::of(
                    u16::try_from(self.pick(target.members.into())).unwrap(),
                );
                return self.request_replacement(pod);
            }
            Change::Grow | Change::Shrink => {
                target.members = change.members_after(target.members)
            }
            Change::Restart => target.tuning.snapshot_count += 1,
            Change::Move => target.needs.peer_port += 1,
        }
        self.restart_with_target(target);
    }

    /// Requests the replacement of each member on a dead host, as `status` advises. Does nothing if
    /// `service.replace_after` replaces them automatically.
    pub(super) fn replace_dead_members(&mut self) {
        if self.model.target.replace_after_ms.is_some() {
            return;
        }
        for (pod, slot) in self.stored.slots().clone().iter() {
            let agent = slot
                .placement()
                .and_then(|placement| self.agent_number(&placement.agent_id));
            if agent.is_some_and(|agent| self.agents[agent].is_dead) {
                self.request_replacement(pod);
            }
        }
    }

    fn request_replacement(&mut self, pod: SlotName) {
        let how = ReplaceOptions::default();
        if replacement::validate(&assess(&self.model), pod, how, ReplaceCause::Operator)
            .is_ok()
        {
            self.inbox
                .push(Command::ReplacePod { pod, how }.by("alice"));
        }
    }
}
