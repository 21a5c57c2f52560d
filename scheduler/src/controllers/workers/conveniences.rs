//! Short ways for tests to ask the workers.

use std::sync::Arc;

use bytes::Bytes;
use etcd_api::backups::BackupList;
use etcd_backup::{BackupError, Manifest};
use futures_util::stream::BoxStream;

use super::{Backups, NoBackup};
use crate::controllers::jobs::Job;

impl Backups {
    /// All backups, as the store has them now.
    pub(crate) async fn list(self: &Arc<Self>) -> Result<BackupList, NoBackup> {
        Ok(self.monitor.overview().await?.list)
    }

    /// The archive of a backup, from this byte on.
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: &str,
        from: u64,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, BackupError>>), NoBackup>
    {
        self.snapshots.read(id, from, &Job::default()).await
    }

    /// What operators should know.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.monitor
            .warnings()
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}
