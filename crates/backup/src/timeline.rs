//! Computes, for the full backups and segments of one etcd cluster, which revisions they can
//! restore, whether a full backup is due, and which files retention must keep. A restore or reseed
//! creates a new cluster, and so a new timeline. Times are milliseconds since 1970.

use serde::{Deserialize, Serialize};

use crate::Manifest;
use crate::manifest::Auth;
use crate::store::Segment;

/// The longest interval between full backups while the data changes. Regular full backups bound the
/// time to build a recovery point, and allow old segments to expire.
const FULL_BACKUP_INTERVAL_MS: u64 = 24 * 3600 * 1000;

/// How far the continuous backup's watch on the cluster has recorded changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The last revision that is not still waiting to be uploaded.
    pub revision: i64,
    /// A time up to which the recording is complete: etcd acknowledged no revision after `revision`
    /// before this time.
    pub until_ms: u64,
}

/// A range of consecutive revisions that can be restored. It starts at a full backup, and continues
/// through segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first revision, which is that of the range's first full backup.
    pub first: i64,
    /// The last revision, inclusive.
    pub last: i64,
    /// When the range's first full backup began.
    pub from_ms: u64,
    /// The last time that the range covers.
    pub until_ms: u64,
}

/// The revisions after a restorable range that cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The revisions and the period that are lost.
    pub lost_range: Range,
    /// The unusable segment that contains the first lost revision, or `None` if the store has no
    /// segment for that revision.
    pub damaged_segment: Option<Segment>,
}

/// Why a full backup is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullBackupReason {
    /// No full backup is connected by segments to the changes that are being recorded now.
    Uncovered,
    /// Users or roles have changed. A watch does not report those changes, so only a full backup
    /// captures them.
    AuthChanged,
    /// The newest full backup is a day old, and the data has changed since.
    Old,
    /// The newest full backup has a different encryption key than new segments.
    KeyChanged,
    /// Another installation has restored a backup, and would look like the successor of this
    /// installation. A new full backup shows that this installation is still running.
    Forked,
}

/// The files of a timeline that retention must keep.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RetainedFiles<'a> {
    /// The IDs of the full backups to keep.
    pub backups: Vec<&'a str>,
    /// Segments that end after this revision must be kept.
    pub segments_after_revision: i64,
}

/// The full backups and segments of one etcd cluster.
#[derive(Clone, Debug, Default)]
pub struct Timeline<'a> {
    /// The usable full backups, sorted by revision and then by time.
    pub bases: Vec<&'a Manifest>,
    /// The segments, sorted by revision. They may overlap.
    pub segments: &'a [Segment],
    /// How far the continuous backup has recorded, or `None` if it is not watching this cluster.
    pub head: Option<Head>,
}

impl<'a> Timeline<'a> {
    fn intact_segments(&self) -> impl DoubleEndedIterator<Item = &'a Segment> + use<'a> {
        self.segments.iter().filter(|it| !it.is_damaged)
    }

    /// Returns the restorable ranges of revisions, in ascending order.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges = Vec::<Range>::new();
        let mut segments = self.intact_segments().peekable();
        for base in &self.bases {
            let reached = ranges.pop_if(|it| base.revision <= it.last);
            let mut range = reached.unwrap_or(Range {
                first: base.revision,
                last: base.revision,
                from_ms: base.begun_at_ms,
                until_ms: base.begun_at_ms,
            });
            range.until_ms = range.until_ms.max(base.begun_at_ms);
            while let Some(next) = segments.next_if(|it| it.first <= range.last + 1) {
                if next.last > range.last {
                    range.last = next.last;
                    range.until_ms = next.until_ms.max(range.from_ms);
                }
            }
            if let Some(head) = self.head.filter(|it| it.revision == range.last) {
                range.until_ms = range.until_ms.max(head.until_ms);
            }
            ranges.push(range);
        }
        ranges
    }

    /// Returns the unrestorable revisions between `range` and the next range or, after the last
    /// range, the end of the segments. Returns `None` if there are none.
    #[must_use]
    pub fn gap_after(&self, range: &Range) -> Option<Gap> {
        let next_base = self.bases.iter().find(|it| it.revision > range.last);
        let (last, until_ms) = match next_base {
            Some(base) => (base.revision - 1, base.begun_at_ms),
            None => self
                .segments
                .iter()
                .map(|it| (it.last, it.until_ms))
                .max()?,
        };
        if last <= range.last {
            return None;
        }
        let first = range.last + 1;
        let mut segments = self.segments.iter().copied();
        Some(Gap {
            lost_range: Range {
                first,
                last,
                from_ms: range.until_ms,
                until_ms,
            },
            damaged_segment: segments.find(|it| (it.first..=it.last).contains(&first)),
        })
    }

    /// Returns the segments that lead from the revision `from` to the revision `to`, or `None` if a
    /// needed segment is missing or damaged.
    #[must_use]
    pub fn segment_chain(&self, from: i64, to: i64) -> Option<Vec<Segment>> {
        let (mut chain, mut reached) = (Vec::new(), from);
        for segment in self.intact_segments() {
            if reached < to && (segment.first..=segment.last).contains(&(reached + 1)) {
                chain.push(*segment);
                reached = segment.last;
            }
        }
        (from <= to && reached >= to).then_some(chain)
    }

    /// Returns the newest full backup from which segments lead to `revision`. If `at_ms` is given,
    /// backups taken after it are skipped, because they may have different users at the same
    /// revision.
    #[must_use]
    pub fn base_for(&self, revision: i64, at_ms: Option<u64>) -> Option<&'a Manifest> {
        let base = self.bases.iter().rfind(|it| {
            it.revision <= revision && at_ms.is_none_or(|at_ms| it.begun_at_ms <= at_ms)
        })?;
        self.segment_chain(base.revision, revision).map(|_| *base)
    }

    /// Returns the segment with the first change that was seen after `at_ms`, or `None` if the
    /// range has no such change.
    #[must_use]
    pub fn segment_after(&self, range: &Range, at_ms: u64) -> Option<Segment> {
        let chain = self.segment_chain(range.first, range.last)?;
        // Search from the end, so that the result is not affected by an earlier segment that was
        // written while the clock was ahead.
        let later = chain.into_iter().rev().take_while(|it| it.until_ms > at_ms);
        later.last()
    }

    /// Returns the time up to which every acknowledged write can be restored, or `None` without a
    /// full backup.
    #[must_use]
    pub fn recovery_point_ms(&self) -> Option<u64> {
        let (range, base) = (self.ranges().pop()?, self.bases.last()?);
        Some(match self.head {
            // Use the head's time, not the range's. While the watch catches up, a segment's time is
            // when its changes were seen, which can be later than writes that are not stored yet.
            Some(head) if head.revision <= range.last => {
                head.until_ms.max(base.begun_at_ms)
            }
            _ => range.until_ms,
        })
    }

    /// Returns the position after which a new watch continues recording, or `None` if nothing has
    /// been recorded yet.
    #[must_use]
    pub fn resume_position(&self) -> Option<Head> {
        let segments = self.intact_segments().map(|it| (it.last, it.from_ms));
        let watched = self.bases.iter().filter(|it| it.auth.is_some());
        let base = || watched.map(|it| (it.revision, it.begun_at_ms)).max();
        let (revision, until_ms) = segments.max().or_else(base)?;
        Some(Head { revision, until_ms })
    }

    /// Returns why the continuous backup needs a new full backup, or `None` if it needs none or is
    /// not watching the cluster. `auth` is the last known state of the cluster's users and roles.
    #[must_use]
    pub fn full_backup_due(
        &self,
        auth: Option<Auth>,
        now_ms: u64,
    ) -> Option<FullBackupReason> {
        let head = self.head?;
        let is_head_covered = self
            .ranges()
            .pop()
            .is_some_and(|range| range.last >= head.revision);
        if !is_head_covered {
            return Some(FullBackupReason::Uncovered);
        }
        let Some(newest) = self.bases.last() else {
            return Some(FullBackupReason::Uncovered);
        };
        let Some(saved) = newest.auth else {
            return Some(FullBackupReason::Uncovered);
        };
        // `auth` may be older than the backup, so a lower auth revision does not count as a change.
        if auth.is_some_and(|it| it != saved && it.revision >= saved.revision) {
            return Some(FullBackupReason::AuthChanged);
        }
        let is_old = now_ms.saturating_sub(newest.begun_at_ms) >= FULL_BACKUP_INTERVAL_MS;
        (is_old && head.revision > newest.revision).then_some(FullBackupReason::Old)
    }

    /// Returns the files that are needed to restore every recovery point since `since_ms`, and also
    /// the newest recovery point, however old it is.
    #[must_use]
    pub fn files_to_retain(&self, since_ms: u64) -> RetainedFiles<'a> {
        let ranges = self.ranges();
        let newest = ranges.last().copied();
        let kept = |it: &&Range| it.until_ms >= since_ms || Some(**it) == newest;
        let kept = ranges.iter().filter(kept);
        let spans = kept.clone().filter(|it| it.until_ms > it.from_ms);
        let backups = spans.flat_map(|it| self.needed_bases(it, since_ms));
        let oldest = kept.flat_map(|it| self.needed_bases(it, since_ms)).next();
        // Keep all segments within the window, even without a full backup to build on. That backup
        // may still be copied into the store.
        let expired = self.segments.iter().take_while(|it| it.until_ms < since_ms);
        let expired = expired.map(|it| it.last).max().unwrap_or_default();
        RetainedFiles {
            backups: backups.map(|it| it.id.as_str()).collect(),
            segments_after_revision: oldest
                .map_or(expired, |it| it.revision.min(expired)),
        }
    }

    /// Returns the full backups of a range that retention must keep: the last one before
    /// `since_ms`, and each later one at which the users or the encryption key changed.
    ///
    /// One backup of each day is kept too. Without a later backup to take over from the first, no
    /// segment could ever expire.
    fn needed_bases(&self, range: &Range, since_ms: u64) -> Vec<&'a Manifest> {
        let mut bases = self.bases.clone();
        bases.retain(|it| (range.first..=range.last).contains(&it.revision));
        let before = bases.iter().rposition(|it| it.begun_at_ms <= since_ms);
        bases.drain(..before.unwrap_or_default());
        bases.dedup_by_key(|it| {
            (it.auth, it.key_id, it.begun_at_ms / FULL_BACKUP_INTERVAL_MS)
        });
        bases
    }
}

#[cfg(test)]
mod tests;
