//! What a rollout does to the members, as Mesos sees it.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{MemberId, SlotName};
use etcd_planner::model::offer::TaskId;

use super::World;

const ENDS_WITHIN_TICKS: u64 = 1_500;

/// Longer than any pause between the steps of a rollout in a world that looks well.
const QUIET_TICKS: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct ObservedRollout {
    /// The pods that had a task and got another one, in that order.
    pub(crate) order: Vec<SlotName>,
    /// Those that got another member.
    pub(crate) replaced: Vec<SlotName>,
    /// The most restarts of one member.
    pub(crate) restart_rounds: usize,
}

impl World {
    /// Runs until the model's target is reached.
    pub(crate) fn roll_out(&mut self) -> Result<ObservedRollout, String> {
        let pods: BTreeSet<SlotName> =
            self.tasks.values().map(|task| task.spec.pod).collect();
        let mut tasks: BTreeMap<MemberId, BTreeSet<TaskId>> = self
            .tasks
            .iter()
            .map(|(id, task)| (task.spec.identity.member_id, [id.clone()].into()))
            .collect();
        let (mut observed, mut quiet_ticks) = (ObservedRollout::default(), 0);
        for _ in 0..ENDS_WITHIN_TICKS {
            self.step()?;
            for (id, task) in &self.tasks {
                let (pod, of_member) = (
                    task.spec.pod,
                    tasks.entry(task.spec.identity.member_id).or_default(),
                );
                if !of_member.insert(id.clone()) || !pods.contains(&pod) {
                    continue;
                }
                if !observed.order.contains(&pod) {
                    observed.order.push(pod);
                }
                match of_member.len() - 1 {
                    0 => observed.replaced.push(pod),
                    restarts => {
                        observed.restart_rounds = observed.restart_rounds.max(restarts)
                    }
                }
            }
            quiet_ticks = if self.is_well() { quiet_ticks + 1 } else { 0 };
            if quiet_ticks > QUIET_TICKS {
                return Ok(observed);
            }
        }
        Err(format!("the rollout does not end:\n{}", self.decide()))
    }
}
