//! Reports to the planner which revisions etcd has, and which of them the backup service still
//! needs. The planner decides whether to compact.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::keys::PartialState;
use etcd_backup_service::{BackupFacts, BackupService};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::revisions::HistoryReading;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::adapters::members::client::Client;
use crate::adapters::members::database_usage;
use crate::adapters::members::revisions::{RevisionReader, Revisions};
use crate::state::clock;
use crate::state::published::PublishedReceiver;

/// The poll interval while a database uses at least half of its quota.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The poll interval while all databases use less than half of their quota. The readings then serve
/// only to tell the age of revisions.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Polls etcd's oldest and newest revision, and reports them to the planner. Runs for as long as
/// the scheduler does.
pub(crate) async fn watch_revisions(
    backups: Arc<BackupService>,
    client: Client,
    published: PublishedReceiver,
) {
    let mut reader = RevisionReader::default();
    let mut last_read_at: Option<Instant> = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let published = published.borrow().clone();
        let is_filling =
            database_usage(&published).any(|it| it.used_bytes >= it.quota_bytes / 2);
        let is_due = is_filling
            || last_read_at.is_none_or(|at| at.elapsed() >= IDLE_POLL_INTERVAL);
        if published.target.keeps_history || !is_due {
            continue;
        }
        let started_at = clock::monotonic_time();
        match Box::pin(reader.read(&client, &published)).await {
            Ok(None) => continue,
            Ok(Some(revisions)) => {
                let reading = history_reading(&backups.facts(), revisions);
                client
                    .report(started_at, Observation::History(reading))
                    .await;
            }
            // A debug message is enough, since the probes already report a member that does not
            // respond.
            Err(error) => debug!(%error, "cannot read etcd's revisions"),
        }
        last_read_at = Some(Instant::now());
    }
}

fn history_reading(facts: &BackupFacts, revisions: Revisions) -> HistoryReading {
    let restore = facts.prefix_restore.as_ref();
    HistoryReading {
        cluster_id: revisions.cluster_id,
        oldest_revision: revisions.oldest,
        newest_revision: revisions.newest,
        last_backed_up_revision: facts.recorded_revision(),
        is_restoring_prefix: restore.is_some_and(|it| it.state == PartialState::Running),
    }
}
