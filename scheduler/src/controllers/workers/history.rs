//! Tells the planner which revisions etcd has, and which of them the workers still need. The planner decides whether
//! to compact.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::keys::PartialState;
use etcd_backup::catalog::View;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::revisions::HistoryReading;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::Backups;
use crate::adapters::members::revisions::{RevisionReader, Revisions};
use crate::controllers::keyspace::usage::Fill;
use crate::state::clock;

/// Between readings while a database uses half of its quota or more.
const INTERVAL: Duration = Duration::from_secs(1);

/// Between readings below that, where they only date the revisions.
const INTERVAL_AT_REST: Duration = Duration::from_secs(10);

impl Backups {
    /// Runs as long as the scheduler.
    pub(crate) async fn watch_revisions(self: Arc<Self>) {
        let mut reader = RevisionReader::default();
        let mut read_at: Option<Instant> = None;
        loop {
            sleep(INTERVAL).await;
            let published = self.context.published.borrow().clone();
            let is_filling = Fill::all(&published).any(|it| it.in_use >= it.quota / 2);
            let is_due =
                is_filling || read_at.is_none_or(|at| at.elapsed() >= INTERVAL_AT_REST);
            if published.target.keeps_history || !is_due {
                continue;
            }
            let (client, at) = (&self.context.members, clock::monotonic_time());
            match Box::pin(reader.read(client, &published)).await {
                Ok(None) => continue,
                Ok(Some(revisions)) => {
                    let reading = self.history_reading(revisions);
                    client.report(at, Observation::History(reading)).await;
                }
                // The probes report a member that does not answer.
                Err(error) => debug!(%error, "cannot read etcd's revisions"),
            }
            read_at = Some(Instant::now());
        }
    }

    fn history_reading(&self, revisions: Revisions) -> HistoryReading {
        let recorded = self.repository.config().options.continuous.then(|| {
            let catalog = self.repository.catalog();
            let timeline = catalog.timeline(&self.context.cluster_id(), View::Stored);
            timeline.end().map_or(0, |end| end.revision)
        });
        let restore = self.prefix_restore.partial_restore();
        HistoryReading {
            cluster_id: revisions.cluster_id,
            oldest: revisions.oldest,
            newest: revisions.newest,
            recorded,
            is_restoring_prefix: restore
                .is_ok_and(|it| it.state == PartialState::Running),
        }
    }
}
