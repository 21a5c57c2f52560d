//! Computes what is restorable now, which backup is due, and which data a change would make
//! unrestorable.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use etcd_api::backups::RecoveryRange;

use super::{BackupId, Catalog, Entry, TimelineId, View};
use crate::Manifest;
use crate::manifest::Auth;
use crate::order::is_future_dated;
use crate::timeline::{FullBackupReason, Gap, Range, Timeline};

/// The lag above which the continuous backup is reported as behind. Normally the lag is at most 10
/// s.
pub(super) const MAX_LAG_MS: u64 = 60_000;

/// Formats milliseconds since 1970 as an RFC 3339 time in UTC.
#[must_use]
pub fn format_utc(at_ms: u64) -> String {
    format!("{:.3}Z", crate::utc::date_time(at_ms))
}

/// The data that is restorable now, but would not be after a proposed change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LostCoverage {
    /// The full backups that would be lost, oldest first.
    pub backups: Vec<BackupId>,
    /// The revision ranges of the continuous backup that would be lost.
    pub ranges: Vec<(TimelineId, Range)>,
}

impl fmt::Display for LostCoverage {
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
                format_utc(range.from_ms),
                format_utc(range.until_ms)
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

/// Returns the parts of the range `rest` that no range in `others` covers. `others` must be sorted.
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
    let Gap {
        lost_range: cost,
        damaged_segment: damaged,
    } = timeline.gap_after(range)?;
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
        // The two times may be in reverse order. A segment's end time is when the scheduler saw its
        // last write, which can be after the next range begins.
        format_utc(cost.from_ms.min(cost.until_ms)),
        format_utc(cost.from_ms.max(cost.until_ms))
    ))
}

impl Catalog {
    /// Returns the ranges of revisions that the continuous backup can restore now, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<RecoveryRange> {
        let mut spans: Vec<_> = self
            .timelines
            .values()
            .filter(|span| self.has_recorded_changes(&span.id))
            .collect();
        spans.sort_by_key(|span| span.started_ms());
        let lineage = self.lineage();
        let mut ranges = Vec::new();
        for span in spans {
            let timeline = self.timeline(&span.id, View::Restorable);
            let gaps = self.timeline_for_gaps(&span.id);
            // A range that consists of a single full backup is shown only if segments should follow
            // it: the backup was taken within the window, while the continuous backup was on.
            let lacks_segments = |range: &Range| {
                timeline.bases.iter().any(|base| {
                    base.revision == range.first
                        && base.auth.is_some()
                        && base.begun_at_ms >= self.window_start_ms()
                })
            };
            let visible_ranges = timeline.ranges().into_iter().filter(|range| {
                range.last > range.first
                    || range.until_ms > range.from_ms
                    || lacks_segments(range)
            });
            ranges.extend(visible_ranges.map(|range| RecoveryRange {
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

    /// Returns the timeline to pass to [`describe_gap`]. It includes the segments whose encryption
    /// key is missing, so that the description can name them as the cause of a gap.
    pub(super) fn timeline_for_gaps(&self, id: &str) -> Timeline<'_> {
        Timeline {
            segments: self.listing.segments.get(id).map_or(&[], Vec::as_slice),
            ..self.timeline(id, View::Restorable)
        }
    }

    /// Returns how far the continuous backup is behind: the period of writes that would be lost if
    /// all members were lost now. Without a recovery point, that is `recording_for`, the time since
    /// recording began.
    #[must_use]
    pub fn lag(&self, recording_for: Duration) -> Duration {
        let age = |at_ms| Duration::from_millis(self.now_ms.saturating_sub(at_ms));
        self.recovery_point_ms().map_or(recording_for, age)
    }

    /// Returns the lag of the continuous backup if it is large enough for a warning. Recording that
    /// has only just begun gets time to catch up.
    #[must_use]
    pub fn excessive_lag(&self, recording_for: Duration) -> Option<Duration> {
        let lag = self.lag(recording_for);
        (lag.min(recording_for) > Duration::from_millis(MAX_LAG_MS)).then_some(lag)
    }

    /// Returns the time up to which all writes can be restored, or `None` if that is unknown or the
    /// continuous backup is off.
    #[must_use]
    pub fn recovery_point_ms(&self) -> Option<u64> {
        if !self.policy.is_continuous || !self.listing.has_segments_listed {
            return None;
        }
        self.timeline(&self.current_timeline()?.id, View::Restorable)
            .recovery_point_ms()
    }

    /// Returns the newest backup, from which the schedule computes the time of the next backup.
    ///
    /// A backup that failed its verification counts too, because each new backup reads all data of
    /// a member and may fail in the same way. For a restored or adopted cluster, only that
    /// cluster's own backups count.
    #[must_use]
    pub fn newest_backup(&self) -> Option<&Manifest> {
        self.newest_where(|_| true)
    }

    /// Like [`Self::newest_backup`], but skips backups that are known to be damaged.
    #[must_use]
    pub fn newest_intact_backup(&self) -> Option<&Manifest> {
        self.newest_where(Entry::is_intact)
    }

    fn newest_where(&self, predicate: fn(&Entry) -> bool) -> Option<&Manifest> {
        let needs_own_backup = self.is_cluster_restored() || self.service.is_adopted;
        let newest = self.lineage_backups().into_iter().rfind(|entry| {
            let needs_other_key_or_etcd =
                entry.is_intact() && !self.is_in_view(View::Restorable, entry);
            entry.is_base()
                && predicate(entry)
                && (!needs_own_backup || self.is_current(&entry.manifest.cluster_id))
                && !needs_other_key_or_etcd
                && !is_future_dated(entry.manifest.begun_at_ms, self.now_ms)
        });
        Some(&newest?.manifest)
    }

    /// Whether the newest verification succeeded. `None` if there was none.
    #[must_use]
    pub fn did_last_verification_pass(&self) -> Option<bool> {
        let verified = self
            .lineage_backups()
            .into_iter()
            .rfind(|entry| entry.is_base() && entry.manifest.verified.is_some());
        Some(verified?.is_intact())
    }

    /// Returns when the next scheduled backup is due, or `None` until there is a cluster and the
    /// store has been listed. `next_after` gives the schedule's first time after a given time. A
    /// restored cluster without a backup is due at once.
    pub fn next_scheduled_ms(
        &self,
        next_after: impl FnOnce(u64) -> Option<u64>,
    ) -> Option<u64> {
        if !self.listing.has_backups_listed {
            return None;
        }
        let cluster = self.service.cluster.as_ref()?;
        match self.newest_backup() {
            Some(backup) => next_after(backup.begun_at_ms),
            None if self.is_cluster_restored() => Some(cluster.started_ms),
            None => next_after(cluster.started_ms),
        }
    }

    /// Returns why the continuous backup needs a new full backup, or `None` if it needs none.
    /// `auth` is the current state of the cluster's users and roles.
    #[must_use]
    pub fn full_backup_due(&self, auth: Auth) -> Option<FullBackupReason> {
        let timeline = self.timeline(&self.current_timeline()?.id, View::Restorable);
        if let Some(due) = timeline.full_backup_due(Some(auth), self.now_ms) {
            return Some(due);
        }
        let newest = timeline.bases.last()?;
        if newest.key_id != self.service.encryption_key_ids.last().copied() {
            return Some(FullBackupReason::KeyChanged);
        }
        self.has_apparent_successor()
            .then_some(FullBackupReason::Forked)
    }

    /// Returns the highest revision in any listed backup or segment. Clients may have seen this
    /// revision.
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

    /// Returns the recovery points that would be lost if this full backup were deleted, or `None`
    /// if none depend on it.
    #[must_use]
    pub fn deletion_cost(&self, id: &str) -> Option<LostCoverage> {
        let ranges =
            self.ranges_lost_in(&self.with_change(|listing, _, _| listing.remove(id)));
        (!ranges.is_empty()).then_some(LostCoverage {
            backups: Vec::new(),
            ranges,
        })
    }

    /// Returns the backups and revision ranges that are restorable in this catalog but not in
    /// `after`, or `None` if there are none.
    #[must_use]
    pub fn coverage_lost_in(&self, after: &Catalog) -> Option<LostCoverage> {
        let backups = self
            .restorable_ids()
            .difference(&after.restorable_ids())
            .copied()
            .cloned()
            .collect();
        let cost = LostCoverage {
            backups,
            ranges: self.ranges_lost_in(after),
        };
        (cost != LostCoverage::default()).then_some(cost)
    }

    fn restorable_ids(&self) -> BTreeSet<&BackupId> {
        self.listing
            .backups
            .iter()
            .filter(|entry| self.is_in_view(View::Restorable, entry))
            .map(|entry| &entry.id)
            .collect()
    }

    fn ranges_lost_in(&self, after: &Catalog) -> Vec<(TimelineId, Range)> {
        let mut lost = Vec::new();
        for id in self.listing.segments.keys() {
            let remaining = after.timeline(id, View::Restorable).ranges();
            let ranges = self
                .timeline(id, View::Restorable)
                .ranges()
                .into_iter()
                .filter(|range| range.last > range.first);
            lost.extend(
                ranges
                    .flat_map(|range| subtract(range, &remaining))
                    .map(|part| (id.clone(), part)),
            );
        }
        lost
    }
}
