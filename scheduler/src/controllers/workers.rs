//! Wires the workers for backups, prefix restores and key scans. The public methods only delegate.

mod history;
mod persisted;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use etcd_api::backups::{Backup, BackupList, BackupState};
use etcd_api::keys::{PartialRestore, PrefixOrder, PrefixPreview, Usage};
use etcd_backup::{BackupError, Manifest};
use etcd_config::{GivenOptions, Options};
use etcd_keys::{Database, Wanted};
use etcd_planner::Event;
use etcd_planner::record::{RestoreSource, SnapshotTaken, TargetId};
use futures_util::stream::BoxStream;
use mesos_v1::v1;
use tokio::sync::{mpsc, watch};

use crate::adapters::members::reading::Readers;
use crate::adapters::store::Store;
use crate::adapters::store::option_keys;
use crate::controllers::backups::full::{BackupRequest, FullBackups};
use crate::controllers::backups::monitor::Monitor;
use crate::controllers::backups::newest::NewestFinder;
use crate::controllers::backups::pins;
use crate::controllers::backups::recorder::{Progress, Recorder};
use crate::controllers::backups::repository::Repository;
use crate::controllers::backups::restoring::RestoreChecker;
use crate::controllers::backups::retention::Retention;
use crate::controllers::backups::schedule::BackupSchedule;
use crate::controllers::backups::snapshots::Snapshots;
use crate::controllers::backups::verification::Verifier;
use crate::controllers::jobs::{Job, JobKind};
use crate::controllers::keyspace::KeyReader;
use crate::controllers::keyspace::comparing::MemberComparison;
use crate::controllers::keyspace::usage::UsageMeter;
use crate::controllers::prefix_restore::PrefixRestore;
use crate::state::clock;
use crate::state::commands::Actor;
use crate::state::published::PublishedReceiver;
use crate::told::events::EventLog;
use crate::told::metrics::Metrics;

pub use etcd_api::backup_id::LATEST;

pub use super::backups::full::importing::Upload;
pub(crate) use super::backups::repository::Moved;
pub(crate) use super::backups::settings::read as read_store_settings;
pub(crate) use super::backups::stores::{probe_store, validate_store};
pub(crate) use super::context::Context;
pub use super::errors::{NoBackup, NoKeys};
pub use super::keyspace::usage::Measured;
pub use super::keyspace::{Doing, aside};

/// The workers of the service.
pub struct Backups {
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
    prefix_restore: Arc<PrefixRestore>,
    usage: Arc<UsageMeter>,
    /// Held while the options change.
    reconfiguring: tokio::sync::Mutex<()>,
    /// The target whose options are in effect.
    applied_target: watch::Sender<TargetId>,
    persisted: Option<persisted::Entries>,
}

impl Backups {
    /// Connects to nothing yet.
    pub fn new(
        options: &Options,
        published: PublishedReceiver,
        readers: Readers,
        results: mpsc::Sender<Event>,
        events: Arc<EventLog>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self::with_context(
            options,
            &GivenOptions::default(),
            Context::new(options, published, readers, results, events, metrics),
        )
    }

    fn with_context(options: &Options, given: &GivenOptions, context: Context) -> Self {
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
    pub(crate) async fn check_options(&self, options: &Options) -> Result<(), NoBackup> {
        let moves = options.backup.store != self.repository.config().options.store;
        if moves {
            self.full.preempt().await;
        }
        let running = self
            .full
            .attempt()
            .filter(|it| moves && it.state == BackupState::Running);
        running.map_or(Ok(()), |it| Err(NoBackup::Busy(it.id)))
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
}

impl Backups {
    /// Starts a backup in the background for an operator, even if a member failed during the last one.
    pub async fn begin(
        self: &Arc<Self>,
        by: &str,
        label: Option<String>,
    ) -> Result<Backup, NoBackup> {
        self.full.preempt().await;
        self.context.readers.client.breaker.reset();
        self.context.jobs.cancel_overdue();
        let request = BackupRequest {
            parent: self.context.operator_request(self.context.clock.now().0),
            label,
            ..BackupRequest::regular(by)
        };
        Ok(self.full.submit(request)?.backup)
    }

    /// Takes a backup before members get another etcd.
    pub async fn before_update(
        &self,
        target: TargetId,
    ) -> Result<SnapshotTaken, NoBackup> {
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

    /// Stores a snapshot as a backup, or a copy of `member/snap/db`. That has no checksum, so only
    /// its pages can be checked.
    pub async fn import(
        self: &Arc<Self>,
        upload: Upload,
        by: &str,
        is_plain_copy: bool,
    ) -> Result<Backup, NoBackup> {
        self.full.import(upload, by, is_plain_copy).await
    }

    /// Fetches a snapshot in the background, and stores it as a backup.
    pub fn fetch(self: &Arc<Self>, url: &str, by: &str) -> Result<Backup, NoBackup> {
        self.full.fetch(url, by)
    }

    /// All backups, as the store has them now.
    pub async fn list(self: &Arc<Self>) -> Result<BackupList, NoBackup> {
        Ok(self.monitor.overview().await?.list)
    }

    /// One backup. `latest` is the newest one that is complete.
    pub async fn show(self: &Arc<Self>, id: &str) -> Result<Backup, NoBackup> {
        self.monitor.show(id).await
    }

    /// The archive of a backup, from this byte on.
    pub async fn read(
        self: &Arc<Self>,
        id: &str,
        from: u64,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, BackupError>>), NoBackup>
    {
        self.snapshots.read(id, from, &Job::default()).await
    }

    /// The keys of a backup.
    pub async fn keys_of(
        self: &Arc<Self>,
        id: &str,
        wanted: &Wanted,
        doing: &Doing,
    ) -> Result<Database, NoKeys> {
        self.snapshots.keys_of(id, wanted, doing).await
    }

    /// Verifies a backup in the background.
    pub async fn begin_verification(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<Backup, NoBackup> {
        self.verifier.begin_verification(id).await
    }

    /// The backup whose snapshot an agent may get at this path.
    pub fn served_at(&self, path: &str) -> Option<String> {
        self.verifier.served_at(path)
    }

    /// Notes what Mesos tells of the task that verifies a backup.
    pub fn note_status(&self, status: &v1::TaskStatus) {
        self.verifier.note_status(status);
    }

    /// The task cannot be launched.
    pub fn not_launched(&self, why: String) {
        self.verifier.not_launched(why);
    }

    /// Checks a backup before it is restored. With `must_save` and not `without_saving`, the store also has
    /// to take writes. The flag in the result says whether the current data is in a backup, and is false:
    /// that data is saved after the members have stopped.
    pub async fn prepare_restore(
        self: &Arc<Self>,
        id: &str,
        must_save: bool,
        without_saving: bool,
    ) -> Result<(RestoreSource, bool), NoBackup> {
        let check = |job| {
            self.restore
                .prepare_restore(id, must_save, without_saving, job)
        };
        self.context
            .jobs
            .run(JobKind::RestoreCheck, &Job::default(), check)
            .await?
    }

    /// The id of the cluster. Empty before there is one.
    pub fn cluster_id(&self) -> String {
        self.context.cluster_id()
    }

    /// The newest partial restore.
    pub fn partial_restore(&self) -> Result<PartialRestore, NoKeys> {
        self.prefix_restore.partial_restore()
    }

    /// What `status` says of a partial restore that is under way, or has failed.
    pub fn partial_restore_warning(&self) -> Option<String> {
        self.prefix_restore.partial_restore_warning()
    }

    /// Takes up what the scheduler before has left.
    pub async fn resume_partial_restore(self: &Arc<Self>, store: &Arc<Store>) {
        self.prefix_restore.resume_partial_restore(store).await;
    }

    /// Stores a partial restore, and begins it. An order that comes again while it runs changes nothing.
    pub async fn begin_partial_restore(
        self: Arc<Self>,
        store: Arc<Store>,
        order: PrefixOrder,
        by: Actor,
    ) -> Result<PartialRestore, NoKeys> {
        self.prefix_restore
            .begin_partial_restore(store, order, by)
            .await
    }

    /// Stops the partial restore, or takes note of its failure.
    pub async fn stop_partial_restore(
        &self,
        store: &Arc<Store>,
        by: Actor,
    ) -> Result<PartialRestore, NoKeys> {
        self.prefix_restore.stop_partial_restore(store, by).await
    }

    /// What an order would do. Its revision 0 becomes the present one.
    pub async fn preview(
        self: &Arc<Self>,
        order: PrefixOrder,
        doing: &Doing,
    ) -> Result<PrefixPreview, NoKeys> {
        self.prefix_restore.preview(order, doing).await
    }

    /// What fills the database now, below a prefix.
    pub async fn usage(
        &self,
        prefix: &str,
        depth: u8,
        doing: &Doing,
    ) -> Result<Usage, NoKeys> {
        self.usage.usage(prefix, depth, doing).await
    }

    /// A measurement of the last minute. Begins one if there is none.
    pub async fn recent_usage(
        self: &Arc<Self>,
        prefix: &str,
    ) -> Result<Measured, String> {
        self.usage.recent_usage(prefix).await
    }

    /// Measures a database that is nearly full, for as long as the scheduler runs.
    pub async fn watch_usage(self: Arc<Self>) {
        self.usage.watch_usage().await;
    }

    /// What `status` says of a database that is nearly full.
    pub fn usage_warning(&self) -> Option<String> {
        self.usage.usage_warning()
    }

    /// Runs as long as the event loop.
    pub async fn compare_large_databases(self: Arc<Self>) {
        self.comparison.compare_large_databases().await;
    }

    /// Records all changes while `backup.continuous` is on. Runs as long as the event loop.
    pub async fn record_changes(self: Arc<Self>) {
        self.recorder.record_changes().await;
    }

    /// Deletes a backup. One that is under way ends.
    pub async fn delete(self: &Arc<Self>, id: &str) -> Result<Backup, NoBackup> {
        match self.full.abort(id).await? {
            Some(attempt) => Ok(attempt),
            None => self.retention.delete(id).await,
        }
    }

    /// When the newest backup was begun, as far as that is known.
    pub fn newest(&self) -> Option<u64> {
        Some(
            self.repository
                .catalog()
                .newest_intact_backup()?
                .begun_at_ms,
        )
    }

    /// Whether a test could restore the newest backup, if there was one.
    pub fn is_newest_verified(&self) -> Option<bool> {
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

    /// What operators should know.
    pub fn warnings(&self) -> Vec<String> {
        self.monitor
            .warnings()
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// Runs as long as the event loop. An archive is read only while the cluster has no quorum.
    pub async fn watch_newest(self: Arc<Self>) {
        NewestFinder::new(self.repository.clone(), self.recorder.clone())
            .watch_newest()
            .await;
    }
}
