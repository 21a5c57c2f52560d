//! The backup that is under way: how it begins, how far it is, and how it ended.

pub(crate) mod importing;
mod replaced_data;
mod taking;
mod upload_format;

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_api::backups::{Backup, BackupState};
use etcd_backup::catalog::{BackupKind, Catalog};
use etcd_backup::{Manifest, order, store};
use etcd_planner::record::{SnapshotTaken, TargetId};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use self::taking::WhenFull;
use super::recorder::Recorder;
use super::repository::Repository;
use super::retention::Retention;
use super::verification::Verifier;
use crate::controllers::context::Context;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};
use crate::state::clock;
use crate::told::events::NewEvent;

/// How long a copy may go on when nobody wants it any more.
const CANCELED_WITHIN: Duration = Duration::from_secs(20);

/// The backup that is under way, or the last one if it failed.
#[derive(Default)]
pub(crate) struct Attempt {
    backup: Option<Backup>,
    /// When the last one was begun.
    begun_at_ms: u64,
    /// The previous scheduler's, until the store shows whether it is complete.
    interrupted: Option<Backup>,
}

pub(crate) struct FullBackups {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    verifier: Arc<Verifier>,
    retention: Arc<Retention>,
    attempt: watch::Sender<Attempt>,
}

impl FullBackups {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        verifier: Arc<Verifier>,
        retention: Arc<Retention>,
    ) -> Self {
        FullBackups {
            context: Arc::clone(&repository.context),
            repository,
            recorder,
            verifier,
            retention,
            attempt: watch::Sender::default(),
        }
    }

    /// The backup that is under way, or the last one if it failed.
    pub(crate) fn attempt(&self) -> Option<Backup> {
        self.attempt.borrow().backup.clone()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.attempt()
            .is_some_and(|backup| backup.state == BackupState::Running)
    }

    /// Starts a backup in the background for an operator, even if a member failed during the last one.
    ///
    /// # Errors
    ///
    /// If another one is under way.
    pub(crate) fn begin(self: &Arc<Self>, by: &str) -> Result<Backup, NoBackup> {
        self.context.readers.client.breaker.reset();
        self.context.jobs.cancel_overdue();
        self.start(
            by,
            self.context.operator_request(self.context.clock.now().0),
        )
    }

    pub(crate) fn start(
        self: &Arc<Self>,
        by: &str,
        parent: Job,
    ) -> Result<Backup, NoBackup> {
        let begun = self.enter(by)?;
        let (this, backup) = (Arc::clone(self), begun.clone());
        self.context
            .jobs
            .spawn(async move { this.take_and_verify(&backup, &parent).await });
        Ok(begun)
    }

    /// Takes a backup before members get another etcd.
    ///
    /// # Errors
    ///
    /// Why there is none.
    pub(crate) async fn before_update(
        &self,
        target: TargetId,
    ) -> Result<SnapshotTaken, NoBackup> {
        let begun = self.enter("an update of etcd")?;
        let (manifest, path) = self.take_and_tidy(&begun, &Job::default()).await?;
        Ok(SnapshotTaken {
            target,
            path,
            revision: manifest.revision,
            bytes: manifest.archive_bytes,
            at: clock::monotonic(),
        })
    }

    /// Takes a backup that was entered, and begins to verify it.
    pub(crate) async fn take_and_verify(
        self: &Arc<Self>,
        backup: &Backup,
        parent: &Job,
    ) -> Result<(), NoBackup> {
        let (manifest, _) = self.take_and_tidy(backup, parent).await?;
        self.verifier.add_new_backup(&manifest);
        Ok(())
    }

    /// Takes and verifies a backup that neither an operator nor an option has asked for. It deletes no other one, not
    /// even to make space.
    pub(crate) async fn take_unrequested(&self, backup: &Backup) -> Result<(), NoBackup> {
        let (manifest, _) = self
            .take_with(backup, BackupKind::Regular, WhenFull::Fail, &Job::default())
            .await?;
        self.verifier.add_new_backup(&manifest);
        Ok(())
    }

    /// Takes a backup that was entered, and deletes those that are not needed any more.
    pub(crate) async fn take_and_tidy(
        &self,
        backup: &Backup,
        parent: &Job,
    ) -> Result<(Manifest, String), NoBackup> {
        let taken = self.take(backup, BackupKind::Regular, parent).await?;
        self.retention
            .delete_old(self.repository.config().keep, parent)
            .await;
        Ok(taken)
    }

    /// Takes a backup that was entered.
    pub(crate) async fn take(
        &self,
        backup: &Backup,
        kind: BackupKind,
        parent: &Job,
    ) -> Result<(Manifest, String), NoBackup> {
        self.take_with(backup, kind, WhenFull::DeleteOld, parent)
            .await
    }

    async fn take_with(
        &self,
        backup: &Backup,
        kind: BackupKind,
        when_full: WhenFull,
        parent: &Job,
    ) -> Result<(Manifest, String), NoBackup> {
        let mut path = String::new();
        let location = &mut path;
        let taken = |job| async move {
            let store = self.repository.store().await?;
            let manifest =
                taking::take(self, &store, backup, kind, when_full, &job).await?;
            *location = store.location(&manifest);
            Ok(manifest)
        };
        let manifest = self.follow_copy(backup, parent, taken).await?;
        Ok((manifest, path))
    }

    /// Copies data to the store as a backup that was entered, and tells how that ended.
    pub(crate) async fn follow_copy<F: Future<Output = Result<Manifest, NoBackup>>>(
        &self,
        backup: &Backup,
        parent: &Job,
        copy: impl FnOnce(Job) -> F,
    ) -> Result<Manifest, NoBackup> {
        let copy =
            self.context
                .jobs
                .run(JobKind::Backup(backup.id.clone()), parent, |job| {
                    self.context.fence.run(copy(job))
                });
        self.context.persist().await;
        let copied = caught(async { copy.await?? }).await;
        let id = backup.id.clone();
        let event = match &copied {
            Ok(manifest) => {
                let (revision, bytes) = (manifest.revision, manifest.archive_bytes);
                info!(id, revision, bytes, "the backup is complete");
                self.repository.add(manifest.clone());
                self.forget(&backup.id);
                NewEvent::of_service(What::BackupComplete { id })
            }
            Err(why) => {
                let error = self.explain_failure(why);
                self.attempt.send_modify(|attempt| {
                    if let Some(backup) = &mut attempt.backup {
                        backup.state = BackupState::Failed;
                        backup.error = Some(error);
                    }
                });
                self.failure_event(id, why)
            }
        };
        self.context
            .events
            .add(vec![event], self.context.clock.now());
        self.repository.notify();
        self.context.persist().await;
        copied
    }

    /// Retention makes no space by deleting a pinned backup, so the operator has to know of that way.
    fn explain_failure(&self, why: &NoBackup) -> String {
        let catalog = self.repository.catalog();
        let pins = self.repository.pins().listed(&catalog);
        let is_full = matches!(why, NoBackup::NoRoom { .. } | NoBackup::DiskLimit { .. });
        if is_full && !pins.is_empty() {
            return format!(
                "{why}. `backup list` shows pinned backups, which only `backup delete` removes"
            );
        }
        why.to_string()
    }

    fn failure_event(&self, id: String, why: &NoBackup) -> NewEvent {
        warn!(id, %why, "the backup failed");
        self.context.metrics.note_failed_backup();
        NewEvent::of_service(What::BackupFailed { id }).because(Some(why.to_string()))
    }

    /// Notes how much was copied.
    pub(crate) fn note_progress(&self, copied: u64, length: u64, job: &Job) {
        job.progress();
        self.attempt.send_if_modified(|attempt| {
            if let Some(backup) = &mut attempt.backup {
                (backup.copied_bytes, backup.database_bytes) = (copied, length);
            }
            // Nobody waits for it.
            false
        });
    }

    /// Forgets a backup that is complete, or has failed.
    pub(crate) fn forget(&self, id: &str) {
        self.attempt.send_modify(|attempt| {
            attempt.backup.take_if(|it| it.id == id);
        });
    }

    /// Waits until nobody copies this backup any more. Returns what is left of it if it failed.
    pub(crate) async fn copy_ended(&self, id: &str) -> Option<Backup> {
        let runs = |it: &Backup| it.id == id && it.state == BackupState::Running;
        let mut attempt = self.attempt.subscribe();
        let ended = attempt.wait_for(|it| !it.backup.as_ref().is_some_and(runs));
        let ended = ended.await.ok()?;
        ended.backup.clone().filter(|it| it.id == id)
    }

    /// Reserves an ID and the right to copy.
    pub(crate) fn enter(&self, by: &str) -> Result<Backup, NoBackup> {
        let catalog = self.repository.catalog();
        let mut entered = Err(NoBackup::Crashed);
        self.attempt.send_modify(|attempt| {
            entered = attempt.enter(by, &catalog, self.context.clock.now().0)
        });
        entered
    }

    /// The same, as soon as no other backup is in progress.
    pub(crate) async fn enter_next(&self, by: &str) -> Result<Backup, NoBackup> {
        loop {
            match self.enter(by) {
                Err(NoBackup::Busy(id)) => {
                    info!(id, by, "waiting for the end of a backup");
                    self.copy_ended(&id).await;
                }
                entered => return entered,
            }
        }
    }

    /// Saves the current data before the restore of something.
    pub(crate) async fn take_safety_backup(
        &self,
        restored: &str,
        parent: &Job,
    ) -> Result<Manifest, NoBackup> {
        let by = format!("{} {restored}", BackupKind::SAFETY_PREFIX);
        let backup = parent.wait_for(self.enter_next(&by)).await?;
        Ok(self.take(&backup, BackupKind::Safety, parent).await?.0)
    }

    /// Cancels or forgets the attempt with this ID, and returns it. `None` if the backup is complete.
    pub(crate) async fn abort(&self, id: &str) -> Result<Option<Backup>, NoBackup> {
        if self.attempt().is_none_or(|attempt| attempt.id != id) {
            return Ok(None);
        }
        // The task of a backup that has just begun registers its job first.
        tokio::task::yield_now().await;
        self.context.jobs.cancel(&JobKind::Backup(id.to_owned()));
        let failed = timeout(CANCELED_WITHIN, self.copy_ended(id))
            .await
            .map_err(|_| NoBackup::Busy(id.to_owned()))?;
        self.forget(id);
        Ok(failed)
    }

    pub(crate) fn export(&self) -> Option<Backup> {
        let attempt = self.attempt.borrow();
        let backup = attempt.backup.as_ref().or(attempt.interrupted.as_ref())?;
        Some(Backup {
            copied_bytes: 0,
            ..backup.clone()
        })
    }

    /// Takes over the attempt of the previous scheduler, unless this one has started another.
    pub(crate) fn resume(&self, backup: Backup) {
        self.attempt.send_modify(|attempt| {
            let slot = if backup.state == BackupState::Running {
                &mut attempt.interrupted
            } else {
                &mut attempt.backup
            };
            slot.get_or_insert(backup);
        });
    }

    /// Reports the previous scheduler's attempt as failed, once the store is known to lack it.
    pub(crate) fn settle_interrupted(&self, catalog: &Catalog) {
        let mut interrupted = None;
        self.attempt.send_if_modified(|attempt| {
            interrupted = attempt
                .interrupted
                .take_if(|_| catalog.listing().has_backups_listed);
            false
        });
        if let Some(backup) = interrupted
            && catalog
                .get(&backup.id)
                .is_none_or(|entry| entry.manifest.is_placeholder())
        {
            let error = NoBackup::BrokenOff(
                "the scheduler restarted, or a standby took over".to_owned(),
            );
            self.context.events.add(
                vec![self.failure_event(backup.id.clone(), &error)],
                self.context.clock.now(),
            );
            self.resume(Backup {
                state: BackupState::Failed,
                error: Some(error.to_string()),
                ..backup
            });
        }
    }
}

impl Attempt {
    fn enter(
        &mut self,
        by: &str,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Result<Backup, NoBackup> {
        if let Some(last) = &self.backup
            && last.state == BackupState::Running
        {
            return Err(NoBackup::Busy(last.id.clone()));
        }
        // IDs have whole seconds. The clock may have been ahead for the last one.
        let mut begun_at_ms = if order::is_ahead(self.begun_at_ms, now_ms) {
            now_ms
        } else {
            now_ms.max(self.begun_at_ms + 1000)
        };
        while catalog.get(&store::id(begun_at_ms)).is_some() {
            begun_at_ms += 1000;
        }
        self.begun_at_ms = begun_at_ms;

        let backup = Backup {
            id: store::id(begun_at_ms),
            by: by.to_owned(),
            begun_at_ms,
            ..Backup::default()
        };
        Ok(self.backup.insert(backup).clone())
    }
}

#[cfg(test)]
pub(crate) mod tests;
