//! Simulates an operator who stops and starts the cluster, and checks that the scheduler leaves a
//! stopped cluster untouched.

use etcd_conditions::Code;
use etcd_planner::Decision;
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::Effect;

use super::{TaskPhase, World};

impl World {
    /// Randomly sends a command to stop or start the cluster while faults are injected. After that
    /// period, starts a stopped cluster, as `status` advises.
    pub(super) fn stop_or_start_cluster(&mut self) {
        if self.faults.shutdowns == 0 {
            return;
        }
        let command = if !self.faulty() {
            let is_due = self.tick.is_multiple_of(10) && self.model.state.is_stopped();
            if !is_due {
                return;
            }
            Command::StartCluster
        } else if !self.chance.once_in(self.faults.shutdowns) {
            return;
        } else if self
            .chance
            .once_in(if self.model.state.is_stopped() { 2 } else { 4 })
        {
            Command::StartCluster
        } else {
            Command::StopCluster {
                force: self.chance.once_in(3),
            }
        };
        self.send_command(command, "carol");
    }

    /// Checks that a decision about a stopped cluster launches no task, destroys no volume and
    /// changes no membership.
    pub(super) fn check_stopped_cluster(
        &self,
        decision: &Decision,
    ) -> Result<(), String> {
        if !decision.state.is_stopped() {
            return Ok(());
        }
        let is_launched =
            |task: &etcd_planner::model::offer::TaskId| {
                decision.state.slots().values().any(|slot| {
                    slot.launch().is_some_and(|launch| launch.task_id == *task)
                })
            };
        for effect in &decision.effects {
            let is_allowed = match effect {
                Effect::Kill { task_id, .. } => is_launched(task_id),
                Effect::Decline { .. }
                | Effect::Suppress
                | Effect::Revive
                | Effect::Reconcile { .. }
                | Effect::ReconcileAll
                | Effect::VerifyBackup { .. } => true,
                _ => false,
            };
            if !is_allowed {
                return Err(format!(
                    "the cluster is stopped, and the scheduler would {effect}"
                ));
            }
        }
        Ok(())
    }

    /// Stops and starts the cluster, then restores the scheduler's state from the time of the stop.
    /// Checks that this outdated state makes the scheduler kill no running member.
    pub(crate) fn run_with_outdated_stopped_state(&mut self) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        self.send_command(Command::StopCluster { force: false }, "alice")
            .ok_or("the stop is refused")?;
        self.step()?;
        self.run_until(300, |world| {
            world.stored.operations().running().next().is_none()
        })?;
        if !self.tasks.is_empty()
            || !self
                .conditions()
                .iter()
                .all(|condition| !condition.is_fault())
        {
            return Err(format!(
                "the stop has left tasks or faults: {:?}",
                self.conditions()
            ));
        }
        let stopped = self.stored.clone();
        for _ in 0..self.chance.below(600) {
            self.step()?;
        }
        self.send_command(Command::StartCluster, "alice")
            .ok_or("the start is refused")?;
        // Faults are tolerated from 15 s after the start until the last second: an agent may be
        // slow to launch a member, and a late quorum deserves an alarm.
        for seconds in 1..=240 {
            self.step()?;
            if !(15..240).contains(&seconds)
                && let Some(fault) = self
                    .conditions()
                    .iter()
                    .find(|condition| condition.is_fault())
            {
                return Err(format!("a start raises an alarm: {fault}"));
            }
        }
        let tasks: Vec<_> = self.tasks.keys().cloned().collect();

        self.stored = stopped;
        self.lineage.is_state_outdated = true;
        self.crash();
        for _ in 0..120 {
            self.step()?;
        }
        let runs = |id| {
            self.tasks
                .get(id)
                .is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
        };
        if tasks.len() != usize::from(self.model.target.members)
            || !tasks.iter().all(runs)
        {
            return Err(
                "the stopped state has killed a member that was launched after it"
                    .to_owned(),
            );
        }
        let codes: Vec<Code> = self
            .conditions()
            .iter()
            .map(|condition| condition.code)
            .collect();
        if !codes.contains(&Code::OtherCluster)
            || codes.contains(&Code::ClusterStopped)
            || self.send_command(Command::StartCluster, "bob").is_some()
        {
            return Err(format!("the state is taken for the current one: {codes:?}"));
        }
        Ok(())
    }
}
