//! Wires the workers for backups, prefix restores and key scans.

#[cfg(test)]
mod conveniences;
mod history;
mod persisted;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use etcd_api::backup_id::LATEST;
use etcd_api::backups::{Backup, BackupState};
use etcd_config::{GivenOptions, Options};
use etcd_planner::model::state::{SnapshotTaken, TargetId};
use tokio::sync::watch;

pub(crate) use super::backups::full::importing::Upload;
pub(crate) use super::backups::repository::MovedStore;
pub(crate) use super::backups::settings::read as read_store_settings;
pub(crate) use super::backups::stores::validate_store;
pub(crate) use super::context::Context;
pub(crate) use super::errors::{BackupError, KeyspaceError};
pub(crate) use super::keyspace::spawn_thread;
use crate::adapters::store::{Entry, Store, option_keys};
use crate::controllers::backups::full::{BackupRequest, FullBackups, RunningBackup};
use crate::controllers::backups::monitor::Monitor;
use crate::controllers::backups::pins;
use crate::controllers::backups::recorder::{Progress, Recorder};
use crate::controllers::backups::repository::Repository;
use crate::controllers::backups::restoring::RestoreChecker;
use crate::controllers::backups::retention::Retention;
use crate::controllers::backups::schedule::BackupSchedule;
use crate::controllers::backups::snapshots::Snapshots;
use crate::controllers::backups::verification::Verifier;
use crate::controllers::keyspace::KeyReader;
use crate::controllers::keyspace::comparing::MemberComparison;
use crate::controllers::keyspace::usage::UsageMeter;
use crate::controllers::prefix_restore::PrefixRestore;
use crate::state::clock;

/// The workers of the service.
pub(crate) struct Backups {
    pub(crate) context: Arc<Context>,
    pub(crate) keys: Arc<KeyReader>,
    pub(crate) repository: Arc<Repository>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) full: Arc<FullBackups>,
    pub(crate) schedule: Arc<BackupSchedule>,
    pub(crate) restore: RestoreChecker,
    pub(crate) monitor: Monitor,
    pub(crate) comparison: MemberComparison,
    pub(crate) prefix_restore: Arc<PrefixRestore>,
    pub(crate) usage: Arc<UsageMeter>,
    /// Held while the options change.
    reconfiguring: tokio::sync::Mutex<()>,
    /// The target whose options are in effect.
    applied_target: watch::Sender<TargetId>,
    persisted: Option<Entry<persisted::Persisted>>,
}

impl Backups {
    /// Connects to nothing yet.
    pub(crate) fn with_context(
        options: &Options,
        given: &GivenOptions,
        context: Context,
    ) -> Self {
        let target = context.published.borrow().target_id.clone();
        let context = Arc::new(context);
        let keys = Arc::new(KeyReader::new(context.clone()));
        let repository =
            Arc::new(Repository::new(context.clone(), &options.backup, given));
        let recorder = Arc::new(Recorder::new(repository.clone()));
        let snapshots = Arc::new(Snapshots::new(
            repository.clone(),
            recorder.clone(),
            keys.clone(),
        ));
        let verifier = Arc::new(Verifier::new(
            repository.clone(),
            recorder.clone(),
            keys.clone(),
            snapshots.clone(),
        ));
        let retention = Arc::new(Retention::new(repository.clone(), verifier.clone()));
        let full = Arc::new(FullBackups::new(
            repository.clone(),
            recorder.clone(),
            verifier.clone(),
            retention.clone(),
        ));
        let schedule = Arc::new(BackupSchedule::new(
            repository.clone(),
            recorder.clone(),
            snapshots.clone(),
            verifier.clone(),
            full.clone(),
        ));
        Backups {
            restore: RestoreChecker::new(
                repository.clone(),
                snapshots.clone(),
                full.clone(),
            ),
            monitor: Monitor::new(
                repository.clone(),
                recorder.clone(),
                snapshots.clone(),
                verifier.clone(),
                retention.clone(),
                full.clone(),
                schedule.clone(),
            ),
            comparison: MemberComparison::new(keys.clone()),
            prefix_restore: Arc::new(PrefixRestore::new(
                repository.clone(),
                keys.clone(),
                snapshots.clone(),
                full.clone(),
            )),
            usage: Arc::new(UsageMeter::new(keys.clone())),
            reconfiguring: tokio::sync::Mutex::default(),
            applied_target: watch::Sender::new(target),
            persisted: None,
            context,
            keys,
            repository,
            recorder,
            snapshots,
            verifier,
            retention,
            full,
            schedule,
        }
    }

    /// Refuses another store while a backup is being written to the current one.
    pub(crate) async fn check_options(
        &self,
        options: &Options,
    ) -> Result<(), BackupError> {
        let moves = options.backup.store != self.repository.config().options.store;
        if moves {
            self.full.preempt().await;
        }
        let running = self
            .full
            .attempt()
            .filter(|it| moves && it.state == BackupState::Running);
        running.map_or(Ok(()), |it| Err(BackupError::Busy(it.id)))
    }

    pub(crate) async fn reconfigure(&self, options: &Options, given: &GivenOptions) {
        let _alone = self.reconfiguring.lock().await;
        let old = self.repository.config();
        if old.is_from(&options.backup, given) {
            return;
        }
        if old.options.store != options.backup.store {
            tokio::join!(
                self.recorder.flush_before_leaving(),
                self.repository.forward_to(&options.backup)
            );
        }
        if self.repository.reconfigure(&options.backup, given) {
            self.recorder.reset(Progress::default());
            self.verifier.set_comparison(None);
        }
        self.context.jobs.cancel_overdue();
    }

    /// Applies each new target, also one whose request was interrupted after the event loop had taken it.
    pub(crate) async fn follow_options(self: Arc<Self>, store: Arc<Store>) {
        let mut published = self.context.published.clone();
        // A target may have come while this task was being restarted.
        published.mark_changed();
        while published.changed().await.is_ok() {
            self.repository.record_timeline();
            let id = published.borrow().target_id.clone();
            let (store, key) = (Arc::clone(&store), id.clone());
            if id != *self.applied_target.borrow()
                && let Ok(Ok(Some(target))) =
                    tokio::task::spawn_blocking(move || store.target(&key)).await
                && let Ok(options) = option_keys::read(&target.options)
            {
                self.reconfigure(&options, &target.given_options()).await;
                self.applied_target.send_replace(id);
            }
        }
    }

    /// Starts a backup in the background for an operator, even if a member failed during the last one.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        by: &str,
        label: Option<String>,
    ) -> Result<RunningBackup, BackupError> {
        self.full.preempt().await;
        self.context.members.breaker.reset();
        self.context.jobs.cancel_overdue();
        let request = BackupRequest {
            parent: self.context.operator_request(self.context.clock.now().0),
            label,
            ..BackupRequest::regular(by)
        };
        self.full.submit(request)
    }

    /// Takes a backup before members get another etcd.
    pub(crate) async fn before_update(
        &self,
        target: TargetId,
    ) -> Result<SnapshotTaken, BackupError> {
        let request = BackupRequest {
            verify: false,
            ..BackupRequest::regular("an update of etcd")
        };
        self.full.preempt().await;
        let stored = self.full.submit(request)?.result().await?;
        self.repository
            .pin(pins::before_upgrade(&stored.manifest, &target.0));
        self.context.persist().await;
        Ok(SnapshotTaken {
            target,
            path: stored.location,
            revision: stored.manifest.revision,
            bytes: stored.manifest.archive_bytes,
            at: clock::monotonic(),
        })
    }

    /// When the newest backup was begun, as far as that is known.
    pub(crate) fn newest(&self) -> Option<u64> {
        Some(
            self.repository
                .catalog()
                .newest_intact_backup()?
                .begun_at_ms,
        )
    }

    /// Whether a test could restore the newest backup, if there was one.
    pub(crate) fn is_newest_verified(&self) -> Option<bool> {
        Some(
            self.repository
                .catalog()
                .newest_backup()?
                .verified
                .as_ref()?
                .error
                .is_none(),
        )
    }

    /// Deletes a backup, or cancels it if it is still running.
    pub(crate) async fn delete(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<Backup, BackupError> {
        match self.full.abort(id).await? {
            Some(attempt) => Ok(attempt),
            None => self.retention.delete(id).await,
        }
    }
}
