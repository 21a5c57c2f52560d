//! Finds the full backup and the segments for a time or a revision, and compares a moment with the cluster.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backup_id::Point;
use etcd_api::backups::VerifiedMoment;
use etcd_backup::store::Segment;
use etcd_backup::timeline::{Range, Timeline};
use etcd_backup::{BackupError, Manifest, Store};
use etcd_keys::Wanted;
use etcd_keys::changes::Batch;
use etcd_launch::LogPosition;
use futures_util::{Stream, StreamExt};
use tracing::warn;

use super::{Timelines, gap_text, utc};
use crate::controllers::backups::{
    Backups, Doing, LATEST, NoBackup, NoKeys, aside, is_bad,
};
use crate::state::clock;

/// A client waits for the answer.
pub(super) const FLUSHED_WITHIN: Duration = Duration::from_secs(5);
const FLUSHED_FOR_VERIFICATION_WITHIN: Duration = Duration::from_secs(60);

fn is_after_start(point: Point, range: &Range) -> bool {
    match point {
        Point::Revision(revision) => range.first <= revision,
        Point::Time(at_ms) => range.from_ms <= at_ms,
    }
}

fn is_in(point: Point, range: &Range) -> bool {
    is_after_start(point, range)
        && match point {
            Point::Revision(revision) => revision <= range.last,
            Point::Time(at_ms) => at_ms <= range.until_ms,
        }
}

/// The way from a full backup to a revision.
pub(crate) struct Moment {
    pub(crate) segments: Vec<Segment>,
    pub(crate) revision: i64,
    /// When that revision was seen.
    pub(crate) at_ms: u64,
}

/// Why none of these clusters' timelines has a point. The preferred one comes first.
fn not_covered(timelines: &Timelines, clusters: &[&str], point: Point) -> NoBackup {
    let what = match point {
        Point::Revision(revision) => format!("revision {revision}"),
        Point::Time(at_ms) => utc(at_ms).to_string(),
    };
    let before = clusters.iter().find_map(|id| {
        let timeline = timelines.of(id);
        let range = timeline
            .ranges()
            .into_iter()
            .rfind(|it| is_after_start(point, it))?;
        let gap = timeline.gap_after(&range).map(|it| gap_text(it) + ". ");
        Some(format!(
            "{}The last covered moment before it is `--revision {}`, current at {}",
            gap.unwrap_or_default(),
            range.last,
            utc(range.until_ms)
        ))
    });
    let hint = before.unwrap_or_else(|| match clusters.is_empty() {
        true => "The store has no segments. Set backup.continuous to record changes"
            .to_owned(),
        false => "`backup list` shows the covered ranges".to_owned(),
    });
    NoBackup::NotCovered(format!(
        "the continuous backup does not cover {what}. {hint}"
    ))
}

impl Backups {
    /// The timelines that `latest` considers, the preferred one first.
    pub(super) fn own_clusters<'t>(&self, timelines: &'t Timelines) -> Vec<&'t str> {
        let (lineage, current) = (self.lineage(), self.cluster_id());
        let mut clusters = timelines.clusters();
        clusters
            .retain(|id| *id == current || lineage.iter().any(|it| it.cluster_id == *id));
        clusters.reverse();
        clusters.sort_by_key(|id| *id != current);
        clusters
    }

    /// A point on the timeline of a backup, or with `latest` on any of ours, and its full backup.
    pub(crate) async fn moment_at(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
        point: Point,
    ) -> Result<(Manifest, Moment), NoBackup> {
        let named = match id {
            LATEST => self.listed().await.map(|_| None)?,
            id => Some(self.find_full(store, id).await?),
        };
        self.know_segments().await?;
        let current = self.timelines().of(&self.cluster_id()).ranges().pop();
        if current.is_some_and(|it| is_after_start(point, &it) && !is_in(point, &it)) {
            self.flush_changes(FLUSHED_WITHIN).await;
        }
        let timelines = self.timelines();
        let clusters = match &named {
            Some(named) => vec![named.cluster_id.as_str()],
            None => self.own_clusters(&timelines),
        };
        let not_covered = || not_covered(&timelines, &clusters, point);
        let found = clusters.iter().find_map(|id| {
            let timeline = timelines.of(id);
            let range = timeline.ranges().into_iter().rfind(|it| is_in(point, it))?;
            Some((*id, timeline, range))
        });
        let (cluster_id, timeline, range) = found.ok_or_else(not_covered)?;
        let (revision, asked_ms) = match point {
            Point::Revision(revision) => (revision, None),
            Point::Time(at_ms) => {
                let found = self.revision_at(store, cluster_id, &timeline, range, at_ms);
                (found.await?, Some(at_ms))
            }
        };
        let mut bases = named
            .iter()
            .filter(|it| !is_bad(it))
            .chain(timeline.base_for(revision, asked_ms));
        let way = bases.find_map(|it| Some((it, timeline.chain(it.revision, revision)?)));
        let (base, segments) = way.ok_or_else(not_covered)?;
        let mut at_ms = base.begun_at_ms;
        if let Some(last) = segments.last() {
            let changes = self.batch(store, cluster_id, *last).await?.changes;
            let change = changes.iter().find(|it| it.revision == revision);
            at_ms = change.map_or(at_ms, |it| it.seen_ms);
        }
        Ok((
            base.clone(),
            Moment {
                segments,
                revision,
                at_ms,
            },
        ))
    }

    async fn revision_at(
        &self,
        store: &Store,
        cluster_id: &str,
        timeline: &Timeline<'_>,
        range: Range,
        at_ms: u64,
    ) -> Result<i64, NoBackup> {
        let Some(segment) = timeline.segment_after(&range, at_ms) else {
            return Ok(range.last);
        };
        let found = self
            .batch(store, cluster_id, segment)
            .await?
            .revision_at(at_ms);
        let found = found.map_err(|(after_ms, seen_ms)| {
            NoBackup::NotCovered(format!(
                "the watch was interrupted, so changes between {} and {} have no exact time. Choose a \
                 time outside of that range, or find the revision with `backup history` and use --revision",
                utc(after_ms),
                utc(seen_ms)
            ))
        });
        Ok(found?.unwrap_or(segment.last))
    }

    /// Reads segments in order. Damaged ones are marked, so that the next attempt avoids or names them.
    pub(crate) fn batches<'a>(
        &'a self,
        store: &'a Store,
        cluster_id: &'a str,
        segments: Vec<Segment>,
    ) -> impl Stream<Item = (Segment, Result<Batch, NoBackup>)> + 'a {
        let url = self.config().url.clone();
        store
            .read_segments(cluster_id, segments)
            .map(move |(segment, content)| {
                let batch = content.and_then(|it| {
                    Batch::read(&it, segment.first, segment.last)
                        .map_err(BackupError::Damaged)
                });
                let batch = batch.map_err(|why| match why {
                    BackupError::Damaged(why) => {
                        let name = segment.name();
                        warn!(name, why, "a segment is missing or damaged");
                        self.note_for(&url, |index| {
                            index.mark(cluster_id, segment, true)
                        });
                        NoBackup::DamagedSegment { name, why }
                    }
                    why => why.into(),
                });
                if segment.is_damaged && batch.is_ok() {
                    self.note_for(&url, |index| index.mark(cluster_id, segment, false));
                }
                (segment, batch)
            })
    }

    /// Finds the segments that an operator has repaired.
    pub(crate) async fn reread_damaged_segments(&self) {
        let Ok(store) = self.store().await else {
            return;
        };
        for (cluster_id, segments) in self.timelines().segments.iter() {
            let damaged = segments
                .iter()
                .filter(|segment| segment.is_damaged)
                .copied()
                .collect();
            self.batches(&store, cluster_id, damaged).count().await;
        }
    }

    async fn batch(
        &self,
        store: &Store,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<Batch, NoBackup> {
        let read = pin!(self.batches(store, cluster_id, vec![segment]))
            .next()
            .await;
        read.map_or(Err(NoBackup::Crashed), |(_, batch)| batch)
    }

    /// The id and Raft position of the newest moment that segments add to a backup.
    pub(crate) async fn newest_moment(
        &self,
        base: &Manifest,
    ) -> Result<Option<(String, LogPosition)>, NoBackup> {
        self.know_segments().await?;
        let timelines = self.timelines();
        let timeline = timelines.of(&base.cluster_id);
        let range = timeline.ranges().pop();
        let chain = range.and_then(|it| timeline.chain(base.revision, it.last));
        let Some(last) = chain.and_then(|mut it| it.pop()) else {
            return Ok(None);
        };
        let batch = self
            .batch(&self.store().await?, &base.cluster_id, last)
            .await?;
        let position = LogPosition {
            term: batch.raft_term,
            index: batch.raft_index,
        };
        Ok(Some((Point::Revision(last.last).id(&base.id), position)))
    }

    /// `Some` while changes may be in the scheduler's memory only, with the reason if the store refuses them.
    pub(crate) fn unstored_changes(&self) -> Option<Option<String>> {
        let index = self.continuous.index();
        index.is_recording.then(|| index.failure.clone())
    }

    /// Compares the current moment with the cluster, as part of a backup's verification.
    pub(crate) async fn verify_moment(self: &Arc<Self>, with: &Manifest) {
        if !self.config().options.continuous || with.cluster_id != self.cluster_id() {
            return;
        }
        let compared = Box::pin(self.compare_moment(&with.cluster_id)).await;
        let (revision, error) = match compared {
            Ok((revision, difference)) => (Some(revision), difference),
            Err(why) => (None, Some(why.to_string())),
        };
        let verified = VerifiedMoment {
            at_ms: clock::now().0,
            revision,
            error,
        };
        self.continuous.index().findings.verified = Some((with.id.clone(), verified));
    }

    pub(crate) fn verified_moment(&self, id: &str) -> Option<VerifiedMoment> {
        let verified = self.continuous.index().findings.verified.clone();
        verified.filter(|(with, _)| with == id).map(|(_, it)| it)
    }

    /// Returns the revision, and what differs.
    async fn compare_moment(
        self: &Arc<Self>,
        cluster_id: &str,
    ) -> Result<(i64, Option<String>), NoKeys> {
        let (wanted, doing) = (Wanted::default(), Doing::default());
        let (live, _) = self.keys_now(&wanted, &doing).await?;
        let revision = live.revision.max(1);
        let (expected, leases) =
            aside(move || Ok((live.digest(live.revision)?, live.leases))).await?;
        self.flush_changes(FLUSHED_FOR_VERIFICATION_WITHIN).await;
        // From the backup before the newest, so that each segment is read by some verification.
        let timelines = self.timelines();
        let timeline = timelines.of(cluster_id);
        let mut bases = timeline.bases.iter().rev().take(2);
        let base = bases.rfind(|it| timeline.chain(it.revision, revision).is_some());
        let id = Point::Revision(revision).id(base.map_or(LATEST, |it| &it.id));
        let built = self.keys_of(&id, &wanted, &doing).await?;
        let wrong_ttls = self.count_wrong_ttls(&leases, &built).await;
        let found = aside(move || Ok(built.digest(built.revision)?)).await?;
        let differing = if found != expected {
            "its keys".to_owned()
        } else if wrong_ttls > 0 {
            format!("the TTLs of {wrong_ttls} leases")
        } else {
            return Ok((revision, None));
        };
        let difference = format!(
            "{differing} at revision {revision} differ from those of the cluster"
        );
        Ok((revision, Some(difference)))
    }
}
