//! What one cluster's full backups and segments cover, what is due, and what may be deleted. A restore
//! or reseed makes a new cluster, and so a new timeline. Times are milliseconds since 1970.

use serde::{Deserialize, Serialize};

use crate::Manifest;
use crate::manifest::Auth;
use crate::store::Segment;

/// A full backup at least this often bounds the time to build a moment, and lets segments expire.
const FULL_EVERY_MS: u64 = 24 * 3600 * 1000;

/// How far the running watch has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The last revision that is not waiting for its upload.
    pub revision: i64,
    /// No later revision was acknowledged before this time.
    pub until_ms: u64,
}

/// Consecutive revisions that can be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The revision of its first full backup.
    pub first: i64,
    /// Its last revision.
    pub last: i64,
    /// The time of that backup.
    pub from_ms: u64,
    /// The last time that it covers.
    pub until_ms: u64,
}

/// Revisions after a range that cannot be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The revisions and times that it costs.
    pub cost: Range,
    /// The segment that should have its first revision. `None` if the store has none.
    pub damaged: Option<Segment>,
}

/// Why a full backup is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// No full backup and segments lead to the changes that are recorded now.
    Uncovered,
    /// A watch does not show users and roles.
    AuthChanged,
    /// The newest one is a day old.
    Old,
    /// The newest one has another encryption key than new segments.
    KeyChanged,
    /// Another installation has restored a backup, and would look like this one's successor.
    Forked,
}

/// What the retention keeps.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Needed<'a> {
    /// The ids of full backups.
    pub backups: Vec<&'a str>,
    /// Segments that end after this revision.
    pub after: i64,
}

/// The backups of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Timeline<'a> {
    /// Its good full backups, by revision and then by time.
    pub bases: Vec<&'a Manifest>,
    /// Its segments, in order. They may overlap.
    pub segments: &'a [Segment],
    /// `None` unless the cluster is being watched.
    pub head: Option<Head>,
}

impl<'a> Timeline<'a> {
    fn intact(&self) -> impl DoubleEndedIterator<Item = &'a Segment> + use<'a> {
        self.segments.iter().filter(|it| !it.is_damaged)
    }

    /// What can be recovered, in order.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges = Vec::<Range>::new();
        let mut segments = self.intact().peekable();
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

    /// What is lost between a range and the next one, or the end of the segments.
    #[must_use]
    pub fn gap_after(&self, range: &Range) -> Option<Gap> {
        let next = self.bases.iter().find(|it| it.revision > range.last);
        let next = next.map(|it| (it.revision - 1, it.begun_at_ms));
        let end = || self.segments.iter().map(|it| (it.last, it.until_ms)).max();
        let (last, until_ms) = next.or_else(end).filter(|it| it.0 > range.last)?;
        let first = range.last + 1;
        let mut segments = self.segments.iter().copied();
        Some(Gap {
            cost: Range {
                first,
                last,
                from_ms: range.until_ms,
                until_ms,
            },
            damaged: segments.find(|it| (it.first..=it.last).contains(&first)),
        })
    }

    /// The segments that lead from one revision to a later one. `None` if one is missing.
    #[must_use]
    pub fn chain(&self, from: i64, to: i64) -> Option<Vec<Segment>> {
        let (mut chain, mut reached) = (Vec::new(), from);
        for segment in self.intact() {
            if reached < to && (segment.first..=segment.last).contains(&(reached + 1)) {
                chain.push(*segment);
                reached = segment.last;
            }
        }
        (from <= to && reached >= to).then_some(chain)
    }

    /// The newest full backup from which a revision can be built. One from after `at_ms` may have other
    /// users at the same revision, and does not count.
    #[must_use]
    pub fn base_for(&self, revision: i64, at_ms: Option<u64>) -> Option<&'a Manifest> {
        let base = self.bases.iter().rfind(|it| {
            it.revision <= revision && at_ms.is_none_or(|at_ms| it.begun_at_ms <= at_ms)
        })?;
        self.chain(base.revision, revision).map(|_| *base)
    }

    /// The segment with the first change that was seen after a time. `None` if the range has none.
    #[must_use]
    pub fn segment_after(&self, range: &Range, at_ms: u64) -> Option<Segment> {
        let chain = self.chain(range.first, range.last)?;
        // From the end, so that an earlier time when the clock was ahead does not matter.
        let later = chain.into_iter().rev().take_while(|it| it.until_ms > at_ms);
        later.last()
    }

    /// The time up to which every acknowledged write can be recovered.
    #[must_use]
    pub fn recovery_point_ms(&self) -> Option<u64> {
        let (range, base) = (self.ranges().pop()?, self.bases.last()?);
        Some(match self.head {
            // Segments that catch up were seen later than the changes that still wait.
            Some(head) if head.revision <= range.last => {
                head.until_ms.max(base.begun_at_ms)
            }
            _ => range.until_ms,
        })
    }

    /// Where a new watch continues. `None` if nothing was recorded yet.
    #[must_use]
    pub fn end(&self) -> Option<Head> {
        let segments = self.intact().map(|it| (it.last, it.from_ms));
        let watched = self.bases.iter().filter(|it| it.auth.is_some());
        let base = || watched.map(|it| (it.revision, it.begun_at_ms)).max();
        let (revision, until_ms) = segments.max().or_else(base)?;
        Some(Head { revision, until_ms })
    }

    /// Whether the watched cluster needs a full backup.
    #[must_use]
    pub fn due(&self, auth: Option<Auth>, now_ms: u64) -> Option<Due> {
        let head = self.head?;
        let covered = self.ranges().pop().filter(|it| it.last >= head.revision);
        let newest = covered.and(self.bases.last());
        let Some((newest, saved)) = newest.and_then(|it| Some((it, it.auth?))) else {
            return Some(Due::Uncovered);
        };
        // The backup may know a later state than the last answer.
        if auth.is_some_and(|it| it != saved && it.revision >= saved.revision) {
            return Some(Due::AuthChanged);
        }
        let is_old = now_ms.saturating_sub(newest.begun_at_ms) >= FULL_EVERY_MS;
        (is_old && head.revision > newest.revision).then_some(Due::Old)
    }

    /// What it takes to recover every covered moment since a time, and the newest one however old.
    #[must_use]
    pub fn needed(&self, since_ms: u64) -> Needed<'a> {
        let ranges = self.ranges();
        let newest = ranges.last().copied();
        let kept = |it: &&Range| it.until_ms >= since_ms || Some(**it) == newest;
        let kept = ranges.iter().filter(kept);
        let spans = kept.clone().filter(|it| it.until_ms > it.from_ms);
        let backups = spans.flat_map(|it| self.needed_bases(it, since_ms));
        let oldest = kept.flat_map(|it| self.needed_bases(it, since_ms)).next();
        // Segments without a full backup wait for one that may still be copied into the store.
        let expired = self.segments.iter().take_while(|it| it.until_ms < since_ms);
        let expired = expired.map(|it| it.last).max().unwrap_or_default();
        Needed {
            backups: backups.map(|it| it.id.as_str()).collect(),
            after: oldest.map_or(expired, |it| it.revision.min(expired)),
        }
    }

    /// A range's last full backup before a time, and the later ones with changed users or key. Also one
    /// a day: without a successor for the first, no segment could ever expire.
    fn needed_bases(&self, range: &Range, since_ms: u64) -> Vec<&'a Manifest> {
        let mut bases = self.bases.clone();
        bases.retain(|it| (range.first..=range.last).contains(&it.revision));
        let before = bases.iter().rposition(|it| it.begun_at_ms <= since_ms);
        bases.drain(..before.unwrap_or_default());
        bases.dedup_by_key(|it| (it.auth, it.key_id, it.begun_at_ms / FULL_EVERY_MS));
        bases
    }
}

#[cfg(test)]
mod tests;
