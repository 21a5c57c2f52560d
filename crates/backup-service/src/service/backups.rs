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
    /// Starts a full backup in the background at an operator's request. A running backup of the
    /// default schedule is interrupted first, and overdue jobs are cancelled.
    pub async fn create(
        &self,
        requested_by: &str,
        label: Option<String>,
    ) -> Result<RunningBackup, BackupError> {
        self.full.preempt().await;
        self.env.jobs.cancel_overdue();
        self.full.submit(BackupRequest {
            parent: self.env.operator_root_job(self.env.now_ms()),
            label,
            ..BackupRequest::regular(requested_by)
        })
    }

    /// Cancels a running backup of the default schedule, and waits for its end. That backup is taken again later.
    pub async fn interrupt_default_backup(&self) {
        self.full.preempt().await;
    }

    /// Takes and pins a backup before the update to the target configuration `target_id` changes
    /// the members' etcd version.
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

    /// Stores an uploaded snapshot as a backup. `is_plain_copy` means that the upload is a copy of
    /// the file `member/snap/db` instead of a snapshot.
    pub async fn import(
        &self,
        upload: Upload,
        requested_by: &str,
        is_plain_copy: bool,
    ) -> Result<Backup, BackupError> {
        self.full.import(upload, requested_by, is_plain_copy).await
    }

    /// Starts downloading the snapshot at `url` in the background, and stores it as a backup.
    pub async fn import_from_url(
        &self,
        url: &str,
        requested_by: &str,
    ) -> Result<Backup, BackupError> {
        self.full.preempt().await;
        self.full.fetch(url, requested_by)
    }

    /// Stores the database that was uploaded from a member's volume as a safety backup, reads the
    /// backup back to check it, and returns its ID.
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

    /// Describes the backup that `id` refers to: a full backup, a recovery point, `latest`, or the
    /// backup in progress.
    pub async fn show(&self, id: &str) -> Result<Backup, BackupError> {
        self.overview.show(id).await
    }

    /// Lists the store, and describes one full backup with its pins.
    pub async fn show_stored(&self, id: &str) -> Result<Backup, BackupError> {
        let (store, manifest) = self.repository.list_and_find(id).await?;
        Ok(self.repository.describe(manifest, &store))
    }

    /// Lists the store while a client is waiting, so that [`Self::facts`] is current. A slow
    /// listing continues in the background after this call returns.
    pub async fn refresh_listing(&self) -> Result<(), BackupError> {
        self.repository.list_for_client().await
    }

    /// Returns whether each backup in `ids` can be restored, according to the last listing. A
    /// backup that may still appear in a listing or be fetched from a sandbox is omitted.
    ///
    /// The result may be outdated. It may be used to decide to keep data, but deleting data
    /// requires [`Self::listing_proof`].
    pub fn statuses<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
    ) -> BTreeMap<String, BackupStatus> {
        proof::statuses(&self.repository, ids)
    }

    /// Returns the status of the backups `ids` as proven by the last listing of the store, or
    /// `None` if that listing has failed.
    pub fn listing_proof<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<ListingProof> {
        ListingProof::of_last_listing(&self.repository, ids)
    }

    /// Waits until the host holds its lock, and then for a listing of the store that begins after
    /// this call. There is no time limit as long as the store keeps responding.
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

    /// Accepts a backup that is suspected of having lost data, which clears the warning about it.
    pub async fn accept(&self, id: &str) -> Result<Backup, BackupError> {
        self.repository.accept(id).await
    }

    /// Exempts a backup from retention for `duration`, or until [`Self::unpin`] is called if
    /// `duration` is `None`.
    pub async fn pin(
        &self,
        id: &str,
        duration: Option<Duration>,
    ) -> Result<Backup, BackupError> {
        self.repository.pin_for_operator(id, duration).await
    }

    /// Removes the pins of a backup, except those that a retained volume or the warning about lost
    /// keys requires.
    pub async fn unpin(&self, id: &str) -> Result<Backup, BackupError> {
        self.repository.unpin(id).await
    }

    /// Returns the manifest of the archive that `id` refers to. For a recovery point, the archive
    /// is built first.
    pub async fn find_archive(&self, id: &str) -> Result<Manifest, BackupError> {
        self.snapshots.find_or_build(id, &Job::default()).await
    }

    /// Streams an archive, starting at the byte offset `offset`. If the archive turns out to be
    /// damaged, the backup is marked as damaged.
    pub async fn read_archive(
        &self,
        manifest: &Manifest,
        offset: u64,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, BackupError> {
        self.repository.read_archive(manifest, offset).await
    }

    /// Whether the checksum of the snapshot inside this archive has already been checked, so that a
    /// reader need only check the archive's checksum.
    pub fn is_snapshot_checked(&self, manifest: &Manifest) -> bool {
        self.repository.is_snapshot_checked(manifest)
    }

    /// Opens the current backup store, in which the scheduler also keeps copies of its own state.
    /// The store accepts writes only while the host holds its lock.
    pub async fn open_store(&self) -> Result<Store, BackupError> {
        self.repository.store().await
    }

    /// Runs `work`, which copies the scheduler's state to the backup store, as a supervised job. If
    /// the store hangs, the job is reported as overdue and eventually abandoned.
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
