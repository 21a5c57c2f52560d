//! Cancels a snapshot if the database grows too much while it is read. bbolt reuses no pages while
//! a snapshot is open, so heavy writes can grow the file up to the quota.

use std::time::Duration;

use super::client::Connection;
use super::reports_no_space;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Growth up to this size never cancels a snapshot, so that a nearly full database can still be
/// read while clients write little.
const TOLERATED_GROWTH_BYTES: u64 = 1 << 20;
/// The disk space that the database must leave free for the WAL, which etcd allocates in files of
/// 64 MB.
const WAL_RESERVE_BYTES: u64 = 128_000_000;

/// Why a snapshot is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotPurpose {
    /// A backup or a scan of the keys, which can be repeated later.
    Copy,
    /// A search for the revision at which to compact. It gets more leeway, because it is usually
    /// needed when the database is nearly full.
    Compaction,
}

/// Why a snapshot has to be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GrowthLimitError {
    #[error(
        "writes meanwhile grew the database close to the quota. Try again when clients write less, or raise etcd.quota"
    )]
    Quota,
    #[error(
        "deletions meanwhile grew the database until the member's disk was nearly full. Free up disk space there, or \
         stop the clients that delete keys"
    )]
    Disk,
}

/// How far a database may grow during one snapshot. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
struct GrowthLimits {
    purpose: SnapshotPurpose,
    initial_size: u64,
    quota: u64,
    /// The free disk space in the executor's last report before the snapshot, or `None` if there is
    /// no report.
    free_disk: Option<u64>,
}

impl GrowthLimits {
    /// Fails if the database has grown too much for the snapshot to continue.
    ///
    /// Once NOSPACE is raised, staying below the quota protects nothing. Deletions and lease expiry
    /// still grow the file (etcd: `applierV3Capped`), and they must not cancel the compaction that
    /// makes writes possible again. In that case, only the free disk space limits the growth.
    fn check(&self, size: u64, has_alarm: bool) -> Result<(), GrowthLimitError> {
        let growth = size.saturating_sub(self.initial_size);
        if growth <= TOLERATED_GROWTH_BYTES {
            return Ok(());
        }
        let percent = match self.purpose {
            SnapshotPurpose::Compaction if has_alarm => {
                return match self.free_disk {
                    Some(free) if growth + WAL_RESERVE_BYTES > free => {
                        Err(GrowthLimitError::Disk)
                    }
                    _ => Ok(()),
                };
            }
            SnapshotPurpose::Compaction => 99,
            SnapshotPurpose::Copy => 90,
        };
        if size > self.quota / 100 * percent {
            return Err(GrowthLimitError::Quota);
        }
        Ok(())
    }
}

/// Waits until the snapshot on this connection has to be cancelled to avoid a NOSPACE alarm or a
/// full disk.
pub(super) async fn wait_for_excessive_growth(
    connection: &Connection,
    initial_size: u64,
    purpose: SnapshotPurpose,
) -> GrowthLimitError {
    let limits = GrowthLimits {
        purpose,
        initial_size,
        quota: connection.quota().unwrap_or(u64::MAX),
        free_disk: connection.free_disk_bytes(),
    };
    loop {
        // Poll on a separate connection, because a snapshot that is not being read blocks its own
        // connection.
        if let Ok(client) = connection.client().connect(connection.url()).await {
            while let Ok(status) = client.status().await {
                if let Err(why) =
                    limits.check(status.db_size, reports_no_space(&status.errors))
                {
                    return why;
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

    /// Checks a database that grows from `from` to `to` MiB, with a quota of 100 MiB and 300 MiB of
    /// free disk space.
    fn check(
        purpose: SnapshotPurpose,
        from: u64,
        to: u64,
        has_alarm: bool,
    ) -> Result<(), GrowthLimitError> {
        let limits = GrowthLimits {
            purpose,
            initial_size: from << 20,
            quota: 100 << 20,
            free_disk: Some(300 << 20),
        };
        limits.check(to << 20, has_alarm)
    }

    #[test]
    fn only_growth_close_to_the_quota_ends_a_snapshot() {
        let ends = |from, to| check(SnapshotPurpose::Copy, from, to, false).is_err();
        assert!(ends(50, 91) && ends(95, 97));
        assert!(!ends(50, 89) && !ends(95, 96) && !ends(101, 101));
    }

    #[test]
    fn at_nospace_only_the_disk_ends_the_snapshot_of_a_compaction() {
        for (purpose, to, has_alarm, expected) in [
            (SnapshotPurpose::Compaction, 98, false, Ok(())),
            (
                SnapshotPurpose::Compaction,
                110,
                false,
                Err(GrowthLimitError::Quota),
            ),
            (SnapshotPurpose::Compaction, 110, true, Ok(())),
            (SnapshotPurpose::Compaction, 270, true, Ok(())),
            (
                SnapshotPurpose::Compaction,
                280,
                true,
                Err(GrowthLimitError::Disk),
            ),
            (
                SnapshotPurpose::Copy,
                110,
                true,
                Err(GrowthLimitError::Quota),
            ),
        ] {
            assert_eq!(
                check(purpose, 95, to, has_alarm),
                expected,
                "{purpose:?} {to}"
            );
        }
    }
}
