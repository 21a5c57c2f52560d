//! Keeps a scheduler that may have lost the lock from acting.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use mesos_v1::Election;
use tokio::time::{MissedTickBehavior, interval, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Another scheduler may be active.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the scheduler cannot confirm its lock in ZooKeeper")]
pub(crate) struct LockNotHeld;

/// A state directory has no election: the kernel holds its lock as long as the process runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fence(pub(crate) Option<Arc<dyn Election>>);

impl Fence {
    pub(crate) fn check(&self) -> Result<(), LockNotHeld> {
        match &self.0 {
            Some(election) if !election.is_leader() => Err(LockNotHeld),
            _ => Ok(()),
        }
    }

    /// Returns when the lock is held. Meanwhile the event loop reports why it is not.
    pub(crate) async fn wait(&self) {
        while self.check().is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Cancels the work when the lock is in doubt. The check precedes every poll, so that a process that
    /// resumes after a pause takes no further step.
    pub(crate) fn run<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, LockNotHeld>> {
        let mut work = Box::pin(work);
        let mut timer = interval(POLL_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        poll_fn(move |context| -> Poll<Result<T, LockNotHeld>> {
            self.check()?;
            while timer.poll_tick(context).is_ready() {}
            work.as_mut().poll(context).map(Ok)
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[derive(Debug, Default)]
    pub(crate) struct StandInLock {
        is_lost: AtomicBool,
    }

    impl StandInLock {
        pub(crate) fn lose(&self) {
            self.is_lost.store(true, Ordering::Relaxed);
        }
    }

    impl Election for StandInLock {
        fn is_leader(&self) -> bool {
            !self.is_lost.load(Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn work_is_cancelled_before_its_next_step_and_while_it_waits() {
        for wait in [Duration::from_millis(2), Duration::MAX] {
            let lock = Arc::new(StandInLock::default());
            let fence = Fence(Some(lock.clone()));
            assert_eq!(fence.run(async { 7 }).await, Ok(7));
            let work = fence.run(async {
                lock.lose();
                sleep(wait).await;
            });
            let result = tokio::time::timeout(Duration::from_secs(60), work).await;
            assert_eq!(result, Ok(Err(LockNotHeld)));
        }
    }
}
