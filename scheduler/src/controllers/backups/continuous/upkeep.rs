//! Takes the full backups that the continuous backup needs, deletes expired segments, and says what is wrong.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_api::What;
use etcd_backup::timeline::Due;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;
use tracing::warn;

use super::LIST_EVERY;
use crate::adapters::members::snapshots::{self, Donors};
use crate::controllers::backups::trouble::Trouble;
use crate::controllers::backups::{Backups, NoBackup, caught};
use crate::state::clock;
use crate::told::events::NewEvent;

const BY: &str = "the continuous backup";
const TICK: Duration = Duration::from_secs(1);
/// Each full backup reads all data of a member, so those that follow each other back off.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// Normally the lag is at most 10 s.
const BEHIND_AFTER: Duration = Duration::from_secs(60);
const DELETED_AT_ONCE: usize = 8;

fn reason(due: Due) -> (&'static str, &'static str) {
    match due {
        Due::Uncovered => ("uncovered", "no full backup leads to the current changes"),
        Due::AuthChanged => (
            "auth_changed",
            "users or roles have changed, which a watch does not show",
        ),
        Due::Old => ("old", "the newest one is a day old"),
    }
}

impl Backups {
    /// Runs as long as the event loop.
    pub async fn keep_continuous(self: Arc<Self>) {
        let (mut not_before, mut pause) = (Instant::now(), FIRST_PAUSE);
        let mut was_behind = false;
        while !self.results.is_closed() {
            sleep(TICK).await;
            let is_on = self.config().options.continuous;
            {
                let on_since = &mut self.continuous.index().on_since;
                *on_since = on_since.or(Some(Instant::now())).filter(|_| is_on);
            }
            self.metrics.note_backup_lag(self.lag().unwrap_or_default());
            let is_behind = self.behind().is_some();
            if std::mem::replace(&mut was_behind, is_behind) != is_behind {
                self.tell_troubles();
            }
            match self.full_backup_due() {
                _ if Instant::now() < not_before => {}
                None => pause = FIRST_PAUSE,
                Some(due) if self.can_take_full_backup() && self.start(BY).is_ok() => {
                    let (code, why) = reason(due);
                    self.announce(
                        What::BackupDue {
                            code: code.to_owned(),
                        },
                        why,
                    );
                    (not_before, pause) =
                        (Instant::now() + pause, LONGEST_PAUSE.min(2 * pause));
                }
                Some(_) => {}
            }
        }
    }

    fn full_backup_due(&self) -> Option<Due> {
        let auth = self.continuous.index().auth?;
        self.timelines()
            .of(&self.cluster_id())
            .due(Some(auth), clock::now().0)
    }

    fn can_take_full_backup(&self) -> bool {
        let has_source =
            snapshots::can_be_taken(&self.published.borrow(), Donors::Healthy);
        has_source && !self.prepares_restore()
    }

    pub(super) fn announce_gap(&self, why: &str) {
        warn!(why, "the continuous backup has a gap");
        self.announce(What::BackupGap, why);
    }

    fn announce(&self, what: What, why: &str) {
        let event = NewEvent::of_service(what).because(Some(why.to_owned()));
        self.events.add(vec![event], clock::now());
    }

    /// The writes of this time would be lost with all members. `None` without a continuous backup.
    fn lag(&self) -> Option<Duration> {
        let on_for = self.continuous.index().on_since?.elapsed();
        let since = |at_ms| Duration::from_millis(clock::now().0.saturating_sub(at_ms));
        Some(self.recovery_point_ms().map_or(on_for, since))
    }

    fn behind(&self) -> Option<Trouble> {
        let on_for = self.continuous.index().on_since?.elapsed();
        let lag = self.lag().filter(|it| on_for.min(*it) > BEHIND_AFTER)?;
        let failure = self.continuous.index().failure.clone();
        let why = failure.unwrap_or_else(|| match self.full_backup_due() {
            Some(due) => format!("it waits for a full backup, because {}", reason(due).1),
            None => "it waits for the watch or the store".to_owned(),
        });
        let seconds = lag.as_secs();
        Some(Trouble::Behind { seconds, why })
    }

    pub(crate) fn continuous_troubles(&self) -> Vec<Trouble> {
        let verified = self.continuous.index().findings.verified.clone();
        let verified = verified.filter(|_| self.config().options.continuous);
        let wrong = verified.and_then(|(_, it)| it.error.map(Trouble::MomentNotVerified));
        self.behind().into_iter().chain(wrong).collect()
    }

    /// The ids of the full backups that the window needs.
    pub(crate) fn needed_by_window(&self) -> BTreeSet<String> {
        let (timelines, since_ms) = (self.timelines(), self.window_start_ms());
        let clusters = timelines.clusters().into_iter();
        let needed = clusters.flat_map(|id| timelines.of(id).needed(since_ms).backups);
        needed.map(str::to_owned).collect()
    }

    /// Deletes the segments of our clusters that the window does not need.
    pub(crate) async fn delete_expired_segments(&self) -> Result<(), NoBackup> {
        let (timelines, since_ms) = (self.timelines(), self.window_start_ms());
        for id in timelines.clusters().into_iter().filter(|id| self.owns(id)) {
            let timeline = timelines.of(id);
            let after = timeline.needed(since_ms).after;
            let expired = timeline
                .segments
                .iter()
                .copied()
                .filter(|it| it.last <= after);
            let expired: Vec<_> = expired.collect();
            let mut bases = timeline.bases.iter();
            if expired.is_empty() || bases.any(|it| self.is_read_by_restore(&it.id)) {
                continue;
            }
            let (url, store) = (self.config().url.clone(), &self.store().await?);
            let _alone = self.continuous.listing.lock().await;
            self.note_for(&url, |index| {
                let all = Arc::make_mut(&mut index.segments).get_mut(id);
                if let Some(all) = all {
                    all.retain(|it| it.last > after);
                }
            });
            let deleting = stream::iter(expired)
                .map(|it| async move { store.delete_segment(id, &it).await });
            let deleting = deleting
                .buffer_unordered(store.concurrency(DELETED_AT_ONCE))
                .try_collect::<()>();
            caught(async { Ok(deleting.await?) }).await?;
        }
        Ok(())
    }

    /// Notices segments that were lost from the store.
    pub(crate) async fn list_segments_again(&self) {
        if self.config().options.continuous
            && let Err(why) = self.list_segments(LIST_EVERY).await
        {
            warn!(%why, "cannot list the segments");
        }
    }
}
