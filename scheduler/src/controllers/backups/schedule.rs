//! Takes backups when they are due, and again when they have failed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_api::What;
use etcd_backoff::Backoff;
use etcd_backup::catalog::Catalog;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::full::FullBackups;
use super::recorder::Recorder;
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
/// While a store does not answer or no backup can be taken.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// Each full backup reads all data of a member.
const SCHEDULE_BACKOFF: Backoff = Backoff::from_secs(60, 3600);
const CONTINUOUS_BACKOFF: Backoff = Backoff::from_secs(10, 600);

const CONTINUOUS_TICK: Duration = Duration::from_secs(1);

pub(crate) fn next_scheduled_ms(
    repository: &Repository,
    catalog: &Catalog,
) -> Option<u64> {
    let is_formed = repository
        .context
        .published
        .borrow()
        .record
        .cluster
        .is_formed();
    let schedule = repository.config().schedule.clone().filter(|_| is_formed)?;
    catalog.next_scheduled_ms(|after_ms| schedule.next_after(after_ms))
}

/// What is known when the schedule looks at the clock.
#[derive(Clone, Copy, Debug)]
struct Moment {
    now_ms: u64,
    /// `None` without a schedule or a cluster, and until the store was read.
    due_ms: Option<u64>,
    /// How many scheduled backups have failed in a row.
    failures: u32,
    /// How long ago the last one ended.
    since_last: Option<Duration>,
    /// A restore is about to replace the data, and saves it by itself.
    prepares_restore: bool,
}

impl Moment {
    /// How long nothing has to be done. No time at all means that a backup is taken now.
    fn pause(self) -> Duration {
        let Some(due_ms) = self.due_ms.filter(|_| !self.prepares_restore) else {
            return TRY_AGAIN_AFTER;
        };
        let after_failures = SCHEDULE_BACKOFF.delay(self.failures);
        let since_last = self.since_last.unwrap_or(after_failures);
        let until_due = Duration::from_millis(due_ms.saturating_sub(self.now_ms));
        until_due
            .max(after_failures.saturating_sub(since_last))
            .min(TRY_AGAIN_AFTER)
    }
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
    /// How many scheduled backups have failed in a row.
    failures: u32,
    last_ended: Option<Instant>,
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

    /// Takes backups when they are due, for as long as the scheduler runs.
    pub(crate) async fn keep_schedule(&self) {
        let mut config = self.repository.watch_config();
        loop {
            self.context.fence.wait().await;
            let pause = Box::pin(caught(async { Ok(self.take_if_due().await) })).await;
            self.snapshots.expire_derived().await;
            if timeout(pause.unwrap_or(TRY_AGAIN_AFTER), config.changed())
                .await
                .is_ok()
            {
                self.state().failures = 0;
            }
        }
    }

    /// Takes the full backups that the recorder needs. Runs as long as the event loop.
    pub(crate) async fn keep_continuous(&self) {
        let (mut in_a_row, mut next_at, mut cluster_id) =
            (0, Instant::now(), self.context.cluster_id());
        while !self.context.results.is_closed() {
            sleep(CONTINUOUS_TICK).await;
            if cluster_id != self.context.cluster_id() {
                (in_a_row, next_at, cluster_id) =
                    (0, Instant::now(), self.context.cluster_id());
            }
            if Instant::now() < next_at {
                continue;
            }
            let Some((code, reason)) = self.recorder.full_backup_due() else {
                in_a_row = 0;
                continue;
            };
            let has_source =
                can_be_taken(&self.context.published.borrow(), Donors::Healthy);
            if has_source
                && !self.context.prepares_restore()
                && self
                    .full
                    .start("the continuous backup", Job::default())
                    .is_ok()
            {
                self.context.announce(
                    What::BackupDue {
                        code: code.to_owned(),
                    },
                    reason,
                );
                in_a_row += 1;
                next_at = Instant::now() + CONTINUOUS_BACKOFF.delay(in_a_row);
            }
        }
    }

    /// Notices changed keys, an unmounted disk and lost files.
    async fn refresh(&self) -> Result<(), NoBackup> {
        let repository = &self.repository;
        let interval = if repository.config().url.starts_with("file:") {
            LOOK_AT_DISK_EVERY
        } else {
            LOOK_EVERY
        };
        let age = repository.listing_age();
        let opens = async {
            self.context
                .jobs
                .run(JobKind::Listing, &Job::default(), |_| repository.store())
                .await
                .flatten()
                .is_ok()
        };
        if age.is_none_or(|age| age >= interval) || !opens.await {
            repository.look().await?;
            repository.forward_earlier_stores().await;
        }
        if age.is_none()
            && let Some(newest) = repository.catalog().newest_backup()
        {
            self.verifier.resume_verification(newest);
        }
        self.context
            .jobs
            .run(JobKind::Listing, &Job::default(), |_| {
                repository.know_segments()
            })
            .await?
    }

    fn moment(&self) -> Moment {
        let State {
            failures,
            last_ended,
        } = *self.state();
        Moment {
            now_ms: self.context.clock.now().0,
            due_ms: next_scheduled_ms(&self.repository, &self.repository.catalog()),
            failures,
            since_last: last_ended.map(|ended| ended.elapsed()),
            prepares_restore: self.context.prepares_restore(),
        }
    }

    /// How long nothing has to be done.
    pub(crate) async fn take_if_due(&self) -> Duration {
        if let Err(error) = self.refresh().await {
            warn!(%error, "cannot list the backups");
        }
        let pause = self.moment().pause();
        if !pause.is_zero() {
            return pause;
        }
        let Ok(begun) = self.full.enter("the schedule") else {
            return TRY_AGAIN_AFTER;
        };
        let has_failed = self
            .full
            .take_and_verify(&begun, &Job::default())
            .await
            .is_err();
        let mut state = self.state();
        state.failures = if has_failed { state.failures + 1 } else { 0 };
        state.last_ended = Some(Instant::now());
        drop(state);
        self.moment().pause()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_a_backup_is_taken() {
        const NOW: u64 = 1_000_000;
        #[track_caller]
        fn check(due: Option<u64>, failures: u32, since_last: Option<u64>, pause: u64) {
            let moment = Moment {
                now_ms: NOW * 1000,
                due_ms: due.map(|due| due * 1000),
                failures,
                since_last: since_last.map(Duration::from_secs),
                prepares_restore: false,
            };
            assert_eq!(moment.pause(), Duration::from_secs(pause));
            let restoring = Moment {
                prepares_restore: true,
                ..moment
            };
            assert_eq!(restoring.pause(), TRY_AGAIN_AFTER);
        }
        // Without a schedule, and before the store was read.
        check(None, 0, None, 60);
        check(Some(NOW), 0, None, 0);
        // It was missed.
        check(Some(NOW - 9999), 0, None, 0);
        check(Some(NOW + 5), 0, None, 5);
        check(Some(NOW + 9999), 0, Some(1), 60);
        // Again after a minute, after two, and at last each hour.
        check(Some(NOW - 1), 1, Some(10), 50);
        check(Some(NOW - 61), 1, Some(60), 0);
        check(Some(NOW - 61), 2, Some(61), 59);
        check(Some(NOW - 9999), 2, Some(120), 0);
        check(Some(NOW - 9999), 1000, Some(3590), 10);
        check(Some(NOW - 9999), 1000, Some(3600), 0);
    }
}
