//! Starts the backups and verifications that the decision calls due, and keeps the listing current that it reads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_api::What;
use etcd_backup::catalog::Catalog;
use etcd_backup::timeline::Due;
use etcd_config::Schedule;
use tokio::time::timeout;
use tracing::warn;

use super::attempts::AttemptCounter;
use super::decision::{Requests, Take, TakeRequests};
use super::full::{BackupRequest, FullBackups};
use super::recorder::{Recorder, describe_due};
use super::repository::Repository;
use super::snapshots::Snapshots;
use super::verification::Verifier;
use crate::adapters::members::snapshots::{Donors, can_be_taken};
use crate::controllers::context::Context;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};

/// Each look at a store on the network is some requests.
const LOOK_EVERY: Duration = Duration::from_secs(600);
const LOOK_AT_DISK_EVERY: Duration = Duration::from_secs(50);
/// How often the store is opened, and listed if that is due.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

const DECISION_INTERVAL: Duration = Duration::from_secs(1);

/// `backup.schedule`, once the cluster has formed.
fn schedule_in_effect(repository: &Repository) -> Option<Schedule> {
    let is_formed = repository
        .context
        .published
        .borrow()
        .record
        .cluster
        .is_formed();
    repository.config().schedule.clone().filter(|_| is_formed)
}

pub(crate) fn next_scheduled_ms(
    repository: &Repository,
    catalog: &Catalog,
) -> Option<u64> {
    let schedule = schedule_in_effect(repository)?;
    catalog.next_scheduled_ms(|after_ms| schedule.next_after(after_ms))
}

pub(crate) struct BackupSchedule {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    snapshots: Arc<Snapshots>,
    verifier: Arc<Verifier>,
    full: Arc<FullBackups>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Until the retention after it has ended, so that runs do not pile up behind a slow store.
    is_scheduled_running: bool,
    scheduled_failures: AttemptCounter,
    continuous_attempts: AttemptCounter,
    /// The cluster that `continuous_attempts` counts for.
    cluster_id: String,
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
            context: Arc::clone(&repository.context),
            repository,
            recorder,
            snapshots,
            verifier,
            full,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts what is due, for as long as the scheduler runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut config = self.repository.watch_config();
        loop {
            self.context.fence.wait().await;
            let pause = self.start_due();
            if timeout(pause, config.changed()).await.is_ok() {
                self.state().scheduled_failures = AttemptCounter::default();
            }
        }
    }

    /// Returns the time until the next decision.
    fn start_due(self: &Arc<Self>) -> Duration {
        let decision = self.repository.decide(Requests {
            take: self.take_requests(),
            verify: self.verifier.requests(),
            ..Requests::default()
        });
        // A start fails if an operator's request was quicker. The next decision knows of that.
        match decision.take {
            Some(Take::Scheduled) => self.start_scheduled(),
            Some(Take::ForContinuous(due)) => self.start_for_continuous(due),
            None => {}
        }
        if let Some(manifest) = &decision.verify {
            let _ = self.verifier.verify(manifest);
        }
        if decision.is_continuous_settled {
            self.state().continuous_attempts = AttemptCounter::default();
        }
        decision
            .next_scheduled_in
            .unwrap_or(DECISION_INTERVAL)
            .min(DECISION_INTERVAL)
    }

    /// `None` while a backup is in progress, or a restore is about to replace the data and saves it by itself.
    fn take_requests(&self) -> Option<TakeRequests> {
        if self.full.is_running() || self.context.prepares_restore() {
            return None;
        }
        let has_source = can_be_taken(&self.context.published.borrow(), Donors::Healthy);
        let cluster_id = self.context.cluster_id();
        let mut state = self.state();
        if state.cluster_id != cluster_id {
            state.cluster_id = cluster_id;
            state.continuous_attempts = AttemptCounter::default();
        }
        Some(TakeRequests {
            schedule: schedule_in_effect(&self.repository)
                .filter(|_| !state.is_scheduled_running),
            scheduled_failures: state.scheduled_failures.attempts(),
            continuous: self.recorder.auth().filter(|_| has_source),
            continuous_attempts: state.continuous_attempts.attempts(),
        })
    }

    fn start_scheduled(self: &Arc<Self>) {
        let Ok(running) = self.full.submit(BackupRequest::regular("the schedule")) else {
            return;
        };
        self.state().is_scheduled_running = true;
        let schedule = Arc::clone(self);
        self.context.jobs.spawn(async move {
            let result = running.result().await;
            let mut state = schedule.state();
            state.is_scheduled_running = false;
            match result {
                Ok(_) => state.scheduled_failures = AttemptCounter::default(),
                Err(_) => state.scheduled_failures.add(),
            }
        });
    }

    fn start_for_continuous(&self, due: Due) {
        if self
            .full
            .submit(BackupRequest::regular("the continuous backup"))
            .is_ok()
        {
            let (code, reason) = describe_due(due);
            self.context.announce(
                What::BackupDue {
                    code: code.to_owned(),
                },
                reason,
            );
            self.state().continuous_attempts.add();
        }
    }

    /// Notices changed keys, an unmounted disk and lost files, for as long as the scheduler runs.
    pub(crate) async fn keep_listed(self: Arc<Self>) {
        let mut config = self.repository.watch_config();
        loop {
            self.context.fence.wait().await;
            if let Err(error) = self.refresh().await {
                warn!(%error, "cannot list the backups");
            }
            self.snapshots.expire_derived().await;
            let _ = timeout(REFRESH_INTERVAL, config.changed()).await;
        }
    }

    async fn refresh(&self) -> Result<(), NoBackup> {
        let (repository, jobs) = (&self.repository, &self.context.jobs);
        let interval = if repository.config().url.starts_with("file:") {
            LOOK_AT_DISK_EVERY
        } else {
            LOOK_EVERY
        };
        let age = repository.listing_age();
        let opens = async {
            let opened = jobs
                .run(JobKind::Listing, &Job::default(), |_| {
                    caught(repository.store())
                })
                .await;
            opened.flatten().is_ok()
        };
        if age.is_none_or(|age| age >= interval) || !opens.await {
            repository.look().await?;
            repository.forward_earlier_stores().await;
        }
        // The previous scheduler may not have got to its verification.
        if age.is_none()
            && let Some(newest) = repository.catalog().newest_backup()
        {
            self.verifier.add_new_backup(newest);
        }
        jobs.run(JobKind::Listing, &Job::default(), |_| {
            repository.know_segments()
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
        while self.state().is_scheduled_running {
            assert!(
                started.elapsed() < REFRESH_INTERVAL,
                "the backup does not end"
            );
            tokio::task::yield_now().await;
        }
        pause
    }
}
