//! Decides which backup to take, which to verify, and which files to delete.
//!
//! [`decide`] does no I/O. Its inputs are the catalog with its current time, the workers' requests
//! and the pins, so dry runs and retention call the same function. Only this module can create a
//! [`BackupPermit`] or a [`SegmentPermit`], and the repository deletes nothing without such a
//! permit. A new reason to keep a backup therefore needs a change only here.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::name_some;
use etcd_backoff::Backoff;
use etcd_backup::catalog::{
    BackupKind, Catalog, Entry, Listing, Location, TimelineId, Trigger,
};
use etcd_backup::manifest::Auth;
use etcd_backup::store::Segment;
use etcd_backup::timeline::FullBackupReason;
use etcd_backup::{Keep, Manifest};

use crate::pins::Pins;

/// The backoff after a failed scheduled backup. It is long because each full backup reads all data
/// of a member.
const SCHEDULE_BACKOFF: Backoff = Backoff::from_secs(60, 3600);
const CONTINUOUS_BACKOFF: Backoff = Backoff::from_secs(10, 600);
/// The backoff before a verification is retried. It is long because each verification downloads the
/// whole backup.
const VERIFICATION_BACKOFF: Backoff = Backoff::from_secs(30, 3600);

/// The work that the options, the workers and operators request from [`decide`]. The default value
/// requests nothing.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    /// The requests for a new full backup, or `None` while no backup can start.
    pub(crate) new_backup: Option<TakeRequests>,
    /// The requests for a verification, or `None` while a verification is running.
    pub(crate) verify: Option<VerifyRequests>,
    pub(crate) delete: Option<DeleteRequest>,
    pub(crate) in_use: InUse,
}

/// What the schedule and the continuous backup contribute to the decision to take a full backup.
#[derive(Clone, Default)]
pub(crate) struct TakeRequests {
    /// When the next scheduled backup is due, in milliseconds since 1970.
    pub(crate) scheduled_at_ms: Option<u64>,
    pub(crate) scheduled_failures: Attempts,
    /// The cluster's authentication state, if the continuous backup may request a full backup.
    /// `None` unless the continuous backup is recording and a member can provide a snapshot.
    pub(crate) continuous_auth: Option<Auth>,
    /// The full backups that were started for the continuous backup since the last time that it
    /// needed none. They determine the backoff.
    pub(crate) continuous_attempts: Attempts,
}

#[derive(Clone, Default)]
pub(crate) struct VerifyRequests {
    /// The ID of the newest backup, if `backup.verify` applies to it.
    pub(crate) new_backup: Option<String>,
    /// The ID and the failed attempts of the last backup whose verification ended without a result.
    /// Only this one backup is retried, because otherwise a broken agent would cause every stored
    /// backup to be downloaded once an hour.
    pub(crate) retry: Option<(String, Attempts)>,
}

#[derive(Clone)]
pub(crate) enum DeleteRequest {
    /// Delete what has expired under the retention counts `keep`. `trigger` is the trigger of the
    /// backup for which retention runs, and limits which backups may be deleted.
    Expired { keep: Keep, trigger: Trigger },
    /// Select backups to delete, in order of preference, to make space for a new backup. Selects
    /// none if all candidates together would free less than `missing_bytes`.
    ForSpace {
        keep: Keep,
        claim: SpaceClaim,
        missing_bytes: u64,
    },
    /// Delete the backup that an operator has named in `backup delete`.
    ByOperator(Box<Manifest>),
    /// Delete the files that a backup wrote before it failed or was cancelled.
    Failed(Box<Manifest>),
    /// Delete an upload that could not be read back, and whose data has since been stored again.
    Duplicate(Box<Manifest>),
}

/// The kind of new backup that needs space in a full store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceClaim {
    /// A snapshot of a member.
    Snapshot(Trigger),
    /// An executor's upload of data that a restore has replaced, or of a retained volume.
    Upload,
    /// An imported snapshot. Its length is unverified until its checksum has been read, and its
    /// data may turn out to be useless, so it may displace the fewest backups.
    Import,
}

impl SpaceClaim {
    /// Returns the trigger whose retention rules apply when space is made for this backup.
    pub(crate) fn trigger(self) -> Trigger {
        match self {
            SpaceClaim::Snapshot(trigger) => trigger,
            SpaceClaim::Upload => Trigger::Request,
            SpaceClaim::Import => Trigger::DefaultSchedule,
        }
    }
}

/// The number of consecutive attempts and the time since the last one, from which a backoff is
/// computed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) count: u32,
    pub(crate) since_last: Duration,
}

impl Attempts {
    fn remaining_delay(self, backoff: Backoff) -> Duration {
        backoff.delay(self.count).saturating_sub(self.since_last)
    }
}

/// The backups that a restore or a verification is reading. Not even an operator can delete them.
#[derive(Clone, Debug, Default)]
pub(crate) struct InUse {
    /// Whether all backups count as in use, because a restore is still checking its source. Until
    /// that check ends, `latest` may resolve to any backup.
    pub(crate) are_all_in_use: bool,
    /// The IDs of the backups that running restores need. The segments of their timelines are
    /// needed too.
    pub(crate) being_restored: BTreeSet<String>,
    pub(crate) being_verified: Option<String>,
}

impl InUse {
    pub(crate) fn is_being_restored(&self, id: &str) -> bool {
        self.are_all_in_use || self.being_restored.contains(id)
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.is_being_restored(id) || self.being_verified.as_deref() == Some(id)
    }
}

/// Why a full backup is taken now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupReason {
    Scheduled,
    ForContinuous(FullBackupReason),
}

/// The work that [`decide`] has chosen.
#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) take: Option<BackupReason>,
    /// The time until the next scheduled backup, including any backoff.
    pub(crate) next_scheduled_in: Option<Duration>,
    /// Whether the continuous backup needs no further full backup although its backoff has elapsed.
    /// The caller resets the backoff in that case.
    pub(crate) is_continuous_settled: bool,
    pub(crate) backup_to_verify: Option<Manifest>,
    pub(crate) backups_to_delete: Vec<BackupPermit>,
    pub(crate) segments_to_delete: Vec<SegmentPermit>,
}

/// Allows the deletion of one full backup.
pub(crate) struct BackupPermit {
    manifest: Manifest,
    reason: DeletionReason,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DeletionReason {
    Expired,
    Operator,
    Failed,
}

impl BackupPermit {
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Whether a pin blocks this deletion. A pin protects only against retention, and not against
    /// `backup delete` or the cleanup of a failed backup.
    pub(crate) fn is_pinned(&self, pins: &Pins) -> bool {
        match self.reason {
            DeletionReason::Expired => pins.has_backup(&self.manifest.id),
            DeletionReason::Operator | DeletionReason::Failed => false,
        }
    }

    /// Returns the permit if the backup is still neither pinned nor in use.
    ///
    /// A permit has to be checked again before it is used. On a slow store, the deletions of one
    /// decision take minutes, and a restore of the backup may start in the meantime.
    pub(crate) fn revalidate(self, pins: &Pins, in_use: &InUse) -> Option<Self> {
        if self.is_pinned(pins) || in_use.contains(&self.manifest.id) {
            return None;
        }
        Some(self)
    }
}

/// Allows the deletion of segments, the change files of the continuous backup, from one timeline.
pub(crate) struct SegmentPermit {
    timeline: TimelineId,
    /// The segments to delete, the oldest first.
    segments: Vec<Segment>,
}

impl SegmentPermit {
    pub(crate) fn timeline(&self) -> &TimelineId {
        &self.timeline
    }

    pub(crate) fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Removes the segments that a pin or a running restore needs from this permit. Returns `None`
    /// if nothing is left to delete.
    pub(crate) fn revalidate(
        mut self,
        catalog: &Catalog,
        pins: &Pins,
        in_use: &InUse,
    ) -> Option<Self> {
        if catalog.are_segments_held(&self.timeline, |id| in_use.is_being_restored(id)) {
            return None;
        }
        pins.exclude_pinned_segments(catalog, &self.timeline, &mut self.segments);
        if self.segments.is_empty() {
            return None;
        }
        Some(self)
    }

    fn remove_from(&self, listing: &mut Listing) {
        let deleted: BTreeSet<&Segment> = self.segments.iter().collect();
        if let Some(segments) =
            Arc::make_mut(&mut listing.segments).get_mut(&self.timeline)
        {
            segments.retain(|segment| !deleted.contains(segment));
        }
    }
}

impl Decision {
    pub(crate) fn deletes_nothing(&self) -> bool {
        self.backups_to_delete.is_empty() && self.segments_to_delete.is_empty()
    }

    /// Returns the catalog as it would be after the deletions of this decision.
    pub(crate) fn applied_to(&self, catalog: &Catalog) -> Catalog {
        let deleted: BTreeSet<&str> = self
            .backups_to_delete
            .iter()
            .map(|permit| permit.manifest.id.as_str())
            .collect();
        catalog.with_change(|listing, _, _| {
            Arc::make_mut(&mut listing.backups)
                .retain(|entry| !deleted.contains(&*entry.id));
            for permit in &self.segments_to_delete {
                permit.remove_from(listing);
            }
        })
    }
}

pub(crate) fn decide(catalog: &Catalog, requests: &Requests, pins: &Pins) -> Decision {
    let mut decision = Decision::default();
    if let Some(take) = &requests.new_backup {
        decide_backup(catalog, take, &mut decision);
    }
    if let Some(verify) = &requests.verify {
        decision.backup_to_verify = backup_to_verify(catalog, verify).cloned();
    }
    match &requests.delete {
        None => {}
        Some(DeleteRequest::Expired { keep, trigger }) => {
            let catalog = catalog.with_change(|_, _, policy| policy.keep = *keep);
            decision.backups_to_delete = retention_permits(
                deletable_expired_backups(&catalog, *trigger),
                pins,
                &requests.in_use,
            );
            if !deletes_only_default_schedule_backups(&catalog, *trigger) {
                decision.segments_to_delete =
                    segment_permits(&catalog, pins, &requests.in_use);
            }
        }
        Some(DeleteRequest::ForSpace {
            keep,
            claim,
            missing_bytes,
        }) => {
            let permits = retention_permits(
                deletable_for_space(catalog, *keep, *claim),
                pins,
                &requests.in_use,
            );
            let sizes = permits.iter().map(|permit| permit.manifest.archive_bytes);
            if sizes.fold(0, u64::saturating_add) >= *missing_bytes {
                decision.backups_to_delete = permits;
            }
        }
        Some(DeleteRequest::ByOperator(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                reason: DeletionReason::Operator,
            };
            let permit = permit.revalidate(pins, &requests.in_use);
            decision.backups_to_delete.extend(permit);
        }
        // The duplicate was listed as complete, so it may be pinned or in use.
        Some(DeleteRequest::Duplicate(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                reason: DeletionReason::Expired,
            };
            let permit = permit.revalidate(pins, &requests.in_use);
            decision.backups_to_delete.extend(permit);
        }
        // A failed backup was never reported as complete, so no pin or restore can rely on it.
        Some(DeleteRequest::Failed(manifest)) => {
            decision.backups_to_delete.push(BackupPermit {
                manifest: Manifest::clone(manifest),
                reason: DeletionReason::Failed,
            });
        }
    }
    decision
}

fn decide_backup(catalog: &Catalog, requests: &TakeRequests, decision: &mut Decision) {
    if let Some(due_ms) = requests.scheduled_at_ms {
        let until_due = Duration::from_millis(due_ms.saturating_sub(catalog.now_ms()));
        let delay = until_due.max(
            requests
                .scheduled_failures
                .remaining_delay(SCHEDULE_BACKOFF),
        );
        if delay.is_zero() {
            decision.take = Some(BackupReason::Scheduled);
            return;
        }
        decision.next_scheduled_in = Some(delay);
    }
    if let Some(auth) = requests.continuous_auth
        && requests
            .continuous_attempts
            .remaining_delay(CONTINUOUS_BACKOFF)
            .is_zero()
    {
        decision.take = catalog
            .full_backup_due(auth)
            .map(BackupReason::ForContinuous);
        decision.is_continuous_settled = decision.take.is_none();
    }
}

fn backup_to_verify<'a>(
    catalog: &'a Catalog,
    requests: &VerifyRequests,
) -> Option<&'a Manifest> {
    if let Some(entry) = requests.new_backup.as_ref().and_then(|id| catalog.get(id))
        && entry.manifest.verified.is_none()
    {
        return Some(&entry.manifest);
    }
    let (id, failures) = requests.retry.as_ref()?;
    if !failures.remaining_delay(VERIFICATION_BACKOFF).is_zero() {
        return None;
    }
    Some(&catalog.get(id)?.manifest)
}

/// Whether retention after a backup with this trigger may delete only backups of the default
/// schedule.
///
/// No operator has asked for the default schedule, so it must not cause the deletion of files that
/// would have been kept without it. The exception is a service with a continuous backup. There the
/// scheduled backups replace the continuous backup's daily full backups, after which retention has
/// to run in full.
fn deletes_only_default_schedule_backups(catalog: &Catalog, trigger: Trigger) -> bool {
    trigger == Trigger::DefaultSchedule && !catalog.has_continuous_backup()
}

/// Returns the expired backups that retention may delete after a backup with this trigger.
fn deletable_expired_backups(catalog: &Catalog, trigger: Trigger) -> Vec<Manifest> {
    let is_limited = deletes_only_default_schedule_backups(catalog, trigger);
    let may_delete = |entry: &&Entry| {
        !is_limited || Trigger::of(&entry.manifest) == Trigger::DefaultSchedule
    };
    let expired = catalog.expired_backups().into_iter().filter(may_delete);
    expired.map(|entry| entry.manifest.clone()).collect()
}

/// Returns the backups that may be deleted from a full store to make space for a new backup, in
/// this order:
///
/// 1. The expired backups.
/// 2. In the default store only, the older backups of the default schedule.
/// 3. In the default store only, and only for a member's snapshot, the oldest backup that
///    `backup.keep_last` keeps.
fn deletable_for_space(
    catalog: &Catalog,
    keep: Keep,
    claim: SpaceClaim,
) -> Vec<Manifest> {
    let expired_with = |keep, trigger| {
        deletable_expired_backups(
            &catalog.with_change(|_, _, policy| policy.keep = keep),
            trigger,
        )
    };
    let mut backups = expired_with(keep, claim.trigger());
    if catalog.is_default_store() {
        let only_newest = Keep {
            last: 1,
            ..Keep::default()
        };
        let mut older = expired_with(only_newest, Trigger::DefaultSchedule);
        older.retain(|backup| Trigger::of(backup) == Trigger::DefaultSchedule);
        backups.extend(older);
        if let SpaceClaim::Snapshot(trigger) = claim {
            let one_fewer = Keep {
                last: keep.last.saturating_sub(1),
                ..keep
            };
            let mut oldest = expired_with(one_fewer, trigger);
            oldest.retain(|backup| {
                !trigger.is_scheduled() || Trigger::of(backup).is_scheduled()
            });
            backups.extend(oldest);
        }
    }
    let mut seen = BTreeSet::new();
    backups.retain(|backup| seen.insert(backup.id.clone()));
    backups
}

/// The backups that an operator could delete to make space for a safety backup in a full store.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletionAdvice {
    pub(crate) backups: Vec<String>,
    /// The subset of `backups` that may hold the only copy of a write: safety backups and pinned
    /// backups.
    pub(crate) irreplaceable: Vec<String>,
}

/// Chooses backups that an operator could delete to free `missing_bytes` with the least loss.
/// Returns `None` if no deletion by an operator is needed, or if deleting all candidates would not
/// be enough.
///
/// Ordinary backups are chosen first, the oldest first. Pinned and safety backups follow, the
/// newest first: after a series of restores, the oldest safety backup has the writes of clients,
/// whereas the later ones mostly repeat what was restored.
pub(crate) fn advise_deletion(
    catalog: &Catalog,
    keep: Keep,
    mut missing_bytes: u64,
    pins: &Pins,
    in_use: &InUse,
) -> Option<DeletionAdvice> {
    // Subtract the backups that the service would delete by itself to make space.
    let mut displaced = BTreeSet::new();
    for permit in retention_permits(
        deletable_for_space(catalog, keep, SpaceClaim::Upload),
        pins,
        in_use,
    ) {
        missing_bytes = missing_bytes.saturating_sub(permit.manifest.archive_bytes);
        displaced.insert(permit.manifest.id);
    }
    if missing_bytes == 0 {
        return None;
    }
    let is_candidate = |entry: &&Entry| {
        entry.location == Location::Current
            && !in_use.contains(&entry.id)
            && !displaced.contains(&*entry.id)
    };
    let is_irreplaceable =
        |entry: &&Entry| entry.kind == BackupKind::Safety || pins.has_backup(&entry.id);
    let candidates = catalog.listing().backups.iter().filter(is_candidate);
    let (irreplaceable, ordinary): (Vec<&Entry>, Vec<&Entry>) =
        candidates.partition(is_irreplaceable);

    let mut advice = DeletionAdvice::default();
    for entry in ordinary.into_iter().chain(irreplaceable.into_iter().rev()) {
        advice.backups.push(entry.manifest.id.clone());
        if is_irreplaceable(&entry) {
            advice.irreplaceable.push(entry.manifest.id.clone());
        }
        missing_bytes = missing_bytes.saturating_sub(entry.manifest.archive_bytes);
        if missing_bytes == 0 {
            return Some(advice);
        }
    }
    None
}

impl fmt::Display for DeletionAdvice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backups = name_some(&self.backups, self.backups.len());
        write!(
            formatter,
            "To make space, run `backup delete ID` for {backups}"
        )?;
        if self.irreplaceable.is_empty() {
            return Ok(());
        }
        write!(
            formatter,
            ". Before that, keep a copy of {} with `backup download ID`: a pinned or safety backup may have the only copy of a write",
            name_some(&self.irreplaceable, self.irreplaceable.len())
        )
    }
}

fn retention_permits(
    expired: Vec<Manifest>,
    pins: &Pins,
    in_use: &InUse,
) -> Vec<BackupPermit> {
    let permits = expired.into_iter().map(|manifest| BackupPermit {
        manifest,
        reason: DeletionReason::Expired,
    });
    permits
        .filter_map(|permit| permit.revalidate(pins, in_use))
        .collect()
}

fn segment_permits(catalog: &Catalog, pins: &Pins, in_use: &InUse) -> Vec<SegmentPermit> {
    let mut permits = Vec::new();
    for (timeline, last_expired_revision) in catalog.expired_segments() {
        let stored = catalog
            .listing()
            .segments
            .get(timeline)
            .into_iter()
            .flatten();
        let permit = SegmentPermit {
            timeline: timeline.clone(),
            segments: stored
                .filter(|segment| segment.last <= last_expired_revision)
                .copied()
                .collect(),
        };
        permits.extend(permit.revalidate(catalog, pins, in_use));
    }
    permits
}

#[cfg(test)]
pub(crate) mod tests;
