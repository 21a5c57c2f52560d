//! Owns the scheduler's long-lived tasks, so that none ends unnoticed.
//!
//! The event loop, the Mesos session, the lock and the HTTP server are *essential* tasks. A
//! scheduler cannot work without them, so their failure ends the process, and a new process or a
//! standby takes over. Any other task is restarted with backoff, and `status` reports a fault in
//! the meantime: a bug in the backups must not stop the repair of a member.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use etcd_backoff::Backoff;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::StartError;
use crate::controllers::findings::CrashedTasks;
use crate::cycle::failpoint;

const RESTART_BACKOFF: Backoff = Backoff::from_secs(1, 60);
/// How long a restarted task must run before its fault is cleared. Without this delay, monitoring
/// would miss a task that crashes soon after each start.
const FAULT_CLEAR_DELAY: Duration = Duration::from_secs(30);
/// How long a task must run before its backoff is reset to the shortest delay.
const BACKOFF_RESET_DELAY: Duration = Duration::from_secs(600);
/// How long to wait before a task that has returned counts as failed. Many tasks return when the
/// event loop ends, which is just before the shutdown begins.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// How an essential task has failed.
enum Failure {
    Error(StartError),
    Panic(Box<dyn Any + Send>),
}

/// Runs the scheduler's long-lived tasks. Dropping the supervisor aborts all of them.
pub(crate) struct Supervisor {
    tasks: Mutex<JoinSet<()>>,
    faults: watch::Sender<CrashedTasks>,
    shutdown: CancellationToken,
    failure_sender: mpsc::UnboundedSender<Failure>,
    failures: tokio::sync::Mutex<mpsc::UnboundedReceiver<Failure>>,
}

impl Default for Supervisor {
    fn default() -> Self {
        Supervisor::new(watch::Sender::default())
    }
}

impl Supervisor {
    pub(crate) fn new(faults: watch::Sender<CrashedTasks>) -> Self {
        let (failure_sender, failures) = mpsc::unbounded_channel();
        Supervisor {
            tasks: Mutex::default(),
            faults,
            shutdown: CancellationToken::new(),
            failure_sender,
            failures: tokio::sync::Mutex::new(failures),
        }
    }

    /// Runs `start` with a clone of `input`, and again whenever it panics or returns.
    ///
    /// State that has to outlast a restart belongs into `input`, since the task loses its local variables.
    pub(crate) fn spawn<T, F>(
        &self,
        name: &'static str,
        input: &T,
        start: impl Fn(T) -> F + Send + 'static,
    ) where
        T: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let input = input.clone();
        let restarts = RestartLoop {
            name,
            faults: self.faults.clone(),
            shutdown: self.shutdown.clone(),
        };
        self.add(restarts.run(move || start(input.clone())));
    }

    /// Runs a task whose error or panic ends the process. It may return `Ok` only because the scheduler stops.
    pub(super) fn spawn_essential(
        &self,
        name: &'static str,
        task: impl Future<Output = Result<(), StartError>> + Send + 'static,
    ) {
        let failures = self.failure_sender.clone();
        let task = AssertUnwindSafe(run_essential(name, task)).catch_unwind();
        self.add(async move {
            let failure = match task.await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => Failure::Error(error),
                Err(panic) => Failure::Panic(panic),
            };
            error!(
                task = name,
                "an essential task has failed, so the scheduler exits"
            );
            let _ = failures.send(failure);
        });
    }

    fn add(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().spawn(task);
    }

    /// Returns the error of the first essential task that fails, or continues its panic.
    pub(super) async fn essential_failure(&self) -> StartError {
        match self.failures.lock().await.recv().await {
            Some(Failure::Error(error)) => error,
            Some(Failure::Panic(panic)) => resume_unwind(panic),
            None => unreachable!("the supervisor has a sender"),
        }
    }

    /// Returns the channel with the names of the tasks that have crashed recently, which `status`
    /// reports.
    pub(crate) fn faults(&self) -> watch::Sender<CrashedTasks> {
        self.faults.clone()
    }

    /// Stops restarting tasks. Running tasks continue, because the shutdown needs some of them.
    pub(super) fn begin_shutdown(&self) {
        self.shutdown.cancel();
    }
}

/// Runs an essential task inline instead of spawning it, so that the caller gets its result or its
/// panic.
pub(super) fn run_essential<F: Future>(
    name: &'static str,
    task: F,
) -> impl Future<Output = F::Output> {
    failpoint::panic_on_request(name, Box::pin(task))
}

/// The restart loop of one non-essential task.
struct RestartLoop {
    name: &'static str,
    faults: watch::Sender<CrashedTasks>,
    shutdown: CancellationToken,
}

impl RestartLoop {
    async fn run<F: Future<Output = ()>>(self, start: impl Fn() -> F) {
        let mut failures = 0;
        loop {
            let started_at = Instant::now();
            let task = failpoint::panic_on_request(self.name, Box::pin(start()));
            let mut task = Box::pin(AssertUnwindSafe(task).catch_unwind());
            let outcome = match timeout(FAULT_CLEAR_DELAY, &mut task).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    self.faults
                        .send_if_modified(|faults| faults.remove(self.name));
                    (&mut task).await
                }
            };
            drop(task);
            if outcome.is_ok() {
                sleep(SHUTDOWN_GRACE_PERIOD).await;
            }
            if self.shutdown.is_cancelled() {
                return;
            }
            if started_at.elapsed() >= BACKOFF_RESET_DELAY {
                failures = 0;
            }
            failures += 1;
            self.report_failure(failures);
            sleep(RESTART_BACKOFF.delay(failures)).await;
        }
    }

    /// Logs the task's failure, and records it as a fault. The fault has only the task's name,
    /// because a panic message may contain sensitive data.
    fn report_failure(&self, failures: u32) {
        let name = self.name;
        error!(
            task = name,
            failures, "a background task has ended unexpectedly, and is restarted"
        );
        self.faults.send_modify(|faults| {
            faults.insert(name);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_is_restarted_with_backoff_and_is_a_fault_until_it_runs_steadily() {
        let supervisor = Supervisor::default();
        let (began, starts) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
        supervisor.spawn("unsteady", &starts, move |starts| async move {
            starts.lock().push(began.elapsed().as_secs());
            let count = starts.lock().len();
            match count {
                1 | 2 => panic!("a bug"),
                3 => {}
                _ => std::future::pending().await,
            }
        });
        sleep(Duration::from_secs(37)).await;
        assert_eq!(*starts.lock(), [0, 1, 3, 8]);
        assert!(supervisor.faults().borrow().contains("unsteady"));
        sleep(Duration::from_secs(2)).await;
        assert!(supervisor.faults().borrow().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_returns_just_before_the_shutdown_is_no_fault() {
        let supervisor = Supervisor::default();
        supervisor.spawn("follower", &(), |()| async {});
        sleep(Duration::from_millis(10)).await;
        supervisor.begin_shutdown();
        sleep(Duration::from_secs(5)).await;
        assert!(supervisor.faults().borrow().is_empty());
    }
}
