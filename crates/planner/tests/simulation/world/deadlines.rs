//! Checks that work which makes no progress is reported as a fault by its deadline. The simulation
//! measures the time itself, independently of the scheduler.

use std::time::Duration;

use etcd_conditions::{Code, Condition};
use etcd_planner::model::offer::TaskId;

use super::World;

/// How many ticks work may stand still without a fault if none of its conditions has a deadline,
/// for example because it has no waiting reason.
const DEFAULT_DEADLINE_TICKS: u64 = 360;
/// The ticks that are added to each deadline, because the simulation checks only every few ticks.
const DEADLINE_MARGIN_TICKS: u64 = 30;

/// Tracks since which tick the service has made no progress, within the lifetime of one scheduler.
#[derive(Default)]
pub(super) struct Standstill {
    /// The values whose change counts as progress: the scheduler's epoch, the condition codes, the
    /// tasks, and the number of copies of replaced data that are not saved.
    state: (u64, Vec<Code>, Vec<TaskId>, usize),
    since: u64,
}

impl World {
    pub(super) fn check_deadlines(
        &mut self,
        conditions: &[Condition],
    ) -> Result<(), String> {
        let codes: Vec<Code> =
            conditions.iter().map(|condition| condition.code).collect();
        let bytes = self
            .current_cluster()
            .map_or(0, |cluster| cluster.space.history_bytes);
        let grace_period = Duration::from_millis(self.model.target.stop_grace_ms);
        let deadlines = codes.iter().filter_map(|code| {
            code.declaration().deadline?.duration(bytes, grace_period)
        });
        let limit = deadlines.max().map_or(DEFAULT_DEADLINE_TICKS, |deadline| {
            deadline.as_secs() + DEADLINE_MARGIN_TICKS
        });

        let copies = self
            .model
            .state
            .replaced_clusters()
            .iter()
            .map(|data| self.model.state.copies_of(data).volume_count())
            .sum();
        let state = (
            self.epoch,
            codes,
            self.tasks.keys().cloned().collect(),
            copies,
        );
        let is_explained = conditions.iter().any(|condition| {
            let awaits_operator = condition.code.declaration().deadline
                == Some(etcd_conditions::Deadline::Operator);
            awaits_operator || condition.is_fault() && condition.needs_operator()
        });
        // The timer also restarts while faults are injected, because the operator then makes new
        // requests and the scheduler stalls.
        if self.standstill.state != state
            || is_explained
            || self.faulty()
            || self.is_converged()
        {
            self.standstill = Standstill {
                state,
                since: self.tick,
            };
        }
        if self.tick - self.standstill.since > limit {
            return Err(format!(
                "no fault after {limit} ticks without progress: {conditions:?}"
            ));
        }
        Ok(())
    }
}
