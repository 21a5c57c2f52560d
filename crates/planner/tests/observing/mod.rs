//! A test helper that applies an observation to a model as if it had arrived without any delay in
//! the event loop's queue.

use std::time::Duration;

use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::{Model, Timestamp};

pub(crate) trait ObserveAt {
    fn observe_at(&mut self, observation: Observation, at: Timestamp);
}

impl ObserveAt for Model {
    fn observe_at(&mut self, observation: Observation, at: Timestamp) {
        let at = MonotonicTime::new(at, Duration::ZERO);
        self.observe(observation, at, at);
    }
}
