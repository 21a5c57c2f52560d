//! One launch of a task, how it ends, and the delay after failures.

use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_launch::{MemberId, PodGeneration};
use serde::{Deserialize, Serialize};

use super::TargetId;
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
