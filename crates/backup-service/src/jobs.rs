//! Jobs: background work that has an end, such as one backup or one listing.
//!
//! Each job gets a [`Job`] handle, through which it reports progress. A job without progress is overdue at its deadline,
//! and is abandoned some time later. It ends by being dropped, so that works even if its I/O never returns. Blocking
//! calls therefore belong on other threads.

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

/// A job is abandoned after so many deadlines without progress.
const ABANDONED_AFTER_DEADLINES: u32 = 6;
/// For a backup to abort its upload, whose parts the store would otherwise keep.
const CLEAN_UP_WITHIN: Duration = Duration::from_secs(10);

/// What a job does. Its text continues "no progress:".
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the text of each kind describes it")]
pub enum JobKind {
    Backup(String),
    Verification(String),
    RestoreCheck,
    PrefixRestore,
    Listing,
    Retention,
    Pins,
    Fetch,
    SegmentUpload,
    Backfill,
    NewestBackup,
    StateCopy,
    Comparison,
}

/// A job that has made no progress since its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverdueJob {
    /// What the job does.
    pub kind: JobKind,
    /// It has made no progress for at least this long.
    pub deadline: Duration,
    /// It is abandoned after this time without progress.
    pub limit: Duration,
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

/// The handle of a job. Clones refer to the same job, and may go to other tasks and threads.
///
/// Jobs form a tree. Its root records the initiator, and has no deadline. The default is a root for the
/// scheduler's own work.
#[derive(Clone, Debug)]
pub struct Job(Arc<JobState>);

#[derive(Debug)]
struct JobState {
    /// `None` for a root.
    kind: Option<JobKind>,
    parent: Option<Job>,
    initiator: Initiator,
    activity: Mutex<Activity>,
    cancellation: CancellationToken,
    /// What the work is doing, in words for operators. A whole tree of jobs shares it.
    step: Arc<Mutex<String>>,
}

#[derive(Debug)]
struct Activity {
    progress_at: Instant,
    /// How many calls of [`Job::wait_for`] are in progress, in this job and its descendants.
    waits: usize,
}

impl Default for Job {
    fn default() -> Self {
        Job::root(Initiator::Service)
    }
}

impl Job {
    /// The parent of the jobs that `initiator` asks for.
    pub(crate) fn root(initiator: Initiator) -> Self {
        Job::new(None, None, initiator, Arc::default())
    }

    /// Another root, whose steps are shown as those of this job.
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
                progress_at: Instant::now(),
                waits: 0,
            }),
            cancellation: CancellationToken::new(),
        }))
    }

    /// Who has asked for the root of this job.
    pub(crate) fn initiator(&self) -> Initiator {
        self.0.initiator
    }

    /// What the work is doing now, in words for operators.
    pub fn step(&self) -> String {
        self.0.step.lock().clone()
    }

    pub(crate) fn set_step(&self, text: impl Into<String>) {
        *self.0.step.lock() = text.into();
    }

    /// Restarts the deadline of this job and of its ancestors, which may be waiting for it.
    pub(crate) fn progress(&self) {
        self.record_activity(|_| {});
    }

    fn record_activity(&self, change: impl Fn(&mut Activity)) {
        for job in std::iter::successors(Some(self), |job| job.0.parent.as_ref()) {
            let mut activity = job.0.activity.lock();
            activity.progress_at = Instant::now();
            change(&mut activity);
        }
    }

    /// Suspends the deadline while the job waits for something that has a time limit of its own, such as another job.
    pub(crate) async fn wait_for<F: Future>(&self, end: F) -> F::Output {
        struct Wait<'a>(&'a Job);

        impl Drop for Wait<'_> {
            fn drop(&mut self) {
                self.0.record_activity(|activity| activity.waits -= 1);
            }
        }

        self.record_activity(|activity| activity.waits += 1);
        let _wait = Wait(self);
        end.await
    }

    /// Ends a part of the job as soon as the job is cancelled or abandoned, so that the rest can clean up.
    pub(crate) async fn interruptible<T>(
        &self,
        part: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        tokio::select! {
            biased;
            error = self.interruption() => Err(error),
            result = part => result,
        }
    }

    /// For the end of a part that must not be interrupted.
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
        activity.progress_at.elapsed()
    }

    /// Returns when the job is cancelled or abandoned.
    async fn interruption(&self) -> BackupError {
        let Some(kind) = &self.0.kind else {
            return std::future::pending().await;
        };
        let limit = kind.limit();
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

/// A job's entry in [`Jobs`]. It ends with the job's future, whereas children and threads may keep the handle.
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

/// A job that has yet to get its work.
#[derive(Debug)]
pub(crate) struct RegisteredJob(Arc<RunningJob>);

impl RegisteredJob {
    /// Fails if the job is cancelled or abandoned.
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
}

/// All running jobs, and the tasks of those that outlive their callers.
#[derive(Default)]
pub(crate) struct Jobs {
    running: Mutex<Vec<Weak<RunningJob>>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Jobs {
    /// Runs `work` as a child of `parent`. Fails if the job is cancelled or abandoned. That does not end its children.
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

    /// Adds a child of `parent` whose work begins later. It can be cancelled from now on.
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

    /// Runs work that has to reach its end even if its caller does not wait. The receiver fails if the work panics.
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

    /// Restores end only by their own commands.
    pub(crate) fn cancel_overdue(&self) {
        self.cancel_if(|job| {
            job.is_overdue()
                && ![JobKind::RestoreCheck, JobKind::PrefixRestore].contains(&job.kind)
        });
    }

    fn cancel_if(&self, is_meant: impl Fn(&RunningJob) -> bool) {
        for job in self.running().iter().filter(|job| is_meant(job)) {
            job.handle.0.cancellation.cancel();
        }
    }

    pub(crate) fn overdue(&self) -> Vec<OverdueJob> {
        let overdue = self.running().into_iter().filter(|job| job.is_overdue());
        overdue
            .map(|job| OverdueJob {
                kind: job.kind.clone(),
                deadline: job.kind.deadline(),
                limit: job.kind.limit(),
            })
            .collect()
    }
}

#[cfg(test)]
impl Jobs {
    /// Whether each running job only waits, so that a test can let hours pass.
    pub(crate) fn are_idle(&self) -> bool {
        self.running()
            .iter()
            .all(|job| job.handle.0.activity.lock().waits > 0)
    }

    /// As the end of the process does.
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
                    child.progress();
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
