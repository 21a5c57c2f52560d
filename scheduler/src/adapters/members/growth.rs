//! bbolt reuses no pages while a snapshot is open, so heavy writes can then grow the file to the quota.

use std::time::Duration;

use super::client::Connection;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The share of the quota at which a snapshot ends.
pub(super) const LIMIT_PERCENT: u64 = 90;
/// A database that is nearly full already can still be read while little is written.
const TOLERATED_BYTES: u64 = 1 << 20;

fn is_near_quota(initial_size: u64, size: u64, quota: u64, percent: u64) -> bool {
    size > initial_size + TOLERATED_BYTES && size > quota / 100 * percent
}

/// Returns when the snapshot on this connection has to end to avoid a NOSPACE alarm.
pub(super) async fn nears_quota(snapshot: &Connection, initial_size: u64, percent: u64) {
    let quota = snapshot.quota().unwrap_or(u64::MAX);
    loop {
        // A snapshot that is not read holds up its own connection.
        if let Ok(client) = snapshot.client().connect(snapshot.url()).await {
            while let Ok(status) = client.status().await {
                if is_near_quota(initial_size, status.db_size, quota, percent) {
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
        let ends = |from: u64, to: u64| {
            is_near_quota(from << 20, to << 20, 100 << 20, LIMIT_PERCENT)
        };
        assert!(ends(50, 91) && ends(95, 97));
        assert!(!ends(50, 89) && !ends(95, 96) && !ends(101, 101));
    }
}
