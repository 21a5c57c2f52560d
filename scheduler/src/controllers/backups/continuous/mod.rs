//! The continuous backup. `etcd_backup::timeline` decides what is covered, due and expired.
//!
//! | question | file |
//! |---|---|
//! | how do changes get from a member to the store? | `watching.rs`, `upload.rs` |
//! | may the watch catch up, and what if not? | `backlog.rs`, `backfill.rs` |
//! | how do leases keep their TTLs? | `leases.rs` |
//! | what goes into a segment, and with which times? | `recorder.rs` |
//! | when are full backups taken, and segments deleted? | `upkeep.rs` |
//! | which revision does a time mean, and is it correct? | `moments.rs` |
//! | when was a key changed? | `history.rs` |

mod backfill;
mod backlog;
mod history;
mod leases;
mod moments;
mod recorder;
mod upkeep;
mod upload;
mod watching;

pub(super) use moments::Moment;
pub(super) use watching::auth_of;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use etcd_api::backups::{RecoveryRange, VerifiedMoment};
use etcd_backup::Manifest;
use etcd_backup::manifest::Auth;
use etcd_backup::store::Segment;
use etcd_backup::timeline::{Gap, Head, Timeline};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Backups, NoBackup, caught, is_bad, is_usual};
use crate::state::clock;

/// Only this scheduler writes its segments, so a listing finds little that it does not know.
const LIST_EVERY: Duration = Duration::from_secs(600);
/// `backup list` starts a listing if the last one is older, and waits briefly for it.
const FRESH_FOR: Duration = Duration::from_secs(2);
const LISTED_WITHIN: Duration = Duration::from_millis(500);
/// The state store limits the size of an entry.
const PERSISTED_DAMAGED_SEGMENTS: usize = 2_000;

#[derive(Default)]
pub(super) struct Continuous {
    index: std::sync::Mutex<Index>,
    /// Held while segments are listed or deleted.
    listing: tokio::sync::Mutex<()>,
    /// The time up to which the watch has stored everything. While it has receivers, segments are stored early.
    stored_ms: watch::Sender<u64>,
}

/// What is known about the current store.
#[derive(Default)]
struct Index {
    listed_at: Option<Instant>,
    /// By cluster id.
    segments: Arc<BTreeMap<String, Vec<Segment>>>,
    /// What a listing in progress may miss.
    stored_meanwhile: Vec<(String, Segment)>,
    heads: BTreeMap<String, Head>,
    auth: Option<Auth>,
    /// Leases that were stored without a TTL. The next segment has it.
    unknown_ttls: leases::Ttls,
    /// Whether changes may be in memory only.
    is_recording: bool,
    /// Why changes do not reach the store.
    failure: Option<String>,
    /// When the option was switched on, or the scheduler started with it.
    on_since: Option<Instant>,
    findings: Findings,
}

/// The part of the index that a listing cannot rebuild. It is persisted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Findings {
    /// The last comparison with the cluster, and the backup whose verification it was part of.
    verified: Option<(String, VerifiedMoment)>,
    /// The paths of segments whose last read failed.
    damaged: BTreeSet<String>,
    baselines: backlog::Baselines,
    /// The newest one.
    skip: Option<backfill::Skip>,
}

fn segment_path(cluster_id: &str, segment: &Segment) -> String {
    format!("{cluster_id}/{}", segment.name())
}

impl Index {
    /// Records the result of reading a segment.
    fn mark(&mut self, cluster_id: &str, segment: Segment, is_damaged: bool) {
        let path = segment_path(cluster_id, &segment);
        if is_damaged {
            self.findings.damaged.insert(path);
        } else {
            self.findings.damaged.remove(&path);
        }
        self.put(
            cluster_id,
            Segment {
                is_damaged,
                ..segment
            },
        );
    }

    /// Adds a segment, or replaces the one with its name.
    fn put(&mut self, cluster_id: &str, segment: Segment) {
        let all = Arc::make_mut(&mut self.segments);
        let all = all.entry(cluster_id.to_owned()).or_default();
        let intact = |it: &Segment| Segment {
            is_damaged: false,
            ..*it
        };
        match all.binary_search_by_key(&intact(&segment), intact) {
            Ok(at) => all[at] = segment,
            Err(at) => all.insert(at, segment),
        }
    }

    fn replace(&mut self, mut listed: BTreeMap<String, Vec<Segment>>) {
        // A listing does not see damaged content.
        let mut marked = std::mem::take(&mut self.findings.damaged);
        for (cluster_id, all) in &mut listed {
            for segment in all {
                if !marked.is_empty()
                    && let Some(path) = marked.take(&segment_path(cluster_id, segment))
                {
                    segment.is_damaged = true;
                    self.findings.damaged.insert(path);
                }
            }
        }
        (self.segments, self.listed_at) = (Arc::new(listed), Some(Instant::now()));
        for (cluster_id, segment) in std::mem::take(&mut self.stored_meanwhile) {
            self.put(&cluster_id, segment);
        }
    }
}

impl Continuous {
    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn findings(&self) -> Findings {
        let mut findings = self.index().findings.clone();
        findings.damaged = findings
            .damaged
            .into_iter()
            .rev()
            .take(PERSISTED_DAMAGED_SEGMENTS)
            .collect();
        findings
    }

    pub(super) fn set_findings(&self, findings: Findings) {
        self.index().findings = findings;
    }

    /// For a change of `backup.store`.
    pub(super) fn forget_store(&self) {
        *self.index() = Index::default();
    }
}

/// The full backups and segments of all clusters in the current store.
pub(super) struct Timelines {
    bases: Vec<Manifest>,
    segments: Arc<BTreeMap<String, Vec<Segment>>>,
    heads: BTreeMap<String, Head>,
}

impl Timelines {
    pub(super) fn of(&self, cluster_id: &str) -> Timeline<'_> {
        let bases = self.bases.iter().filter(|it| it.cluster_id == cluster_id);
        Timeline {
            bases: bases.collect(),
            segments: self.segments.get(cluster_id).map_or(&[], Vec::as_slice),
            head: self.heads.get(cluster_id).copied(),
        }
    }

    /// The clusters that had a continuous backup, by their newest full backup.
    fn clusters(&self) -> Vec<&str> {
        let mut ids: Vec<_> = self.segments.keys().chain(self.heads.keys()).collect();
        let newest = |id| self.of(id).bases.last().map(|it| it.begun_at_ms);
        ids.sort_by_cached_key(|id| (newest(id), *id));
        ids.dedup();
        ids.into_iter().map(String::as_str).collect()
    }
}

fn utc(at_ms: u64) -> impl std::fmt::Display {
    /// The last that RFC 3339 can express.
    const LAST_MS: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(
        UNIX_EPOCH + Duration::from_millis(at_ms.min(LAST_MS)),
    )
}

fn gap_text(Gap { cost, damaged }: Gap) -> String {
    let cause = match damaged {
        Some(segment) => format!("segment {} is missing or damaged", segment.name()),
        None => format!("no segment has revision {}", cost.first),
    };
    format!(
        "Revisions {} to {}, from {} to {}, cannot be recovered: {cause}",
        cost.first,
        cost.last,
        utc(cost.from_ms),
        utc(cost.until_ms)
    )
}

impl Backups {
    /// The timelines as they are known without asking the store.
    pub(super) fn timelines(&self) -> Timelines {
        let mut bases = self.state().known.clone();
        bases.retain(|it| it.earlier_store.is_none() && is_usual(it) && !is_bad(it));
        bases.sort_by_key(|it| (it.revision, it.begun_at_ms));
        let index = self.continuous.index();
        Timelines {
            bases,
            segments: Arc::clone(&index.segments),
            heads: index.heads.clone(),
        }
    }

    /// Changes the index, unless `backup.store` is no longer this URL.
    fn note_for(&self, url: &str, change: impl FnOnce(&mut Index)) {
        let mut index = self.continuous.index();
        if self.config().url == url {
            change(&mut index);
        }
    }

    /// Lists the segments, unless that was done recently.
    async fn list_segments(&self, fresh_for: Duration) -> Result<(), NoBackup> {
        let listed_at = || self.continuous.index().listed_at;
        let is_fresh = || listed_at().is_some_and(|at| at.elapsed() < fresh_for);
        if is_fresh() {
            return Ok(());
        }
        let _alone = self.continuous.listing.lock().await;
        if !is_fresh() {
            let url = self.config().url.clone();
            self.continuous.index().stored_meanwhile.clear();
            let listed =
                caught(async { Ok(self.store().await?.segments().await?) }).await?;
            self.note_for(&url, |index| index.replace(listed));
        }
        Ok(())
    }

    /// Makes sure that the segments are known. Without the option, a store need not allow listing them.
    pub(super) async fn know_segments(&self) -> Result<(), NoBackup> {
        match self.list_segments(LIST_EVERY).await {
            Err(why) if self.config().options.continuous => Err(why),
            _ => Ok(()),
        }
    }

    /// Waits until every write that has been acknowledged is in the store, or that time is up.
    pub(crate) async fn flush_changes(&self, within: Duration) {
        if self.config().options.continuous {
            let (now, mut stored) =
                (clock::now().0, self.continuous.stored_ms.subscribe());
            let _ = timeout(within, stored.wait_for(|it| *it >= now)).await;
        }
    }

    /// The time up to which all writes are in the store. `None` without a continuous backup.
    pub(crate) fn recovery_point_ms(&self) -> Option<u64> {
        let is_listed = self.continuous.index().listed_at.is_some();
        let is_on = self.config().options.continuous && is_listed;
        is_on.then(|| self.timelines().of(&self.cluster_id()).recovery_point_ms())?
    }

    /// The ranges for `backup list`, the oldest first.
    pub(super) async fn recoverable(self: &Arc<Self>) -> Vec<RecoveryRange> {
        let this = Arc::clone(self);
        let listing = tokio::spawn(async move { this.list_segments(FRESH_FOR).await });
        let _ = timeout(LISTED_WITHIN, listing).await;
        let (timelines, since_ms) = (self.timelines(), self.window_start_ms());
        let mut all = Vec::new();
        for cluster_id in timelines.clusters() {
            let timeline = timelines.of(cluster_id);
            // A lone full backup is shown only if segments should follow it.
            let lacks_segments = |revision| {
                let mut bases =
                    timeline.bases.iter().filter(|it| it.revision == revision);
                bases.any(|it| it.auth.is_some() && it.begun_at_ms >= since_ms)
            };
            let ranges = timeline.ranges().into_iter().filter(|it| {
                it.last > it.first || it.until_ms > it.from_ms || lacks_segments(it.first)
            });
            all.extend(ranges.map(|it| RecoveryRange {
                cluster_id: cluster_id.to_owned(),
                first_revision: it.first,
                last_revision: it.last,
                from_ms: it.from_ms,
                until_ms: it.until_ms,
                gap: timeline.gap_after(&it).map(gap_text),
            }));
        }
        all
    }

    /// The most that one revision or watch response may have, since it is held in memory whole. Any put fits.
    fn max_change_bytes(&self) -> usize {
        let request = self
            .published
            .borrow()
            .target
            .tuning
            .max_request_bytes
            .unwrap_or_default();
        recorder::SEGMENT_BYTES.max(request as usize + (1 << 20))
    }

    fn window_start_ms(&self) -> u64 {
        // An option that cannot be read must not delete anything.
        let window = humantime::parse_duration(&self.config().options.continuous_window);
        let window_ms = window.ok().and_then(|it| it.as_millis().try_into().ok());
        clock::now().0.saturating_sub(window_ms.unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests;
