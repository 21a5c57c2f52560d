//! bbolt reuses no pages while a snapshot is open, so heavy writes can then grow the file to the quota.

use std::time::Duration;

use super::connect;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LIMIT_PERCENT: u64 = 90;
/// A database that is nearly full already can still be read while little is written.
const TOLERATED_BYTES: u64 = 1 << 20;

fn is_near_quota(initial_size: u64, size: u64, quota: u64) -> bool {
    size > initial_size + TOLERATED_BYTES && size > quota / 100 * LIMIT_PERCENT
}

/// Returns when the snapshot of the member at this URL has to end to avoid a NOSPACE alarm.
pub(crate) async fn nears_quota(url: &str, initial_size: u64, quota: u64) {
    loop {
        if let Ok(client) = connect(url).await {
            while let Ok(status) = client.status().await {
                if is_near_quota(initial_size, status.db_size, quota) {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_close_to_the_quota_ends_a_snapshot() {
        let ends = |from: u64, to: u64| is_near_quota(from << 20, to << 20, 100 << 20);
        assert!(ends(50, 91) && ends(95, 97));
        assert!(!ends(50, 89) && !ends(95, 96) && !ends(101, 101));
    }
}
