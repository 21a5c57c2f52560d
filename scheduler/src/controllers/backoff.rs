//! Delays that double with each failure.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Backoff {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
}

impl Backoff {
    pub(crate) const fn from_secs(first: u64, longest: u64) -> Self {
        Backoff {
            first: Duration::from_secs(first),
            longest: Duration::from_secs(longest),
        }
    }

    /// The delay after this many failures in a row.
    pub(crate) fn delay(self, failures: u32) -> Duration {
        let factor = failures
            .checked_sub(1)
            .map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        self.first.saturating_mul(factor).min(self.longest)
    }
}
