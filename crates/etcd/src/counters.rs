//! Estimates from a member's metrics how much was written between two readings. The size of the
//! database does not show this, because etcd reuses the pages that a compaction has freed.

use serde::{Deserialize, Serialize};

/// The bytes that etcd allocates for a watch event besides its key and value: a `KeyValue`, an
/// `Event` and slice headers.
pub const EVENT_BYTES: u64 = 300;
/// The assumed length of a deleted key, for which etcd has no metric. Few keys are longer.
const DELETED_KEY_BYTES: u64 = 300;

/// The write counters from the metrics of one etcd process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounters {
    /// When the process started, in milliseconds since 1970.
    pub started_ms: u64,
    pub revision: i64,
    puts: u64,
    put_bytes: u64,
    /// The number of delete requests. Each can delete any number of keys.
    deletes: u64,
    keys: u64,
    /// The number of snapshots received from the leader. The other counters miss the writes in such
    /// a snapshot.
    snapshots_received: u64,
}

/// Returns the sum of a metric's samples over all labels, or `None` if `metrics` lacks the metric.
fn sum_samples(metrics: &str, name: &str) -> Option<f64> {
    let samples = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix([' ', '{']));
    let values =
        samples.filter_map(|sample| sample.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|total, value| total + value)
}

/// Returns the process start time from a `/metrics` page, in milliseconds since 1970.
#[must_use]
pub fn started_ms(metrics: &str) -> Option<u64> {
    Some((sum_samples(metrics, "process_start_time_seconds")? * 1000.0) as u64)
}

impl WriteCounters {
    /// Parses a `/metrics` page. Returns `None` if a required counter is missing.
    #[must_use]
    pub fn parse(metrics: &str) -> Option<Self> {
        let count = |name| sum_samples(metrics, name).map(|value| value as u64);
        Some(WriteCounters {
            started_ms: started_ms(metrics)?,
            revision: sum_samples(metrics, "etcd_debugging_mvcc_current_revision")?
                as i64,
            puts: count("etcd_mvcc_put_total")?,
            put_bytes: count("etcd_debugging_mvcc_total_put_size_in_bytes")?,
            deletes: count("etcd_mvcc_delete_total")?,
            keys: count("etcd_debugging_mvcc_keys_total")?,
            snapshots_received: count("etcd_network_snapshot_receive_success")
                .unwrap_or_default(),
        })
    }

    /// Estimates the memory, in bytes, that the watch events of all writes since `earlier` take.
    /// Returns `None` if the counters have missed writes, because etcd restarted or received a
    /// snapshot.
    #[must_use]
    pub fn bytes_since(&self, earlier: &Self) -> Option<u64> {
        if self.started_ms != earlier.started_ms
            || self.snapshots_received != earlier.snapshots_received
        {
            return None;
        }
        let puts = self.puts.checked_sub(earlier.puts)?;
        let mut bytes =
            self.put_bytes.checked_sub(earlier.put_bytes)? + puts * EVENT_BYTES;
        if self.deletes != earlier.deletes {
            // This is an upper bound, which assumes that each put has created a new key.
            let deleted = (earlier.keys + puts).saturating_sub(self.keys);
            bytes += deleted * (EVENT_BYTES + DELETED_KEY_BYTES);
        }
        Some(bytes)
    }
}
