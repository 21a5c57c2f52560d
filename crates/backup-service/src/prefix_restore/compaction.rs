//! How a prefix restore outlasts a full database: it records its keys' deletions before the scheduler compacts, and waits
//! until etcd accepts writes again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::keys::PartialRestore;
use etcd_keys::Database;
use etcd_keys::restoring::{Deletions, Restore};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::warn;

use super::{PrefixRestore, runs};
use crate::error::KeyspaceError;
use crate::keyspace::{spawn_parser, spawn_thread};

impl PrefixRestore {
    /// Reads what was recorded for the restore that began at this time.
    pub(super) async fn recorded_deletions(
        &self,
        begun_at_ms: u64,
    ) -> Result<Option<Deletions>, KeyspaceError> {
        let deletions = self.env.host.read_deletions(begun_at_ms).await;
        deletions.map_err(KeyspaceError::NotStored)
    }

    /// Begins to record the deletions of a restore in progress. The caller sends the pieces of a snapshot that has the
    /// revision of its compaction, compares the checksum, drops the sender, and only then awaits the future.
    pub(crate) fn record_deletions(
        self: &Arc<Self>,
    ) -> Option<(mpsc::Sender<Bytes>, BoxFuture<'static, ()>)> {
        let restore = self.partial_restore().ok().filter(runs)?;
        let (pieces, cluster) = spawn_parser(
            "the snapshot before the compaction".to_owned(),
            false,
            restore.order.wanted(false),
            self.env.disk.scratch.clone(),
        );
        let this = Arc::clone(self);
        let stored = async move {
            let result = async { this.store_deletions(restore, cluster.await?).await };
            if let Err(why) = result.await {
                warn!(%why, "the prefix restore cannot record deleted keys before the compaction");
            }
        };
        Some((pieces, Box::pin(stored)))
    }

    async fn store_deletions(
        &self,
        restore: PartialRestore,
        cluster: Database,
    ) -> Result<(), KeyspaceError> {
        let (order, begun_at_ms) = (restore.order, restore.begun_at_ms);
        self.validate_cluster(&order)?;
        let mut backup_keys = self.backup_keys.subscribe();
        let has_ended = self.env.wait_until(|state| {
            let newest = state.restore.prefix.as_ref();
            !newest.is_some_and(|restore| {
                runs(restore) && restore.begun_at_ms == begun_at_ms
            })
        });
        // The end comes first, since later keys are those of another restore.
        let backup = tokio::select! {
            biased;
            () = has_ended => None,
            keys = backup_keys.wait_for(Option::is_some) => keys.ok().and_then(|keys| keys.clone()),
        };
        let Some(backup) = backup else {
            return Ok(());
        };
        let earlier = self.recorded_deletions(begun_at_ms).await?;
        let deletions = spawn_thread(move || {
            let restore = Restore {
                order: &order,
                backup: &backup,
                cluster: &cluster,
                deletions: earlier.as_ref(),
            };
            Ok(restore.record_deletions()?)
        });
        let Some(deletions) = deletions.await? else {
            return Ok(());
        };
        let saved = self.env.host.save_deletions(begun_at_ms, deletions).await;
        saved.map_err(KeyspaceError::NotStored)
    }

    /// Whether the members report NOSPACE as raised, or as cleared, within this time.
    pub(super) async fn sees_alarm(&self, is_raised: bool, within: Duration) -> bool {
        let seen = self
            .env
            .wait_for_view(|view| view.members.has_no_space_alarm == is_raised);
        timeout(within, seen).await.is_ok()
    }
}
