//! The commands that read the keys of backups and of the cluster, and that restore single keys.
//!
//! A command that takes a [`Job`] says through it what it is doing, and ends when its future is dropped.

use bytes::Bytes;
use etcd_api::keys::{KeyLine, PartialRestore, PrefixOrder, PrefixPreview, Usage};
use etcd_keys::{Database, Wanted};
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
        wanted: &Wanted,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        self.snapshots.keys_of(id, wanted, job).await
    }

    /// Reads the keys of the cluster from a snapshot, with every write that was acknowledged before.
    pub async fn current_keys(
        &self,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        Ok(self.keys.keys_now(wanted, job).await?.0)
    }

    /// Sends the recorded changes of the wanted keys since a time, the newest first, until the receiver is dropped.
    pub async fn key_history(
        &self,
        wanted: &Wanted,
        since_ms: u64,
        job: &Job,
        lines: mpsc::Sender<KeyLine>,
    ) -> Result<(), BackupError> {
        self.snapshots.history(wanted, since_ms, job, lines).await
    }

    /// Measures what fills the database below a prefix.
    pub async fn usage(
        &self,
        prefix: &str,
        depth: u8,
        job: &Job,
    ) -> Result<Usage, KeyspaceError> {
        self.usage.usage(prefix, depth, job).await
    }

    /// Returns a measurement of the last minute, and begins one if there is none. The error says what that waits for.
    pub async fn recent_usage(&self, prefix: &str) -> Result<UsageMeasurement, String> {
        self.usage.recent_usage(prefix).await
    }

    /// Hashes the keys of these members from their snapshots, one at a time. The facts show an error until the next
    /// comparison, or until [`Self::forget_comparison`].
    pub async fn compare_members(
        &self,
        pods: Vec<SlotName>,
    ) -> Result<MemberHashes, String> {
        let result = self.keys.compare_members(pods).await;
        self.env.state().comparison_error = result.as_ref().err().cloned();
        result
    }

    /// Clears the error of a comparison that is no longer needed.
    pub fn forget_comparison(&self) {
        self.env.state().comparison_error = None;
    }

    /// Says what a prefix restore would do. The order's revision 0 becomes the current one.
    pub async fn preview_prefix_restore(
        &self,
        order: PrefixOrder,
        job: &Job,
    ) -> Result<PrefixPreview, KeyspaceError> {
        self.prefix_restore.preview(order, job).await
    }

    /// Stores a prefix restore, and begins it. An order that comes again while it runs changes nothing.
    pub async fn begin_prefix_restore(
        &self,
        order: PrefixOrder,
        by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        self.prefix_restore.begin_partial_restore(order, by).await
    }

    /// Stops the prefix restore, or dismisses its failure.
    pub async fn stop_prefix_restore(
        &self,
        by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        self.prefix_restore.stop_partial_restore(by).await
    }

    /// Lets a running prefix restore record which of its keys clients have deleted, before a compaction erases that. The
    /// caller sends the pieces of a snapshot that has the revision of the compaction, compares the checksum, drops the
    /// sender, and only then awaits the future.
    pub fn record_deletions(
        &self,
    ) -> Option<(mpsc::Sender<Bytes>, BoxFuture<'static, ()>)> {
        self.prefix_restore.record_deletions()
    }

    /// Takes up the prefix restore that the previous scheduler has stored. The error says why that cannot be read.
    pub fn resume_prefix_restore(&self, stored: Result<Option<PartialRestore>, String>) {
        self.prefix_restore.resume_partial_restore(stored);
    }
}
