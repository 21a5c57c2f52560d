//! The delay before etcd is started again.

use std::time::Duration;

use etcd_backoff::Backoff;

/// etcd may have been killed by mistake, and until it is back the cluster has one voter less.
/// Restarts at the lowest rate cost little, and etcd is back within 30 s after a host is repaired.
const BACKOFF: Backoff = Backoff::from_secs(1, 20);

/// After etcd has answered for this long, the next crash counts as the first.
pub(crate) const STEADY_AFTER: Duration = Duration::from_secs(60);

/// The delay after this number of crashes in a row, counted from 1.
pub(crate) fn pause(crashes: u32) -> Duration {
    BACKOFF.delay(crashes.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_to_a_limit() {
        let seconds: Vec<u64> = (1..9).map(|crashes| pause(crashes).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 20, 20, 20]);
        assert_eq!(pause(0), pause(1));
        assert_eq!(pause(u32::MAX), pause(8));
    }
}
