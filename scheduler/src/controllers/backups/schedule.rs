//! Takes backups when they are due, and again when they have failed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_planner::record::{Cluster, RestoreStage};
use tracing::warn;

use super::{Backups, caught, newest_usual};
use crate::state::clock;

/// Each look at a store on the network is some requests.
const LOOK_EVERY: Duration = Duration::from_secs(600);
const LOOK_AT_DISK_EVERY: Duration = Duration::from_secs(50);
/// While a store does not answer or no backup can be taken.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Each try reads all data of a member, so the pauses grow, up to an hour.
const LONGEST_PAUSE: u32 = 60;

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
        let after_failures = TRY_AGAIN_AFTER * self.failures.min(LONGEST_PAUSE);
        let since_last = self.since_last.unwrap_or(after_failures);
        let until_due = Duration::from_millis(due_ms.saturating_sub(self.now_ms));
        until_due
            .max(after_failures.saturating_sub(since_last))
            .min(TRY_AGAIN_AFTER)
    }
}

impl Backups {
    /// When the next backup is due.
    pub(super) fn due(&self, newest: Option<u64>) -> Option<u64> {
        let schedule = self.config().schedule.clone()?;
        let Cluster::Formed(cluster) = &self.published.borrow().record.cluster else {
            return None;
        };
        schedule.next_after(newest.unwrap_or(cluster.since.0))
    }

    /// Takes backups when they are due, for as long as the scheduler runs.
    pub async fn keep_schedule(self: Arc<Self>) {
        let mut config = self.config.subscribe();
        loop {
            self.fence.wait().await;
            let pause = Box::pin(caught(async { Ok(self.take_if_due().await) })).await;
            self.tell_troubles();
            self.expire_derived().await;
            self.list_segments_again().await;
            let _ =
                tokio::time::timeout(pause.unwrap_or(TRY_AGAIN_AFTER), config.changed())
                    .await;
        }
    }

    /// Whether it is time to look into the store again. Its disk may have been unmounted.
    fn must_look(&self) -> bool {
        let is_on_disk = self.config().url.starts_with("file:");
        let every = match is_on_disk {
            true => LOOK_AT_DISK_EVERY,
            false => LOOK_EVERY,
        };
        let state = self.state();
        !state.is_read || state.looked_at.is_none_or(|(_, at)| at.elapsed() >= every)
    }

    /// What the stores have. A verification that this scheduler finds unfinished goes on.
    async fn look_again(self: &Arc<Self>) {
        let was_known = self.state().is_read;
        match self.look().await {
            Ok(_) if !was_known => {
                if let Some(newest) = newest_usual(&self.lineage()) {
                    self.resume_verification(newest);
                }
            }
            Ok(_) => {}
            Err(why) => warn!(%why, "cannot list the backups"),
        }
    }

    fn moment(&self) -> Moment {
        let newest = self.newest();
        let (is_read, failures, ended) = {
            let state = self.state();
            (state.is_read, state.failures, state.last_ended)
        };
        Moment {
            now_ms: clock::now().0,
            due_ms: self.due(newest).filter(|_| is_read),
            failures,
            since_last: ended.map(|ended| ended.elapsed()),
            prepares_restore: self.prepares_restore(),
        }
    }

    pub(super) fn prepares_restore(&self) -> bool {
        let record = &self.published.borrow().record;
        let restore = record.restore.as_ref();
        record.staging.is_some()
            || restore.is_some_and(|it| it.stage == RestoreStage::Preparing)
    }

    /// How long nothing has to be done.
    pub(super) async fn take_if_due(self: &Arc<Self>) -> Duration {
        if self.must_look() {
            self.look_again().await;
        }
        let pause = self.moment().pause();
        if !pause.is_zero() {
            return pause;
        }
        let Ok(begun) = self.enter("the schedule") else {
            return TRY_AGAIN_AFTER;
        };
        let has_failed = self.take_and_verify(&begun).await.is_err();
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
