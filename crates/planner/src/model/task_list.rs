//! The clusters that the service's tasks name in their labels. No task status has a label, so the master is asked.

use etcd_launch::{ClusterId, SlotName};

use super::adoption::TaskFound;
use super::observed::MemberAnswer;
use super::offer::{AgentId, ExecutorId, ReservationId, TaskId};
use super::time::Timestamp;

/// A member's task that has not ended, and whose label names its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelledTask {
    /// The task.
    pub task_id: TaskId,
    /// Its executor, which names the address of its etcd.
    pub executor_id: ExecutorId,
    /// Its pod.
    pub pod: SlotName,
    /// Its agent.
    pub agent_id: AgentId,
    /// The reservation with its volume.
    pub reservation_id: ReservationId,
    /// The cluster in its label.
    pub cluster_id: ClusterId,
    /// The time of its first status in milliseconds of Unix time, by its agent's clock.
    pub started_ms: u64,
    /// Whether the master reaches its agent.
    pub is_reachable: bool,
    /// What its etcd has answered. Only a task that the state does not know is asked.
    pub answer: Option<MemberAnswer>,
}

impl LabelledTask {
    /// A task that has been found in the master's list, with the label and the pod of its name.
    #[must_use]
    pub fn new(task: &TaskFound, pod: SlotName, cluster_id: ClusterId) -> Self {
        LabelledTask {
            task_id: task.task_id.clone(),
            executor_id: task.executor_id.clone(),
            pod,
            agent_id: task.agent_id.clone(),
            reservation_id: task.reservation_id.clone(),
            cluster_id,
            started_ms: task.since.0,
            is_reachable: true,
            answer: None,
        }
    }
}

/// What the master has said about the service's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TaskList {
    /// Nobody asks the master, or the master refuses the question. Nothing waits for a list then.
    #[default]
    Unavailable,
    /// The master has not been asked yet.
    Pending,
    /// The labelled tasks.
    Listed(Vec<LabelledTask>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Labels {
    list: TaskList,
    /// When the master was asked for that list.
    pub(crate) listed_at: Timestamp,
    /// The first and the last time since then at which a task may have become known that the list lacks.
    outdated: Option<(Timestamp, Timestamp)>,
}

impl Labels {
    pub(crate) fn tasks(&self) -> &[LabelledTask] {
        match &self.list {
            TaskList::Unavailable | TaskList::Pending => &[],
            TaskList::Listed(tasks) => tasks,
        }
    }

    /// Since when a newer list has been needed.
    pub(crate) fn outdated_since(&self) -> Option<Timestamp> {
        self.outdated.map(|(first, _)| first)
    }

    pub(crate) fn mark_outdated(&mut self, now: Timestamp) {
        if self.list != TaskList::Unavailable {
            self.outdated = Some((self.outdated_since().unwrap_or(now), now));
        }
    }

    /// Begins the wait for a list again. No master could be asked before a subscription.
    pub(crate) fn restart_wait(&mut self, now: Timestamp) {
        self.outdated = None;
        self.mark_outdated(now);
    }

    /// Takes in the answer to a question that was sent at this time.
    pub(crate) fn record(&mut self, list: TaskList, asked_at: Timestamp) {
        self.outdated
            .take_if(|(_, last)| *last <= asked_at || list == TaskList::Unavailable);
        (self.list, self.listed_at) = (list, asked_at);
        if self.list == TaskList::Pending {
            self.mark_outdated(asked_at);
        }
    }

    pub(crate) fn record_end(&mut self, task_id: &TaskId) {
        if let TaskList::Listed(tasks) = &mut self.list {
            tasks.retain(|task| task.task_id != *task_id);
        }
    }
}
