//! The commands that take, list, download and delete backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::backups::{Backup, BackupOverview};
use etcd_backup::{Manifest, Store, StoreError};
use futures_util::stream::BoxStream;

use super::BackupService;
use crate::error::BackupError;
use crate::full::{BackupRequest, RunningBackup, StoredBackup, Upload, VolumeUpload};
use crate::jobs::{Job, JobKind};
use crate::pins;
use crate::proof::{self, BackupStatus, ListingProof};

impl BackupService {
    /// Starts a full backup in the background for an operator. It interrupts one of the default schedule, and cancels the
    /// jobs that are overdue.
    pub async fn create(
        &self,
        by: &str,
        label: Option<String>,
    ) -> Result<RunningBackup, BackupError> {
        self.full.preempt().await;
        self.env.jobs.cancel_overdue();
        self.full.submit(BackupRequest {
            parent: self.env.operator_request(self.env.now_ms()),
            label,
            ..BackupRequest::regular(by)
        })
    }

    /// Cancels a running backup of the default schedule, and waits for its end. That backup is taken again later.
    pub async fn interrupt_default_backup(&self) {
        self.full.preempt().await;
    }

    /// Takes and pins a backup before the update with this ID gives the members another etcd version.
    pub async fn create_before_upgrade(
        &self,
        target_id: &str,
    ) -> Result<StoredBackup, BackupError> {
        let request = BackupRequest {
            verify: false,
            ..BackupRequest::regular("an update of etcd")
        };
        self.full.preempt().await;
        let stored = self.full.submit(request)?.result().await?;
        self.repository
            .pin(pins::before_upgrade(&stored.manifest, target_id));
        self.env.persist().await;
        Ok(stored)
    }

    /// Takes a backup before an operator stops all members.
    pub async fn create_before_stop(&self) -> Result<(), BackupError> {
        let request = BackupRequest {
            verify: false,
            ..BackupRequest::regular("the stop of the cluster")
        };
        self.full.preempt().await;
        self.full.submit(request)?.result().await?;
        self.env.persist().await;
        Ok(())
    }

    /// Stores a snapshot as a backup. With `is_plain_copy`, the upload is a copy of `member/snap/db`.
    pub async fn import(
        &self,
        upload: Upload,
        by: &str,
        is_plain_copy: bool,
    ) -> Result<Backup, BackupError> {
        self.full.import(upload, by, is_plain_copy).await
    }

    /// Starts to store the snapshot at this URL as a backup.
    pub async fn import_from_url(
        &self,
        url: &str,
        by: &str,
    ) -> Result<Backup, BackupError> {
        self.full.preempt().await;
        self.full.fetch(url, by)
    }

    /// Stores the database of a volume as a safety backup, reads it back, and returns its ID.
    pub async fn store_volume(
        &self,
        volume: VolumeUpload,
        upload: Upload,
    ) -> Result<String, BackupError> {
        Box::pin(self.full.store_volume(volume, upload)).await
    }

    /// Lists the store, and describes all backups with their pins and what retention deletes next.
    pub async fn list(&self) -> Result<BackupOverview, BackupError> {
        self.overview.list().await
    }

    /// Describes what an ID means: a backup, a recovery point, `latest`, or the backup in progress.
    pub async fn show(&self, id: &str) -> Result<Backup, BackupError> {
        self.overview.show(id).await
    }

    /// Lists the store, and describes one full backup with its pins.
    pub async fn show_stored(&self, id: &str) -> Result<Backup, BackupError> {
        let (store, manifest) = self.repository.find_listed(id).await?;
        Ok(self.repository.describe(manifest, &store))
    }

    /// Lists the store for a waiting client, so that the facts are current. If that takes long, it goes on in the background.
    pub async fn refresh(&self) -> Result<(), BackupError> {
        self.repository.list_for_client().await
    }

    /// Says of each of these backups whether it can be restored, as far as the last listing tells. One that may yet turn up in
    /// a listing or a fetch is left out. This knowledge may keep data, and never releases any.
    pub fn statuses<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
    ) -> BTreeMap<String, BackupStatus> {
        proof::statuses(&self.repository, ids)
    }

    /// Returns what the last listing proves of these backups. There is no proof if that listing has failed.
    pub fn proof<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<ListingProof> {
        ListingProof::of_last_listing(&self.repository, ids)
    }

    /// Waits for the host's lock, and then for a listing that begins after this call, however long the store keeps answering.
    pub async fn list_for_proof(&self) -> Result<(), BackupError> {
        self.env.wait_for_lock().await;
        self.repository.list().await
    }

    /// Deletes a backup, or cancels it if it is still running.
    pub async fn delete(&self, id: &str) -> Result<Backup, BackupError> {
        match self.full.abort(id).await? {
            Some(attempt) => Ok(attempt),
            None => self.retention.delete(id).await,
        }
    }

    /// Starts the test restore of a backup in the background.
    pub async fn verify(&self, id: &str) -> Result<Backup, BackupError> {
        self.verifier.begin_verification(id).await
    }

    /// Ends the warning that a backup may lack data.
    pub async fn accept(&self, id: &str) -> Result<Backup, BackupError> {
        self.repository.accept(id).await
    }

    /// Pins a backup for this time, or until [`Self::unpin`].
    pub async fn pin(
        &self,
        id: &str,
        duration: Option<Duration>,
    ) -> Result<Backup, BackupError> {
        self.repository.pin_for_operator(id, duration).await
    }

    /// Ends the pins of a backup, apart from those that a retained volume or a warning needs.
    pub async fn unpin(&self, id: &str) -> Result<Backup, BackupError> {
        self.repository.unpin(id).await
    }

    /// Returns the manifest of the archive that an ID means. The archive of a recovery point is built first.
    pub async fn find_archive(&self, id: &str) -> Result<Manifest, BackupError> {
        self.snapshots.find(id, &Job::default()).await
    }

    /// Reads an archive from this byte on. If it turns out to be damaged, its backup is marked.
    pub async fn read_archive(
        &self,
        manifest: &Manifest,
        from: u64,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, BackupError> {
        self.repository.read(manifest, from).await
    }

    /// Whether the snapshot in this archive has passed its own checksum, so that the archive's checksum is enough.
    pub fn is_snapshot_checked(&self, manifest: &Manifest) -> bool {
        self.repository.is_proven(manifest)
    }

    /// Opens the current store for the copies of the scheduler's state. It takes writes only while the host holds its lock.
    pub async fn open_store(&self) -> Result<Store, BackupError> {
        self.repository.store().await
    }

    /// Runs the copying of the scheduler's state as a job, so that a store that hangs is reported and given up.
    pub async fn supervise_state_copy<F: Future>(
        self: &Arc<Self>,
        work: F,
    ) -> Result<F::Output, BackupError> {
        self.env
            .jobs
            .run(JobKind::StateCopy, &Job::default(), |_| work)
            .await
    }
}
