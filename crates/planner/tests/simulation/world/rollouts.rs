//! Runs a rollout, and records from the Mesos tasks which members it restarts or replaces.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{MemberId, SlotName};
use etcd_planner::model::offer::TaskId;

use super::World;

const ROLLOUT_TIMEOUT_TICKS: u64 = 1_500;

/// A rollout counts as finished once the cluster has looked healthy for this many ticks, which is
/// longer than any pause between two rollout steps.
const QUIET_TICKS: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct ObservedRollout {
    /// The pods that were running and got a new task, in the order of their first new task.
    pub(crate) order: Vec<SlotName>,
    /// The pods whose member was replaced by a new member.
    pub(crate) replaced: Vec<SlotName>,
    /// The highest number of restarts of any single member.
    pub(crate) restart_rounds: usize,
}

impl World {
    /// Runs the simulation until the cluster has reached the target configuration, and returns what
    /// happened to the members.
    pub(crate) fn roll_out(&mut self) -> Result<ObservedRollout, String> {
        let pods: BTreeSet<SlotName> =
            self.tasks.values().map(|task| task.spec.pod).collect();
        let mut tasks: BTreeMap<MemberId, BTreeSet<TaskId>> = self
            .tasks
            .iter()
            .map(|(id, task)| (task.spec.identity.member_id, [id.clone()].into()))
            .collect();
        let (mut observed, mut quiet_ticks) = (ObservedRollout::default(), 0);
        for _ in 0..ROLLOUT_TIMEOUT_TICKS {
            self.step()?;
            for (id, task) in &self.tasks {
                let (pod, member_tasks) = (
                    task.spec.pod,
                    tasks.entry(task.spec.identity.member_id).or_default(),
                );
                if !member_tasks.insert(id.clone()) || !pods.contains(&pod) {
                    continue;
                }
                if !observed.order.contains(&pod) {
                    observed.order.push(pod);
                }
                match member_tasks.len() - 1 {
                    0 => observed.replaced.push(pod),
                    restarts => {
                        observed.restart_rounds = observed.restart_rounds.max(restarts)
                    }
                }
            }
            quiet_ticks = if self.is_converged() {
                quiet_ticks + 1
            } else {
                0
            };
            if quiet_ticks > QUIET_TICKS {
                return Ok(observed);
            }
        }
        Err(format!("the rollout does not end:\n{}", self.decide()))
    }
}
