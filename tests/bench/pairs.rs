//! Paired timings of an operation of ours and of its baseline. The two are run alternately, so that
//! changes in the machine's speed affect both.

use std::time::Duration;

use crate::measurement::{Measurement, seconds};
use crate::median;

/// The number of paired runs for an operation that takes seconds, and for every result that the
/// README shows.
pub(crate) const SHORT_OPERATION_RUNS: usize = 5;
/// The number of paired runs for an operation that takes minutes and is not shown in the README.
pub(crate) const LONG_OPERATION_RUNS: usize = 3;

/// The durations of our operation and of the manual procedure that is its baseline, run by run.
#[derive(Default)]
pub(crate) struct Pairs {
    ours: Vec<Duration>,
    by_hand: Vec<Duration>,
}

impl Pairs {
    pub(crate) fn push(&mut self, ours: Duration, by_hand: Duration) {
        self.ours.push(ours);
        self.by_hand.push(by_hand);
    }

    pub(crate) fn baseline(&self) -> Duration {
        median(self.by_hand.iter().copied())
    }

    pub(crate) fn measurement(
        &self,
        figure: impl Into<String>,
        baseline: &str,
    ) -> Measurement {
        Measurement::from_durations(figure, &self.ours)
            .with_baseline(baseline, seconds(&self.by_hand))
    }

    /// Returns the median of our times divided by the median of the baseline's times.
    pub(crate) fn ratio(&self) -> f64 {
        median(self.ours.iter().copied()).div_duration_f64(self.baseline())
    }
}
