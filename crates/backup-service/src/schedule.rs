//! Starts the backups and verifications that the decision calls due, and keeps the listing current that it reads.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_backup::catalog::{Catalog, Trigger};
use etcd_backup::timeline::FullBackupReason;
use tokio::time::timeout;
use tracing::warn;

use crate::attempt_counter::AttemptCounter;
use crate::decision::{BackupReason, Requests, TakeRequests};
use crate::full::{BackupRequest, FullBackups};
use crate::recorder::{Recorder, describe_full_backup_reason};
use crate::repository::Repository;

use crate::config::Config;
use crate::environment::Environment;
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::snapshots::Snapshots;
use crate::state::ScheduleState;
use crate::verification::Verifier;
use parking_lot::MappedMutexGuard;

/// Each look at a store on the network is some requests.
const LOOK_EVERY: Duration = Duration::from_secs(600);
const LOOK_AT_DISK_EVERY: Duration = Duration::from_secs(50);
/// How often the store is opened, and listed if that is due.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

const DECISION_INTERVAL: Duration = Duration::from_secs(1);

/// How long the default schedule waits for a plan, which may stop the member that gives the snapshot. A plan can wait for
/// an operator, and the warning of a late backup comes after ten minutes.
const PLAN_PATIENCE_MS: u64 = 5 * 60 * 1000;

/// The revision of an etcd without writes.
const EMPTY_REVISION: i64 = 1;

pub(crate) struct BackupSchedule {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    snapshots: Arc<Snapshots>,
    verifier: Arc<Verifier>,
    full: Arc<FullBackups>,
    started_at_ms: u64,
}

/// What the time of the next scheduled backup follows from, besides the catalog.
pub(crate) struct Timetable {
    config: Arc<Config>,
    /// Whether the cluster has formed, and the store has all backups.
    is_active: bool,
    started_at_ms: u64,
    skipped_at_ms: Option<u64>,
}

impl Timetable {
    /// When `backup.schedule` wants its next backup.
    pub(crate) fn next_ms(&self, catalog: &Catalog) -> Option<u64> {
        let schedule = self.config.schedule.as_ref().filter(|_| self.is_active)?;
        let due_ms =
            catalog.next_scheduled_ms(|after_ms| schedule.next_after(after_ms))?;
        if self.config.schedule_trigger() != Trigger::DefaultSchedule {
            return Some(due_ms);
        }
        // It is not late for the time before this scheduler, whose release may have had no such default.
        let after_skip = self
            .skipped_at_ms
            .and_then(|at_ms| schedule.next_after(at_ms));
        Some(due_ms.max(after_skip.unwrap_or(self.started_at_ms)))
    }
}

impl BackupSchedule {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        snapshots: Arc<Snapshots>,
        verifier: Arc<Verifier>,
        full: Arc<FullBackups>,
    ) -> Self {
        BackupSchedule {
            env: Arc::clone(&repository.env),
            started_at_ms: repository.env.now_ms(),
            repository,
            recorder,
            snapshots,
            verifier,
            full,
        }
    }

    fn state(&self) -> MappedMutexGuard<'_, ScheduleState> {
        self.env.lock_state_part(|state| &mut state.schedule)
    }

    pub(crate) fn timetable(&self) -> Timetable {
        let view = self.env.view();
        let is_active =
            view.is_formed && !view.is_stopped && !self.repository.is_fetching();
        Timetable {
            config: self.repository.config(),
            is_active,
            started_at_ms: self.started_at_ms,
            skipped_at_ms: self.state().skipped_at_ms,
        }
    }

    /// When to start the next scheduled backup. One that nobody has asked for does not start where it would fail.
    fn next_start_ms(&self, has_source: bool) -> Option<u64> {
        let catalog = self.repository.catalog();
        if has_source && self.repository.needs_backup_after_sandbox(&catalog) {
            return Some(catalog.now_ms());
        }
        let due_ms = self.timetable().next_ms(&catalog)?;
        if self.repository.config().schedule_trigger() != Trigger::DefaultSchedule {
            return Some(due_ms);
        }
        let has_plan = self.env.view().has_running_plan;
        let delay_ms = if has_plan { PLAN_PATIENCE_MS } else { 0 };
        has_source.then_some(due_ms + delay_ms)
    }

    /// Starts what is due, for as long as the scheduler runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut config = self.repository.watch_config();
        loop {
            self.env.wait_for_lock().await;
            let pause = self.start_due();
            if timeout(pause, config.changed()).await.is_ok() {
                self.state().scheduled_failures = AttemptCounter::default();
            }
        }
    }

    /// Returns the time until the next decision.
    fn start_due(self: &Arc<Self>) -> Duration {
        let decision = self.repository.decide(Requests {
            new_backup: self.take_requests(),
            verify: self.verifier.requests(),
            ..Requests::default()
        });
        // A start fails if an operator's request was quicker. The next decision knows of that.
        match decision.take {
            Some(BackupReason::Scheduled) => self.start_scheduled(),
            Some(BackupReason::ForContinuous(due)) => self.start_for_continuous(due),
            None => {}
        }
        if let Some(manifest) = &decision.backup_to_verify {
            let _ = self.verifier.start_automatic_verification(manifest);
        }
        self.full.retention.run_after_verification();
        if decision.is_continuous_settled {
            self.state().continuous_attempts = AttemptCounter::default();
        }
        decision
            .next_scheduled_in
            .unwrap_or(DECISION_INTERVAL)
            .min(DECISION_INTERVAL)
    }

    /// `None` while a backup is in progress, the cluster is stopped, or a restore is about to replace the data and saves it by itself.
    fn take_requests(&self) -> Option<TakeRequests> {
        let view = self.env.view();
        if self.full.is_running() || view.is_preparing_restore() || view.is_stopped {
            return None;
        }
        let has_source = self.env.view().members.snapshot_obstacle.is_none();
        let continuous = self.recorder.auth().filter(|_| has_source);
        let scheduled_at_ms = self.next_start_ms(has_source);
        let cluster_id = self.env.cluster_id();
        let mut state = self.state();
        if state.cluster_id != cluster_id {
            state.cluster_id = cluster_id;
            state.continuous_attempts = AttemptCounter::default();
            state.skipped_at_ms = None;
        }
        Some(TakeRequests {
            scheduled_at_ms: scheduled_at_ms
                .filter(|_| !state.is_scheduled_backup_running),
            scheduled_failures: state.scheduled_failures.attempts(),
            continuous_auth: continuous,
            continuous_attempts: state.continuous_attempts.attempts(),
        })
    }

    fn start_scheduled(self: &Arc<Self>) {
        self.state().is_scheduled_backup_running = true;
        let schedule = Arc::clone(self);
        self.env.jobs.spawn(async move {
            let result = catch_panic(schedule.take_scheduled()).await;
            let mut state = schedule.state();
            state.is_scheduled_backup_running = false;
            match result {
                Ok(()) => state.scheduled_failures = AttemptCounter::default(),
                // An operator's request was quicker. The next decision knows of that.
                Err(BackupError::Busy(_)) => {}
                Err(_) => state.scheduled_failures.add(),
            }
        });
    }

    async fn take_scheduled(&self) -> Result<(), BackupError> {
        if self
            .repository
            .needs_backup_after_sandbox(&self.repository.catalog())
        {
            let request = BackupRequest {
                trigger: Trigger::DefaultSchedule,
                ..BackupRequest::regular(
                    "the scheduler, as earlier backups are not fetched",
                )
            };
            self.full.submit(request)?.result().await?;
            self.repository.forget_backup_after_sandbox();
            return Ok(());
        }
        let trigger = self.repository.config().schedule_trigger();
        if trigger == Trigger::DefaultSchedule
            && self.env.current_revision().await == Some(EMPTY_REVISION)
        {
            self.state().skipped_at_ms = Some(self.env.now_ms());
            return Ok(());
        }
        let request = BackupRequest {
            trigger,
            ..BackupRequest::regular("the schedule")
        };
        self.full.submit(request)?.result().await.map(drop)
    }

    fn start_for_continuous(&self, due: FullBackupReason) {
        let request = BackupRequest {
            trigger: Trigger::Schedule,
            ..BackupRequest::regular("the continuous backup")
        };
        if self.full.submit(request).is_ok() {
            let (code, reason) = describe_full_backup_reason(due);
            self.env.announce(
                What::BackupDue {
                    code: code.to_owned(),
                },
                Some(reason.to_owned()),
            );
            self.state().continuous_attempts.add();
        }
    }

    /// Notices changed keys, an unmounted disk and lost files, for as long as the scheduler runs.
    pub(crate) async fn keep_listed(self: Arc<Self>) {
        let mut config = self.repository.watch_config();
        loop {
            self.env.wait_for_lock().await;
            if let Err(error) = self.refresh().await {
                warn!(%error, "cannot list the backups");
            }
            self.snapshots.expire_snapshot_cache().await;
            let _ = timeout(REFRESH_INTERVAL, config.changed()).await;
        }
    }

    async fn refresh(&self) -> Result<(), BackupError> {
        let (repository, jobs) = (&self.repository, &self.env.jobs);
        let interval = if repository.config().url.starts_with("file:") {
            LOOK_AT_DISK_EVERY
        } else {
            LOOK_EVERY
        };
        let age = repository.listing_age();
        let opens = async {
            let opened = jobs
                .run(JobKind::Listing, &Job::default(), |_| {
                    catch_panic(repository.store())
                })
                .await;
            opened.flatten().is_ok()
        };
        if age.is_none_or(|age| age >= interval) || !opens.await {
            repository.list().await?;
            repository.write_missing_forwarding_notes().await;
        }
        // The previous scheduler may not have got to its verification.
        if age.is_none() {
            repository.wait_for_fetch().await;
            if let Some(newest) = repository.catalog().newest_backup() {
                self.verifier.add_new_backup(newest);
            }
        }
        jobs.run(JobKind::Listing, &Job::default(), |_| {
            repository.list_segments_if_stale()
        })
        .await?
    }
}

#[cfg(test)]
impl BackupSchedule {
    /// One round of both loops. Returns when a scheduled backup has ended, with the time until the next decision.
    pub(crate) async fn take_if_due(self: &Arc<Self>) -> Duration {
        let _ = self.refresh().await;
        let pause = self.start_due();
        let started = std::time::Instant::now();
        while self.state().is_scheduled_backup_running {
            assert!(
                started.elapsed() < REFRESH_INTERVAL,
                "the backup does not end"
            );
            tokio::task::yield_now().await;
        }
        pause
    }
}
