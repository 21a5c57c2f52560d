//! A scenario in which a canary update waits for approval while the operator restores, reseeds,
//! scales out and replaces members.

use std::collections::BTreeSet;

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;
use etcd_planner::model::command::Command;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;

use super::World;
use super::overlapping_changes::Change;

/// The heartbeat interval, in ms, that the unapproved update sets. It identifies the tasks that run
/// the update.
const UNAPPROVED_HEARTBEAT_MS: u64 = 170;

/// The time limit in ticks, which is enough for five members to join and restart.
const TIMEOUT_TICKS: u64 = 2_500;

impl World {
    /// Begins a canary update, runs other operations while it waits, and then approves or cancels
    /// it.
    pub(crate) fn run_canary_scenario(&mut self) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        let approved_tuning = self.model.target.tuning.clone();
        let mut target = self.model.target.clone();
        target.update_strategy = DeployStrategy::SerialCanary;
        target.tuning.heartbeat_interval_ms = UNAPPROVED_HEARTBEAT_MS;
        self.restart_with_target(target);

        for _ in 0..3 {
            let pause = self.chance.below(60);
            self.run_without_approval(pause)?;
            match self.pick(4) {
                0 if self.model.target.members == 3 => self.begin_change(Change::Grow),
                0 | 1 => self.begin_change(Change::Replace),
                _ if self.stored.is_restoring() => {}
                _ => self.restore_a_backup(),
            }
        }
        self.run_without_approval(300)?;
        if self.chance.once_in(2) {
            self.lose_quorum_and_reseed()?;
        }

        let is_cancelled = self.chance.once_in(2);
        if is_cancelled {
            let mut target = self.model.target.clone();
            target.tuning = approved_tuning;
            // The real scheduler derives `is_rollback` from its stored targets.
            self.stored.edit_previous_targets().is_rollback = true;
            self.restart_with_target(target);
        }
        self.run_until(TIMEOUT_TICKS, |world| {
            if world.tick.is_multiple_of(10) {
                if !is_cancelled {
                    world.tell_plan(PlanVerb::Continue, PlanPart::plan(PlanName::Update));
                }
                world.tell_plan(
                    PlanVerb::Continue,
                    PlanPart::plan(PlanName::Decommission),
                );
                let retained = world
                    .model
                    .state
                    .left_volumes()
                    .iter()
                    .find(|volume| volume.awaits_operator());
                if let Some(pod) = retained.map(|volume| volume.pod().slot()) {
                    world.release_volumes(pod);
                }
                world.replace_dead_members();
            }
            world.is_converged()
        })
    }

    /// Loses the hosts of all members but one, and reseeds from the survivor, which may be the
    /// canary.
    fn lose_quorum_and_reseed(&mut self) -> Result<(), String> {
        let survivor = SlotName::of(
            u16::try_from(self.pick(self.model.target.members.into())).unwrap(),
        );
        let others = self
            .tasks
            .values()
            .filter(|task| task.spec.pod.current() != survivor);
        let (fenced, hosts): (Vec<SlotName>, Vec<usize>) = others
            .map(|task| (task.spec.pod.current(), task.agent))
            .unzip();
        for host in hosts {
            self.kill_host(host);
            self.add_an_agent();
        }
        for _ in 0..600 {
            self.run_without_approval(1)?;
            let reseed = Command::Reseed {
                pod: survivor,
                fenced: fenced.clone(),
            };
            if let Ok((event, _)) = reseed.validate(&self.model, "alice".into()) {
                self.inbox.push(event);
                return self.run_without_approval(300);
            }
        }
        Err("the reseed is refused".to_owned())
    }

    /// Lets time pass, and fails as soon as more than one pod runs the options that await approval.
    fn run_without_approval(&mut self, ticks: u64) -> Result<(), String> {
        for _ in 0..ticks {
            self.step()?;
            let running = self
                .tasks
                .values()
                .filter(|task| !self.agents[task.agent].is_dead)
                // A volume reader task starts no etcd, so its options do not matter.
                .filter(|task| !task.spec.generation.is_reader());
            let updated: BTreeSet<SlotName> = running
                .filter(|task| {
                    task.spec.tuning.heartbeat_interval_ms == UNAPPROVED_HEARTBEAT_MS
                })
                .map(|task| task.spec.pod.current())
                .collect();
            if updated.len() > 1 {
                return Err(format!(
                    "{updated:?} run options that no operator has approved"
                ));
            }
        }
        Ok(())
    }
}
