//! Decides when the scheduler compacts history by itself, so that history alone never stops writes.
//!
//! [`decide`] is the only place with these rules. The first row that applies counts:
//!
//! | Situation | Action |
//! |---|---|
//! | `etcd.reclaim_history` is off, or other work has the database | none |
//! | NOSPACE, and the databases fit the configured quota | none: the alarm is cleared without a compaction |
//! | NOSPACE, and a defragmentation can corrupt the data of a voter's etcd version | none: an operator has to decide |
//! | NOSPACE, and no round has failed against this alarm | `FreeSpace` |
//! | NOSPACE, and keys were deleted since that round, or it could not compact | `FreeSpace`, after a backoff |
//! | NOSPACE otherwise | none: live keys fill the database, or an operator has stopped the round |
//! | etcd compacts by itself, or a client has compacted within an hour | none |
//! | A prefix restore is in progress, or a failed compaction is in its backoff | none |
//! | Less than 75% of the quota is in use | none |
//! | The last compaction left 70% or more, and less than half of the remaining space was used since | none |
//! | The older half has no protected revision | `Compact` the older half |
//! | More than a quarter of the older half is unprotected | `Compact` that part |
//! | Writes are about to stop | `Compact` the older half |
//! | Otherwise | none |
//!
//! A revision is *protected* if it is younger than five minutes, or the continuous backup has yet to record it.
//!
//! The half is counted in revisions, whose sizes can differ widely. A half that has freed little consisted of live keys
//! or of small revisions, so the next one is taken from what was written since.

use std::time::Duration;

use etcd_backoff::Backoff;

use crate::health::alarms::{COMPACT_FROM_PERCENT, ROOMY_BELOW_PERCENT};
use crate::model::state::Compaction;

/// A margin in percent of the quota. A compaction is worthwhile only if it brings the data in use
/// this far below [`COMPACT_FROM_PERCENT`]. After one that was not, at least this much has to be
/// written before the next.
const COMPACTION_MARGIN_PERCENT: u64 = 5;

/// After a client has compacted, the scheduler leaves compaction to that client for this long.
const CLIENT_COMPACTION_GRACE: Duration = Duration::from_secs(3600);

/// The backoff between defragmentation rounds for the same NOSPACE alarm. Each round pauses every
/// member in turn.
const ROUND_BACKOFF: Backoff = Backoff::from_secs(120, 3600);

/// Everything that [`decide`] bases its decision on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PolicyInputs {
    pub(super) is_enabled: bool,
    /// Whether a compaction, a defragmentation, a restore or the repair of corrupt data is in progress.
    pub(super) is_busy: bool,
    pub(super) alarm: Option<NoSpaceAlarm>,
    pub(super) has_auto_compaction: bool,
    pub(super) client_compacted_ago: Option<Duration>,
    pub(super) is_backing_off: bool,
    /// `None` if there is no recent reading of the database.
    pub(super) database: Option<DatabaseState>,
    /// The scheduler's last compaction, if it has succeeded.
    pub(super) last_compaction: Option<Compaction>,
}

/// A NOSPACE alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NoSpaceAlarm {
    /// Whether a voter runs an etcd version in which defragmentation can corrupt data, so that only
    /// an operator may start it.
    pub(super) has_unsafe_version: bool,
    /// Whether all databases have enough headroom under the configured `etcd.quota`, which the
    /// members may not be running with yet.
    pub(super) fits_quota: bool,
    /// The last automatic round that has ended without clearing this alarm.
    pub(super) failed_round: Option<FailedRound>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FailedRound {
    /// How many automatic rounds have run for this alarm.
    pub(super) count: u32,
    pub(super) time_since_start: Duration,
    pub(super) has_failed_to_compact: bool,
    pub(super) has_deletions_since: bool,
}

/// The size and revision range of the database. Sizes are in bytes, and are those of the member
/// that is closest to its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DatabaseState {
    pub(super) quota: u64,
    pub(super) in_use: u64,
    pub(super) growth_per_minute: u64,
    pub(super) oldest_revision: i64,
    pub(super) newest_revision: i64,
    /// The newest revision that is known to be at least five minutes old.
    pub(super) newest_old_revision: i64,
    /// The last revision that the continuous backup has stored, or `None` if continuous backup is
    /// off.
    pub(super) last_backed_up_revision: Option<i64>,
    pub(super) is_restoring_prefix: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Compact the history before `revision`. See [`Compaction`] for the fields.
    Compact { revision: i64, next_from: i64 },
    /// Begin a round of `defragment --free-space`.
    FreeSpace,
}

pub(super) fn decide(inputs: &PolicyInputs) -> Option<Action> {
    if !inputs.is_enabled || inputs.is_busy {
        return None;
    }
    if let Some(alarm) = inputs.alarm {
        return needs_round(alarm).then_some(Action::FreeSpace);
    }
    let client_compacts = inputs
        .client_compacted_ago
        .is_some_and(|ago| ago < CLIENT_COMPACTION_GRACE);
    if inputs.has_auto_compaction || client_compacts {
        return None;
    }
    let database = inputs.database?;
    if database.is_restoring_prefix || inputs.is_backing_off {
        return None;
    }
    if database.in_use < database.percent_of_quota(COMPACT_FROM_PERCENT) {
        return None;
    }

    let mut oldest = database.oldest_revision;
    let mut range_start = oldest;
    if let Some(last) = inputs.last_compaction {
        // The reading may predate the scheduler's last compaction.
        oldest = oldest.max(last.revision);
        range_start = oldest;
        let in_use_after_compaction = last.lowest_in_use.unwrap_or(database.in_use);
        if in_use_after_compaction
            >= database.percent_of_quota(COMPACT_FROM_PERCENT - COMPACTION_MARGIN_PERCENT)
        {
            let half_of_free_space =
                database.quota.saturating_sub(in_use_after_compaction) / 2;
            let required_growth = half_of_free_space
                .max(database.percent_of_quota(COMPACTION_MARGIN_PERCENT));
            if database.in_use < in_use_after_compaction + required_growth {
                return None;
            }
            range_start = range_start.max(last.next_from);
        }
    }
    let midpoint_revision = range_start
        .midpoint(database.newest_revision)
        .min(database.newest_revision);
    if midpoint_revision <= oldest {
        return None;
    }

    let last_unprotected = database
        .newest_old_revision
        .min(database.last_backed_up_revision.unwrap_or(i64::MAX));
    let older_half = Action::Compact {
        revision: midpoint_revision,
        next_from: database.newest_revision,
    };
    if midpoint_revision <= last_unprotected {
        return Some(older_half);
    }
    if last_unprotected - oldest > (midpoint_revision - oldest) / 4 {
        return Some(Action::Compact {
            revision: last_unprotected,
            next_from: last_unprotected,
        });
    }
    database.is_about_to_fill().then_some(older_half)
}

fn needs_round(alarm: NoSpaceAlarm) -> bool {
    if alarm.fits_quota || alarm.has_unsafe_version {
        return false;
    }
    let Some(failed) = alarm.failed_round else {
        return true;
    };
    let may_free_more = failed.has_deletions_since || failed.has_failed_to_compact;
    may_free_more && failed.time_since_start >= ROUND_BACKOFF.delay(failed.count)
}

impl DatabaseState {
    fn percent_of_quota(&self, percent: u64) -> u64 {
        self.quota / 100 * percent
    }

    /// Whether the database grows so fast that a later compaction would come too late.
    ///
    /// A compaction first reads a snapshot, for which this allows one minute plus one minute per
    /// GiB. The file is larger than the data in use, so the threshold is below the quota.
    fn is_about_to_fill(&self) -> bool {
        let minutes = 1 + (self.in_use >> 30);
        let expected = self.in_use + self.growth_per_minute.saturating_mul(minutes);
        self.growth_per_minute > 0
            && expected >= self.percent_of_quota(ROOMY_BELOW_PERCENT)
    }
}

#[cfg(test)]
mod tests;
