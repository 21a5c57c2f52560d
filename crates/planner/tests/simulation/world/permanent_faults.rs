//! Simulates hosts with a fault that is never repaired, and an operator who only runs the actions
//! of the advised remedies.

use std::collections::BTreeMap;

use etcd_conditions::{Action, Remedy, Verdict};

use super::{TaskPhase, World};
use crate::etcd::FirewallRule;

/// The time limit in ticks, which is enough for two faults that each need a failed restart and a
/// replacement.
const REPAIR_TIMEOUT_TICKS: u64 = 1_500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermanentFault {
    Hangs,
    /// etcd hangs on its disk, and the host's tasks cannot be killed either.
    DiskHangs,
    AppliesNothing,
    /// etcd crashes the given number of ticks after each start.
    Crashes(u64),
    PeerPortIsClosed,
    /// etcd serves, but its executor hangs: it sends no reports and ignores kills.
    ExecutorHangs,
}

#[derive(Default)]
pub(super) struct PermanentFaults {
    by_agent: BTreeMap<usize, PermanentFault>,
    /// The actions of the restart remedies that the operator has already tried.
    tried_restarts: Vec<Vec<Action>>,
}

impl PermanentFaults {
    pub(super) fn has_any(&self) -> bool {
        !self.by_agent.is_empty()
    }

    pub(super) fn has_fault(&self, agent: usize) -> bool {
        self.by_agent.contains_key(&agent)
    }

    pub(super) fn ignores_kills(&self, agent: usize) -> bool {
        self.by_agent.get(&agent) == Some(&PermanentFault::DiskHangs)
            || self.silences_executor(agent)
    }

    pub(super) fn silences_executor(&self, agent: usize) -> bool {
        self.by_agent.get(&agent) == Some(&PermanentFault::ExecutorHangs)
    }

    /// Whether the operator would try `remedy`. While a permanent fault exists, the operator opens
    /// no peer port, and restarts each pod only once.
    pub(super) fn is_worth_trying(&mut self, remedy: &Remedy) -> bool {
        match remedy.actions.last() {
            _ if !self.has_any() => true,
            Some(Action::OpenPeerPort { .. }) => false,
            Some(Action::RestartPod { .. }) => {
                let is_new = !self.tried_restarts.contains(&remedy.actions);
                self.tried_restarts.push(remedy.actions.clone());
                is_new
            }
            _ => true,
        }
    }
}

impl World {
    /// Gives the hosts of a minority of the members a permanent fault each, and runs until the
    /// cluster is healthy without those hosts.
    pub(crate) fn run_permanent_fault_scenario(&mut self) -> Result<(), String> {
        self.run_until(REPAIR_TIMEOUT_TICKS, |world| world.is_converged())?;
        let cluster_id = self.formed.first().copied();
        let mut agents: Vec<usize> = self.tasks.values().map(|task| task.agent).collect();
        for _ in 0..=self.chance.below(u64::from(self.model.target.members / 2)) {
            let until = self.tick + self.chance.below(60);
            self.run_until(60, |world| world.tick >= until)?;
            let agent = agents.swap_remove(self.pick(agents.len() as u64));
            self.break_host(agent);
        }
        self.run_until(REPAIR_TIMEOUT_TICKS, |world| {
            world
                .model
                .state
                .slots()
                .values()
                .filter_map(|slot| world.tasks.get(&slot.running()?.task_id))
                .all(|task| !world.permanent.by_agent.contains_key(&task.agent))
                && Verdict::from_conditions(&world.conditions()) == Verdict::Healthy
                && world.model.state.slots().values().count()
                    == usize::from(world.model.target.members)
        })?;
        // It is enough that the cluster is still the same one, because every step has checked that
        // it lost no acknowledged write.
        let is_intact = self.formed.first() == cluster_id.as_ref()
            && self.current_cluster().is_some_and(|cluster| {
                cluster.is_fully_available(self.tick)
                    && cluster.members.len() == usize::from(self.model.target.members)
            });
        if is_intact {
            Ok(())
        } else {
            Err("the verdict is healthy, and the cluster is not whole".into())
        }
    }

    pub(super) fn run_until(
        &mut self,
        ticks: u64,
        is_done: impl Fn(&mut World) -> bool,
    ) -> Result<(), String> {
        for _ in 0..ticks {
            self.step()?;
            if is_done(self) {
                return Ok(());
            }
        }
        let conditions: Vec<String> =
            self.conditions().iter().map(ToString::to_string).collect();
        Err(format!(
            "not done after {ticks} ticks, with {:?}: {conditions:?}",
            self.permanent.by_agent
        ))
    }

    fn break_host(&mut self, agent: usize) {
        let faults = [
            PermanentFault::Hangs,
            PermanentFault::DiskHangs,
            PermanentFault::AppliesNothing,
            PermanentFault::Crashes(1 + self.chance.below(30)),
            PermanentFault::PeerPortIsClosed,
            PermanentFault::ExecutorHangs,
        ];
        let fault = faults[self.pick(faults.len() as u64)];
        self.note(|| format!("agent-{agent} has the permanent fault {fault:?}"));
        self.permanent.by_agent.insert(agent, fault);
        self.hidden.injected_at = Some(self.tick);
        if fault == PermanentFault::PeerPortIsClosed {
            let host = Some(self.url_host_part(agent));
            for (from, to) in [(None, host.clone()), (host, None)] {
                self.etcd.blocks.push(FirewallRule {
                    from,
                    to,
                    scheme: None,
                });
            }
        }
    }

    /// Applies each host's permanent fault to whichever member runs there, including newly started
    /// members.
    pub(super) fn sustain_permanent_faults(&mut self) -> Result<(), String> {
        let mut crashing = Vec::new();
        for (id, task) in &self.tasks {
            let Some(fault) = self.permanent.by_agent.get(&task.agent) else {
                continue;
            };
            let identity = &task.spec.identity;
            let cluster = self.etcd.clusters.get_mut(&identity.cluster_id);
            let Some(member) =
                cluster.and_then(|cluster| cluster.members.get_mut(&identity.member_id))
            else {
                continue;
            };
            match fault {
                PermanentFault::Hangs | PermanentFault::DiskHangs => {
                    member.hangs = member.running.is_some()
                }
                PermanentFault::AppliesNothing => {
                    member.is_stuck_at = member.is_stuck_at.or(member.running)
                }
                PermanentFault::Crashes(after)
                    if matches!(task.phase, TaskPhase::Up { .. })
                        && self.tick >= member.started_at + after =>
                {
                    crashing.push((id.clone(), identity.clone()));
                }
                _ => {}
            }
        }
        for (id, identity) in crashing {
            self.etcd.stop(&identity);
            self.crash_again(&id)?;
        }
        Ok(())
    }
}
