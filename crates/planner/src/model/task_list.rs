//! The Mesos master's list of the service's tasks, whose labels name each task's etcd cluster. Task
//! status updates carry no labels, so the scheduler has to query the master.

use etcd_launch::{ClusterId, SlotName};

use super::adoption::FoundTask;
use super::observed::MemberAnswer;
use super::offer::{AgentId, ExecutorId, ReservationId, TaskId};
use super::time::Timestamp;

/// A member's task that has not ended, and whose label names its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelledTask {
    pub task_id: TaskId,
    /// The ID of the task's executor, which encodes the address of its etcd.
    pub executor_id: ExecutorId,
    pub pod: SlotName,
    pub agent_id: AgentId,
    /// The reservation that holds the task's volume.
    pub reservation_id: ReservationId,
    /// The cluster ID in the task's label.
    pub cluster_id: ClusterId,
    /// The time of the task's first status, in Unix milliseconds by its agent's clock.
    pub started_ms: u64,
    /// Whether the Mesos master can reach the task's agent.
    pub is_reachable: bool,
    /// The response of the task's etcd. Only tasks that the persisted state does not know are
    /// queried.
    pub member_response: Option<MemberAnswer>,
}

impl LabelledTask {
    /// Converts a task from the master's list. `pod` comes from the task's name, and `cluster_id`
    /// from its label.
    #[must_use]
    pub fn new(task: &FoundTask, pod: SlotName, cluster_id: ClusterId) -> Self {
        LabelledTask {
            task_id: task.task_id.clone(),
            executor_id: task.executor_id.clone(),
            pod,
            agent_id: task.agent_id.clone(),
            reservation_id: task.reservation_id.clone(),
            cluster_id,
            started_ms: task.since.0,
            is_reachable: true,
            member_response: None,
        }
    }
}

/// The result of querying the Mesos master for the service's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TaskList {
    /// The scheduler does not query the master, or the master refuses the query. The planner does
    /// not wait for a task list in this case.
    #[default]
    Unavailable,
    /// The master has not been asked yet.
    Pending,
    Listed(Vec<LabelledTask>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TaskListCache {
    list: TaskList,
    /// When the query that returned `list` was sent.
    pub(crate) listed_at: Timestamp,
    /// The first and the last time since `listed_at` at which a task that is missing from `list`
    /// may have appeared. `None` if the list is up to date.
    outdated_period: Option<(Timestamp, Timestamp)>,
}

impl TaskListCache {
    pub(crate) fn tasks(&self) -> &[LabelledTask] {
        match &self.list {
            TaskList::Unavailable | TaskList::Pending => &[],
            TaskList::Listed(tasks) => tasks,
        }
    }

    /// Since when the task list has been outdated, or `None` if it is up to date.
    pub(crate) fn outdated_since(&self) -> Option<Timestamp> {
        self.outdated_period.map(|(first, _)| first)
    }

    pub(crate) fn mark_outdated(&mut self, now: Timestamp) {
        if self.list != TaskList::Unavailable {
            self.outdated_period = Some((self.outdated_since().unwrap_or(now), now));
        }
    }

    /// Restarts the wait for a task list. Called after a subscription, because no master could be
    /// queried before it.
    pub(crate) fn restart_wait(&mut self, now: Timestamp) {
        self.outdated_period = None;
        self.mark_outdated(now);
    }

    /// Stores the result of a task list query that was sent at `requested_at`.
    pub(crate) fn store_result(&mut self, list: TaskList, requested_at: Timestamp) {
        self.outdated_period
            .take_if(|(_, last)| *last <= requested_at || list == TaskList::Unavailable);
        (self.list, self.listed_at) = (list, requested_at);
        if self.list == TaskList::Pending {
            self.mark_outdated(requested_at);
        }
    }

    pub(crate) fn remove_ended_task(&mut self, task_id: &TaskId) {
        if let TaskList::Listed(tasks) = &mut self.list {
            tasks.retain(|task| task.task_id != *task_id);
        }
    }
}
