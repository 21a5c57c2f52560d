//! The way of observations to the event loop.

use etcd_planner::model::observation::{MonotonicTime, Observation};
use tokio::sync::mpsc;

pub(crate) type ObservationReceiver = mpsc::Receiver<(MonotonicTime, Observation)>;

/// The default has no event loop, and drops all observations.
#[derive(Clone, Default)]
pub(crate) struct Observer(Option<mpsc::Sender<(MonotonicTime, Observation)>>);

impl Observer {
    pub(crate) fn new(sender: mpsc::Sender<(MonotonicTime, Observation)>) -> Self {
        Observer(Some(sender))
    }

    /// Passes on an observation that began `at` that time. It is dropped if the receiver has ended.
    pub(crate) async fn send(&self, at: MonotonicTime, observation: Observation) {
        if let Some(sender) = &self.0 {
            drop(sender.send((at, observation)).await);
        }
    }
}
