//! What is restorable now, which backup is due, and what a change would cost.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use etcd_api::backups::RecoveryRange;

use super::{BackupId, Catalog, Entry, TimelineId, View};
use crate::Manifest;
use crate::manifest::Auth;
use crate::order::is_ahead;
use crate::timeline::{Due, Gap, Range, Timeline};

/// Normally the lag of the continuous backup is at most 10 s.
pub(super) const BEHIND_AFTER_MS: u64 = 60_000;

/// RFC 3339, from milliseconds since 1970.
#[must_use]
pub fn utc(at_ms: u64) -> String {
    format!("{:.3}Z", crate::utc::date_time(at_ms))
}

/// What is restorable now, and would not be after a change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cost {
    /// Full backups, the oldest first.
    pub backups: Vec<BackupId>,
    /// Ranges of the continuous backup.
    pub ranges: Vec<(TimelineId, Range)>,
}

impl fmt::Display for Cost {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backups = match &self.backups[..] {
            [] => None,
            [only] => Some(format!("backup {only}")),
            [first, .., last] => Some(format!(
                "{} backups from {first} to {last}",
                self.backups.len()
            )),
        };
        let ranges = self.ranges.iter().map(|(timeline, range)| {
            format!(
                "revisions {} to {} of cluster {timeline} ({} to {})",
                range.first,
                range.last,
                utc(range.from_ms),
                utc(range.until_ms)
            )
        });
        formatter.write_str(
            &backups
                .into_iter()
                .chain(ranges)
                .collect::<Vec<_>>()
                .join("; "),
        )
    }
}

/// The parts of a range that none of the sorted `others` has.
fn subtract(mut rest: Range, others: &[Range]) -> Vec<Range> {
    let mut parts = Vec::new();
    for other in others {
        if other.last < rest.first || other.first > rest.last {
            continue;
        }
        parts.push(Range {
            last: other.first - 1,
            until_ms: other.from_ms,
            ..rest
        });
        rest.first = other.last + 1;
        rest.from_ms = other.until_ms;
    }
    parts.push(rest);
    parts.retain(|part| part.first <= part.last);
    parts
}

pub(super) fn describe_gap(timeline: &Timeline<'_>, range: &Range) -> Option<String> {
    let Gap { cost, damaged } = timeline.gap_after(range)?;
    if damaged.is_none()
        && timeline
            .head
            .is_some_and(|head| head.revision == range.last)
    {
        return Some(format!(
            "Revisions {} to {} are not stored yet",
            cost.first, cost.last
        ));
    }
    let cause = match damaged {
        Some(segment) if segment.is_damaged => {
            format!("segment {} is missing or damaged", segment.name())
        }
        Some(segment) => {
            format!("segment {} needs another AGE_SECRET_KEY", segment.name())
        }
        None => format!("no segment has revision {}", cost.first),
    };
    Some(format!(
        "Revisions {} to {}, from {} to {}, cannot be recovered: {cause}",
        cost.first,
        cost.last,
        // A segment is seen later than its writes were made, so it can end after the next one begins.
        utc(cost.from_ms.min(cost.until_ms)),
        utc(cost.from_ms.max(cost.until_ms))
    ))
}

impl Catalog {
    /// What the continuous backup can restore now, the oldest range first.
    #[must_use]
    pub fn ranges(&self) -> Vec<RecoveryRange> {
        let mut spans: Vec<_> = self
            .timelines
            .values()
            .filter(|span| self.is_continuous(&span.id))
            .collect();
        spans.sort_by_key(|span| span.started_ms());
        let lineage = self.lineage();
        let mut ranges = Vec::new();
        for span in spans {
            let timeline = self.timeline(&span.id, View::Restorable);
            let gaps = self.gaps_of(&span.id);
            // A lone full backup is shown only if segments should follow it.
            let lacks_segments = |range: &Range| {
                timeline.bases.iter().any(|base| {
                    base.revision == range.first
                        && base.auth.is_some()
                        && base.begun_at_ms >= self.window_start_ms()
                })
            };
            let shown = timeline.ranges().into_iter().filter(|range| {
                range.last > range.first
                    || range.until_ms > range.from_ms
                    || lacks_segments(range)
            });
            ranges.extend(shown.map(|range| RecoveryRange {
                cluster_id: span.id.to_string(),
                first_revision: range.first,
                last_revision: range.last,
                from_ms: range.from_ms,
                until_ms: range.until_ms,
                gap: describe_gap(&gaps, &range),
                is_foreign: lineage.iter().all(|ancestor| ancestor.span.id != span.id),
            }));
        }
        ranges
    }

    /// The timeline for [`describe_gap`], which also has the segments that need another key.
    pub(super) fn gaps_of(&self, id: &str) -> Timeline<'_> {
        Timeline {
            segments: self.listing.segments.get(id).map_or(&[], Vec::as_slice),
            ..self.timeline(id, View::Restorable)
        }
    }

    /// For how long writes would be lost with all members, given for how long the recorder has been on.
    #[must_use]
    pub fn lag(&self, recording_for: Duration) -> Duration {
        let age = |at_ms| Duration::from_millis(self.now_ms.saturating_sub(at_ms));
        self.recovery_point_ms().map_or(recording_for, age)
    }

    /// The lag, if it deserves a warning. A recorder that has just started gets time to catch up.
    #[must_use]
    pub fn excessive_lag(&self, recording_for: Duration) -> Option<Duration> {
        let lag = self.lag(recording_for);
        (lag.min(recording_for) > Duration::from_millis(BEHIND_AFTER_MS)).then_some(lag)
    }

    /// The time up to which all writes can be restored. `None` if unknown, or without a continuous backup.
    #[must_use]
    pub fn recovery_point_ms(&self) -> Option<u64> {
        if !self.policy.is_continuous || !self.listing.has_segments_listed {
            return None;
        }
        self.timeline(&self.current()?.id, View::Restorable)
            .recovery_point_ms()
    }

    /// The backup that the schedule counts from. One that failed its verification counts: each new one
    /// reads all data of a member, and may fail alike. A restored cluster needs one of its own.
    #[must_use]
    pub fn newest_backup(&self) -> Option<&Manifest> {
        self.newest_where(|_| true)
    }

    /// The same without those that are known to be damaged.
    #[must_use]
    pub fn newest_intact_backup(&self) -> Option<&Manifest> {
        self.newest_where(Entry::is_intact)
    }

    fn newest_where(&self, accepts: fn(&Entry) -> bool) -> Option<&Manifest> {
        let needs_own_backup = self.is_restored() || self.service.is_adopted;
        let newest = self.lineage_backups().into_iter().rfind(|entry| {
            let is_locked = entry.is_intact() && !self.includes(View::Restorable, entry);
            entry.is_base()
                && accepts(entry)
                && (!needs_own_backup || self.is_current(&entry.manifest.cluster_id))
                && !is_locked
                && !is_ahead(entry.manifest.begun_at_ms, self.now_ms)
        });
        Some(&newest?.manifest)
    }

    /// Whether the newest verification succeeded. `None` if there was none.
    #[must_use]
    pub fn last_verification(&self) -> Option<bool> {
        let verified = self
            .lineage_backups()
            .into_iter()
            .rfind(|entry| entry.is_base() && entry.manifest.verified.is_some());
        Some(verified?.is_intact())
    }

    /// When a schedule wants its next backup. `None` until the store is listed.
    pub fn next_scheduled_ms(
        &self,
        next_after: impl FnOnce(u64) -> Option<u64>,
    ) -> Option<u64> {
        let cluster = self
            .service
            .cluster
            .as_ref()
            .filter(|_| self.listing.has_backups_listed)?;
        match self.newest_backup() {
            Some(backup) => next_after(backup.begun_at_ms),
            None if self.is_restored() => Some(cluster.started_ms),
            None => next_after(cluster.started_ms),
        }
    }

    /// Whether the continuous backup needs a full backup, given the cluster's users and roles.
    #[must_use]
    pub fn full_backup_due(&self, auth: Auth) -> Option<Due> {
        let timeline = self.timeline(&self.current()?.id, View::Restorable);
        timeline.due(Some(auth), self.now_ms).or_else(|| {
            if timeline.bases.last()?.key_id != self.service.keys.last().copied() {
                return Some(Due::KeyChanged);
            }
            self.looks_succeeded().then_some(Due::Forked)
        })
    }

    /// The highest revision that clients may have seen, as far as the stores tell.
    #[must_use]
    pub fn highest_revision(&self) -> Option<i64> {
        let backups = self
            .listing
            .backups
            .iter()
            .map(|entry| entry.manifest.revision);
        backups
            .chain(
                self.listing
                    .segments
                    .values()
                    .flatten()
                    .map(|segment| segment.last),
            )
            .max()
    }

    /// The recovery points that depend on a full backup, if any.
    #[must_use]
    pub fn deletion_cost(&self, id: &str) -> Option<Cost> {
        let ranges = self.ranges_lost_in(&self.with(|listing, _, _| listing.remove(id)));
        (!ranges.is_empty()).then_some(Cost {
            backups: Vec::new(),
            ranges,
        })
    }

    /// What is restorable in this catalog and not in `after`, if anything.
    #[must_use]
    pub fn lost_in(&self, after: &Catalog) -> Option<Cost> {
        let backups = self
            .restorable_ids()
            .difference(&after.restorable_ids())
            .copied()
            .cloned()
            .collect();
        let cost = Cost {
            backups,
            ranges: self.ranges_lost_in(after),
        };
        (cost != Cost::default()).then_some(cost)
    }

    fn restorable_ids(&self) -> BTreeSet<&BackupId> {
        self.listing
            .backups
            .iter()
            .filter(|entry| self.includes(View::Restorable, entry))
            .map(|entry| &entry.id)
            .collect()
    }

    fn ranges_lost_in(&self, after: &Catalog) -> Vec<(TimelineId, Range)> {
        let mut lost = Vec::new();
        for id in self.listing.segments.keys() {
            let left = after.timeline(id, View::Restorable).ranges();
            let ranges = self
                .timeline(id, View::Restorable)
                .ranges()
                .into_iter()
                .filter(|range| range.last > range.first);
            lost.extend(
                ranges
                    .flat_map(|range| subtract(range, &left))
                    .map(|part| (id.clone(), part)),
            );
        }
        lost
    }
}
