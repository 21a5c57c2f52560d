//! One launch of a task, how it ends, and the delay after failures.

use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_launch::{MemberId, PodGeneration};
use serde::{Deserialize, Serialize};

use super::{Slot, TargetId};
use crate::model::offer::{AgentId, ExecutorId, Megabytes, TaskId};
use crate::model::time::Timestamp;

/// One launch of a pod's task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    pub task_id: TaskId,
    pub executor_id: ExecutorId,
    pub agent_id: AgentId,
    /// The pod's generation at the launch.
    pub generation: PodGeneration,
    /// When the scheduler issued the launch.
    pub issued: Timestamp,
    /// The target that was current when the task was launched.
    pub target: TargetId,
    /// The member that the task was launched for. `None` in state that older releases have
    /// persisted.
    #[serde(default)]
    pub member_id: Option<MemberId>,
    /// Whether the task runs without etcd, because the pod is paused.
    #[serde(default)]
    pub paused: bool,
    /// Whether this launch follows a stop that the scheduler requested. If so, the member still
    /// counts as stopped by the scheduler until it is healthy.
    #[serde(default)]
    pub follows_stop: bool,
    /// Whether the agent or the executor has ever reported the task. If not, the launch may never
    /// have reached the agent.
    #[serde(default)]
    pub seen: bool,
    /// The extra memory that this launch has beyond the pod's normal reservation, because etcd
    /// needs more to start.
    #[serde(default)]
    pub lent_mem: Megabytes,
    /// Why the scheduler is stopping the task, if it is. This is persisted before the first KILL is
    /// sent.
    pub stop_asked: Option<StopCause>,
    /// How the task ended. `None` while it runs.
    pub end: Option<LaunchEnd>,
}

/// Why the scheduler stops a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// An operator asked for a restart.
    Restart,
    /// A rolling restart or an update is restarting the member.
    Roll,
    /// An operator has paused or resumed the pod.
    Pause,
    /// The task's member is being replaced, on another volume or on the same one.
    Replace,
    /// An initial member was lost before the cluster formed, so all initial members start again.
    AbandonedBirth,
    /// The service is being uninstalled.
    Uninstall,
    /// An operator stops the whole cluster.
    Shutdown,
}

/// How a launch ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchEnd {
    /// When the scheduler learned that the task had ended.
    pub at: Timestamp,
    pub kind: EndKind,
    /// The reason, as reported by Mesos or the executor.
    pub why: String,
}

/// How a task has ended, which determines what happens to its pod next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndKind {
    /// The scheduler had asked the task to stop.
    Asked,
    /// The task failed. It is launched again on the same volume, with backoff.
    Failed,
    /// Mesos lost the task. It is launched again if its volume still exists.
    Gone,
    /// The executor found no data of the member. The member is replaced once the other voters have
    /// a quorum.
    DataMissing,
    /// The executor cannot use the volume, and etcd was never started on it. The pod gets another
    /// reservation.
    PlaceUnusable,
    /// The data on the volume is older than the member's last known state.
    DataBehind,
    /// etcd cannot continue with the data on the volume.
    DataDamaged,
    /// etcd has reached the container's memory limit, or would reach it.
    TooLittleMemory {
        /// The memory that etcd needs to start, if the executor has reported it.
        needed: Option<Megabytes>,
    },
    /// An operator has marked the agent as gone, so its tasks and volumes are lost.
    AgentGivenUp,
}

/// The consecutive failures of a pod's launches or of another retried action, from which the
/// backoff is computed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub in_a_row: u32,
    /// The reason for the latest failure.
    pub last: Option<String>,
    /// The earliest time of the next attempt.
    pub retry_at: Option<Timestamp>,
}

/// The backoff between failed launches. The maximum is that of the DC/OS SDK, and is short enough
/// that a repaired agent is used again within minutes.
const BACKOFF: Backoff = Backoff::from_secs(1, 300);

/// The delay before the next launch, given the number of failures before the newest one.
pub(crate) fn backoff_delay(failures_before: u32) -> Duration {
    BACKOFF.delay(failures_before.saturating_add(1))
}

impl Failures {
    /// Records a failed attempt, and sets the time of the next one.
    pub(crate) fn record(&mut self, why: &str, now: Timestamp) {
        self.retry_at = Some(now.plus(backoff_delay(self.in_a_row)));
        self.in_a_row += 1;
        self.last = Some(why.to_owned());
    }
}

impl Slot {
    /// Returns the slot's latest launch, whose task may have ended.
    pub fn launch(&self) -> Option<&Launch> {
        self.launch.as_ref()
    }

    /// Returns the slot's latest launch if its task is still running. etcd itself may be paused, or
    /// may have crashed.
    pub fn running(&self) -> Option<&Launch> {
        self.launch().filter(|launch| launch.end.is_none())
    }

    /// Whether the slot's task is running, as far as Mesos has reported.
    pub fn runs(&self) -> bool {
        self.running().is_some()
    }

    /// Whether the running task was launched with a different member ID than the slot has now.
    pub(crate) fn runs_as_former_member(&self) -> bool {
        let Some(launch) = self.running() else {
            return false;
        };
        !launch.paused
            && launch.member_id.is_some()
            && launch.member_id != self.membership.member_id()
    }

    /// Whether the scheduler has asked the slot's latest task to stop. The task may have ended
    /// since.
    pub(crate) fn is_stop_requested(&self) -> bool {
        self.launch()
            .is_some_and(|launch| launch.stop_asked.is_some())
    }

    /// Returns how the latest launch has ended. `None` while its task runs, or if there is no
    /// launch.
    pub(crate) fn last_end(&self) -> Option<&LaunchEnd> {
        self.launch()?.end.as_ref()
    }

    /// Records a launch before it is sent to Mesos.
    pub(crate) fn begin_launch(&mut self, launch: Launch) {
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.launched = true;
        }
        self.launch = Some(launch);
    }

    /// Takes over the task, generation and launch configuration of `former`, the provisional slot
    /// that had this volume during an adoption until a quorum listed the members.
    pub(crate) fn inherit_launch(&mut self, former: &Slot) {
        let member_id = self.membership.member_id();
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.launched = former.runs();
        }
        self.generation = former.generation;
        self.launch_config.clone_from(&former.launch_config);
        self.launch = former.launch.clone().map(|it| Launch { member_id, ..it });
    }

    /// Records that the agent or the executor has reported the task.
    pub(crate) fn confirm_launch(&mut self) {
        self.change_launch(|launch| launch.seen = true);
    }

    /// Records that the executor runs without etcd. For an adopted task, Mesos does not show this.
    pub(crate) fn confirm_paused_launch(&mut self) {
        self.change_launch(|launch| launch.paused = true);
    }

    /// Records that the task is being stopped, before the first KILL is sent. If a stop is already
    /// recorded, its cause is kept.
    pub(crate) fn begin_stop(&mut self, cause: StopCause) {
        self.change_launch(|launch| {
            launch.stop_asked = launch.stop_asked.or(Some(cause))
        });
    }

    pub(crate) fn withdraw_stop(&mut self) {
        self.change_launch(|launch| launch.stop_asked = None);
    }

    pub(crate) fn end_launch(&mut self, end: LaunchEnd) {
        self.change_launch(|launch| launch.end = Some(end));
    }

    /// Removes and returns the slot's launch. If the task is still running, it becomes a stray
    /// task, and is killed when Mesos reports it.
    pub(crate) fn forget_launch(&mut self) -> Option<Launch> {
        self.launch.take()
    }

    fn change_launch(&mut self, change: impl FnOnce(&mut Launch)) {
        if let Some(launch) = &mut self.launch {
            change(launch);
        }
    }

    /// Returns the slot's consecutive launch failures.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    pub(crate) fn record_failure(&mut self, why: &str, now: Timestamp) {
        self.failures.record(why, now);
    }

    pub(crate) fn delay_launch(&mut self, until: Timestamp) {
        self.failures.retry_at = Some(until);
    }

    pub(crate) fn clear_failures(&mut self) {
        self.failures = Failures::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_off_doubles_to_a_limit() {
        let seconds: Vec<u64> = (0..11).map(|n| backoff_delay(n).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(backoff_delay(u32::MAX), backoff_delay(10));
    }
}
