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
    /// The task.
    pub task_id: TaskId,
    /// Its executor.
    pub executor_id: ExecutorId,
    /// The agent.
    pub agent_id: AgentId,
    /// The pod's generation at the launch.
    pub generation: PodGeneration,
    /// When it was issued.
    pub issued: Timestamp,
    /// The target that it was made from.
    pub target: TargetId,
    /// The member that it was made for. `None` in records of older releases.
    #[serde(default)]
    pub member_id: Option<MemberId>,
    /// Whether the task runs without etcd.
    #[serde(default)]
    pub paused: bool,
    /// Whether the scheduler stopped the task before. Then the member counts as stopped
    /// by the scheduler until it is healthy.
    #[serde(default)]
    pub follows_stop: bool,
    /// Whether its agent or executor has ever reported it. If not, the launch may never
    /// have reached the agent.
    #[serde(default)]
    pub seen: bool,
    /// The memory that it has beyond that of its place.
    #[serde(default)]
    pub lent_mem: Megabytes,
    /// Why the scheduler is stopping it. Stored before the first KILL.
    pub stop_asked: Option<StopCause>,
    /// How it ended.
    pub end: Option<LaunchEnd>,
}

/// Why the scheduler stops a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// An operator asked for a restart.
    Restart,
    /// A rolling restart or an update restarts it.
    Roll,
    /// An operator paused or resumed it.
    Pause,
    /// Its member is being replaced, elsewhere or on the same volume.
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
    /// When the scheduler learned of it.
    pub at: Timestamp,
    /// What it means for the pod.
    pub kind: EndKind,
    /// The reason, as reported by Mesos or the executor.
    pub why: String,
}

/// What the end of a launch means for the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndKind {
    /// The scheduler had stopped it.
    Asked,
    /// It failed. It is launched again on the same volume, with growing delays.
    Failed,
    /// Mesos lost it. It is launched again if its volume is still there.
    Gone,
    /// The executor found no data of the member. It is replaced once the others have a quorum.
    DataMissing,
    /// The executor cannot use the volume, and etcd was never started there. The pod gets
    /// another place.
    PlaceUnusable,
    /// The data on the volume is older than the member's last known state.
    DataBehind,
    /// etcd cannot continue with the data on the volume.
    DataDamaged,
    /// etcd has reached the container's limit of memory, or would reach it.
    TooLittleMemory {
        /// What is enough for a start, if the executor has told.
        needed: Option<Megabytes>,
    },
    /// An operator marked the agent as gone, with everything on it.
    AgentGivenUp,
}

/// A pod's failures, for the delay between launches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// Failed launches in a row.
    pub in_a_row: u32,
    /// The newest reason.
    pub last: Option<String>,
    /// When the next launch is allowed.
    pub retry_at: Option<Timestamp>,
}

/// The longest delay between launches is the SDK's. A repaired agent is in use again within
/// minutes.
const BACKOFF: Backoff = Backoff::from_secs(1, 300);

/// The delay before the next launch, given the number of failures before the newest one.
pub(crate) fn back_off(failures_before: u32) -> Duration {
    BACKOFF.delay(failures_before.saturating_add(1))
}

impl Failures {
    /// Notes a failed launch.
    pub(crate) fn note(&mut self, why: &str, now: Timestamp) {
        self.retry_at = Some(now.plus(back_off(self.in_a_row)));
        self.in_a_row += 1;
        self.last = Some(why.to_owned());
    }
}

impl Slot {
    /// The newest launch. Its task may have ended.
    pub fn launch(&self) -> Option<&Launch> {
        self.launch.as_ref()
    }

    /// The newest launch, if its task runs. Its etcd may be paused, or may have crashed.
    pub fn running(&self) -> Option<&Launch> {
        self.launch().filter(|launch| launch.end.is_none())
    }

    /// Whether its task runs, as far as Mesos has reported.
    pub fn runs(&self) -> bool {
        self.running().is_some()
    }

    /// Whether the running task was launched for another member than the pod has now.
    pub(crate) fn runs_as_former_member(&self) -> bool {
        let running = self.running().filter(|launch| !launch.paused);
        let launched_as = running.and_then(|launch| launch.member_id);
        launched_as.is_some() && launched_as != self.membership.member_id()
    }

    /// Whether the scheduler has told the newest task to stop. It may have ended since.
    pub(crate) fn is_told_to_stop(&self) -> bool {
        self.launch()
            .is_some_and(|launch| launch.stop_asked.is_some())
    }

    /// How the newest launch has ended. `None` while it runs.
    pub(crate) fn last_end(&self) -> Option<&LaunchEnd> {
        self.launch()?.end.as_ref()
    }

    /// Records a launch before it is sent.
    pub(crate) fn begin_launch(&mut self, launch: Launch) {
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.launched = true;
        }
        self.launch = Some(launch);
    }

    /// Takes over the task of the slot that had this volume before a quorum named the members.
    pub(crate) fn inherit_launch(&mut self, former: &Slot) {
        let member_id = self.membership.member_id();
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.launched = former.runs();
        }
        self.generation = former.generation;
        self.launch_config.clone_from(&former.launch_config);
        self.launch = former.launch.clone().map(|it| Launch { member_id, ..it });
    }

    /// The agent or the executor has reported the task.
    pub(crate) fn confirm_launch(&mut self) {
        self.change_launch(|launch| launch.seen = true);
    }

    /// The executor runs no etcd. Of a task that was adopted, Mesos does not tell that.
    pub(crate) fn confirm_paused_launch(&mut self) {
        self.change_launch(|launch| launch.paused = true);
    }

    /// Records a stop before its first KILL is sent. The first cause stays.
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

    /// If the task still runs, it belongs to no slot from now on, and is killed when Mesos reports it.
    pub(crate) fn forget_launch(&mut self) -> Option<Launch> {
        self.launch.take()
    }

    fn change_launch(&mut self, change: impl FnOnce(&mut Launch)) {
        if let Some(launch) = &mut self.launch {
            change(launch);
        }
    }

    /// The recent failures of its launches.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    pub(crate) fn record_failure(&mut self, why: &str, now: Timestamp) {
        self.failures.note(why, now);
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
        let seconds: Vec<u64> = (0..11).map(|n| back_off(n).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(back_off(u32::MAX), back_off(10));
    }
}
