//! The public interface of the backup service. This file constructs the workers and handles the
//! life cycle. The commands are in `service/`, and each delegates to one worker.

mod backups;
mod keys;
mod restores;

use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::BackupState;
use etcd_backup::catalog::Warning;
use etcd_config::{BackupOptions, GivenOptions};
use etcd_launch::EtcdVersion;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::config::Config;
use crate::environment::Environment;
use crate::error::BackupError;
use crate::facts::BackupFacts;
use crate::full::FullBackups;
use crate::host::{Host, HostSettings};
use crate::keyspace::{KeyReader, UsageMeter};
use crate::overview::Overview;
use crate::prefix_restore::PrefixRestore;
use crate::recorder::Recorder;
use crate::repository::Repository;
use crate::restore_check::RestoreChecker;
use crate::retention::Retention;
use crate::schedule::BackupSchedule;
use crate::snapshots::Snapshots;
use crate::state::PersistedState;
use crate::verification::Verifier;

const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The backup service of one cluster.
pub struct BackupService {
    pub(crate) env: Arc<Environment>,
    pub(crate) keys: Arc<KeyReader>,
    pub(crate) usage: Arc<UsageMeter>,
    pub(crate) repository: Arc<Repository>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) full: Arc<FullBackups>,
    pub(crate) schedule: Arc<BackupSchedule>,
    pub(crate) overview: Overview,
    pub(crate) restore: RestoreChecker,
    pub(crate) prefix_restore: Arc<PrefixRestore>,
    /// Serializes changes of the backup options.
    reconfigure_lock: tokio::sync::Mutex<()>,
}

/// A background task of the backup service that never finishes. The host runs each of these tasks,
/// and restarts a task if it panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundTask {
    /// Records each new cluster in the timeline history, and periodically persists the service's
    /// state.
    State,
    /// Keeps the listing of the store current.
    Listing,
    /// Writes and removes the pin files, which exempt backups from retention.
    Pins,
    /// Copies the backups from the sandboxes of earlier schedulers into the current store.
    Fetch,
    /// Starts the backups and verifications that are due.
    Schedule,
    /// Records the continuous backup.
    Recorder,
    /// Fills the gaps of the continuous backup from full backups.
    Backfill,
    /// Announces the etcd users of a cluster that was restored from a snapshot which the scheduler
    /// has not read.
    RestoredUsers,
}

impl BackgroundTask {
    /// All tasks, each with the name under which it is shown to operators.
    pub const ALL: [(&'static str, Self); 8] = [
        ("backup-state", Self::State),
        ("backup-listing", Self::Listing),
        ("backup-pins", Self::Pins),
        ("backup-fetch", Self::Fetch),
        ("backup-schedule", Self::Schedule),
        ("continuous-backup", Self::Recorder),
        ("backfill", Self::Backfill),
        ("restored-users", Self::RestoredUsers),
    ];
}

impl BackupService {
    /// Creates the service from the `saved` state of the previous scheduler. The service opens no
    /// connection until its tasks run or it receives a command.
    pub fn new(
        settings: HostSettings,
        options: &BackupOptions,
        given: &GivenOptions,
        saved: PersistedState,
        cluster: Arc<dyn Cluster>,
        host: Arc<dyn Host>,
    ) -> Arc<Self> {
        let config = Config::new(options, given, &settings.state_dir);
        let env = Arc::new(Environment::new(settings, config, saved, cluster, host));
        let keys = Arc::new(KeyReader::new(env.clone()));
        let repository = Arc::new(Repository::new(env.clone()));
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
        let retention = Arc::new(Retention::new(repository.clone()));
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
        Arc::new(BackupService {
            overview: Overview {
                repository: repository.clone(),
                snapshots: snapshots.clone(),
                verifier: verifier.clone(),
                full: full.clone(),
                schedule: schedule.clone(),
            },
            restore: RestoreChecker::new(
                repository.clone(),
                snapshots.clone(),
                full.clone(),
            ),
            prefix_restore: Arc::new(PrefixRestore::new(
                repository.clone(),
                keys.clone(),
                snapshots.clone(),
                full.clone(),
            )),
            usage: Arc::new(UsageMeter::new(keys.clone())),
            reconfigure_lock: tokio::sync::Mutex::default(),
            env,
            keys,
            repository,
            recorder,
            snapshots,
            verifier,
            retention,
            full,
            schedule,
        })
    }

    /// Runs one background task. Never returns.
    pub async fn run(self: Arc<Self>, task: BackgroundTask) {
        let (repository, recorder, schedule) = (
            self.repository.clone(),
            self.recorder.clone(),
            self.schedule.clone(),
        );
        match task {
            BackgroundTask::State => {
                tokio::join!(self.record_new_timelines(), self.persist_periodically());
            }
            BackgroundTask::Listing => Box::pin(schedule.keep_listed()).await,
            BackgroundTask::Pins => Box::pin(repository.maintain_pin_files()).await,
            BackgroundTask::Fetch => Box::pin(repository.fetch_sandboxes()).await,
            BackgroundTask::Schedule => schedule.run().await,
            BackgroundTask::Recorder => Box::pin(recorder.record_changes()).await,
            BackgroundTask::Backfill => Box::pin(recorder.backfill_gaps()).await,
            BackgroundTask::RestoredUsers => {
                self.restore.users.announce_users_after_restores().await
            }
        }
    }

    async fn record_new_timelines(&self) {
        loop {
            let view = self.env.view();
            self.repository.record_timeline();
            self.env.cluster.changed(&view).await;
        }
    }

    async fn persist_periodically(&self) {
        loop {
            sleep(SAVE_INTERVAL).await;
            self.env.persist().await;
        }
    }

    /// Returns the service's whole current status.
    pub fn facts(&self) -> BackupFacts {
        let (catalog, config) = (self.repository.catalog(), self.env.config());
        self.full.report_interrupted_backup(&catalog);
        let sandbox_warning = self.repository.sandbox_warning(&catalog);
        let (recorder, recording_for) =
            (self.recorder.status(), self.recorder.enabled_duration());
        let (timetable, prefix_restore) = (
            self.schedule.timetable(),
            self.prefix_restore.partial_restore().ok(),
        );
        let is_migration_running = self.restore.users.is_migration_running();
        let is_fetching = self.repository.is_fetching();

        let state = self.env.state();
        let mut worker_warnings = Vec::new();
        if config.options.continuous
            && let Some((_, comparison)) = &state.verification.comparison
        {
            worker_warnings
                .extend(comparison.error.clone().map(Warning::ContinuousNotVerified));
        }
        worker_warnings.extend(state.retention.warning.clone());
        worker_warnings.extend(state.expected_backups.warning());
        worker_warnings.extend(sandbox_warning);
        BackupFacts {
            catalog,
            attempt: state.attempt.backup.clone(),
            being_verified: state.verification.being_verified.clone(),
            recorder,
            prefix_restore,
            overdue_jobs: self.env.jobs.overdue(),
            moved_store: state.moved_store.clone(),
            credentials_error: state.credentials.error.clone(),
            comparison_error: state.comparison_error.clone(),
            is_fetching,
            is_migration_running,
            is_migration_incomplete: state.restore.is_migration_incomplete,
            config,
            cluster: self.env.view(),
            timetable,
            verification_failure: state.verification_failure.clone(),
            continuous_enabled_duration: recording_for,
            auth: state.recorder.auth,
            worker_warnings,
        }
    }

    /// Returns a receiver that is notified when a job changes the result of [`Self::facts`].
    /// Changes that result only from the passing of time send no notification.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.env.subscribe()
    }

    /// Refuses a change of `backup.store` while a backup is being written to the current store.
    pub async fn validate_options(
        &self,
        options: &BackupOptions,
    ) -> Result<(), BackupError> {
        if options.store == self.env.config().options.store {
            return Ok(());
        }
        self.full.preempt().await;
        match self.full.attempt() {
            Some(backup) if backup.state == BackupState::Running => {
                Err(BackupError::Busy(backup.id))
            }
            _ => Ok(()),
        }
    }

    /// Returns a sentence that names the backups and recovery points which these options and this
    /// etcd version would make unrestorable, or `None` if there are none.
    pub async fn change_cost(
        &self,
        options: &BackupOptions,
        given: &GivenOptions,
        version: Option<EtcdVersion>,
    ) -> Option<String> {
        self.repository.change_cost(options, given, version).await
    }

    /// Applies new backup options. If the store changes, the former store first receives the
    /// buffered changes of the continuous backup, and a forwarding note that points to the new
    /// store.
    pub async fn reconfigure(&self, options: &BackupOptions, given: &GivenOptions) {
        let _guard = self.reconfigure_lock.lock().await;
        let old = self.env.config();
        if old.matches_options(options, given) {
            return;
        }
        if old.options.store != options.store {
            tokio::join!(
                self.recorder.final_flush(),
                self.repository.write_forwarding_note_for(options)
            );
        }
        self.repository.reconfigure(options, given);
        self.env.jobs.cancel_overdue();
    }

    /// Reads `backup.credentials` again if it is a file, so that unusable credentials are reported
    /// before the next backup is due.
    pub async fn reload_credentials(&self) {
        self.repository.reload_credentials().await;
    }

    /// Waits until the continuous backup has stored every acknowledged write, but at most for
    /// `max_wait`.
    pub async fn flush_changes(&self, max_wait: Duration) {
        self.recorder.flush_changes(max_wait).await;
    }

    /// Persists the service's state for the next scheduler, and waits until the write has finished
    /// or timed out.
    pub async fn persist(&self) {
        self.env.persist().await;
    }

    /// Stores the buffered changes of the continuous backup and persists the state. Call this
    /// before the process exits.
    pub async fn shut_down(&self) {
        self.recorder.final_flush().await;
        self.env.persist().await;
    }
}
