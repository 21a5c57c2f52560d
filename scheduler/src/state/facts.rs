//! The event loop's queue of facts: everything that it learns, other than commands.

use etcd_planner::Event;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::state::{OperationId, OperationResult};
use mesos_v1::SessionEvent;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::task::spawn_detached;

/// This many facts may wait for the event loop. The sender of a further one waits for capacity.
const QUEUE_LENGTH: usize = 2048;

/// Something that has happened, and that the event loop cannot refuse.
#[derive(Debug)]
pub(crate) enum Fact {
    /// The Mesos session has connected, disconnected, or received an event.
    Session(SessionEvent),
    /// The planner gets an event, such as the result of an effect.
    Event(Event),
    /// Something was observed, in requests that began at this time.
    Observation(MonotonicTime, Observation),
    /// A controller has ended the job of this operation.
    JobEnded(OperationId, Result<(), String>),
    /// The running partial restore has ended. The scheduler that ends it may not know the operation's ID.
    PrefixRestoreEnded {
        /// The time that identifies the restore, unless its record cannot be read.
        begun_at_ms: Option<u64>,
        result: OperationResult,
    },
}

/// The event loop has ended, and takes no more facts.
#[derive(Debug)]
pub(crate) struct LoopEnded;

pub(crate) type FactReceiver = mpsc::Receiver<Fact>;

/// Sends facts to the event loop, which applies them in the order of their arrival.
#[derive(Clone)]
pub(crate) struct FactSender(mpsc::Sender<Fact>);

pub(crate) fn channel() -> (FactSender, FactReceiver) {
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
    (FactSender(sender), receiver)
}

impl FactSender {
    /// A sender whose event loop has ended, so that it drops all facts.
    #[cfg(test)]
    pub(crate) fn without_loop() -> Self {
        channel().0
    }

    /// Waits while the queue is full.
    pub(crate) async fn send(&self, fact: Fact) -> Result<(), LoopEnded> {
        self.0.send(fact).await.map_err(|_| LoopEnded)
    }

    pub(crate) async fn send_event(&self, event: Event) -> Result<(), LoopEnded> {
        self.send(Fact::Event(event)).await
    }

    /// Sends an observation whose requests began `at` that time. It is dropped if the event loop has ended.
    pub(crate) async fn observe(&self, at: MonotonicTime, observation: Observation) {
        let _ = self.send(Fact::Observation(at, observation)).await;
    }

    /// Sends a fact that may be lost. It is dropped if the queue is full.
    pub(crate) fn try_send(&self, fact: Fact) {
        let _ = self.0.try_send(fact);
    }

    /// Sends a fact without waiting. If the queue is full, a task of its own waits for capacity.
    pub(crate) fn send_detached(&self, fact: Fact) {
        if let Err(TrySendError::Full(fact)) = self.0.try_send(fact) {
            let sender = self.clone();
            spawn_detached(async move { sender.send(fact).await });
        }
    }

    /// Whether the event loop has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Waits until the event loop has ended.
    pub(crate) async fn closed(&self) {
        self.0.closed().await;
    }
}
