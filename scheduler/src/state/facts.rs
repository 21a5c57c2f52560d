//! The event loop's queue of facts: all inputs other than operator commands, such as Mesos events,
//! probe results and the results of effects.

use etcd_planner::Event;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::state::{OperationId, OperationResult};
use mesos_v1::SessionEvent;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::task::spawn_detached;

/// The capacity of the queue. When it is full, senders wait.
const QUEUE_LENGTH: usize = 2048;

/// Something that has happened, and that the event loop cannot refuse.
#[derive(Debug)]
pub(crate) enum Fact {
    /// The Mesos session has connected, disconnected, or received an event.
    Session(SessionEvent),
    /// An event for the planner, such as the result of an effect.
    Event(Event),
    /// An observation, with the time at which the requests that made it were sent.
    Observation(MonotonicTime, Observation),
    /// A controller has finished the background job of this operation, with this result.
    JobEnded(OperationId, Result<(), String>),
    /// The running partial restore has ended. The fact has no operation ID, because the scheduler
    /// that ends the restore may not know it.
    PrefixRestoreEnded {
        /// The start time, which identifies the restore. `None` if the restore's stored progress
        /// cannot be read.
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

    /// Sends a fact, and waits while the queue is full.
    pub(crate) async fn send(&self, fact: Fact) -> Result<(), LoopEnded> {
        self.0.send(fact).await.map_err(|_| LoopEnded)
    }

    pub(crate) async fn send_event(&self, event: Event) -> Result<(), LoopEnded> {
        self.send(Fact::Event(event)).await
    }

    /// Sends an observation. `at` is the time at which its requests were sent. The observation is
    /// dropped if the event loop has ended.
    pub(crate) async fn observe(&self, at: MonotonicTime, observation: Observation) {
        let _ = self.send(Fact::Observation(at, observation)).await;
    }

    /// Sends a fact that may be lost. It is dropped if the queue is full.
    pub(crate) fn try_send(&self, fact: Fact) {
        let _ = self.0.try_send(fact);
    }

    /// Sends a fact without waiting. If the queue is full, a spawned task waits for capacity and
    /// sends the fact.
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
