//! Lets a prefix restore survive a full database. Before the scheduler compacts the history, the
//! restore records which of its keys clients have deleted. It then waits until etcd accepts writes
//! again.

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

use super::{PrefixRestore, is_running};
use crate::error::KeyspaceError;
use crate::keyspace::{spawn_parser, spawn_thread};

impl PrefixRestore {
    /// Reads the key deletions that were recorded for the prefix restore that began at
    /// `begun_at_ms`.
    pub(super) async fn recorded_deletions(
        &self,
        begun_at_ms: u64,
    ) -> Result<Option<Deletions>, KeyspaceError> {
        let deletions = self.env.host.read_deletions(begun_at_ms).await;
        deletions.map_err(KeyspaceError::NotPersisted)
    }

    /// Starts recording which keys of the running prefix restore clients have deleted, before a
    /// compaction erases that history. Returns `None` if no prefix restore is running.
    ///
    /// The caller must send the chunks of a snapshot that includes the compaction revision, verify
    /// the snapshot's checksum, drop the sender, and only then await the future.
    pub(crate) fn record_deletions(
        self: &Arc<Self>,
    ) -> Option<(mpsc::Sender<Bytes>, BoxFuture<'static, ()>)> {
        let restore = self.partial_restore().ok().filter(is_running)?;
        let (chunk_sender, cluster_keys) = spawn_parser(
            "the snapshot before the compaction".to_owned(),
            false,
            restore.order.read_filter(false),
            self.env.disk.scratch.clone(),
        );
        let this = Arc::clone(self);
        let stored = async move {
            let result =
                async { this.store_deletions(restore, cluster_keys.await?).await };
            if let Err(why) = result.await {
                warn!(%why, "the prefix restore cannot record deleted keys before the compaction");
            }
        };
        Some((chunk_sender, Box::pin(stored)))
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
            let newest = state.restore.prefix_restore.as_ref();
            !newest.is_some_and(|restore| {
                is_running(restore) && restore.begun_at_ms == begun_at_ms
            })
        });
        // Check first whether this restore has ended, because keys that are published afterwards
        // belong to another restore.
        let backup = tokio::select! {
            biased;
            () = has_ended => None,
            keys = backup_keys.wait_for(Option::is_some) => keys.ok().and_then(|keys| keys.clone()),
        };
        let Some(backup) = backup else {
            return Ok(());
        };
        let earlier_deletions = self.recorded_deletions(begun_at_ms).await?;
        let deletions = spawn_thread(move || {
            let restore = Restore {
                order: &order,
                backup: &backup,
                cluster: &cluster,
                deletions: earlier_deletions.as_ref(),
            };
            Ok(restore.record_deletions()?)
        });
        let Some(deletions) = deletions.await? else {
            return Ok(());
        };
        let saved = self.env.host.save_deletions(begun_at_ms, deletions).await;
        saved.map_err(KeyspaceError::NotPersisted)
    }

    /// Waits until the members' NOSPACE alarm is raised or cleared, as `is_raised` selects. Returns
    /// `false` if that does not happen within the given time.
    pub(super) async fn wait_for_alarm(
        &self,
        is_raised: bool,
        max_wait: Duration,
    ) -> bool {
        let alarm_change = self
            .env
            .wait_for_view(|view| view.members.has_no_space_alarm == is_raised);
        timeout(max_wait, alarm_change).await.is_ok()
    }
}
