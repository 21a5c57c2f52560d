//! What it costs a member to serve a watch that is behind. For each batch, etcd copies all later revisions
//! into memory and holds back writes meanwhile (etcd: `syncWatchers`).

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_admin::counters::WriteCounters;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, future};
use serde::{Deserialize, Serialize};

use super::Recorder;
use crate::adapters::members;
use crate::adapters::members::{client, snapshots};

/// Raft entries may take half of a member's memory, and etcd holds up to three copies of a backlog: the
/// events, their encoding, and the garbage of the previous batch.
const MEMORY_SHARE: u64 = 16;
/// The time to catch up is quadratic in the number of revisions.
const MAX_REVISIONS: i64 = 200_000;
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a watch must not catch up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum OverBudget {
    #[error("the watch was more than {MAX_REVISIONS} revisions behind")]
    Revisions,
    #[error("the watch was up to {} MB behind, and catching up may take {} MB of a member's memory", .bytes >> 20, .budget >> 20)]
    Memory { bytes: u64, budget: u64 },
}

/// Earlier readings of the members' counters by client URL, the oldest first.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Baselines(BTreeMap<String, Vec<WriteCounters>>);

impl Baselines {
    /// Adds readings. Of the earlier ones, the last before each of `heads` stays.
    fn update(&mut self, readings: Vec<(String, WriteCounters)>, heads: [i64; 2]) {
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
    fn bytes_after(&self, head: i64, url: &str, reading: &WriteCounters) -> Option<u64> {
        reading.bytes_since(&last_before(self.0.get(url)?, head)?)
    }
}

fn last_before(baselines: &[WriteCounters], head: i64) -> Option<WriteCounters> {
    baselines
        .iter()
        .rfind(|baseline| baseline.revision <= head)
        .copied()
}

impl Recorder {
    pub(super) fn backlog_budget(&self) -> u64 {
        members::memory_bytes(&self.context.published.borrow()) / MEMORY_SHARE
    }

    fn read_counters(&self) -> impl Stream<Item = (String, WriteCounters)> + use<> {
        let sources = snapshots::watchable(&self.context.published.borrow());
        let readings = sources.into_iter().map(|source| {
            let tls = self.context.members.tls.clone();
            async move {
                let page = client::metrics(&tls, &source.url, METRICS_TIMEOUT).await?;
                Some((source.url, WriteCounters::parse(&page)?))
            }
        });
        FuturesUnordered::from_iter(readings).filter_map(future::ready)
    }

    /// `heads` are the last revision that is stored, and the last that is received.
    pub(super) async fn update_baselines(&self, heads: [i64; 2]) {
        let readings: Vec<_> = self.read_counters().collect().await;
        if !readings.is_empty() {
            self.state().progress.baselines.update(readings, heads);
        }
    }

    /// An upper bound in bytes for the changes after `head`, in a database with `used_bytes` at `revision`.
    pub(super) async fn check_backlog(
        &self,
        head: i64,
        revision: i64,
        used_bytes: u64,
    ) -> Result<u64, OverBudget> {
        match revision - head {
            0 => return Ok(0),
            1..=MAX_REVISIONS => {}
            _ => return Err(OverBudget::Revisions),
        }
        let budget = self.backlog_budget();
        let mut bytes = used_bytes;
        let mut readings = self.read_counters();
        // All members apply the same writes, so any of them can tell.
        while bytes > budget {
            let (url, reading) = readings
                .next()
                .await
                .ok_or(OverBudget::Memory { bytes, budget })?;
            let counted = self
                .state()
                .progress
                .baselines
                .bytes_after(head, &url, &reading);
            if let Some(counted) = counted
                && reading.revision >= revision
            {
                bytes = bytes.min(counted);
            }
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples;

    /// Each revision has 1,000 bytes.
    fn reading(started_ms: u64, revision: i64) -> WriteCounters {
        serde_json::from_value(json!({
            "started_ms": started_ms, "revision": revision, "put_bytes": revision * 1000,
            "puts": 0, "deletes": 0, "keys": 0, "snapshots_received": 0,
        }))
        .unwrap()
    }

    #[test]
    fn the_baseline_of_the_stored_head_outlasts_a_store_outage() {
        let mut baselines = Baselines::default();
        for revision in (10..=100).step_by(10) {
            baselines.update(
                vec![("a".to_owned(), reading(1, revision))],
                [25, revision - 5],
            );
        }
        assert_eq!(baselines.0["a"].len(), 3);
        for (head, started_ms, expected) in [
            (25, 1, Some(90_000)),
            (95, 1, Some(20_000)),
            (19, 1, None),
            (95, 2, None),
        ] {
            assert_eq!(
                baselines.bytes_after(head, "a", &reading(started_ms, 110)),
                expected
            );
        }
    }

    #[tokio::test]
    async fn without_counters_the_whole_database_counts() {
        let state = tempfile::tempdir().unwrap();
        let mut published = samples::published(&samples::healthy_model());
        published.healthy.clear();
        published.target.needs.mem.0 = 256;
        let backups = samples::backups(state.path(), published);
        let budget = 16 << 20;
        let bytes = budget + 1;
        for (behind, used_bytes, expected) in [
            (0, bytes, Ok(0)),
            (1, budget, Ok(budget)),
            (1, bytes, Err(OverBudget::Memory { bytes, budget })),
            (200_001, 1, Err(OverBudget::Revisions)),
        ] {
            assert_eq!(
                backups
                    .recorder
                    .check_backlog(5, 5 + behind, used_bytes)
                    .await,
                expected
            );
        }
    }
}
