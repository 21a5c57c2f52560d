//! The recent course of the key space's history: which revision was current when, and how fast the data grows.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_launch::ClusterId;

use super::time::Timestamp;

/// Revisions count as recent for this long. kube-apiserver keeps as much history for its watches.
const RECENT: Duration = Duration::from_secs(300);

/// Growth is measured over at most this time, so that it follows a change of the load.
const LONGEST_SPAN: Duration = Duration::from_secs(60);

/// Growth is spread over at least this time, since the data in use jumps by whole pages and values.
const SHORTEST_SPAN: Duration = Duration::from_secs(10);

/// The revisions that etcd has, and the scheduler's work that needs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryReading {
    /// The cluster that was read.
    pub cluster_id: ClusterId,
    /// The revision of the last compaction, or 1.
    pub oldest: i64,
    /// The current revision.
    pub newest: i64,
    /// The last revision that the continuous backup has stored. `None` if it is off.
    pub recorded: Option<i64>,
    /// Whether a prefix restore is in progress.
    pub is_restoring_prefix: bool,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Timestamp,
    revision: i64,
    in_use: Option<u64>,
}

/// The readings of the last five minutes. A new scheduler begins without any.
#[derive(Clone, Debug, Default)]
pub(crate) struct RevisionLog {
    latest: Option<(Timestamp, HistoryReading)>,
    samples: VecDeque<Sample>,
}

impl RevisionLog {
    /// Adds a reading, with the bytes that were in use at that time.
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
            revision: reading.newest,
            in_use,
        });
        // One older sample stays, since it marks where the recent revisions begin.
        while self
            .samples
            .get(1)
            .is_some_and(|second| at.since(second.at) >= RECENT)
        {
            self.samples.pop_front();
        }
    }

    pub(crate) fn latest(&self) -> Option<(Timestamp, HistoryReading)> {
        self.latest
    }

    /// The newest revision that is known to be five minutes old, or 0.
    pub(crate) fn last_old_revision(&self, now: Timestamp) -> i64 {
        let mut samples = self.samples.iter().rev();
        let old = samples.find(|sample| now.since(sample.at) >= RECENT);
        old.map_or(0, |sample| sample.revision)
    }

    /// The steepest rise to `in_use` within the last minute, in bytes per minute.
    pub(crate) fn growth_per_minute(&self, now: Timestamp, in_use: u64) -> u64 {
        let mut steepest = 0;
        for sample in &self.samples {
            let span = now.since(sample.at);
            if let Some(before) = sample.in_use
                && span <= LONGEST_SPAN
            {
                let seconds = span.max(SHORTEST_SPAN).as_secs();
                let growth = in_use.saturating_sub(before).saturating_mul(60) / seconds;
                steepest = steepest.max(growth);
            }
        }
        steepest
    }
}
