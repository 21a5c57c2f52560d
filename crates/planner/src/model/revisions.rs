//! Recent samples of etcd's revision and database usage, which show which revision was current
//! when, and how fast the data grows.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_launch::ClusterId;

use super::time::Timestamp;

/// Revisions count as recent for this long. kube-apiserver keeps as much history for its watches.
const RECENT_WINDOW: Duration = Duration::from_secs(300);

/// The longest period over which database growth is measured, so that the rate follows changes in
/// load.
const MAX_GROWTH_WINDOW: Duration = Duration::from_secs(60);

/// The shortest period over which database growth is averaged, since the bytes in use jump by whole
/// pages and values.
const MIN_GROWTH_WINDOW: Duration = Duration::from_secs(10);

/// The range of revisions that etcd has, and the scheduler's work that depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryReading {
    pub cluster_id: ClusterId,
    /// The revision of the last compaction, or 1 if there was none.
    pub oldest_revision: i64,
    /// The current revision.
    pub newest_revision: i64,
    /// The last revision that the continuous backup has stored. `None` if the continuous backup is
    /// off.
    pub last_backed_up_revision: Option<i64>,
    pub is_restoring_prefix: bool,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Timestamp,
    revision: i64,
    in_use: Option<u64>,
}

/// The revision samples of the last five minutes. They are not persisted, so a new scheduler starts
/// without any.
#[derive(Clone, Debug, Default)]
pub(crate) struct RevisionLog {
    latest: Option<(Timestamp, HistoryReading)>,
    samples: VecDeque<Sample>,
}

impl RevisionLog {
    /// Adds a sample. `in_use` is the number of database bytes that were in use at that time.
    pub(crate) fn record(
        &mut self,
        at: Timestamp,
        reading: HistoryReading,
        in_use: Option<u64>,
    ) {
        let previous = self.latest.replace((at, reading));
        if previous.is_some_and(|(_, it)| it.cluster_id != reading.cluster_id) {
            self.samples.clear();
        }
        self.samples.push_back(Sample {
            at,
            revision: reading.newest_revision,
            in_use,
        });
        // Keep one sample that is older than five minutes, since it marks where the recent
        // revisions begin.
        while self
            .samples
            .get(1)
            .is_some_and(|second| at.since(second.at) >= RECENT_WINDOW)
        {
            self.samples.pop_front();
        }
    }

    pub(crate) fn latest(&self) -> Option<(Timestamp, HistoryReading)> {
        self.latest
    }

    /// Returns the newest revision that is known to be at least five minutes old, or 0 if there is
    /// none.
    pub(crate) fn last_old_revision(&self, now: Timestamp) -> i64 {
        let mut samples = self.samples.iter().rev();
        let old = samples.find(|sample| now.since(sample.at) >= RECENT_WINDOW);
        old.map_or(0, |sample| sample.revision)
    }

    /// Returns the database's growth rate in bytes per minute: the steepest rise from any sample of
    /// the last minute to the current `in_use`.
    pub(crate) fn growth_per_minute(&self, now: Timestamp, in_use: u64) -> u64 {
        let mut steepest = 0;
        for sample in &self.samples {
            let span = now.since(sample.at);
            if let Some(before) = sample.in_use
                && span <= MAX_GROWTH_WINDOW
            {
                let seconds = span.max(MIN_GROWTH_WINDOW).as_secs();
                let growth = in_use.saturating_sub(before).saturating_mul(60) / seconds;
                steepest = steepest.max(growth);
            }
        }
        steepest
    }
}
