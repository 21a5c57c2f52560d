//! What breaks.

use super::*;

/// The scheduler and an executor that die together forget so many writes of a member.
const FORGOTTEN_AT_MOST: u64 = 12;

/// In a tick, as long as hosts may die.
pub(super) const DIES_ONCE_IN: u64 = 80;

impl World {
    /// A host dies for good. Another agent is added, perhaps a little later.
    pub(super) fn lose_a_host(&mut self) {
        let alive = (0..self.agents.len()).filter(|it| !self.agents[*it].is_dead);
        let alive: Vec<usize> = alive.collect();
        let number =
            alive[usize::try_from(self.chance.below(alive.len() as u64)).unwrap()];
        self.faults.deaths -= 1;
        self.kill_host(number);
        self.add_an_agent();
    }

    /// It never comes back.
    pub(super) fn kill_host(&mut self, number: usize) {
        self.note(|| format!("agent-{number} dies for good"));
        self.lineage.power_switched_at.insert(number, self.tick);
        let agent = &mut self.agents[number];
        (agent.is_dead, agent.down_until, agent.offered) = (true, u64::MAX, None);
        for task in self.tasks.values_mut().filter(|task| task.agent == number) {
            self.etcd.stop(&task.spec.identity);
            task.phase = TaskPhase::HostOff(u64::MAX);
        }
    }

    /// A host that was off returns, without its tasks.
    pub(super) fn power_on(&mut self, number: usize) {
        self.note(|| format!("agent-{number} returns"));
        self.lineage.abandoned_hosts.remove(&number);
        self.lineage.power_switched_at.insert(number, self.tick);
        let agent = &mut self.agents[number];
        (agent.is_dead, agent.down_until) = (false, self.tick);
        for task in self.tasks.values_mut().filter(|task| task.agent == number) {
            if let TaskPhase::HostOff(until) = &mut task.phase {
                *until = self.tick;
            }
        }
    }

    pub(super) fn add_an_agent(&mut self) {
        let next = self.agents.len();
        self.agents.push(Agent {
            id: AgentId(format!("agent-{next}")),
            host: format!("10.0.0.{next}"),
            address: format!("10.0.0.{next}"),
            down_until: self.tick + self.chance.below(100),
            gone: false,
            is_dead: false,
            reserved: BTreeMap::new(),
            refused_until: Timestamp(0),
            offered: None,
            domain: None,
            poor_until: 0,
        });
    }

    pub(super) fn break_something(&mut self) {
        let number =
            usize::try_from(self.chance.below(self.agents.len() as u64)).unwrap();
        if self.agents[number].is_dead {
            return;
        }
        let tasks: Vec<TaskId> = self
            .tasks
            .iter()
            .filter(|(_, task)| task.agent == number)
            .map(|(id, _)| id.clone())
            .collect();
        let fault = self
            .chance
            .below(if self.faults.swaps > 0 { 13 } else { 9 });
        self.note(|| format!("fault {fault} on agent-{number}"));
        match fault {
            // etcd crashes; its executor starts it again.
            0 => {
                for id in tasks {
                    let again = self.tick + 1 + self.chance.below(4);
                    let identity = self.tasks[&id].spec.identity.clone();
                    if let TaskPhase::Up { .. } = self.tasks[&id].phase {
                        self.etcd.stop(&identity);
                        self.tasks.get_mut(&id).unwrap().phase =
                            TaskPhase::Crashed(again);
                    }
                }
            }
            // The executor dies, and its etcd with it.
            1 => tasks
                .iter()
                .for_each(|id| self.end_task(id, TaskEnd::Failed, None)),
            // The agent is away for a while; the tasks go on.
            2 | 3 => {
                let away = 1 + self.chance.below(20);
                self.agents[number].down_until = self.tick + away;
            }
            // The host reboots.
            4 => tasks
                .iter()
                .for_each(|id| self.end_task(id, TaskEnd::Gone, None)),
            // The master is lost for a moment.
            5 => {
                self.connected = false;
                self.inbox.push(Event::Disconnected {
                    why: "connection lost".into(),
                });
            }
            // The scheduler is killed at rest.
            6 => {
                self.faults.crash = self.faults.crash.max(1);
                self.start_scheduler();
            }
            // An operator gives the agent up. After a power cut, Mesos may know it by another id.
            7 if self.faults.losses > 0 && !self.obeys => {
                self.faults.losses -= 1;
                self.agents[number].gone = true;
                tasks
                    .iter()
                    .for_each(|id| self.end_task(id, TaskEnd::GoneByOperator, None));
                self.agents[number].reserved.clear();
            }
            // A volume is emptied or vanishes while its executor is dead.
            8 if self.faults.losses > 0 && !self.agents[number].reserved.is_empty() => {
                self.faults.losses -= 1;
                tasks
                    .iter()
                    .for_each(|id| self.end_task(id, TaskEnd::Failed, None));
                let vanishes = self.chance.once_in(2);
                for held in self.agents[number].reserved.values_mut() {
                    if vanishes {
                        held.volumes.clear();
                    } else {
                        held.volumes
                            .values_mut()
                            .for_each(|disk| *disk = Disk::default());
                    }
                }
            }
            // The host is off for a while.
            9 => {
                let until = self.tick + 5 + self.chance.below(60);
                self.agents[number].down_until = until;
                for id in tasks {
                    let identity = self.tasks[&id].spec.identity.clone();
                    self.etcd.stop(&identity);
                    self.tasks.get_mut(&id).unwrap().phase = TaskPhase::HostOff(until);
                }
            }
            10 | 11 => self.swap_volumes(number, &tasks),
            // Its operator deletes the agent's state, and it returns with another id.
            12 => {
                tasks
                    .iter()
                    .for_each(|id| self.end_task(id, TaskEnd::Gone, None));
                let tick = self.tick;
                let agent = &mut self.agents[number];
                agent.id = AgentId(format!("agent-{number}-since-{tick}"));
                agent.offered = None;
            }
            _ => {}
        }
    }

    /// Volumes are emptied, or an older copy takes their place, whether their executor
    /// lives or not. etcd does not always end at once on an empty one.
    fn swap_volumes(&mut self, number: usize, tasks: &[TaskId]) {
        let empties = self.chance.once_in(2);
        let mut is_changed = false;
        for held in self.agents[number].reserved.values_mut() {
            for (id, disk) in &mut held.volumes {
                let log = |disk: &Disk| disk.wal.as_ref().map_or(0, |wal| wal.log);
                let copy = held.copies[1].get(id);
                let older = copy.filter(|it| log(it) + FORGOTTEN_AT_MOST < log(disk));
                let other = match empties {
                    true => Some(Disk::default()),
                    false => older.cloned(),
                };
                is_changed |= other.is_some();
                *disk = other.unwrap_or_else(|| disk.clone());
            }
        }
        if !is_changed {
            return;
        }
        self.faults.swaps -= 1;
        let (goes_on, executor_lives) = (self.chance.once_in(4), self.chance.once_in(2));
        for id in tasks {
            if !executor_lives {
                self.end_task(id, TaskEnd::Failed, None);
            } else if let TaskPhase::Up { .. } = self.tasks[id].phase
                && !(empties && goes_on)
            {
                let identity = self.tasks[id].spec.identity.clone();
                self.etcd.stop(&identity);
                let again = self.tick + 1 + self.chance.below(4);
                self.tasks.get_mut(id).unwrap().phase = TaskPhase::Crashed(again);
            }
        }
    }
}
