//! Deadlines and cancellation for all background jobs.
//!
//! A job without [`progress`] is overdue at its deadline, and is abandoned some time later. It ends by being dropped, so
//! that works even if its I/O never returns. Blocking calls therefore belong on other threads.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use etcd_conditions::{Code, Condition, Remedy};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::errors::NoBackup;

/// A job is abandoned after so many deadlines without progress.
const ABANDONED_AFTER_DEADLINES: u32 = 6;
/// For a backup to abort its upload, whose parts the store would otherwise keep.
const CLEAN_UP_WITHIN: Duration = Duration::from_secs(10);

tokio::task_local! {
    /// The jobs that this task works for, the innermost last.
    static CURRENT: Vec<Arc<Job>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobKind {
    Backup(String),
    Verification(String),
    RestoreCheck,
    PrefixRestore,
    Listing,
    Retention,
    SegmentUpload,
    Backfill,
    NewestBackup,
    StateCopy,
    Comparison,
    Usage,
}

impl JobKind {
    fn deadline(&self) -> Duration {
        match self {
            // An agent or another thread goes through a whole database, and reports only its result.
            JobKind::Verification(_) | JobKind::Backfill => Duration::from_secs(900),
            // A slow line takes some minutes for one part of an archive.
            _ => Duration::from_secs(300),
        }
    }

    fn limit(&self) -> Duration {
        self.deadline() * ABANDONED_AFTER_DEADLINES
    }

    fn how_to_cancel(&self) -> String {
        match self {
            JobKind::Backup(id) => format!("run `backup delete {id}`"),
            JobKind::RestoreCheck => "run `plan stop restore`".to_owned(),
            JobKind::PrefixRestore => "run `partial-restore stop`".to_owned(),
            _ => "run `backup create`, or change a backup option".to_owned(),
        }
    }
}

impl fmt::Display for JobKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            JobKind::Backup(id) => return write!(formatter, "taking backup {id}"),
            JobKind::Verification(id) => {
                return write!(formatter, "verifying backup {id}");
            }
            JobKind::RestoreCheck => "checking the backup to restore",
            JobKind::PrefixRestore => "restoring a prefix",
            JobKind::Listing => "listing the backups",
            JobKind::Retention => "deleting expired backups",
            JobKind::SegmentUpload => "storing the continuous backup",
            JobKind::Backfill => "closing a gap of the continuous backup",
            JobKind::NewestBackup => "reading the newest backup",
            JobKind::StateCopy => "copying the CAs and options",
            JobKind::Comparison => "comparing the members' data",
            JobKind::Usage => "measuring the database",
        })
    }
}

struct Job {
    kind: JobKind,
    progress_at: Mutex<Instant>,
    cancellation: CancellationToken,
}

impl Job {
    fn progress_at(&self) -> Instant {
        *lock(&self.progress_at)
    }

    fn is_overdue(&self) -> bool {
        self.progress_at().elapsed() >= self.kind.deadline()
    }

    /// Returns when the job is cancelled or abandoned.
    async fn interruption(&self) -> NoBackup {
        let limit = self.kind.limit();
        while self.progress_at().elapsed() < limit {
            if timeout_at(self.progress_at() + limit, self.cancellation.cancelled())
                .await
                .is_ok()
            {
                return NoBackup::Canceled;
            }
        }
        NoBackup::BrokenOff(format!(
            "{} made no progress for {} min",
            self.kind,
            limit.as_secs() / 60
        ))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
pub(crate) struct Jobs(Mutex<Vec<Weak<Job>>>);

impl Jobs {
    /// Fails if the job is cancelled or abandoned.
    pub(crate) fn run<F: Future>(
        &self,
        kind: JobKind,
        work: F,
    ) -> impl Future<Output = Result<F::Output, NoBackup>> + use<F> {
        let job = Arc::new(Job {
            kind,
            progress_at: Mutex::new(Instant::now()),
            cancellation: CancellationToken::new(),
        });
        let mut all = lock(&self.0);
        all.retain(|job| job.strong_count() > 0);
        all.push(Arc::downgrade(&job));
        let mut jobs = CURRENT.try_with(Vec::clone).unwrap_or_default();
        jobs.push(Arc::clone(&job));
        let work = CURRENT.scope(jobs, Box::pin(work));
        async move {
            let interrupted = async {
                let error = job.interruption().await;
                if matches!(job.kind, JobKind::Backup(_)) {
                    sleep(CLEAN_UP_WITHIN).await;
                }
                error
            };
            tokio::select! {
                biased;
                output = work => Ok(output),
                error = interrupted => Err(error),
            }
        }
    }

    fn running(&self) -> Vec<Arc<Job>> {
        lock(&self.0).iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn cancel(&self, kind: &JobKind) {
        self.cancel_if(|job| job.kind == *kind);
    }

    /// Restores end only by their own commands.
    pub(crate) fn cancel_overdue(&self) {
        self.cancel_if(|job| {
            job.is_overdue()
                && ![JobKind::RestoreCheck, JobKind::PrefixRestore].contains(&job.kind)
        });
    }

    fn cancel_if(&self, is_meant: impl Fn(&Job) -> bool) {
        for job in self.running().iter().filter(|job| is_meant(job)) {
            job.cancellation.cancel();
        }
    }

    pub(crate) fn overdue(&self) -> impl Iterator<Item = Condition> {
        self.running().into_iter().filter(|job| job.is_overdue()).map(|job| {
            let kind = &job.kind;
            let cause = format!("no progress for over {} s: {kind}", kind.deadline().as_secs());
            let remedy = format!(
                "Check the backup store and the scheduler's disk. The job is abandoned after {} min. To cancel it now, {}",
                kind.limit().as_secs() / 60,
                kind.how_to_cancel()
            );
            Condition::of_service(Code::Overdue, cause).with([Remedy::manual(remedy)])
        })
    }
}

/// Restarts the deadlines of the jobs that this task works for.
pub(crate) fn progress() {
    // The same code also serves requests, which are no jobs.
    let _ = CURRENT.try_with(|jobs| {
        for job in jobs {
            *lock(&job.progress_at) = Instant::now();
        }
    });
}

/// Waits for another job, which has a deadline of its own.
pub(crate) async fn behind_another<F: Future>(end: F) -> F::Output {
    let mut end = std::pin::pin!(end);
    loop {
        progress();
        if let Ok(output) = timeout(Duration::from_secs(60), &mut end).await {
            return output;
        }
    }
}

/// Ends a part of a job as soon as that is interrupted, so that the rest can clean up.
pub(crate) async fn interruptible<T>(
    part: impl Future<Output = Result<T, NoBackup>>,
) -> Result<T, NoBackup> {
    let Ok(Some(job)) = CURRENT.try_with(|jobs| jobs.last().cloned()) else {
        return part.await;
    };
    tokio::select! {
        result = part => result,
        error = job.interruption() => Err(error),
    }
}
