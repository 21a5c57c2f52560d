//! Decides which backup to take, which to verify, and which files to delete.
//!
//! [`decide`] does no I/O. It reads the catalog with its time, the workers' requests and the pins, and dry runs call it
//! as retention does. Only this module can create a [`BackupPermit`] or a [`SegmentPermit`], and the repository deletes
//! nothing without one. So a new reason to keep a backup needs no change elsewhere.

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
use etcd_backup::timeline::Due;
use etcd_backup::{Keep, Manifest};

use crate::pins::Pins;

/// Each full backup reads all data of a member.
const SCHEDULE_BACKOFF: Backoff = Backoff::from_secs(60, 3600);
const CONTINUOUS_BACKOFF: Backoff = Backoff::from_secs(10, 600);
/// Each verification downloads the whole backup.
const VERIFICATION_BACKOFF: Backoff = Backoff::from_secs(30, 3600);

/// What the options, the workers and operators ask for. The default asks for nothing.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    /// `None` while no backup can begin.
    pub(crate) take: Option<TakeRequests>,
    /// `None` while a verification runs.
    pub(crate) verify: Option<VerifyRequests>,
    pub(crate) delete: Option<DeleteRequest>,
    pub(crate) in_use: InUse,
}

#[derive(Clone, Default)]
pub(crate) struct TakeRequests {
    /// When the next scheduled backup is due, in milliseconds since 1970.
    pub(crate) scheduled_at_ms: Option<u64>,
    pub(crate) scheduled_failures: Attempts,
    /// The cluster's users and roles, while the continuous backup records and a member can give a snapshot.
    pub(crate) continuous: Option<Auth>,
    /// The full backups for it since it last needed none.
    pub(crate) continuous_attempts: Attempts,
}

#[derive(Clone, Default)]
pub(crate) struct VerifyRequests {
    /// The newest backup, if `backup.verify` applies to it.
    pub(crate) new_backup: Option<String>,
    /// The backup whose verification was the last to end without a result. Only one is retried, or a broken agent would
    /// have every kept backup downloaded once an hour.
    pub(crate) retry: Option<(String, Attempts)>,
}

#[derive(Clone)]
pub(crate) enum DeleteRequest {
    /// What retention does not keep with these counts, as far as a backup with this trigger may displace it.
    Expired { keep: Keep, trigger: Trigger },
    /// What may make space for a new backup, in the order of deletion. Nothing, if all of it is less than the store lacks.
    ForSpace {
        keep: Keep,
        claim: SpaceClaim,
        missing_bytes: u64,
    },
    /// `backup delete`.
    ByOperator(Box<Manifest>),
    /// What a backup has written before it failed or was cancelled.
    Failed(Box<Manifest>),
    /// An upload that could not be read back, and whose data has been stored again.
    Duplicate(Box<Manifest>),
}

/// The backup that a full store has no space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceClaim {
    /// A snapshot of a member.
    Snapshot(Trigger),
    /// Replaced data or a retained volume, from an executor.
    Upload,
    /// Its length is only a claim until its checksum has been read, and its data may turn out to be useless.
    Import,
}

impl SpaceClaim {
    /// The trigger whose retention may run for it.
    pub(crate) fn trigger(self) -> Trigger {
        match self {
            SpaceClaim::Snapshot(trigger) => trigger,
            SpaceClaim::Upload => Trigger::Request,
            SpaceClaim::Import => Trigger::DefaultSchedule,
        }
    }
}

/// Consecutive attempts, for a backoff.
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

/// The backups that are being read. Not even an operator can delete them.
#[derive(Clone, Debug, Default)]
pub(crate) struct InUse {
    /// A restore is checking its source, and `latest` may stand for any backup until then.
    pub(crate) is_any_needed: bool,
    /// Restores need these, and the segments of their timelines.
    pub(crate) restored: BTreeSet<String>,
    pub(crate) verified: Option<String>,
}

impl InUse {
    pub(crate) fn is_restored(&self, id: &str) -> bool {
        self.is_any_needed || self.restored.contains(id)
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.is_restored(id) || self.verified.as_deref() == Some(id)
    }
}

/// Why a full backup is taken now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Take {
    Scheduled,
    ForContinuous(Due),
}

#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) take: Option<Take>,
    /// How long until the schedule wants its next backup.
    pub(crate) next_scheduled_in: Option<Duration>,
    /// Whether the backoff of the continuous backup has passed without the need for another full backup.
    pub(crate) is_continuous_settled: bool,
    pub(crate) verify: Option<Manifest>,
    pub(crate) backups_to_delete: Vec<BackupPermit>,
    pub(crate) segments_to_delete: Vec<SegmentPermit>,
}

/// Allows the deletion of one full backup.
pub(crate) struct BackupPermit {
    manifest: Manifest,
    ground: Ground,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ground {
    Expired,
    Operator,
    Failed,
}

impl BackupPermit {
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Whether a pin overrules this permit.
    pub(crate) fn is_pinned(&self, pins: &Pins) -> bool {
        match self.ground {
            Ground::Expired => pins.has_backup(&self.manifest.id),
            Ground::Operator | Ground::Failed => false,
        }
    }

    /// The permit, if it holds with these pins and readers. A slow store takes minutes for the permits of one decision,
    /// and a restore may begin meanwhile.
    pub(crate) fn revalidate(self, pins: &Pins, in_use: &InUse) -> Option<Self> {
        if self.is_pinned(pins) || in_use.contains(&self.manifest.id) {
            return None;
        }
        Some(self)
    }
}

/// Allows the deletion of segments of one timeline.
pub(crate) struct SegmentPermit {
    timeline: TimelineId,
    /// In order.
    segments: Vec<Segment>,
}

impl SegmentPermit {
    pub(crate) fn timeline(&self) -> &TimelineId {
        &self.timeline
    }

    pub(crate) fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// The part of the permit that holds with these pins and readers, if there is any.
    pub(crate) fn revalidate(
        mut self,
        catalog: &Catalog,
        pins: &Pins,
        in_use: &InUse,
    ) -> Option<Self> {
        if catalog.are_segments_held(&self.timeline, |id| in_use.is_restored(id)) {
            return None;
        }
        pins.spare_segments(catalog, &self.timeline, &mut self.segments);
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

    /// The catalog after the permits have been used.
    pub(crate) fn applied_to(&self, catalog: &Catalog) -> Catalog {
        let deleted: BTreeSet<&str> = self
            .backups_to_delete
            .iter()
            .map(|permit| permit.manifest.id.as_str())
            .collect();
        catalog.with(|listing, _, _| {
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
    if let Some(take) = &requests.take {
        decide_backup(catalog, take, &mut decision);
    }
    if let Some(verify) = &requests.verify {
        decision.verify = backup_to_verify(catalog, verify).cloned();
    }
    match &requests.delete {
        None => {}
        Some(DeleteRequest::Expired { keep, trigger }) => {
            let catalog = catalog.with(|_, _, policy| policy.keep = *keep);
            decision.backups_to_delete =
                permits(expired(&catalog, *trigger), pins, &requests.in_use);
            if !displaces_only_its_kind(&catalog, *trigger) {
                decision.segments_to_delete =
                    segment_permits(&catalog, pins, &requests.in_use);
            }
        }
        Some(DeleteRequest::ForSpace {
            keep,
            claim,
            missing_bytes,
        }) => {
            let permits =
                permits(displaceable(catalog, *keep, *claim), pins, &requests.in_use);
            let sizes = permits.iter().map(|permit| permit.manifest.archive_bytes);
            if sizes.fold(0, u64::saturating_add) >= *missing_bytes {
                decision.backups_to_delete = permits;
            }
        }
        Some(DeleteRequest::ByOperator(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                ground: Ground::Operator,
            };
            let permit = permit.revalidate(pins, &requests.in_use);
            decision.backups_to_delete.extend(permit);
        }
        // It was listed as complete, so pins and readers count.
        Some(DeleteRequest::Duplicate(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                ground: Ground::Expired,
            };
            let permit = permit.revalidate(pins, &requests.in_use);
            decision.backups_to_delete.extend(permit);
        }
        // Nobody was told that it is complete, so no pin or reader can rely on it.
        Some(DeleteRequest::Failed(manifest)) => {
            decision.backups_to_delete.push(BackupPermit {
                manifest: Manifest::clone(manifest),
                ground: Ground::Failed,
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
            decision.take = Some(Take::Scheduled);
            return;
        }
        decision.next_scheduled_in = Some(delay);
    }
    if let Some(auth) = requests.continuous
        && requests
            .continuous_attempts
            .remaining_delay(CONTINUOUS_BACKOFF)
            .is_zero()
    {
        decision.take = catalog.full_backup_due(auth).map(Take::ForContinuous);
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

/// Nobody has asked for the default schedule, so all other files stay as they would without it. But its backups take the
/// place of the daily ones of the continuous backup, after which retention has to run in full.
fn displaces_only_its_kind(catalog: &Catalog, trigger: Trigger) -> bool {
    trigger == Trigger::DefaultSchedule && !catalog.has_continuous_backup()
}

/// The expired backups that may go for one with this trigger.
fn expired(catalog: &Catalog, trigger: Trigger) -> Vec<Manifest> {
    let is_limited = displaces_only_its_kind(catalog, trigger);
    let may_go = |entry: &&Entry| {
        !is_limited || Trigger::of(&entry.manifest) == Trigger::DefaultSchedule
    };
    let expired = catalog.expired_backups().into_iter().filter(may_go);
    expired.map(|entry| entry.manifest.clone()).collect()
}

/// What a full store gives up for a new backup, in this order: what has expired, and in the default store the older backups
/// of the default schedule, and then the oldest one that `backup.keep_last` keeps.
fn displaceable(catalog: &Catalog, keep: Keep, claim: SpaceClaim) -> Vec<Manifest> {
    let expired_with = |keep, trigger| {
        expired(&catalog.with(|_, _, policy| policy.keep = keep), trigger)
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

/// The backups that an operator could delete so that the store has `missing_bytes` more for a safety backup.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletionAdvice {
    pub(crate) backups: Vec<String>,
    /// Those of them that may have the only copy of a write: safety backups, and whatever is pinned.
    pub(crate) irreplaceable: Vec<String>,
}

/// Chooses the backups whose deletion loses least. `None` if none has to be deleted, or all together would not be enough.
///
/// Older unpinned backups come first. Of the others, the newest comes first: in a run of restores, the oldest safety backup
/// has the writes of clients, whereas the later ones mostly repeat what was restored.
pub(crate) fn advise_deletion(
    catalog: &Catalog,
    keep: Keep,
    mut missing_bytes: u64,
    pins: &Pins,
    in_use: &InUse,
) -> Option<DeletionAdvice> {
    // These make space without an operator.
    let mut displaced = BTreeSet::new();
    for permit in permits(
        displaceable(catalog, keep, SpaceClaim::Upload),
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

fn permits(expired: Vec<Manifest>, pins: &Pins, in_use: &InUse) -> Vec<BackupPermit> {
    let permits = expired.into_iter().map(|manifest| BackupPermit {
        manifest,
        ground: Ground::Expired,
    });
    permits
        .filter_map(|permit| permit.revalidate(pins, in_use))
        .collect()
}

fn segment_permits(catalog: &Catalog, pins: &Pins, in_use: &InUse) -> Vec<SegmentPermit> {
    let mut permits = Vec::new();
    for (timeline, until) in catalog.expired_segments() {
        let stored = catalog
            .listing()
            .segments
            .get(timeline)
            .into_iter()
            .flatten();
        let permit = SegmentPermit {
            timeline: timeline.clone(),
            segments: stored
                .filter(|segment| segment.last <= until)
                .copied()
                .collect(),
        };
        permits.extend(permit.revalidate(catalog, pins, in_use));
    }
    permits
}

#[cfg(test)]
pub(crate) mod tests;
