//! Notices that a request has failed because the scheduler's own threads were too busy to run it.

use std::time::Duration;

use tokio::time::Instant;

const TIMER_INTERVAL: Duration = Duration::from_millis(100);

/// A request that finishes faster than this cannot have timed out, so it never counts as a victim
/// of overload.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_secs(1);

/// Runs `work`, and returns its result and whether it was slow while the runtime was overloaded.
///
/// A timer runs in the same task. The runtime counts as overloaded if the timer's delays add up to
/// at least half of the elapsed time. A probe's task is woken about ten times, so under such delays
/// a probe takes a second or more, however quickly the member answers.
pub(super) async fn detect_overload<T>(work: impl Future<Output = T>) -> (T, bool) {
    let (began, mut delay) = (Instant::now(), Duration::ZERO);
    let mut work = std::pin::pin!(work);
    loop {
        let due = Instant::now() + TIMER_INTERVAL;
        let result = tokio::time::timeout_at(due, &mut work).await;
        delay += due.elapsed();
        if let Ok(result) = result {
            let took = began.elapsed();
            return (result, took >= SLOW_REQUEST_THRESHOLD && delay * 2 >= took);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_member_is_no_overload() {
        assert!(!detect_overload(sleep(2 * SLOW_REQUEST_THRESHOLD)).await.1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_runtime_that_runs_the_task_late_is_overloaded() {
        // Advance the clock without letting the timer fire on time, as happens when other tasks
        // occupy all threads.
        let starved = |stalls| async move {
            for _ in 0..stalls {
                advance(3 * TIMER_INTERVAL).await;
            }
        };
        assert!(detect_overload(starved(7)).await.1);
        assert!(!detect_overload(starved(2)).await.1);
    }
}
