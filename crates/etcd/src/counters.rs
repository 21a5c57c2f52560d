//! How much was written between two readings of a member's metrics. The size of the database does not
//! tell, since it reuses the pages that a compaction has freed.

use serde::{Deserialize, Serialize};

/// What etcd allocates for a watch event besides its key and value: a `KeyValue`, an `Event` and slice headers.
pub const EVENT_BYTES: u64 = 300;
/// etcd does not count the length of deleted keys. Few keys are longer.
const DELETED_KEY_BYTES: u64 = 300;

/// The counters of one etcd process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounters {
    /// When the process started, in milliseconds since 1970.
    pub started_ms: u64,
    /// The member's revision.
    pub revision: i64,
    puts: u64,
    put_bytes: u64,
    /// Requests, each of which can delete any number of keys.
    deletes: u64,
    keys: u64,
    /// The writes in a snapshot from the leader are not counted.
    snapshots_received: u64,
}

/// The sum of a metric over all its labels.
fn sum(page: &str, name: &str) -> Option<f64> {
    let samples = page
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix([' ', '{']));
    let values =
        samples.filter_map(|sample| sample.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|total, value| total + value)
}

/// When the process with this `/metrics` page started, in milliseconds since 1970.
#[must_use]
pub fn started_ms(page: &str) -> Option<u64> {
    Some((sum(page, "process_start_time_seconds")? * 1000.0) as u64)
}

impl WriteCounters {
    /// Reads a `/metrics` page. `None` if it lacks a counter.
    #[must_use]
    pub fn parse(page: &str) -> Option<Self> {
        let count = |name| sum(page, name).map(|value| value as u64);
        Some(WriteCounters {
            started_ms: started_ms(page)?,
            revision: sum(page, "etcd_debugging_mvcc_current_revision")? as i64,
            puts: count("etcd_mvcc_put_total")?,
            put_bytes: count("etcd_debugging_mvcc_total_put_size_in_bytes")?,
            deletes: count("etcd_mvcc_delete_total")?,
            keys: count("etcd_debugging_mvcc_keys_total")?,
            snapshots_received: count("etcd_network_snapshot_receive_success")
                .unwrap_or_default(),
        })
    }

    /// The memory in bytes that all events since an earlier reading take. `None` if some were not counted.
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
            // Each put may have created a key.
            let deleted = (earlier.keys + puts).saturating_sub(self.keys);
            bytes += deleted * (EVENT_BYTES + DELETED_KEY_BYTES);
        }
        Some(bytes)
    }
}
