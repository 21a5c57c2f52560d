//! Shorthand methods on `BackupService` for tests.

use std::sync::Arc;

use bytes::Bytes;
use etcd_api::backups::BackupList;
use etcd_backup::{Manifest, StoreError};
use futures_util::stream::BoxStream;

use crate::{BackupError, BackupService, Job};

impl BackupService {
    /// Lists the store, and returns all backups.
    pub(crate) async fn backup_list(self: &Arc<Self>) -> Result<BackupList, BackupError> {
        Ok(self.list().await?.list)
    }

    /// Returns the manifest of the backup `id`, and a stream of its archive that starts at the byte
    /// offset `offset`.
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: &str,
        offset: u64,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, StoreError>>), BackupError>
    {
        self.snapshots.read(id, offset, &Job::default()).await
    }

    /// Returns the texts of the current warnings for operators.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.facts()
            .warnings()
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
