//! The backup that is under way: how it begins, how far it is, and how it ended.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_api::backups::{Backup, BackupState};
use etcd_backup::{Manifest, order};
use etcd_planner::Timestamp;
use etcd_planner::record::{SnapshotTaken, TargetId};
use tracing::{info, warn};

use super::{Backups, Found, NoBackup, caught, taking};
use crate::state::clock;
use crate::told::events::NewEvent;

/// A slow line takes some minutes for one part of an archive.
const STILL_FOR: Duration = Duration::from_secs(1800);

/// The backup that is under way, or the last one if it failed.
#[derive(Default)]
pub(super) struct Attempt {
    backup: Option<Backup>,
    /// Whether an operator does not want it any more.
    is_canceled: bool,
}

impl Backups {
    /// The backup that is under way, or the last one if it failed.
    pub(super) fn attempt(&self) -> Option<Backup> {
        self.attempt.borrow().backup.clone()
    }

    /// Starts a backup in the background for an operator, even if a member failed during the last one.
    ///
    /// # Errors
    ///
    /// If another one is under way.
    pub fn begin(self: &Arc<Self>, by: &str) -> Result<Backup, NoBackup> {
        self.readers.breaker.reset();
        self.start(by)
    }

    pub(super) fn start(self: &Arc<Self>, by: &str) -> Result<Backup, NoBackup> {
        let begun = self.enter(by)?;
        let (this, backup) = (Arc::clone(self), begun.clone());
        tokio::spawn(async move { this.take_and_verify(&backup).await });
        Ok(begun)
    }

    /// Takes a backup before members get another etcd.
    ///
    /// # Errors
    ///
    /// Why there is none.
    pub async fn before_update(
        &self,
        target: TargetId,
    ) -> Result<SnapshotTaken, NoBackup> {
        let begun = self.enter("an update of etcd")?;
        let (manifest, path) = self.take_and_tidy(&begun).await?;
        Ok(SnapshotTaken {
            target,
            path,
            revision: manifest.revision,
            bytes: manifest.archive_bytes,
            at: Timestamp(manifest.ended_at_ms),
        })
    }

    /// Notes that a backup is under way.
    pub(super) fn enter(&self, by: &str) -> Result<Backup, NoBackup> {
        // Nobody else enters as long as the state is locked.
        let mut state = self.state();
        if let Some(last) = self.attempt()
            && last.state == BackupState::Running
        {
            return Err(NoBackup::Busy(last.id));
        }
        let begun = state.next(by);
        self.attempt.send_replace(Attempt {
            backup: Some(begun.clone()),
            is_canceled: false,
        });
        Ok(begun)
    }

    /// Takes a backup that was entered, and begins to verify it.
    pub(super) async fn take_and_verify(
        self: &Arc<Self>,
        backup: &Backup,
    ) -> Result<(), NoBackup> {
        let (manifest, _) = self.take_and_tidy(backup).await?;
        if self.config().verifies
            && let Err(why) = self.verify(&manifest)
        {
            info!(id = manifest.id, %why, "the backup is not verified");
        }
        Ok(())
    }

    /// Takes a backup that was entered, and deletes those that are not needed any more.
    pub(super) async fn take_and_tidy(
        &self,
        backup: &Backup,
    ) -> Result<(Manifest, String), NoBackup> {
        let taken = self.take(backup).await?;
        self.delete_old(self.config().keep).await;
        Ok(taken)
    }

    /// Takes a backup that was entered.
    pub(super) async fn take(
        &self,
        backup: &Backup,
    ) -> Result<(Manifest, String), NoBackup> {
        let mut path = String::new();
        let taken = Box::pin(async {
            let store = self.store().await?;
            let manifest = taking::take(self, &store, backup).await?;
            path = store.location(&manifest);
            Ok(manifest)
        });
        let manifest = self.follow_copy(backup, taken).await?;
        Ok((manifest, path))
    }

    /// Copies data to the store as a backup that was entered, and tells how that ended.
    pub(super) async fn follow_copy(
        &self,
        backup: &Backup,
        copy: impl Future<Output = Result<Manifest, NoBackup>>,
    ) -> Result<Manifest, NoBackup> {
        self.persist().await;
        let copied = caught(async { self.fence.run(copy).await? }).await;
        let id = backup.id.clone();
        let event = match &copied {
            Ok(manifest) => {
                let (revision, bytes) = (manifest.revision, manifest.archive_bytes);
                info!(id, revision, bytes, "the backup is complete");
                self.stores()
                    .note(&self.config().url, Found::Backups, clock::now().0);
                let mut state = self.state();
                state.unknown = None;
                state.known.push(manifest.clone());
                order::sort(&mut state.known, clock::now().0);
                self.forget(&backup.id);
                NewEvent::of_service(What::BackupComplete { id })
            }
            Err(why) => {
                self.attempt.send_modify(|attempt| {
                    if let Some(backup) = &mut attempt.backup {
                        backup.state = BackupState::Failed;
                        backup.error = Some(why.to_string());
                    }
                });
                self.failure_event(id, why)
            }
        };
        self.events.add(vec![event], clock::now());
        self.tell_troubles();
        self.persist().await;
        copied
    }

    fn failure_event(&self, id: String, why: &NoBackup) -> NewEvent {
        warn!(id, %why, "the backup failed");
        self.metrics.note_failed_backup();
        NewEvent::of_service(What::BackupFailed { id }).because(Some(why.to_string()))
    }

    /// Reports a backup that the previous scheduler did not finish.
    pub(super) fn report_interrupted(&self, mut backup: Backup) {
        let error = NoBackup::BrokenOff(
            "the scheduler restarted, or a standby took over".to_owned(),
        );
        let event = self.failure_event(backup.id.clone(), &error);
        self.events.add(vec![event], clock::now());
        backup.state = BackupState::Failed;
        backup.error = Some(error.to_string());
        self.inherit_attempt(backup);
    }

    /// Shows the failed backup of the previous scheduler, unless this one has started another.
    pub(super) fn inherit_attempt(&self, failed: Backup) {
        self.attempt.send_modify(|attempt| {
            attempt.backup.get_or_insert(failed);
        });
    }

    /// Notes how much was copied.
    pub(super) fn note_progress(&self, copied: u64, length: u64) {
        self.attempt.send_if_modified(|attempt| {
            if let Some(backup) = &mut attempt.backup {
                (backup.copied_bytes, backup.database_bytes) = (copied, length);
            }
            // Nobody waits for it.
            false
        });
    }

    /// Ends a part of a copy that stands still, or that nobody wants any more.
    pub(super) async fn in_time<T>(
        &self,
        part: impl Future<Output = Result<T, NoBackup>>,
    ) -> Result<T, NoBackup> {
        let mut attempt = self.attempt.subscribe();
        let canceled = async {
            // Never fails: the sender is ours.
            let _ = attempt.wait_for(|it| it.is_canceled).await;
        };
        let copied = || self.attempt().map(|it| it.copied_bytes);
        let stands_still = async {
            let mut before = None;
            while copied() != before {
                before = copied();
                tokio::time::sleep(STILL_FOR).await;
            }
        };
        let why = || format!("nothing was copied within {STILL_FOR:?}");
        tokio::select! {
            done = part => done,
            () = canceled => Err(NoBackup::Canceled),
            () = stands_still => Err(NoBackup::BrokenOff(why())),
        }
    }

    /// Ends a backup that is under way. Returns whether it was.
    pub(super) fn cancel(&self, id: &str) -> bool {
        self.attempt.send_if_modified(|attempt| {
            let is_meant = attempt.backup.as_ref().is_some_and(|it| it.id == id);
            attempt.is_canceled |= is_meant;
            is_meant
        })
    }

    /// Forgets a backup that is complete, or has failed.
    pub(super) fn forget(&self, id: &str) {
        self.attempt.send_modify(|attempt| {
            attempt.backup.take_if(|it| it.id == id);
        });
    }

    /// Waits until nobody copies this backup any more. Returns what is left of it if it failed.
    pub(super) async fn copy_ended(&self, id: &str) -> Option<Backup> {
        let runs = |it: &Backup| it.id == id && it.state == BackupState::Running;
        let mut attempt = self.attempt.subscribe();
        let ended = attempt.wait_for(|it| !it.backup.as_ref().is_some_and(runs));
        let ended = ended.await.ok()?;
        ended.backup.clone().filter(|it| it.id == id)
    }
}
