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
use crate::adapters::members::has_no_space_alarm;
use crate::adapters::store::Store;
use crate::controllers::errors::KeyspaceError;
use crate::controllers::keyspace::{spawn_parser, spawn_thread};

/// The store and the backup's keys of a restore in progress.
pub(super) type Inputs = (Arc<Store>, Arc<Database>);

/// Reads what was recorded for the restore that began at this time. It blocks.
pub(super) fn recorded(
    store: &Store,
    begun_at_ms: u64,
) -> Result<Option<Deletions>, KeyspaceError> {
    let deletions = store.partial_restore_deletions(begun_at_ms);
    deletions.map_err(|why| KeyspaceError::NotStored(why.to_string()))
}

impl PrefixRestore {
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
            self.context.scratch.clone(),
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
        let (mut inputs, mut newest) =
            (self.inputs.subscribe(), self.restore.subscribe());
        let has_ended = |it: &Option<PartialRestore>| {
            !it.as_ref()
                .is_some_and(|it| runs(it) && it.begun_at_ms == begun_at_ms)
        };
        // The end comes first, since later inputs are those of another restore.
        let inputs = tokio::select! {
            biased;
            _ = newest.wait_for(has_ended) => None,
            inputs = inputs.wait_for(Option::is_some) => inputs.ok().and_then(|it| it.clone()),
        };
        let Some((store, backup)) = inputs else {
            return Ok(());
        };
        spawn_thread(move || {
            let earlier = recorded(&store, begun_at_ms)?;
            let restore = Restore {
                order: &order,
                backup: &backup,
                cluster: &cluster,
                deletions: earlier.as_ref(),
            };
            let Some(deletions) = restore.record_deletions()? else {
                return Ok(());
            };
            let stored = store.put_partial_restore_deletions(begun_at_ms, deletions);
            stored.map_err(|why| KeyspaceError::NotStored(why.to_string()))
        })
        .await
    }

    /// Whether the members report NOSPACE as raised, or as cleared, within this time.
    pub(super) async fn sees_alarm(&self, is_raised: bool, within: Duration) -> bool {
        let mut published = self.context.published.clone();
        let seen = published.wait_for(|it| has_no_space_alarm(it) == is_raised);
        matches!(timeout(within, seen).await, Ok(Ok(_)))
    }
}
