//! Decides which backup to take, which to verify, and which files to delete.
//!
//! [`decide`] does no I/O. It reads the catalog with its time, the workers' requests and the pins, and dry runs call it
//! as retention does. Only this module can create a [`BackupPermit`] or a [`SegmentPermit`], and the repository deletes
//! nothing without one. So a new reason to keep a backup needs no change elsewhere.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_backup::catalog::{Catalog, Listing, TimelineId};
use etcd_backup::manifest::Auth;
use etcd_backup::store::Segment;
use etcd_backup::timeline::Due;
use etcd_backup::{Keep, Manifest};
use etcd_config::Schedule;
use etcd_planner::record::SnapshotTaken;

use super::pins::Pins;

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
    /// The backup before the last change of etcd's version.
    pub(crate) upgrade: Option<SnapshotTaken>,
    /// The backups of volumes that are still retained.
    pub(crate) of_retained_volumes: BTreeSet<String>,
    /// When a scheduler that had lost its state last took over the service.
    pub(crate) adopted_at_ms: Option<u64>,
}

#[derive(Clone, Default)]
pub(crate) struct TakeRequests {
    /// `backup.schedule`, once the cluster has formed.
    pub(crate) schedule: Option<Schedule>,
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
    /// What retention does not keep with these counts.
    Expired(Keep),
    /// The next of what only a state loss keeps from expiring. Nothing, if all of that is less than the store lacks.
    ForSpace { keep: Keep, missing_bytes: u64 },
    /// `backup delete`.
    ByOperator(Box<Manifest>),
    /// What a backup has written before it failed or was cancelled.
    Failed(Box<Manifest>),
    /// An upload that could not be read back, and whose data has been stored again.
    Duplicate(Box<Manifest>),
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
    /// The pins from now on. The permits respect them.
    pub(crate) pins: Pins,
}

/// Allows the deletion of one full backup.
pub(crate) struct BackupPermit {
    manifest: Manifest,
    ground: Ground,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ground {
    Expired,
    /// Expired, and the store is full.
    Space,
    Operator,
    Failed,
}

impl BackupPermit {
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The permit, if it holds with these pins and readers. A slow store takes minutes for the permits of one decision,
    /// and a restore may begin meanwhile.
    pub(crate) fn revalidate(self, pins: &Pins, in_use: &InUse) -> Option<Self> {
        let id = &self.manifest.id;
        let is_pinned = match self.ground {
            Ground::Expired => pins.has_backup(&self.manifest),
            Ground::Space => pins.in_full_store().has_backup(&self.manifest),
            Ground::Operator | Ground::Failed => false,
        };
        if is_pinned || in_use.contains(id) {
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
    ground: Ground,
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
        if self.ground == Ground::Space {
            pins.in_full_store().spare_segments(
                catalog,
                &self.timeline,
                &mut self.segments,
            );
        } else {
            pins.spare_segments(catalog, &self.timeline, &mut self.segments);
        }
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
    let mut decision = Decision {
        pins: pins.updated(
            catalog,
            requests.upgrade.as_ref(),
            &requests.of_retained_volumes,
            requests.adopted_at_ms,
        ),
        ..Decision::default()
    };
    if let Some(take) = &requests.take {
        decide_backup(catalog, take, &mut decision);
    }
    if let Some(verify) = &requests.verify {
        decision.verify = backup_to_verify(catalog, verify).cloned();
    }
    match &requests.delete {
        None => {}
        Some(DeleteRequest::Expired(keep)) => {
            let catalog = catalog.with(|_, _, policy| policy.keep = *keep);
            permit_expired(&catalog, &requests.in_use, Ground::Expired, &mut decision);
        }
        Some(DeleteRequest::ForSpace {
            keep,
            missing_bytes,
        }) => {
            decision.pins.note_expired_at_adoption(catalog);
            let catalog = catalog.with(|_, _, policy| policy.keep = *keep);
            permit_expired(&catalog, &requests.in_use, Ground::Space, &mut decision);
            narrow_to_next_pinned(&catalog, *missing_bytes, &mut decision);
        }
        Some(DeleteRequest::ByOperator(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                ground: Ground::Operator,
            };
            let permit = permit.revalidate(&decision.pins, &requests.in_use);
            decision.backups_to_delete.extend(permit);
        }
        // It was listed as complete, so pins and readers count.
        Some(DeleteRequest::Duplicate(manifest)) => {
            let permit = BackupPermit {
                manifest: Manifest::clone(manifest),
                ground: Ground::Expired,
            };
            let permit = permit.revalidate(&decision.pins, &requests.in_use);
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
    if let Some(schedule) = &requests.schedule
        && let Some(due_ms) =
            catalog.next_scheduled_ms(|after_ms| schedule.next_after(after_ms))
    {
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

fn permit_expired(
    catalog: &Catalog,
    in_use: &InUse,
    ground: Ground,
    decision: &mut Decision,
) {
    for entry in catalog.expired_backups() {
        let permit = BackupPermit {
            manifest: entry.manifest.clone(),
            ground,
        };
        decision
            .backups_to_delete
            .extend(permit.revalidate(&decision.pins, in_use));
    }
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
            ground,
        };
        decision.segments_to_delete.extend(permit.revalidate(
            catalog,
            &decision.pins,
            in_use,
        ));
    }
}

/// Leaves the permits for one pinned backup, and for the pinned segments between it and the next one. That is the oldest
/// backup, except that those which had already expired at the adoption come last.
fn narrow_to_next_pinned(catalog: &Catalog, missing_bytes: u64, decision: &mut Decision) {
    let (backups, segments) = (
        &mut decision.backups_to_delete,
        &mut decision.segments_to_delete,
    );
    let sizes = backups
        .iter()
        .map(|permit| permit.manifest.archive_bytes)
        .chain(
            segments
                .iter()
                .flat_map(|permit| &permit.segments)
                .map(|segment| segment.bytes),
        );
    if sizes.fold(0, u64::saturating_add) < missing_bytes {
        backups.clear();
        segments.clear();
    }

    backups.retain(|permit| decision.pins.has_backup(&permit.manifest));
    backups.sort_by_key(|permit| permit.manifest.begun_at_ms);
    let index = backups
        .iter()
        .position(|permit| !decision.pins.yields_last(&permit.manifest))
        .unwrap_or(0);
    // Earlier segments stay as long as an earlier backup does.
    let from_ms = if index == 0 {
        0
    } else {
        backups[index].manifest.begun_at_ms
    };
    let next_ms = backups
        .get(index + 1)
        .map_or(u64::MAX, |permit| permit.manifest.begun_at_ms);
    backups.drain(..index);
    backups.truncate(1);
    segments.retain_mut(|permit| {
        let mut unpinned = permit.segments.clone();
        decision
            .pins
            .spare_segments(catalog, &permit.timeline, &mut unpinned);
        let unpinned: BTreeSet<Segment> = unpinned.into_iter().collect();
        permit.segments.retain(|segment| {
            (from_ms..next_ms).contains(&segment.until_ms) && !unpinned.contains(segment)
        });
        !permit.segments.is_empty()
    });
}

#[cfg(test)]
mod tests;
