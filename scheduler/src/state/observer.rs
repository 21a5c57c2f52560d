//! The way of observations to the event loop.

use etcd_planner::Event;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use tokio::sync::mpsc;

pub(crate) type ObservationReceiver = mpsc::Receiver<(MonotonicTime, Observation)>;

#[derive(Clone)]
pub(crate) enum Observer {
    EventLoop(mpsc::Sender<(MonotonicTime, Observation)>),
    /// For callers of the released functions, which take a channel of events.
    Events(mpsc::Sender<Event>),
}

impl Observer {
    /// Passes on an observation that began `at` that time. It is dropped if the receiver has ended.
    pub(crate) async fn send(&self, at: MonotonicTime, observation: Observation) {
        match self {
            Observer::EventLoop(sender) => drop(sender.send((at, observation)).await),
            Observer::Events(sender) => {
                if let Some(event) = observation.into_event(at) {
                    drop(sender.send(event).await);
                }
            }
        }
    }
}
