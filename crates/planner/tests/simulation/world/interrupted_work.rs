//! Scenarios in which an operator gives a second command in the middle of planned work.

use etcd_config::DeployStrategy;
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::Hostname;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{OperationResult, ReplaceLocation, TargetId};

use super::overlapping_commands::plan_command;
use super::{TaskPhase, World};

const OPERATION_TIMEOUT_TICKS: u64 = 1_500;

impl World {
    /// Approves a canary update, and then cancels it. Checks that the rollback needs no approval,
    /// and that the approval's operation does not report a success.
    pub(crate) fn cancel_approved_update(&mut self) -> Result<(), String> {
        self.only_obeys = true;
        self.model.target.update_strategy = DeployStrategy::SerialCanary;
        self.roll_out()?;
        let (previous_id, previous) =
            (self.model.target_id.clone(), self.model.target.clone());
        let mut target = previous.clone();
        target.tuning.snapshot_count += 1;
        let new_count = target.tuning.snapshot_count;
        let updated_count = |world: &World| {
            let tasks = world.tasks.values();
            tasks
                .filter(|task| task.spec.tuning.snapshot_count == new_count)
                .count()
        };

        let update = self.change_target_command(TargetId("canary".to_owned()), target);
        self.send_command(update, "alice")
            .ok_or("the update is refused")?;
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| updated_count(world) == 1)?;
        for _ in 0..60 {
            self.step()?;
        }
        let resume = plan_command(PlanVerb::Continue, PlanName::Update);
        let approval = self
            .send_command(resume, "alice")
            .ok_or("the approval is refused")?;
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| updated_count(world) == 2)?;

        let mut cancel = self.change_target_command(previous_id, previous);
        if let Command::ChangeTarget { previous, .. } = &mut cancel {
            // The real scheduler derives `is_rollback` from its stored targets.
            previous.is_rollback = true;
        }
        let cancel = self
            .send_command(cancel, "bob")
            .ok_or("the cancel is refused")?;
        self.step()?;
        if self.chance.once_in(3) {
            self.crash();
        }
        self.finish_operations()?;
        match (&self.operation(approval).end, &self.operation(cancel).end) {
            (
                Some((_, OperationResult::Superseded { by, .. })),
                Some((_, OperationResult::Succeeded)),
            ) if *by == cancel && updated_count(self) == 0 => Ok(()),
            ends => Err(format!(
                "the approval and the cancel have ended with {ends:?}"
            )),
        }
    }

    /// Drains or replaces a member while it restarts, and checks that the new member joins before
    /// the old one leaves.
    pub(crate) fn move_restarting_member(&mut self) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        let restart = if self.chance.once_in(2) {
            plan_command(PlanVerb::Start, PlanName::RollingRestart)
        } else {
            Command::RestartPod {
                pod: self.any_pod(),
            }
        };
        self.send_command(restart, "alice")
            .ok_or("the restart is refused")?;
        let find_stopping_member = |world: &World| {
            let mut tasks = world.tasks.values();
            let task = tasks.find(|task| matches!(task.phase, TaskPhase::Stopping(_)))?;
            Some((
                task.spec.pod,
                Hostname(world.agents[task.agent].host.clone()),
            ))
        };
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| {
            find_stopping_member(world).is_some()
        })?;
        let (pod, host) = find_stopping_member(self).ok_or("no member stops")?;
        for _ in 0..self.chance.below(6) {
            self.step()?;
        }
        let command = if self.chance.once_in(2) {
            Command::DrainAgent { host }
        } else {
            Command::replace(pod, ReplaceLocation::Any)
        };
        let move_operation = self
            .send_command(command, "bob")
            .ok_or("the move is refused")?;
        self.step()?;
        if self.chance.once_in(3) {
            self.restart_scheduler();
        }

        let target_members = usize::from(self.model.target.members);
        for _ in 0..OPERATION_TIMEOUT_TICKS {
            if self.tick.is_multiple_of(10) {
                self.list_agents();
            }
            self.step()?;
            let members = self
                .etcd
                .clusters
                .values()
                .flat_map(|cluster| cluster.members.values());
            if members.filter(|member| !member.is_learner).count() < target_members {
                return Err(format!("{pod} has left before its successor has joined"));
            }
            if self.stored.operations().running().next().is_none() {
                break;
            }
        }
        match &self.operation(move_operation).end {
            Some((_, OperationResult::Succeeded)) => Ok(()),
            end => Err(format!("the move of {pod} has ended with {end:?}")),
        }
    }
}
