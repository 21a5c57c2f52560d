//! Checks that `status` never advises restarting or replacing a healthy member that a probe, a
//! follower or its executor sees serving.

use std::collections::BTreeMap;

use etcd_conditions::{Action, Code, Condition};
use etcd_launch::SlotName;
use etcd_planner::health::member_status;
use etcd_planner::model::observed::TaskState;
use etcd_planner::model::offer::TaskId;

use super::sources::Source;
use super::{Task, TaskPhase, World};

/// The number of ticks within which a working source of observations has reported a member's state
/// to the scheduler.
const REPORT_TIMEOUT_TICKS: u64 = 15;

/// Tracks since which tick each task's member has been both healthy and observable. The tracking
/// starts over when the scheduler restarts.
#[derive(Default)]
pub(super) struct HealthyMembers {
    epoch: u64,
    healthy_since: BTreeMap<TaskId, u64>,
    checked_at: u64,
}

impl World {
    pub(super) fn check_healthy_members_not_blamed(&mut self) -> Result<(), String> {
        let mut previous_since = std::mem::take(&mut self.sound.healthy_since);
        if self.sound.epoch != self.epoch || self.sound.checked_at + 1 != self.tick {
            previous_since.clear();
        }
        (self.sound.epoch, self.sound.checked_at) = (self.epoch, self.tick);
        let mut suspected_pods = Vec::new();
        for (pod, slot) in self.model.state.slots().iter() {
            let Some((id, task)) = slot
                .running()
                .and_then(|launch| self.tasks.get_key_value(&launch.task_id))
            else {
                continue;
            };
            if !slot.membership().has_vote() || !self.is_healthy_and_observable(task) {
                continue;
            }
            let since = previous_since.get(id).copied().unwrap_or(self.tick);
            self.sound.healthy_since.insert(id.clone(), since);
            // Computing the conditions is expensive, so skip members that both Mesos and the
            // scheduler consider running. Other checks cover them.
            let state = self.model.seen(pod).task.as_ref().map(|task| task.state);
            let is_reached = state == Some(TaskState::Running)
                && member_status::of(&self.model, pod).is_serving();
            if self.tick >= since + REPORT_TIMEOUT_TICKS && !is_reached {
                suspected_pods.push(pod);
            }
        }
        if suspected_pods.is_empty() {
            return Ok(());
        }
        let faults = self.injected_faults();
        suspected_pods
            .retain(|pod| !faults.iter().any(|fault| fault.pod() == Some(*pod)));
        let conditions = self.conditions();
        // `NoRoomToGrow` is exempt: a member whose agent is too small for new options has to move
        // even if it is healthy.
        let mut faults = conditions.iter().filter(|condition| {
            condition.is_fault() && condition.code != Code::NoRoomToGrow
        });
        match faults.find(|condition| {
            suspected_pods
                .iter()
                .any(|pod| advises_stopping(condition, *pod))
        }) {
            Some(condition) => Err(format!(
                "one of {suspected_pods:?} is sound and serves, and is to be stopped: {condition}"
            )),
            None => Ok(()),
        }
    }

    fn is_healthy_and_observable(&self, task: &Task) -> bool {
        let identity = &task.spec.identity;
        let Some(cluster) = self
            .current_cluster()
            .filter(|_| self.etcd.blocks.is_empty())
        else {
            return false;
        };
        let is_healthy = matches!(task.phase, TaskPhase::Up { .. })
            && self.answer_of(identity).is_some_and(|answer| answer.linearizable)
            && !self.permanent.has_fault(task.agent)
            && !self.sources.is_silent(Source::Executor, task.agent)
            // While one source repeats a stale value, the scheduler cannot trust any source.
            && self.sources.fault.is_none_or(|fault| !fault.repeats);
        let is_probed = |agent| {
            self.injected_probe_error(agent).is_none()
                && !self.sources.is_silent(Source::Probe, agent)
        };
        let is_reported_as_leader = || {
            let mut tasks = self.tasks.values();
            cluster.leader == Some(identity.member_id)
                && tasks.any(|other| {
                    is_probed(other.agent)
                        && self
                            .answer_of(&other.spec.identity)
                            .is_some_and(|answer| answer.linearizable)
                })
        };
        let is_observable = self.view.lets_probes_through()
            && (is_probed(task.agent) || is_reported_as_leader())
            || self.connected && self.hears_executor(task.agent);
        is_healthy && is_observable
    }
}

fn advises_stopping(condition: &Condition, member: SlotName) -> bool {
    let mut actions = condition.remedies.iter().flat_map(|remedy| &remedy.actions);
    actions.any(|action| match action {
        Action::RestartPod { pod }
        | Action::ForceRestartPod { pod }
        | Action::ResetPod { pod }
        | Action::ReplacePod { pod, .. } => pod.0 == member,
        _ => false,
    })
}
