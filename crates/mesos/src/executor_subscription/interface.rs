//! Outputs of an [`ExecutorSubscription`](super::ExecutorSubscription).

use std::time::Instant;

use bytes::Bytes;

use crate::executor::Call;
use crate::link::Attempt;
use crate::v1::{KillPolicy, TaskId, TaskInfo};

/// What the agent, or the session itself, reports to the application.
#[derive(Debug, Clone, PartialEq)]
pub enum ExecutorEvent {
    /// Subscribed, for the first time or again.
    Subscribed,
    /// Start this task and report on it.
    Launch(Box<TaskInfo>),
    /// Stop this task and report its end.
    Kill {
        /// The task.
        task_id: TaskId,
        /// Overrides the task's own kill policy.
        kill_policy: Option<KillPolicy>,
    },
    /// The agent has stored this update.
    Acknowledged {
        /// The task.
        task_id: TaskId,
        /// The uuid of the update, 16 bytes.
        uuid: Bytes,
    },
    /// A message from the scheduler.
    Message(Bytes),
    /// Stop all tasks, report their ends and exit, within the grace period.
    Shutdown,
    /// The connection to the agent broke. The session subscribes again.
    Disconnected {
        /// What happened.
        why: String,
    },
    /// The agent has been away for longer than its recovery timeout. If it returns, it
    /// will refuse this executor. Sent once for each absence. The attempts continue.
    AgentLost {
        /// When the agent was last connected.
        since: Instant,
    },
    /// Not subscribed. Sent again only when the reason changes.
    Waiting {
        /// The reason.
        why: String,
    },
    /// The agent answers and refuses the executor, for example with "Executor cannot be
    /// found" after it has lost its state. Sent again only when the answer changes. The
    /// attempts continue.
    Refused {
        /// The HTTP status: 400, 401 or 403.
        status: u16,
        /// The agent's message.
        body: String,
    },
    /// The agent refused an update, which is not sent again. Or the agent sent an ERROR
    /// event.
    Error {
        /// The agent's message.
        message: String,
    },
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ExecutorAction {
    /// POST this SUBSCRIBE, and report what comes under `attempt`.
    Open { attempt: Attempt, call: Box<Call> },
    /// Close the connection of this attempt.
    Close { attempt: Attempt },
    /// POST this UPDATE, and report the result to
    /// [`handle_sent`](super::ExecutorSubscription::handle_sent). Only one such call is
    /// sent at a time. `attempt` is the one that created the present subscription.
    Send { attempt: Attempt, call: Box<Call> },
    /// Send this event to the application.
    Tell(ExecutorEvent),
}
