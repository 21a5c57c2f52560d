//! Scenarios in which a service with a history of operations loses its state store, any of its
//! hosts, or both. The simulated operator only follows the remedies in `status`.
//!
//! Earlier restores, reseeds, replacements, scale-outs and scale-ins leave behind unreleased
//! volumes, and tasks on hosts that never return. The loss happens while the service is idle, at
//! any point of the last operation, or after the scheduler has run with an older copy of its state.
//! The hosts then return in any order, or never.

use etcd_launch::SlotName;
use etcd_planner::commands::validation::Command;
use etcd_planner::health::{member_status, quorum};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{MembersPhase, ReplaceOptions};

use super::World;

const OPERATION_TIMEOUT_TICKS: u64 = 2_500;
/// Within this many ticks, Mesos and the scheduler have noticed a lost host.
const DETECTION_TIMEOUT_TICKS: u64 = 70;
/// Without faults, an operation passes all its stages within this many ticks.
const OPERATION_TICKS: u64 = 30;
const MAX_ABSENCE_TICKS: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// A restore that fences the given number of members.
    Restore(usize),
    Reseed,
    Shrink,
    Grow,
    /// The replacement of a pod whose host has died.
    Replace,
    /// A restore that the operator stops once its members start.
    Rollback,
}

impl World {
    pub(crate) fn recover_with_history(
        &mut self,
        ends_with_scale_in: bool,
    ) -> Result<(), String> {
        self.lineage.is_checked = true;
        // Vary the evidence of later clusters: scheduled backups, which come with `obeys`, and the
        // tasks' cluster labels, which earlier releases did not set.
        self.obeys = self.chance.once_in(2);
        self.labels_tasks = !self.chance.once_in(3);
        self.reader.waits_until = u64::MAX;
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| world.has_all_voters())?;

        let (mut older_state, mut permanently_lost) = (None, Vec::new());
        for _ in 0..self.chance.below(4) {
            let operation = self.pick_operation();
            let copy = self.copy_state();
            let fenced = self.begin_operation(operation)?;
            self.run_operation_to_end(operation)?;
            if older_state.is_none() || self.chance.once_in(2) {
                older_state = Some(copy);
            }
            for agent in fenced {
                if operation == Operation::Replace && self.chance.once_in(2) {
                    permanently_lost.push(agent);
                } else if !self.chance.once_in(4) {
                    self.power_on(agent);
                }
            }
            self.run_ticks(DETECTION_TIMEOUT_TICKS)?;
        }

        if ends_with_scale_in {
            return self.recover_after_scale_in(&permanently_lost);
        }

        // Use an older state only if tasks have cluster labels, because nothing else can show that
        // a state is out of date.
        let older_state =
            older_state.filter(|_| self.labels_tasks && self.chance.once_in(3));
        let (is_outdated, mut unfinished_operation) = (older_state.is_some(), None);
        if let Some(copy) = older_state {
            self.run_with_older_state(copy)?;
        } else if self.chance.once_in(2) {
            let operation = self.pick_operation();
            self.begin_operation(operation)?;
            for _ in 0..self.chance.below(OPERATION_TICKS) {
                self.continue_operation(operation)?;
            }
            unfinished_operation = Some(operation);
        }

        let mut host_returns = self.lose_hosts();
        host_returns.retain(|(_, agent)| !permanently_lost.contains(agent));
        if is_outdated || !self.chance.once_in(4) {
            if !self.try_to_lose_state() {
                return Ok(());
            }
            unfinished_operation = None;
        }
        self.run_recovery(&host_returns, unfinished_operation)
    }

    /// Scales in by two members without releasing their volumes. Then ends all etcd processes,
    /// loses the state, and checks that the service recovers.
    fn recover_after_scale_in(
        &mut self,
        permanently_lost: &[usize],
    ) -> Result<(), String> {
        self.begin_operation(Operation::Shrink)?;
        if self.chance.once_in(4) {
            let ticks = self.chance.below(OPERATION_TICKS);
            self.run_ticks(ticks)?;
        } else {
            self.run_operation_to_end(Operation::Shrink)?;
            self.run_ticks(DETECTION_TIMEOUT_TICKS)?;
        }
        let mut host_returns = self.lose_hosts();
        host_returns.retain(|(_, agent)| !permanently_lost.contains(agent));
        self.end_tasks_on_live_hosts();
        if !self.try_to_lose_state() {
            return Ok(());
        }
        self.run_recovery(&host_returns, None)
    }

    /// Ends the tasks on all hosts that are up, as a power cut does. Mesos then lists only the
    /// tasks on the hosts that stay off.
    fn end_tasks_on_live_hosts(&mut self) {
        let tasks = self.tasks.iter();
        let rebooted = tasks.filter(|(_, task)| !self.agents[task.agent].is_dead);
        for id in rebooted.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.end_task(&id, TaskEnd::Gone, None);
        }
    }

    /// Replaces a pod while its host is off, then loses the hosts of all members, and checks that
    /// the service recovers. The replaced host may return meanwhile.
    pub(crate) fn recover_with_a_replaced_host(&mut self) -> Result<(), String> {
        self.lineage.is_checked = true;
        self.obeys = self.chance.once_in(2);
        self.reader.waits_until = u64::MAX;
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| world.has_all_voters())?;
        self.run_ticks(DETECTION_TIMEOUT_TICKS)?;
        self.begin_operation(Operation::Replace)?;
        self.run_operation_to_end(Operation::Replace)?;
        self.run_ticks(DETECTION_TIMEOUT_TICKS)?;

        for pod in 0..self.model.target.members {
            let host = self
                .agent_of(SlotName::of(pod))
                .ok_or("a pod has no host")?;
            if !self.agents[host].is_dead {
                self.kill_host(host);
            }
        }
        let host_returns = self.lose_hosts();
        self.run_recovery(&host_returns, None)
    }

    fn pick_operation(&mut self) -> Operation {
        let members = self.model.target.members;
        let tolerated = usize::from(members / 2);
        match self.chance.below(9) {
            8 if members < 5 => Operation::Grow,
            5.. => Operation::Replace,
            0 | 1 if members > 3 => Operation::Shrink,
            0 => Operation::Restore(self.pick(tolerated as u64 + 2)),
            1 => Operation::Restore(tolerated + 1),
            2 => Operation::Rollback,
            _ => Operation::Reseed,
        }
    }

    /// Begins `operation`, and returns the hosts that were switched off for it.
    fn begin_operation(&mut self, operation: Operation) -> Result<Vec<usize>, String> {
        self.note(|| format!("the operator begins: {operation:?}"));
        let members = self.model.target.members;
        let fenced_count = match operation {
            Operation::Restore(fenced) => fenced,
            Operation::Reseed => quorum::majority(members.into()),
            Operation::Replace => 1,
            Operation::Shrink | Operation::Grow | Operation::Rollback => 0,
        };
        let mut pods: Vec<SlotName> = (0..members).map(SlotName::of).collect();
        let fenced: Vec<SlotName> = (0..fenced_count)
            .map(|_| pods.remove(self.pick(pods.len() as u64)))
            .collect();
        let hosts: Vec<usize> = fenced
            .iter()
            .filter_map(|pod| self.agent_of(*pod))
            .collect();
        for &host in &hosts {
            self.kill_host(host);
            self.add_an_agent();
        }
        self.run_ticks(DETECTION_TIMEOUT_TICKS)?;

        if operation == Operation::Replace {
            // The replacement gives up the old volume but loses no write, because the other members
            // have them all.
            let volume = self.stored.reservation_of(fenced[0]).cloned();
            self.restores.released_despite_warning.extend(volume);
        } else if !matches!(operation, Operation::Shrink | Operation::Grow) {
            self.lineage.abandoned_hosts.extend(&hosts);
            self.lineage.is_restore_pending = true;
        }
        let command = match operation {
            Operation::Replace => Command::ReplacePod {
                pod: fenced[0],
                how: ReplaceOptions::default(),
            },
            Operation::Restore(_) | Operation::Rollback => Command::Restore {
                backup: "1".into(),
                deletes_old: false,
                without_saving: false,
                fenced,
            },
            Operation::Reseed => Command::Reseed {
                pod: pods[0],
                fenced,
            },
            Operation::Shrink => {
                self.set_target(
                    members - 2,
                    self.model.target.tuning.heartbeat_interval_ms,
                );
                return self.run_ticks(1).map(|()| hosts);
            }
            Operation::Grow => {
                self.add_an_agent();
                self.add_an_agent();
                self.set_target(5, self.model.target.tuning.heartbeat_interval_ms);
                return self.run_ticks(1).map(|()| hosts);
            }
        };
        let (event, _) = command
            .validate(&self.model, "alice".into())
            .map_err(|refusal| format!("{operation:?}: {refusal}"))?;
        self.inbox.push(event);
        self.run_ticks(1).map(|()| hosts)
    }

    fn continue_operation(&mut self, operation: Operation) -> Result<(), String> {
        let restore = self.stored.restore();
        let is_starting = restore.is_some_and(|restore| restore.error.is_none())
            && self.stored.cluster().phase() == MembersPhase::Forming;
        // Keep the restored members from reaching each other, so that the operator has time to stop
        // the restore.
        if operation == Operation::Rollback && is_starting {
            self.block_all_peers();
            if self.chance.once_in(8) {
                self.tell_plan(PlanVerb::Stop, PlanPart::plan(PlanName::Restore));
            }
        } else if self.stored.cluster().phase() != MembersPhase::Forming {
            self.etcd.blocks.clear();
        }
        self.step()
    }

    fn block_all_peers(&mut self) {
        self.etcd.blocks = vec![crate::etcd::FirewallRule {
            from: None,
            to: None,
            scheme: None,
        }];
    }

    fn run_operation_to_end(&mut self, operation: Operation) -> Result<(), String> {
        for _ in 0..OPERATION_TIMEOUT_TICKS {
            if self.has_all_voters() {
                return Ok(());
            }
            self.continue_operation(operation)?;
        }
        Err(format!("undisturbed, {operation:?} does not end"))
    }

    fn has_all_voters(&self) -> bool {
        let (state, members) = (&self.stored, self.model.target.members);
        let is_restoring = state
            .restore()
            .is_some_and(|restore| restore.is_under_way());
        state.cluster().is_formed()
            && !is_restoring
            && state.slots().values().count() == usize::from(members)
            && (0..members)
                .all(|pod| member_status::of(&self.model, SlotName::of(pod)).is_serving())
    }

    fn run_ticks(&mut self, ticks: u64) -> Result<(), String> {
        (0..ticks).try_for_each(|_| self.step())
    }

    /// Switches random hosts off. Returns the tick and agent number for each host that will come
    /// back, including hosts that were fenced earlier.
    fn lose_hosts(&mut self) -> Vec<(u64, usize)> {
        let member_agents: Vec<usize> = self
            .stored
            .slots()
            .names()
            .filter_map(|pod| self.agent_of(pod))
            .collect();
        let (loses_all_members, loss_odds) =
            (self.chance.once_in(4), 2 + self.chance.below(3));
        for agent in 0..self.agents.len() {
            let is_lost = if loses_all_members {
                member_agents.contains(&agent)
            } else {
                self.chance.once_in(loss_odds)
            };
            if is_lost && !self.agents[agent].is_dead {
                self.kill_host(agent);
            }
        }

        let mut host_returns = Vec::new();
        for agent in 0..self.agents.len() {
            if !self.agents[agent].is_dead {
                continue;
            }
            // A fenced host has to stay off until its pod has a new member.
            let restore = self
                .stored
                .restore()
                .filter(|restore| restore.is_under_way());
            let fenced = restore.iter().flat_map(|restore| &restore.fenced);
            let fenced: Vec<SlotName> = fenced
                .filter_map(|id| self.stored.slots().name_of(*id))
                .collect();
            if self.chance.once_in(3)
                || fenced.iter().any(|pod| self.agent_of(*pod) == Some(agent))
            {
                self.add_an_agent();
            } else {
                host_returns
                    .push((self.tick + 1 + self.chance.below(MAX_ABSENCE_TICKS), agent));
            }
        }
        host_returns
    }

    /// Loses the persisted state. Returns whether the next scheduler can find any trace of the
    /// service.
    fn try_to_lose_state(&mut self) -> bool {
        if let Some(&cluster) = self.lineage.clusters.last() {
            let saved = self.scheduled_backup_writes(cluster);
            self.restores
                .protected_clusters
                .entry(cluster)
                .or_insert(saved);
        }
        if self.chance.once_in(3) {
            self.end_tasks_on_live_hosts();
        }
        self.faults.lost_states = 1;
        self.faults.teardowns = self.chance.once_in(4);
        self.lose_the_state();
        (self.lineage.is_state_lost, self.lineage.is_state_outdated) = (true, false);
        self.lineage.is_restore_pending = false;
        self.lineage.abandoned_hosts.clear();
        // Without the state, the remaining evidence decides which cluster may serve.
        self.formed.clear();
        !self.found_service().reservations.is_empty()
    }

    fn run_recovery(
        &mut self,
        host_returns: &[(u64, usize)],
        mut operation: Option<Operation>,
    ) -> Result<(), String> {
        // An impatient operator declares hosts gone that later return.
        let patience = [0, 100, MAX_ABSENCE_TICKS + 50][self.pick(3)];
        let (start, last_return) =
            (self.tick, host_returns.iter().map(|(tick, _)| *tick).max());
        self.reader.waits_until = start + DETECTION_TIMEOUT_TICKS;
        if operation.is_none() {
            self.etcd.blocks.clear();
        }
        for _ in 0..OPERATION_TIMEOUT_TICKS {
            self.reader.waits_for_hosts = self.tick < start + patience;
            for &(tick, agent) in host_returns {
                if tick == self.tick {
                    self.power_on(agent);
                }
            }
            if self.tick == start + DETECTION_TIMEOUT_TICKS {
                // From here on, the operator only follows the advice of `status`.
                operation = None;
                self.etcd.blocks.clear();
            }
            self.check_scale_in_volumes()?;
            if self.check_self_start()? {
                self.reader.waits_until = self.reader.waits_until.max(self.tick + 2);
            }
            match operation {
                Some(operation) => self.continue_operation(operation)?,
                None => self.step()?,
            }
            if Some(self.tick - DETECTION_TIMEOUT_TICKS.min(self.tick)) > last_return
                && self.is_converged()
            {
                return self.check_end_state();
            }
        }
        self.run_until(1, |_| false)
    }
}
