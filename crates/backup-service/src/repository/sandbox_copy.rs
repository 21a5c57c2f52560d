//! One attempt to copy the backup files from an earlier scheduler's sandbox into the current store.
//!
//! Mesos may delete the sandbox at any moment. The most valuable files are therefore copied first,
//! and the failure of one file does not stop the others.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use etcd_api::What;
use etcd_backup::store::{PinFile, Segment, StoreListing};
use etcd_backup::{Manifest, Store, StoreError};
use tokio::time::Instant;

use super::fetching::is_in_current_store;
use super::{LockKey, Repository};
use crate::error::BackupError;
use crate::jobs::Job;
use crate::state::inventory::{Edit, Input, SegmentChange};
use crate::state::sandboxes::{SandboxFetch, SandboxStore};

/// How many times a file is downloaded before it counts as damaged. A single checksum mismatch may
/// be caused by the network.
const ATTEMPTS_PER_FILE: usize = 2;
/// The total time that failed transfers may take before new backups and restores stop waiting for
/// the copy from a sandbox. The copy itself continues.
pub(super) const MAX_FAILED_TRANSFER_TIME: Duration = Duration::from_secs(30);

/// The files that could not be copied from a sandbox in one attempt.
#[derive(Default)]
pub(super) struct FailedFiles {
    /// The name and the error of the first failed file. It is the most valuable one, because files
    /// are copied in order of value.
    first_failure: Option<String>,
    count: usize,
}

impl FailedFiles {
    pub(super) fn add(&mut self, file: impl Display, error: &dyn Display) {
        self.first_failure
            .get_or_insert_with(|| format!("{file}: {error}"));
        self.count += 1;
    }

    /// Describes the first failure with the total number of failures, or returns `None` if no file
    /// has failed.
    pub(super) fn describe(&self) -> Option<String> {
        let first = self.first_failure.as_ref()?;
        if self.count == 1 {
            return Some(first.clone());
        }
        Some(format!("{first} (the first of {} failures)", self.count))
    }
}

pub(super) fn copy_failure_message(host: &str, failure: &str) -> String {
    format!("The copy from agent {host} has failed: {failure}")
}

pub(super) struct SandboxCopy<'a> {
    pub(super) repository: &'a Repository,
    pub(super) sandbox: &'a SandboxStore,
    pub(super) source_store: Store,
    pub(super) destination_store: Store,
    pub(super) job: Job,
    /// The reason why the destination store `to` must not receive unencrypted files, or `None` if
    /// it may.
    pub(super) plaintext_refusal: Option<String>,
    pub(super) failed_files: FailedFiles,
    /// The total time spent on failed transfers.
    pub(super) failed_transfer_time: Duration,
}

impl SandboxCopy<'_> {
    fn update_fetch(&self, change: impl FnOnce(&mut SandboxFetch)) {
        self.repository.change_sandboxes(|sandboxes| {
            if let Some(source) = sandboxes.get_mut(&self.sandbox.url()) {
                change(source);
            }
        });
    }

    /// Records the result of a file transfer that began at `started`.
    fn record_transfer(
        &mut self,
        file: impl Display,
        started: Instant,
        result: Result<(), BackupError>,
    ) {
        self.job.report_progress();
        let Err(error) = result else { return };
        self.failed_files.add(file, &error);
        self.failed_transfer_time += started.elapsed();
        if self.failed_transfer_time >= MAX_FAILED_TRANSFER_TIME
            && let Some(failure) = self.failed_files.describe()
        {
            self.update_fetch(|source| {
                source.record_failure(
                    copy_failure_message(&self.sandbox.host, &failure),
                    None,
                )
            });
        }
    }

    fn validate_encryption(&self, is_encrypted: bool) -> Result<(), BackupError> {
        match &self.plaintext_refusal {
            Some(why) if !is_encrypted => Err(StoreError::Store(why.clone()).into()),
            _ => Ok(()),
        }
    }

    /// Copies the files with the etcd users and roles that a restore in progress has saved for the
    /// restored cluster.
    pub(super) async fn copy_users(&mut self) {
        let started = Instant::now();
        let result = async {
            for saved_at_ms in self.source_store.saved_users().await? {
                // Without an encryption key, only unencrypted files are listed, and they would be
                // written unencrypted again.
                self.validate_encryption(false)?;
                let users = self.source_store.read_users(saved_at_ms).await?;
                self.destination_store
                    .put_users(saved_at_ms, &users)
                    .await?;
            }
            Ok(())
        };
        let result = Box::pin(result).await;
        self.record_transfer("the users of a restore", started, result);
    }

    /// Copies the full backups: first those that a restore is waiting for, then the pinned ones
    /// from newest to oldest, and then the rest from newest to oldest.
    pub(super) async fn copy_backups(&mut self, listed: StoreListing) {
        let (unreadable, mut backups): (Vec<_>, Vec<_>) = listed
            .manifests
            .into_iter()
            .partition(Manifest::is_placeholder);
        let pins = self.repository.pins();
        let with_pin_file: BTreeSet<&str> = listed
            .pins
            .iter()
            .map(|file| file.pin.backup.as_str())
            .collect();
        backups.sort_by_key(|backup| {
            pins.has_backup(&backup.id) || with_pin_file.contains(backup.id.as_str())
        });
        while !backups.is_empty() {
            let priority_backups = self.repository.sandboxes().priority_backups.clone();
            let priority_index = backups
                .iter()
                .position(|backup| priority_backups.contains(&backup.id));
            let backup = backups.remove(priority_index.unwrap_or(backups.len() - 1));
            let started = Instant::now();
            let result = self.copy_backup(&backup, &listed.pins).await;
            self.record_transfer(self.source_store.location(&backup), started, result);
            // The empty change wakes any restore that is waiting for this backup.
            self.update_fetch(|_| {});
        }
        let catalog = self.repository.catalog();
        let mut lost: Vec<String> =
            unreadable.into_iter().map(|manifest| manifest.id).collect();
        lost.retain(|id| !is_in_current_store(&catalog, id));
        let SandboxStore {
            host, directory, ..
        } = self.sandbox;
        let why = format!(
            "their manifests are missing or damaged. Until Mesos deletes it, {directory} on agent {host} has the rest"
        );
        self.mark_lost(lost, &why);
    }

    fn mark_lost(&self, ids: Vec<String>, why: &str) {
        self.update_fetch(|source| ids.iter().for_each(|id| source.mark_lost(id)));
        self.repository.announce_loss(ids, why);
    }

    async fn copy_backup(
        &self,
        backup: &Manifest,
        pins: &BTreeSet<PinFile>,
    ) -> Result<(), BackupError> {
        let repository = self.repository;
        let _guard = repository
            .locks
            .lock(LockKey::ChangeBackup(backup.id.clone()))
            .await;
        if repository.sandboxes().is_excluded(&backup.id) {
            return Ok(());
        }
        let is_copied = is_in_current_store(&repository.catalog(), &backup.id);
        if !is_copied {
            self.validate_encryption(backup.is_encrypted)?;
        }
        // Copy the pins before the backup, so that retention never sees the backup without them.
        self.copy_pins(backup, pins).await?;
        if is_copied {
            return Ok(());
        }
        if let Some(directory) = self.destination_store.directory() {
            repository
                .env
                .disk
                .check_space_off_thread(directory, backup.archive_bytes)
                .await?;
        }
        let copy = || {
            self.destination_store
                .copy_backup(&self.source_store, backup, || self.job.report_progress())
        };
        match retry_if_damaged(copy).await {
            Ok(copied) => repository.add_to_inventory(copied),
            Err(StoreError::Damaged(why)) => {
                let why =
                    format!("its copy on agent {} is damaged: {why}", self.sandbox.host);
                self.mark_lost(vec![backup.id.clone()], &why);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn copy_pins(
        &self,
        backup: &Manifest,
        pins: &BTreeSet<PinFile>,
    ) -> Result<(), BackupError> {
        let url = self.sandbox.url();
        let is_copied = |source: &mut SandboxFetch| {
            source.backups_with_copied_pins.contains(&backup.id)
        };
        let is_done = self
            .repository
            .sandboxes()
            .get_mut(&url)
            .is_some_and(is_copied);
        if is_done && is_in_current_store(&self.repository.catalog(), &backup.id) {
            return Ok(());
        }
        for file in pins.iter().filter(|file| file.pin.backup == backup.id) {
            self.destination_store.put_pin(backup, file).await?;
            self.repository
                .apply(Input::Edited(Edit::Pinned(file.clone())));
        }
        self.update_fetch(|source| {
            source.backups_with_copied_pins.insert(backup.id.clone());
        });
        Ok(())
    }

    /// Copies the segments that the current store lacks. Returns an error only if one of the two
    /// stores cannot be listed; failures of single files are added to `failed`.
    pub(super) async fn copy_segments(&mut self) -> Result<(), BackupError> {
        let timelines = self.source_store.segments().await?;
        if timelines.is_empty() {
            return Ok(());
        }
        let (url, stored) = (
            self.repository.config().url.clone(),
            self.destination_store.segments().await?,
        );
        let mut damaged = BTreeSet::new();
        self.update_fetch(|source| damaged.clone_from(&source.damaged_segments));
        // Compare segments by revision range only, because the rest of the file name changes with
        // the encryption key.
        let revisions = |segment: &Segment| (segment.first, segment.last);
        for (cluster_id, mut segments) in timelines {
            let intact = stored
                .get(&cluster_id)
                .into_iter()
                .flatten()
                .filter(|segment| !segment.is_damaged);
            let stored: BTreeSet<_> = intact.map(revisions).collect();
            segments.retain(|segment| {
                !stored.contains(&revisions(segment))
                    && !damaged.contains(&segment.name())
            });
            if let Err(error) = self.check_space_for(&segments).await {
                self.failed_files
                    .add(format_args!("the segments of cluster {cluster_id}"), &error);
                continue;
            }
            for segment in segments {
                let started = Instant::now();
                let result = self.copy_segment(&url, &cluster_id, segment).await;
                self.record_transfer(
                    format_args!("segment {}", segment.name()),
                    started,
                    result,
                );
            }
        }
        Ok(())
    }

    async fn check_space_for(&self, segments: &[Segment]) -> Result<(), BackupError> {
        match self.destination_store.segment_directory() {
            Some(directory) if !segments.is_empty() => {
                let bytes = segments.iter().map(|segment| segment.bytes).sum();
                self.repository
                    .env
                    .disk
                    .check_space_off_thread(&directory, bytes)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Copies one segment. `url` is the URL that the destination store had when the copying began.
    async fn copy_segment(
        &self,
        url: &str,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<(), BackupError> {
        self.validate_encryption(segment.is_encrypted)?;
        match retry_if_damaged(|| {
            self.destination_store
                .copy_segment(&self.source_store, cluster_id, segment)
        })
        .await
        {
            Ok(copied) => self.repository.record_segment_change(
                url,
                cluster_id,
                SegmentChange::Stored(copied),
            ),
            Err(StoreError::Damaged(why)) => {
                let name = segment.name();
                let why = format!(
                    "segment {name} on agent {} is damaged: {why}",
                    self.sandbox.host
                );
                self.repository.env.announce(What::BackupGap, Some(why));
                self.update_fetch(|source| {
                    source.damaged_segments.insert(name);
                });
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

async fn retry_if_damaged<T, F: Future<Output = Result<T, StoreError>>>(
    copy: impl Fn() -> F,
) -> Result<T, StoreError> {
    let mut attempts = 1..ATTEMPTS_PER_FILE;
    loop {
        match Box::pin(copy()).await {
            Err(StoreError::Damaged(_)) if attempts.next().is_some() => {}
            result => return result,
        }
    }
}
