//! The state that the recorder of the continuous backup keeps from one watch to the next.

use std::collections::BTreeMap;

use etcd_admin::counters::WriteCounters;
use etcd_backup::manifest::Auth;
use etcd_backup::timeline::Head;
use serde::{Deserialize, Serialize};

/// The granted TTL in seconds by lease ID. A TTL is `None` until it is known, and 0 if the lease
/// had already expired when its TTL was requested.
pub(crate) type Ttls = BTreeMap<i64, Option<i64>>;

#[derive(Default)]
pub(crate) struct RecorderState {
    /// The cluster's authentication status and auth revision, or `None` if no watch is running.
    pub(crate) auth: Option<Auth>,
    /// The leases whose TTLs were unknown when the last segment was stored. The recorder requests
    /// them again for the next segment.
    pub(crate) unknown_ttls: Ttls,
    pub(crate) is_recording: bool,
    pub(crate) failure: Option<String>,
    pub(crate) progress: RecorderProgress,
    /// When the continuous backup was enabled in this scheduler process, with the store URL and the
    /// cluster ID to which that time applies.
    pub(crate) enabled_since: Option<(tokio::time::Instant, [String; 2])>,
}

/// The recorder's persisted state, which the next scheduler needs to resume the watch without
/// overloading a member.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RecorderProgress {
    pub(crate) baselines: Baselines,
    /// The most recent range of revisions that the watch has skipped. Earlier ranges are not kept.
    pub(crate) skip: Option<SkippedRange>,
}

/// A range of revisions that the watch has skipped. No later watch requests them; they can only be
/// backfilled from a full backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SkippedRange {
    pub(crate) cluster_id: String,
    /// The position just before the first skipped revision.
    pub(crate) after: Head,
    /// The position of the last skipped revision.
    pub(crate) until: Head,
    /// How many more attempts may be made to backfill these revisions. 0 once the backfill is done
    /// or impossible.
    pub(crate) attempts_left: u8,
}

/// Earlier readings of each member's write counters, by client URL and the oldest first. The size
/// of a watch backlog is estimated from the growth since such a reading.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Baselines(BTreeMap<String, Vec<WriteCounters>>);

impl Baselines {
    /// Adds new readings. Earlier readings are dropped, except the last one at or before each
    /// revision in `heads`.
    pub(crate) fn update(
        &mut self,
        readings: Vec<(String, WriteCounters)>,
        heads: [i64; 2],
    ) {
        let mut previous = std::mem::take(&mut self.0);
        for (url, reading) in readings {
            let mut earlier = previous.remove(&url).unwrap_or_default();
            earlier.retain(|baseline| reading.bytes_since(baseline).is_some());
            let mut kept: Vec<_> = heads
                .into_iter()
                .filter_map(|head| last_baseline_up_to(&earlier, head))
                .chain([reading])
                .collect();
            kept.dedup();
            self.0.insert(url, kept);
        }
    }

    /// Returns an upper bound in bytes for the changes between the revision `head` and `reading`,
    /// or `None` if the member at `url` has no usable baseline.
    pub(crate) fn bytes_after(
        &self,
        head: i64,
        url: &str,
        reading: &WriteCounters,
    ) -> Option<u64> {
        reading.bytes_since(&last_baseline_up_to(self.0.get(url)?, head)?)
    }
}

fn last_baseline_up_to(baselines: &[WriteCounters], head: i64) -> Option<WriteCounters> {
    baselines
        .iter()
        .rfind(|baseline| baseline.revision <= head)
        .copied()
}
