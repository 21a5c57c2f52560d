//! Simulates a year of operation in a data centre with three zones. The operator runs only the
//! commands that `status` advises. The clock jumps ahead between events.

use etcd_planner::status::{SchedulerFacts, status};

use super::*;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// The number of ticks within which the cluster must recover after the last host has returned. It
/// allows for three slow starts, each with a minute to spare.
const RECOVERY_TIMEOUT_TICKS: u64 = 240;

impl World {
    pub(crate) fn simulate_year(&mut self) -> Result<(), String> {
        (self.obeys, self.only_obeys) = (true, true);
        self.model.target.placement = "@zone:MAX_PER:2".parse().unwrap();
        self.wait_until_healthy("the installation")?;
        for month in 1..=12 {
            self.replace_oldest_host()?;
            self.now = self.now.plus(WEEK * 2);
            self.wait_until_healthy("two quiet weeks")?;
            match month {
                1 | 5 | 10 => self.power_off_all(|_| false),
                2 | 8 => self.power_off_all(|_| true),
                3 => self.lose_a_zone()?,
                4 | 9 => self.set_target(self.model.target.members, 100 + month),
                6 | 11 => self.restart_with_new_options_file(month),
                _ => {}
            }
            self.wait_until_healthy(&format!("the event of month {month}"))?;
            self.now = self.now.plus(WEEK * 2);
        }
        self.check_end_state()
    }

    /// Simulates a host replacement script, which deletes the oldest host and adds a new host in
    /// the same zone.
    fn replace_oldest_host(&mut self) -> Result<(), String> {
        let oldest = self.faults.old_hosts;
        self.faults.old_hosts += 1;
        self.wait_for("an empty host", |world| world.agents[oldest].is_dead)
    }

    fn lose_a_zone(&mut self) -> Result<(), String> {
        let placement = self.stored.slots()[SlotName::of(0)]
            .placement()
            .cloned()
            .unwrap();
        let is_in_zone = |it: &Agent| it.domain == placement.domain && !it.is_dead;
        let mut zone: Vec<usize> = (0..self.agents.len()).collect();
        zone.retain(|number| is_in_zone(&self.agents[*number]));
        zone.iter().for_each(|number| self.kill_host(*number));
        let expected_cause = format!("Zone {} is lost", placement.domain.unwrap().zone);
        self.wait_for(&expected_cause, |world| {
            status(&world.model, &SchedulerFacts::default())
                .conditions
                .iter()
                .any(|it| it.cause.starts_with(&expected_cause))
        })?;
        for number in zone {
            self.agents[number].is_dead = false;
            self.power_off(number, false);
        }
        Ok(())
    }

    fn restart_with_new_options_file(&mut self, month: u64) {
        self.model.target.needs.mem = Megabytes(1024 + month);
        self.model.target_id = TargetId(format!("file-{month}"));
        self.store_startup_target(self.model.target_id.clone());
        self.crash();
    }

    fn wait_until_healthy(&mut self, after: &str) -> Result<(), String> {
        let is_up = |task: &Task| matches!(task.phase, TaskPhase::Up { .. });
        self.wait_for(&format!("health after {after}"), |world| {
            let mut slots = world.stored.slots().values();
            let members = usize::from(world.model.target.members);
            world.tasks.values().filter(|it| is_up(it)).count() == members
                && world.is_converged()
                && slots.all(|slot| slot.update_attempt().is_none())
        })
    }

    fn wait_for(
        &mut self,
        what: &str,
        is_met: impl Fn(&World) -> bool,
    ) -> Result<(), String> {
        let alive = self.agents.iter().filter(|agent| !agent.is_dead);
        let last_return_tick = alive
            .map(|agent| agent.down_until)
            .max()
            .unwrap_or_default();
        for _ in self.tick..self.tick.max(last_return_tick) + RECOVERY_TIMEOUT_TICKS {
            self.step()?;
            if is_met(self) {
                return Ok(());
            }
        }
        Err(format!("waited too long for {what}"))
    }
}
