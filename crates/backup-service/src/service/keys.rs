//! The commands that read the keys of backups and of the cluster, and that restore single keys.
//!
//! A command that takes a [`Job`] reports its progress through that job, and is cancelled when its
//! future is dropped.

use bytes::Bytes;
use etcd_api::keys::{KeyLine, PartialRestore, PrefixOrder, PrefixPreview, Usage};
use etcd_keys::{Database, ReadFilter};
use etcd_launch::SlotName;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use super::BackupService;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::Job;
use crate::keyspace::{MemberHashes, UsageMeasurement};

impl BackupService {
    /// Reads the keys of a backup or recovery point.
    pub async fn backup_keys(
        &self,
        id: &str,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        self.snapshots.read_backup_keys(id, filter, job).await
    }

    /// Reads the cluster's keys from a new snapshot, which includes every write that was
    /// acknowledged before the call.
    pub async fn current_keys(
        &self,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        Ok(self.keys.read_current_keys(filter, job).await?.0)
    }

    /// Sends the recorded changes of the wanted keys since a time, the newest first, until the receiver is dropped.
    pub async fn key_history(
        &self,
        filter: &ReadFilter,
        since_ms: u64,
        job: &Job,
        lines: mpsc::Sender<KeyLine>,
    ) -> Result<(), BackupError> {
        self.snapshots.history(filter, since_ms, job, lines).await
    }

    /// Measures how much database space the keys under `prefix` use.
    pub async fn usage(
        &self,
        prefix: &str,
        depth: u8,
        job: &Job,
    ) -> Result<Usage, KeyspaceError> {
        self.usage.usage(prefix, depth, job).await
    }

    /// Returns the database usage under `prefix` as measured within the last minute, and starts a
    /// measurement if there is none. Until the result is ready, the error describes the current
    /// step of the running measurement.
    pub async fn recent_usage(&self, prefix: &str) -> Result<UsageMeasurement, String> {
        self.usage.recent_usage(prefix).await
    }

    /// Hashes the keys of the members in `pods`, reading one member's snapshot at a time. An error
    /// stays visible in [`Self::facts`] until the next comparison, or until
    /// [`Self::clear_comparison_error`] is called.
    pub async fn compare_members(
        &self,
        pods: Vec<SlotName>,
    ) -> Result<MemberHashes, String> {
        let result = self.keys.compare_members(pods).await;
        self.env.state().comparison_error = result.as_ref().err().cloned();
        result
    }

    /// Clears the error of the last comparison of members' data, once that comparison is no longer
    /// needed.
    pub fn clear_comparison_error(&self) {
        self.env.state().comparison_error = None;
    }

    /// Returns what a prefix restore would do, without writing any key. If `order.revision` is 0,
    /// it is set to the cluster's current revision.
    pub async fn preview_prefix_restore(
        &self,
        order: PrefixOrder,
        job: &Job,
    ) -> Result<PrefixPreview, KeyspaceError> {
        self.prefix_restore.preview(order, job).await
    }

    /// Persists a prefix restore and starts it. Repeating the request of the running restore just
    /// returns that restore.
    pub async fn begin_prefix_restore(
        &self,
        order: PrefixOrder,
        requested_by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        self.prefix_restore
            .begin_partial_restore(order, requested_by)
            .await
    }

    /// Stops the prefix restore, or dismisses its failure.
    pub async fn stop_prefix_restore(
        &self,
        requested_by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        self.prefix_restore.stop_partial_restore(requested_by).await
    }

    /// Lets a running prefix restore record which of its keys clients have deleted, before a
    /// compaction erases that history. Returns `None` if no prefix restore is running.
    ///
    /// The caller must send the chunks of a snapshot that includes the compaction revision, verify
    /// the snapshot's checksum, drop the sender, and only then await the future.
    pub fn record_deletions(
        &self,
    ) -> Option<(mpsc::Sender<Bytes>, BoxFuture<'static, ()>)> {
        self.prefix_restore.record_deletions()
    }

    /// Loads the prefix restore that the previous scheduler has persisted, and resumes it if it was
    /// still running. `stored` is an error if the persisted restore could not be read.
    pub fn resume_prefix_restore(&self, stored: Result<Option<PartialRestore>, String>) {
        self.prefix_restore.resume_partial_restore(stored);
    }
}
