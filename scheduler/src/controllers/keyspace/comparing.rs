//! Compares members whose databases are too large for `HashKV`, which would stall them. Their snapshots
//! are streamed one at a time, and the scheduler hashes the keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_keys::Wanted;
use etcd_launch::SlotName;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::HashSeen;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{KeyReader, spawn_thread};
use crate::adapters::members::hashing::fit_in_memory;
use crate::controllers::context::Context;
use crate::controllers::jobs::{Job, JobKind};
use crate::state::clock;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
const COMPARE_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// No multiple of the usual compaction intervals, since a compaction between two snapshots spoils a round.
const RETRY_INTERVAL: Duration = Duration::from_secs(17 * 60);

pub(crate) struct MemberComparison {
    context: Arc<Context>,
    keys: Arc<KeyReader>,
    /// Why the last comparison has failed.
    error: watch::Sender<Option<String>>,
}

/// The hashes of the members' keys at one revision.
#[derive(Debug)]
pub(crate) struct Comparison {
    revision: i64,
    hashes: BTreeMap<SlotName, HashSeen>,
}

impl MemberComparison {
    pub(crate) fn new(keys: Arc<KeyReader>) -> Self {
        MemberComparison {
            context: Arc::clone(&keys.context),
            keys,
            error: watch::Sender::default(),
        }
    }

    /// Runs as long as the event loop.
    pub(crate) async fn compare_large_databases(&self) {
        while !self.context.results.is_closed() {
            sleep(POLL_INTERVAL).await;
            self.context.fence.wait().await;
            let published = self.context.published.borrow().clone();
            if fit_in_memory(&published) || published.healthy.len() < 2 {
                self.error.send_replace(None);
                continue;
            }
            let at = clock::monotonic_time();
            let round = self.run_round().await;
            let is_complete = round
                .as_ref()
                .is_ok_and(|it| it.hashes.len() == published.serving.len());
            if let Ok(round) = round {
                let hashes = Observation::Hashes(round.revision, round.hashes);
                self.context.members.report(at, hashes).await;
            }
            sleep(if is_complete {
                COMPARE_INTERVAL
            } else {
                RETRY_INTERVAL
            })
            .await;
        }
    }

    pub(crate) async fn run_round(&self) -> Result<Comparison, String> {
        let round = self
            .context
            .jobs
            .run(JobKind::Comparison, &Job::default(), |job| {
                self.compare(job)
            })
            .await
            .unwrap_or_else(|error| Err(error.to_string()));
        self.error.send_replace(round.as_ref().err().cloned());
        round
    }

    async fn compare(&self, job: Job) -> Result<Comparison, String> {
        let mut round = Comparison {
            revision: 0,
            hashes: Default::default(),
        };
        let pods = self.context.published.borrow().healthy.clone();
        for pod in pods {
            let read = self
                .keys
                .keys_from(Some(pod), &Wanted::default(), &job)
                .await;
            let (database, source) = read.map_err(|why| why.to_string())?;
            if round.hashes.is_empty() {
                round.revision = database.revision;
            }
            // Each snapshot follows a linearizable read, so one with a lower revision has diverged.
            let revision = round.revision.min(database.revision);
            let digest = spawn_thread(move || Ok(database.digest(revision)?)).await;
            let digest = digest.map_err(|why| why.to_string())?;
            let digest = digest.ok_or_else(|| {
                format!("{pod} has compacted revision {revision} meanwhile")
            })?;
            round.hashes.insert(
                pod,
                HashSeen {
                    member_id: source.member_id,
                    hash: digest as u32,
                    compact_revision: 0,
                },
            );
        }
        Ok(round)
    }

    /// What `status` says if the last comparison has failed.
    pub(crate) fn comparison_warning(&self) -> Option<String> {
        let why = self.error.borrow().clone()?;
        Some(format!(
            "The members' data could not be compared, which is retried: {why}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::samples;

    #[tokio::test]
    async fn a_failed_round_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let mut published = samples::published(&samples::healthy_model());
        // No member can be the source of a snapshot.
        published.probes.clear();
        *published.state.edit_slots() = Default::default();
        let comparison = &samples::backups(directory.path(), published).comparison;
        assert_eq!(comparison.comparison_warning(), None);
        assert!(comparison.run_round().await.is_err());
        assert!(comparison.comparison_warning().is_some());
    }
}
