//! What the recorder of the continuous backup remembers between its watches.

use std::collections::BTreeMap;

use etcd_admin::counters::WriteCounters;
use etcd_backup::manifest::Auth;
use etcd_backup::timeline::Head;
use serde::{Deserialize, Serialize};

/// The granted TTL of each lease in seconds: `None` until it is known, and 0 if the lease had expired.
pub(crate) type Ttls = BTreeMap<i64, Option<i64>>;

#[derive(Default)]
pub(crate) struct RecorderState {
    /// The cluster's users and roles, while a watch runs.
    pub(crate) auth: Option<Auth>,
    /// Leases that were stored without a TTL. The next segment has it.
    pub(crate) unknown_ttls: Ttls,
    pub(crate) is_recording: bool,
    pub(crate) failure: Option<String>,
    pub(crate) progress: Progress,
    /// Since when the continuous backup has been on in this scheduler, and for which store and cluster.
    pub(crate) enabled_since: Option<(tokio::time::Instant, [String; 2])>,
}

/// What the next scheduler needs to resume without harming a member.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) baselines: Baselines,
    /// Only the newest skip is remembered.
    pub(crate) skip: Option<Skip>,
}

/// Revisions that the watch has skipped. No watch requests them again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Skip {
    pub(crate) cluster_id: String,
    pub(crate) after: Head,
    pub(crate) until: Head,
    /// Of the backfill. 0 once it is done or cannot be done.
    pub(crate) attempts_left: u8,
}

/// Earlier readings of the members' counters by client URL, the oldest first.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Baselines(BTreeMap<String, Vec<WriteCounters>>);

impl Baselines {
    /// Adds readings. Of the earlier ones, the last before each of `heads` stays.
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
                .filter_map(|head| last_before(&earlier, head))
                .chain([reading])
                .collect();
            kept.dedup();
            self.0.insert(url, kept);
        }
    }

    /// An upper bound for the changes between `head` and a reading.
    pub(crate) fn bytes_after(
        &self,
        head: i64,
        url: &str,
        reading: &WriteCounters,
    ) -> Option<u64> {
        reading.bytes_since(&last_before(self.0.get(url)?, head)?)
    }
}

fn last_before(baselines: &[WriteCounters], head: i64) -> Option<WriteCounters> {
    baselines
        .iter()
        .rfind(|baseline| baseline.revision <= head)
        .copied()
}
