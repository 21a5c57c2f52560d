//! Simulates a script that replaces all hosts one after the other, as for a new machine image. The
//! script relies only on the exit codes of `agent drain` and `agent may-delete`.

use etcd_planner::changes::agents::{
    HostDeletionBlocker, validate_drain, validate_host_deletion,
};
use etcd_planner::model::command::Command;

use super::*;

/// The tick at which the script begins, by which time the service is deployed.
const SCRIPT_START_TICK: u64 = 60;

impl World {
    /// Runs one step of the script: asks whether the oldest remaining host may be deleted, and then
    /// deletes it, drains it or waits.
    pub(super) fn replace_hosts(&mut self) {
        let mut old = 0..self.faults.old_hosts;
        let old = old.find(|number| !self.agents[*number].is_dead);
        let is_script_active =
            self.tick >= SCRIPT_START_TICK && self.faulty() || self.only_obeys;
        let Some(number) = old.filter(|_| is_script_active) else {
            return;
        };
        let host = Hostname(self.agents[number].host.clone());
        let validation = validate_host_deletion(&self.model, &host);
        self.note(|| format!("may agent-{number} be deleted? {validation:?}"));
        let by = "a script".to_owned();
        match validation {
            Ok(()) => self.delete_host(number),
            Err(HostDeletionBlocker::HasStoppedMember(pod)) => {
                self.inbox.push(Command::ResumePod { pod }.by("alice"));
            }
            Err(why) if why.may_clear_by_itself() => {}
            Err(_) if validate_drain(&self.model, &host).is_ok() => {
                self.inbox.push(Command::DrainAgent { host }.by(by));
            }
            Err(_) => {}
        }
    }

    fn delete_host(&mut self, number: usize) {
        if !self.agents[number].reserved.is_empty() {
            let violation = format!("agent-{number} is deleted, and a volume is there");
            self.broken = Some(violation);
        }
        self.kill_host(number);
        self.add_an_agent();
        self.agents.last_mut().unwrap().domain = self.agents[number].domain.clone();
    }
}
