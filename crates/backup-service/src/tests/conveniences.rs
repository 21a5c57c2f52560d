//! Short ways for tests to ask the workers.

use std::sync::Arc;

use bytes::Bytes;
use etcd_api::backups::BackupList;
use etcd_backup::{Manifest, StoreError};
use futures_util::stream::BoxStream;

use crate::{BackupError, BackupService, Job};

impl BackupService {
    /// All backups, as the store has them now.
    pub(crate) async fn backup_list(self: &Arc<Self>) -> Result<BackupList, BackupError> {
        Ok(self.list().await?.list)
    }

    /// The archive of a backup, from this byte on.
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: &str,
        from: u64,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, StoreError>>), BackupError>
    {
        self.snapshots.read(id, from, &Job::default()).await
    }

    /// What operators should know.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.facts()
            .warnings()
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
