//! Simulates power cuts, after which hosts come back with any mix of a new address, hostname, agent
//! ID and disk.

use super::*;

/// While faults are injected, the power fails with a chance of one in this many per tick.
pub(super) const POWER_CUT_ONCE_IN: u64 = 60;

impl World {
    /// Cuts the power of one host, or of all hosts together with the Mesos masters.
    pub(super) fn inject_power_cut(&mut self) {
        self.faults.power_cuts -= 1;
        let agent = self.pick(self.agents.len() as u64);
        if self.chance.once_in(2) {
            let all_change_address = self.chance.once_in(3);
            self.power_off_all(|rng| all_change_address || rng.once_in(3));
        } else {
            let changes_address = self.chance.once_in(2);
            self.power_off(agent, changes_address);
        }
        if self.faults.losses > 0 && self.chance.once_in(3) {
            self.faults.losses -= 1;
            self.note(|| format!("agent-{agent} has a new disk for its volumes"));
            let reserved = self.agents[agent].reserved.values_mut();
            reserved
                .flat_map(|held| held.volumes.values_mut())
                .for_each(|disk| *disk = Disk::default());
        }
    }

    /// Switches off all hosts and the Mesos masters. The scheduler survives half of the time, as if
    /// it ran elsewhere.
    pub(super) fn power_off_all(
        &mut self,
        changes_address: impl Fn(&mut Chance) -> bool,
    ) {
        for number in 0..self.agents.len() {
            let changes_address = changes_address(&mut self.chance);
            self.power_off(number, changes_address);
        }
        self.masters_off_until = self.tick + 5 + self.chance.below(40);
        self.connected = false;
        self.inbox.push(Event::Disconnected {
            why: "no power".into(),
        });
        if self.chance.once_in(2) {
            self.crash();
        }
    }

    pub(super) fn power_off(&mut self, number: usize, changes_address: bool) {
        let (tick, until) = (self.tick, self.tick + 10 + self.chance.below(40));
        let agent = &mut self.agents[number];
        if agent.is_dead {
            return;
        }
        (agent.down_until, agent.offered) = (until, None);
        if changes_address {
            agent.address = format!("10.{tick}.0.{number}");
        }
        if self.chance.once_in(3) {
            agent.host = format!("host-{number}-since-{tick}");
        }
        let has_new_id = self.chance.once_in(2);
        let mut tasks: Vec<TaskId> = self.tasks.keys().cloned().collect();
        tasks.retain(|id| self.tasks[id].agent == number);
        for id in tasks {
            self.etcd.stop(&self.tasks[&id].spec.identity);
            self.tasks.get_mut(&id).unwrap().phase = TaskPhase::HostOff(until);
            if has_new_id {
                // Mesos never reports the end of the tasks that ran under the old agent ID.
                self.tell(&id, TaskVerdict::Alive(TaskState::Unreachable), None);
                self.unacknowledged.retain(|it| it.task_id != id);
                self.tasks.remove(&id);
            }
        }
        if has_new_id {
            self.agents[number].id = AgentId(format!("agent-{number}-since-{tick}"));
        }
        self.note(|| format!("agent-{number} is off until {until}, moves: {changes_address}, new id: {has_new_id}"));
    }
}
