//! Jobs are finite units of background work, such as one backup or one listing of the store.
//!
//! Each job gets a [`Job`] handle, through which it reports progress. A job that makes no progress
//! is reported as overdue at its deadline, and is abandoned some time later. A job is abandoned by
//! dropping its future, which works even if its I/O never completes. Blocking calls must therefore
//! run on other threads.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::Initiator;
use crate::error::BackupError;
use parking_lot::Mutex;

/// A job is abandoned once it has made no progress for this multiple of its deadline.
const ABANDON_DEADLINE_MULTIPLIER: u32 = 6;
/// How long an interrupted backup gets to abort its multipart upload, whose parts would otherwise
/// stay in the store.
const CLEANUP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The kind of work that a job does. Its `Display` text is written to follow the words "no
/// progress:".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobKind {
    Backup(String),
    Verification(String),
    RestoreCheck,
    PrefixRestore,
    Listing,
    Retention,
    /// Writing and removing pin files.
    Pins,
    /// Copying the backups from the sandbox of an earlier scheduler.
    Fetch,
    SegmentUpload,
    /// Filling a gap in the continuous backup from a full backup.
    Backfill,
    /// Listing the recovery points, or reading the Raft position of one.
    NewestBackup,
    /// Copying the scheduler's CAs and options to the backup store.
    StateCopy,
    /// Comparing the members' data by hashing their snapshots.
    Comparison,
}

/// A job that has made no progress for longer than its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverdueJob {
    pub kind: JobKind,
    /// The time without progress after which the job counts as overdue.
    pub deadline: Duration,
    /// The time without progress after which the job is abandoned.
    pub limit: Duration,
}

impl JobKind {
    fn deadline(&self) -> Duration {
        match self {
            // These jobs process a whole database on an agent or another thread, and report no
            // progress until they finish.
            JobKind::Verification(_) | JobKind::Backfill => Duration::from_secs(900),
            // On a slow network, one part of an archive can take several minutes.
            _ => Duration::from_secs(300),
        }
    }

    fn abandon_timeout(&self) -> Duration {
        self.deadline() * ABANDON_DEADLINE_MULTIPLIER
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
            JobKind::Fetch => "fetching the backups of an earlier sandbox",
            JobKind::Pins => "writing the pins of backups",
            JobKind::SegmentUpload => "storing the continuous backup",
            JobKind::Backfill => "closing a gap of the continuous backup",
            JobKind::NewestBackup => "reading the newest backup",
            JobKind::StateCopy => "copying the CAs and options",
            JobKind::Comparison => "comparing the members' data",
        })
    }
}

/// The handle of a job. Clones refer to the same job, and may be sent to other tasks and threads.
///
/// Jobs form a tree. The root records the initiator, and has no deadline. The default value is a
/// root for the scheduler's own work.
#[derive(Clone, Debug)]
pub struct Job(Arc<JobState>);

#[derive(Debug)]
struct JobState {
    /// `None` for a root job.
    kind: Option<JobKind>,
    parent: Option<Job>,
    initiator: Initiator,
    activity: Mutex<Activity>,
    cancellation: CancellationToken,
    /// A description of the current step for operators. All jobs of a tree share it.
    step: Arc<Mutex<String>>,
}

#[derive(Debug)]
struct Activity {
    last_progress_at: Instant,
    /// How many calls of [`Job::wait_for`] are in progress, in this job and its descendants.
    waits: usize,
}

impl Default for Job {
    fn default() -> Self {
        Job::root(Initiator::Service)
    }
}

impl Job {
    /// Creates a root job, to be the parent of the jobs that `initiator` requests.
    pub(crate) fn root(initiator: Initiator) -> Self {
        Job::new(None, None, initiator, Arc::default())
    }

    /// Creates a root job with a different initiator, which shares this job's description of the
    /// current step.
    pub(crate) fn on_behalf_of(&self, initiator: Initiator) -> Self {
        Job::new(None, None, initiator, Arc::clone(&self.0.step))
    }

    fn new(
        kind: Option<JobKind>,
        parent: Option<Job>,
        initiator: Initiator,
        step: Arc<Mutex<String>>,
    ) -> Self {
        Job(Arc::new(JobState {
            step,
            kind,
            parent,
            initiator,
            activity: Mutex::new(Activity {
                last_progress_at: Instant::now(),
                waits: 0,
            }),
            cancellation: CancellationToken::new(),
        }))
    }

    /// Returns the initiator of this job's root.
    pub(crate) fn initiator(&self) -> Initiator {
        self.0.initiator
    }

    /// Returns the description of the current step for operators.
    pub fn step(&self) -> String {
        self.0.step.lock().clone()
    }

    pub(crate) fn set_step(&self, text: impl Into<String>) {
        *self.0.step.lock() = text.into();
    }

    /// Reports progress, which restarts the deadline of this job and of its ancestors, since they
    /// may be waiting for it.
    pub(crate) fn report_progress(&self) {
        self.record_activity(|_| {});
    }

    fn record_activity(&self, change: impl Fn(&mut Activity)) {
        for job in std::iter::successors(Some(self), |job| job.0.parent.as_ref()) {
            let mut activity = job.0.activity.lock();
            activity.last_progress_at = Instant::now();
            change(&mut activity);
        }
    }

    /// Awaits `future` with this job's deadline suspended. Use this to wait for something that has its
    /// own time limit, such as another job.
    pub(crate) async fn wait_for<F: Future>(&self, future: F) -> F::Output {
        struct WaitGuard<'a>(&'a Job);

        impl Drop for WaitGuard<'_> {
            fn drop(&mut self) {
                self.0.record_activity(|activity| activity.waits -= 1);
            }
        }

        self.record_activity(|activity| activity.waits += 1);
        let _wait = WaitGuard(self);
        future.await
    }

    /// Runs `work` of the job, and stops it with an error as soon as the job is cancelled or
    /// abandoned, so that the caller can clean up.
    pub(crate) async fn interruptible<T>(
        &self,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        tokio::select! {
            biased;
            error = self.interruption() => Err(error),
            result = work => result,
        }
    }

    /// Fails if the job has been cancelled. Call this after a part of the job that must not be
    /// interrupted.
    pub(crate) fn check_cancelled(&self) -> Result<(), BackupError> {
        if self.0.cancellation.is_cancelled() {
            return Err(BackupError::Canceled);
        }
        Ok(())
    }

    fn idle_time(&self) -> Duration {
        let activity = self.0.activity.lock();
        if activity.waits > 0 {
            return Duration::ZERO;
        }
        activity.last_progress_at.elapsed()
    }

    /// Waits until the job is cancelled or abandoned, and returns the corresponding error. Never
    /// returns for a root job.
    async fn interruption(&self) -> BackupError {
        let Some(kind) = &self.0.kind else {
            return std::future::pending().await;
        };
        let limit = kind.abandon_timeout();
        while self.idle_time() < limit {
            let remaining = limit.saturating_sub(self.idle_time());
            if timeout(remaining, self.0.cancellation.cancelled())
                .await
                .is_ok()
            {
                return BackupError::Canceled;
            }
        }
        BackupError::Interrupted(format!(
            "{kind} made no progress for {} min",
            limit.as_secs() / 60
        ))
    }
}

/// A job's entry in [`Jobs`]. The entry is dropped with the job's future, whereas child jobs and
/// threads may keep the [`Job`] handle for longer.
#[derive(Debug)]
struct RunningJob {
    kind: JobKind,
    handle: Job,
}

impl RunningJob {
    fn is_overdue(&self) -> bool {
        self.handle.idle_time() >= self.kind.deadline()
    }
}

/// A job that is registered, and can be cancelled, but whose work has not started yet.
#[derive(Debug)]
pub(crate) struct RegisteredJob(Arc<RunningJob>);

impl RegisteredJob {
    /// Runs `work` as this job. Fails if the job is cancelled or abandoned.
    pub(crate) fn run<W, F>(
        self,
        work: W,
    ) -> impl Future<Output = Result<F::Output, BackupError>> + use<W, F>
    where
        W: FnOnce(Job) -> F,
        F: Future,
    {
        let RegisteredJob(job) = self;
        let work = Box::pin(work(job.handle.clone()));
        async move {
            let interrupted = async {
                let error = job.handle.interruption().await;
                if matches!(job.kind, JobKind::Backup(_)) {
                    sleep(CLEANUP_GRACE_PERIOD).await;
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
}

/// The registry of running jobs. It also owns the spawned tasks whose work outlives the caller.
#[derive(Default)]
pub(crate) struct Jobs {
    running: Mutex<Vec<Weak<RunningJob>>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Jobs {
    /// Runs `work` as a child job of `parent`. Fails if the job is cancelled or abandoned, which
    /// does not end the job's own children.
    pub(crate) fn run<W, F>(
        &self,
        kind: JobKind,
        parent: &Job,
        work: W,
    ) -> impl Future<Output = Result<F::Output, BackupError>> + use<W, F>
    where
        W: FnOnce(Job) -> F,
        F: Future,
    {
        self.register(kind, parent).run(work)
    }

    /// Registers a child job of `parent` whose work starts later. The job can be cancelled
    /// immediately.
    pub(crate) fn register(&self, kind: JobKind, parent: &Job) -> RegisteredJob {
        let handle = Job::new(
            Some(kind.clone()),
            Some(parent.clone()),
            parent.initiator(),
            Arc::clone(&parent.0.step),
        );
        let job = Arc::new(RunningJob { kind, handle });
        let mut running = self.running.lock();
        running.retain(|job| job.strong_count() > 0);
        running.push(Arc::downgrade(&job));
        RegisteredJob(job)
    }

    /// Spawns work that must run to completion even if the caller stops waiting. The receiver fails
    /// if the work panics.
    pub(crate) fn spawn<F>(&self, work: F) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let _ = sender.send(work.await);
        });
        receiver
    }

    fn running(&self) -> Vec<Arc<RunningJob>> {
        self.running
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    pub(crate) fn cancel(&self, kind: &JobKind) {
        self.cancel_if(|job| job.kind == *kind);
    }

    /// Cancels all overdue jobs except those of restores, which only the restore's own commands may
    /// stop.
    pub(crate) fn cancel_overdue(&self) {
        self.cancel_if(|job| {
            job.is_overdue()
                && ![JobKind::RestoreCheck, JobKind::PrefixRestore].contains(&job.kind)
        });
    }

    fn cancel_if(&self, predicate: impl Fn(&RunningJob) -> bool) {
        for job in self.running().iter().filter(|job| predicate(job)) {
            job.handle.0.cancellation.cancel();
        }
    }

    pub(crate) fn overdue(&self) -> Vec<OverdueJob> {
        let overdue = self.running().into_iter().filter(|job| job.is_overdue());
        overdue
            .map(|job| OverdueJob {
                kind: job.kind.clone(),
                deadline: job.kind.deadline(),
                limit: job.kind.abandon_timeout(),
            })
            .collect()
    }
}

#[cfg(test)]
impl Jobs {
    /// Whether every running job is inside [`Job::wait_for`], so that a test can advance the clock
    /// by hours.
    pub(crate) fn are_idle(&self) -> bool {
        self.running()
            .iter()
            .all(|job| job.handle.0.activity.lock().waits > 0)
    }

    /// Aborts all spawned tasks, to simulate the exit of the process.
    pub(crate) fn abort_all(&self) {
        self.tasks.lock().abort_all();
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_parent_is_overdue_only_when_its_child_in_another_task_has_stalled() {
        let jobs = Arc::new(Jobs::default());
        let root = Job::default();
        let owner = Arc::clone(&jobs);
        let parent = jobs.run(JobKind::PrefixRestore, &root, move |parent| {
            owner.spawn(owner.run(JobKind::Retention, &parent, |child| async move {
                for _ in 0..10 {
                    sleep(4 * MINUTE).await;
                    child.report_progress();
                }
                child.wait_for(sleep(40 * MINUTE)).await;
                pending::<()>().await;
            }))
        });
        let _parent = jobs.spawn(parent);
        for _ in 0..84 {
            sleep(MINUTE).await;
            assert_eq!(jobs.overdue().len(), 0);
        }
        sleep(2 * MINUTE).await;
        assert_eq!(jobs.overdue().len(), 2);
    }
}
