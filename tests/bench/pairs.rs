//! Runs of ours and of a baseline, in turns, so that the machine's changing speed affects both.

use std::time::Duration;

use crate::measurement::{Measurement, seconds};
use crate::median;

/// How many pairs an operation of seconds gets, and each figure of the README.
pub(crate) const SHORT: usize = 5;
/// How many pairs another operation of minutes gets.
pub(crate) const LONG: usize = 3;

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
        Measurement::times(figure, &self.ours).against(baseline, seconds(&self.by_hand))
    }

    /// Of the medians.
    pub(crate) fn ratio(&self) -> f64 {
        median(self.ours.iter().copied()).div_duration_f64(self.baseline())
    }
}
