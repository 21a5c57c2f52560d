//! Exponential backoff: a delay that doubles with each failure. The caller counts the failures, and
//! may persist that count.

#![forbid(unsafe_code)]

use std::time::Duration;

/// The bounds of an exponential backoff.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The delay after the first failure.
    first: Duration,
    /// The delay at which the doubling stops.
    longest: Duration,
}

impl Backoff {
    /// Creates a backoff that waits for `first` after the first failure, and doubles the delay up
    /// to `longest`.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Backoff { first, longest }
    }

    /// Like [`Self::new`], with both delays in seconds.
    #[must_use]
    pub const fn from_secs(first: u64, longest: u64) -> Self {
        Backoff::new(Duration::from_secs(first), Duration::from_secs(longest))
    }

    /// Returns the delay after `failures` consecutive failures, which is zero if there was no
    /// failure.
    #[must_use]
    pub fn delay(self, failures: u32) -> Duration {
        let factor = failures
            .checked_sub(1)
            .map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        self.first.saturating_mul(factor).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest() {
        let seconds = [0, 1, 2, 3, 4, 5, u32::MAX]
            .map(|failures| Backoff::from_secs(3, 30).delay(failures).as_secs());
        assert_eq!(seconds, [0, 3, 6, 12, 24, 30, 30]);
    }
}
