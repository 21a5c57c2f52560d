//! Estimates what it costs a member to serve a watch that has fallen behind. For each batch of such
//! a watch, etcd copies all later revisions into memory, and blocks writes meanwhile (etcd:
//! `syncWatchers`).

use etcd_admin::counters::WriteCounters;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, future};

use super::Recorder;
use std::sync::Arc;

/// The backlog of a watch may be at most a member's memory divided by this number. Raft entries may
/// take half of the memory, and etcd holds up to three copies of a backlog: the events, their
/// encoding, and the garbage of the previous batch.
const MEMORY_DIVISOR: u64 = 16;
/// The most revisions that a watch may catch up on. The time that etcd needs for this is quadratic
/// in the number of revisions.
const MAX_REVISIONS: i64 = 200_000;

/// The limit that a lagging watch exceeds, so that catching up would harm the member.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum OverBudget {
    #[error("the watch was more than {MAX_REVISIONS} revisions behind")]
    Revisions,
    #[error("the watch was up to {} MB behind, and catching up may take {} MB of a member's memory", .bytes >> 20, .budget >> 20)]
    Memory { bytes: u64, budget: u64 },
}

impl Recorder {
    /// Returns how many bytes of a member's memory a watch backlog may take.
    pub(super) fn backlog_budget(&self) -> u64 {
        self.env.view().members.memory_bytes / MEMORY_DIVISOR
    }

    fn read_counters(&self) -> impl Stream<Item = (String, WriteCounters)> + use<> {
        let sources = self.env.view().members.healthy_endpoints.clone();
        let readings = sources.into_iter().map(|source| {
            let cluster = Arc::clone(&self.env.cluster);
            async move {
                let counters = cluster.write_counters(&source.url).await?;
                Some((source.url, counters))
            }
        });
        FuturesUnordered::from_iter(readings).filter_map(future::ready)
    }

    /// Reads the members' write counters, and keeps them as baselines for estimating a later
    /// backlog. `heads` holds the last stored revision and the last received revision, for which
    /// older baselines are kept.
    pub(super) async fn update_baselines(&self, heads: [i64; 2]) {
        let readings: Vec<_> = self.read_counters().collect().await;
        if !readings.is_empty() {
            self.state().progress.baselines.update(readings, heads);
        }
    }

    /// Returns an upper bound in bytes for the changes from `head` to `revision`, or an error if a
    /// watch must not catch up on that many changes. `used_bytes` is the used size of the database
    /// at `revision`.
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
        // All members apply the same writes, so the write counters of any member give a valid
        // bound.
        while bytes > budget {
            let (url, reading) = readings
                .next()
                .await
                .ok_or(OverBudget::Memory { bytes, budget })?;
            let counted_bytes = self
                .state()
                .progress
                .baselines
                .bytes_after(head, &url, &reading);
            if let Some(counted_bytes) = counted_bytes
                && reading.revision >= revision
            {
                bytes = bytes.min(counted_bytes);
            }
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::state::recording::Baselines;
    use crate::tests::samples;

    /// Returns the write counters of a member that has written 1,000 bytes in each revision.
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
        let kept = serde_json::to_value(&baselines).unwrap();
        assert_eq!(kept["a"].as_array().unwrap().len(), 3);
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
        let mut view = samples::unhealthy_view();
        view.members.memory_bytes = 256 << 20;
        let backups = samples::backups(state.path(), view);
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
