//! The backup in progress: its ID, its progress, its cancellation, and how it ended.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_api::backups::{Backup, BackupState};
use etcd_backup::catalog::{Catalog, Trigger};
use etcd_backup::{Manifest, Store, Writing, order, store};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{BackupRequest, FullBackups};
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind, RegisteredJob};
use crate::state::{BackupAttempt, Preemption};
use parking_lot::MappedMutexGuard;

/// How long to wait for a cancelled backup to stop.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the report of a failed backup waits for the deletion of its files. After that, the
/// deletion continues in the background.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

const INTERRUPTED_MESSAGE: &str = "the scheduler restarted, or a standby took over";

/// A new backup's ID, and the exclusive right to write that backup. Its job is already registered,
/// so the backup can be cancelled before it runs.
#[derive(Debug)]
pub(crate) struct ReservedBackup {
    pub(crate) backup: Backup,
    job: RegisteredJob,
}

impl FullBackups {
    fn state(&self) -> MappedMutexGuard<'_, BackupAttempt> {
        self.env.lock_state_part(|state| &mut state.attempt)
    }

    fn change_attempt<T>(&self, change: impl FnOnce(&mut BackupAttempt) -> T) -> T {
        self.env.update(|state| change(&mut state.attempt))
    }

    /// Returns the backup that is in progress, or the last backup if it failed.
    pub(crate) fn attempt(&self) -> Option<Backup> {
        self.state().backup.clone()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.attempt()
            .is_some_and(|backup| backup.state == BackupState::Running)
    }

    /// Assigns an ID to a new regular backup, and marks the backup as in progress.
    ///
    /// # Errors
    ///
    /// Fails if another backup is in progress.
    pub(crate) fn reserve(
        &self,
        requested_by: &str,
        parent: &Job,
    ) -> Result<ReservedBackup, BackupError> {
        self.reserve_for_request(&BackupRequest {
            parent: parent.clone(),
            ..BackupRequest::regular(requested_by)
        })
    }

    pub(super) fn reserve_for_request(
        &self,
        request: &BackupRequest,
    ) -> Result<ReservedBackup, BackupError> {
        let (catalog, now_ms) = (self.repository.catalog(), self.env.now_ms());
        // Register the job under the state lock, so that nobody can see the ID before the job
        // exists.
        self.change_attempt(|attempt| {
            let backup = attempt.begin(request, &catalog, now_ms)?;
            let job = self
                .env
                .jobs
                .register(JobKind::Backup(backup.id.clone()), &request.parent);
            Ok(ReservedBackup { backup, job })
        })
    }

    /// Cancels a running backup of the default schedule, and waits for it to stop. This does not
    /// count as a failure, and the scheduled backup is taken later.
    pub(crate) async fn preempt(&self) {
        let preempted = self.change_attempt(|attempt| {
            let backup = attempt.backup.as_ref()?;
            if backup.state != BackupState::Running
                || attempt.preemption == Preemption::Never
            {
                return None;
            }
            attempt.preemption = Preemption::Requested;
            Some(backup.id.clone())
        });
        if let Some(id) = preempted {
            self.env.jobs.cancel(&JobKind::Backup(id.clone()));
            let _ = timeout(CANCEL_TIMEOUT, self.wait_for_attempt_end(&id)).await;
        }
    }

    /// Calls `start` until it is not refused with `Busy`. Before each retry, this waits for the
    /// running backup to end, and preempts it if it belongs to the default schedule.
    pub(crate) async fn start_when_idle<T>(
        &self,
        start: impl Fn() -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        loop {
            match start() {
                Err(BackupError::Busy(id)) => {
                    info!(id, "waiting for the end of a backup");
                    self.preempt().await;
                    self.wait_for_attempt_end(&id).await;
                }
                started => return started,
            }
        }
    }

    /// Runs `write` as the job of the reserved backup, and records the result. If the backup does
    /// not succeed, its manifest is deleted, because a later listing would otherwise show the
    /// backup as complete.
    pub(crate) async fn supervise<F: Future<Output = Result<Manifest, BackupError>>>(
        &self,
        reservation: ReservedBackup,
        write: impl FnOnce(Backup, Job) -> F,
    ) -> Result<Manifest, BackupError> {
        let ReservedBackup { backup, job } = reservation;
        let id = backup.id.clone();
        let write_guard = self.repository.begin_backup(&id);
        self.env.persist().await;
        let written = job.run(|job| {
            self.env.while_locked(async move {
                let manifest = write(backup, job.clone()).await?;
                job.check_cancelled()?;
                Ok(manifest)
            })
        });
        let result = catch_panic(async { written.await?? }).await;
        let committed = self.state().written_manifest.take();
        match &result {
            Ok(manifest) => {
                let (revision, bytes) = (manifest.revision, manifest.archive_bytes);
                info!(id, revision, bytes, "the backup is complete");
                drop(write_guard);
                self.repository.add(manifest.clone());
                self.clear_attempt(&id);
                self.env.announce(What::BackupComplete { id }, None);
            }
            Err(why) => {
                if let Some(manifest) = committed {
                    self.delete_failed_backup(manifest).await;
                }
                drop(write_guard);
                self.record_failure(id, why);
            }
        }
        self.env.notify();
        self.env.persist().await;
        result
    }

    /// Completes the archive, and writes the manifest.
    pub(super) async fn commit(
        &self,
        store: &Store,
        writing: Writing,
        manifest: Manifest,
    ) -> Result<Manifest, BackupError> {
        // Remember the manifest first, so that it can be deleted after a failure. A write that
        // fails or is dropped may still have reached the store.
        self.state().written_manifest = Some(Manifest {
            is_encrypted: !store.key_ids().is_empty(),
            ..manifest.clone()
        });
        Ok(writing.finish(manifest).await?)
    }

    async fn delete_failed_backup(&self, manifest: Manifest) {
        let retention = Arc::clone(&self.retention);
        let discarded = self.env.jobs.spawn(async move {
            let id = manifest.id.clone();
            if let Err(error) = retention.discard_failed(manifest).await {
                warn!(id, %error, "cannot delete the files of a failed backup");
            }
        });
        let _ = timeout(DISCARD_TIMEOUT, discarded).await;
    }

    /// Marks the running backup as failed, and logs an event. A backup that was preempted by
    /// another is only forgotten.
    fn record_failure(&self, id: String, why: &BackupError) {
        if self.state().preemption == Preemption::Requested {
            info!(id, "the scheduled backup gives way to a request");
            self.clear_attempt(&id);
            return;
        }
        let error = if is_lack_of_space(why) {
            format!("{why}. `backup delete ID` frees space, also that of a pinned backup")
        } else {
            why.to_string()
        };
        self.change_attempt(|attempt| {
            if let Some(backup) = &mut attempt.backup {
                backup.state = BackupState::Failed;
                backup.error = Some(error);
            }
        });
        self.announce_failure(id, why);
    }

    fn announce_failure(&self, id: String, why: &BackupError) {
        warn!(id, %why, "the backup failed");
        self.env
            .announce(What::BackupFailed { id }, Some(why.to_string()));
    }

    /// Records that `copied` of `length` bytes of the running backup have been copied.
    pub(crate) fn record_progress(&self, copied: u64, length: u64, job: &Job) {
        job.report_progress();
        if let Some(backup) = &mut self.state().backup {
            (backup.copied_bytes, backup.database_bytes) = (copied, length);
        }
    }

    /// Clears the tracked attempt if it is backup `id`, which has completed or failed.
    pub(crate) fn clear_attempt(&self, id: &str) {
        self.change_attempt(|attempt| {
            attempt.backup.take_if(|it| it.id == id);
        });
    }

    /// Waits until backup `id` is no longer running. Returns the backup if it has failed and is
    /// still the tracked attempt.
    pub(crate) async fn wait_for_attempt_end(&self, id: &str) -> Option<Backup> {
        let ended = self.env.wait_for(|state| match &state.attempt.backup {
            Some(backup) if backup.id != id => Some(None),
            Some(backup) if backup.state == BackupState::Running => None,
            failed => Some(failed.clone()),
        });
        ended.await
    }

    /// Cancels backup `id` if it is running, or forgets it if it has failed, and returns it.
    /// Returns `None` if the backup is complete, or is not the tracked attempt.
    pub(crate) async fn abort(&self, id: &str) -> Result<Option<Backup>, BackupError> {
        if self.attempt().is_none_or(|attempt| attempt.id != id) {
            return Ok(None);
        }
        let was_running = self.is_running();
        self.env.jobs.cancel(&JobKind::Backup(id.to_owned()));
        let failed = timeout(CANCEL_TIMEOUT, self.wait_for_attempt_end(id))
            .await
            .map_err(|_| BackupError::Busy(id.to_owned()))?;
        if was_running && failed.is_some() {
            self.change_attempt(|attempt| attempt.cancelled_id = Some(id.to_owned()));
        }
        self.clear_attempt(id);
        Ok(failed)
    }

    /// If `error` reports an unknown backup, and that backup was cancelled, was interrupted or has
    /// failed, returns an error that gives this reason. Returns any other error unchanged.
    pub(crate) fn explain_cancelled(&self, error: BackupError) -> BackupError {
        let BackupError::Unknown(id) = &error else {
            return error;
        };
        let attempt = self.state();
        let has_id = |backup: &&Backup| backup.id == *id;
        let cause = if attempt.cancelled_id.as_ref() == Some(id) {
            Some(BackupError::Canceled.to_string())
        } else if attempt.interrupted.iter().any(|backup| has_id(&backup)) {
            Some(INTERRUPTED_MESSAGE.to_owned())
        } else {
            // The listing that missed the backup may already have turned it from an interrupted
            // into a failed attempt.
            attempt
                .backup
                .iter()
                .find(has_id)
                .and_then(|backup| backup.error.clone())
        };
        match cause {
            Some(cause) => BackupError::NotCovered(format!(
                "there is no complete backup {id}: {cause}"
            )),
            None => error,
        }
    }

    /// Reports the backup that the previous scheduler was taking as failed, once a listing shows
    /// that the store does not have it.
    pub(crate) fn report_interrupted_backup(&self, catalog: &Catalog) {
        if !catalog.listing().has_backups_listed {
            return;
        }
        let interrupted = self.state().interrupted.take();
        if let Some(backup) = interrupted
            && catalog
                .get(&backup.id)
                .is_none_or(|entry| entry.manifest.is_placeholder())
        {
            let error = BackupError::Interrupted(INTERRUPTED_MESSAGE.to_owned());
            self.announce_failure(backup.id.clone(), &error);
            // Do not replace an attempt of the current scheduler, which matters more.
            self.change_attempt(|attempt| {
                attempt.backup.get_or_insert(Backup {
                    state: BackupState::Failed,
                    error: Some(error.to_string()),
                    ..backup
                });
            });
        }
    }
}

/// Guesses whether `error` means that the store is full. Object stores have no standard way to
/// report this, so the result only selects the advice in the error message.
fn is_lack_of_space(error: &BackupError) -> bool {
    // The error codes of MinIO and Ceph, the reason phrase of HTTP status 507, and file system
    // errors.
    const NO_SPACE_MESSAGES: [&str; 6] = [
        "storagefull",
        "quotaexceeded",
        "insufficientcapacity",
        "insufficient storage",
        "no space left",
        "quota exceeded",
    ];
    match error {
        BackupError::NoSpace { .. } | BackupError::DiskLimit { .. } => true,
        BackupError::Store(error) => {
            let text = error.to_string().to_lowercase();
            NO_SPACE_MESSAGES
                .iter()
                .any(|message| text.contains(message))
        }
        _ => false,
    }
}

impl BackupAttempt {
    fn begin(
        &mut self,
        request: &BackupRequest,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Result<Backup, BackupError> {
        if let Some(last) = &self.backup
            && last.state == BackupState::Running
        {
            return Err(BackupError::Busy(last.id.clone()));
        }
        // IDs have a resolution of one second, so start at least a second after the previous
        // backup, unless the clock was far ahead when that backup started.
        let mut begun_at_ms = if order::is_future_dated(self.begun_at_ms, now_ms) {
            now_ms
        } else {
            now_ms.max(self.begun_at_ms + 1000)
        };
        while catalog.get(&store::id(begun_at_ms)).is_some() {
            begun_at_ms += 1000;
        }
        self.begun_at_ms = begun_at_ms;
        self.preemption = match request.trigger {
            Trigger::DefaultSchedule => Preemption::Allowed,
            Trigger::Request | Trigger::Schedule => Preemption::Never,
        };

        let backup = Backup {
            id: store::id(begun_at_ms),
            by: request.requested_by.clone(),
            label: request.label.clone(),
            is_scheduled: request.trigger.is_scheduled(),
            begun_at_ms,
            ..Backup::default()
        };
        Ok(self.backup.insert(backup).clone())
    }
}
