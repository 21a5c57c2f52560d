//! Decides what can be restored, advised and deleted. It does no I/O, and the time is an input.
//!
//! | question | file |
//! |---|---|
//! | which timelines are ours, and which cluster was lost? | `ancestry.rs` |
//! | what does a target resolve to? | `resolution.rs` |
//! | which newer data does `latest` leave out? | `omissions.rs` |
//! | what is restorable now, what is due, and what would a change cost? | `coverage.rs` |
//! | what may be deleted? | `expiry.rs` |
//! | which warnings hold, and what is unknown? | `warnings.rs` |

mod ancestry;
mod coverage;
mod expiry;
mod omissions;
mod resolution;
mod types;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use ancestry::{Cluster, Origin, TimelineInfo};
pub use coverage::{Cost, utc};
pub use resolution::{Latest, Located, ResolveError};
pub use types::{
    BackupId, BackupKind, Defect, Entry, KeyId, Location, RecoveryPoint, Target,
    TimelineId, Trigger,
};
pub use warnings::{DeletionSearch, Warning};

use crate::store::{PinFile, Segment};
use crate::timeline::{Head, Timeline};
use crate::{Keep, Manifest};

/// The segments of each timeline, in order.
pub type Segments = BTreeMap<TimelineId, Vec<Segment>>;

/// What is known about the stores, with the results of verifications. Cloning it is cheap.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// In the [order](crate::order) of their age.
    pub backups: Arc<Vec<Entry>>,
    /// The pin files beside those backups, including the ones that have ended.
    pub pins: Arc<BTreeSet<PinFile>>,
    /// Those of the current store.
    pub segments: Arc<Segments>,
    /// How far this scheduler has recorded each timeline.
    pub heads: BTreeMap<TimelineId, Head>,
    /// Whether the current store's full backups have been listed.
    pub has_backups_listed: bool,
    /// The same for its segments.
    pub has_segments_listed: bool,
    /// Why the last listing failed.
    pub error: Option<String>,
    /// The URLs of earlier stores that cannot be read, and why.
    pub unreadable_stores: Vec<(String, String)>,
}

impl Listing {
    /// Adapts it to a change of `backup.store`.
    pub fn change_store(&mut self, old_url: &str, new_url: &str) {
        let backups = self.backups.iter().map(|entry| {
            let mut manifest = entry.manifest.clone();
            let url = manifest.earlier_store.unwrap_or_else(|| old_url.to_owned());
            manifest.earlier_store = (url != new_url).then_some(url);
            Entry::from(manifest)
        });
        *self = Listing {
            backups: Arc::new(backups.collect()),
            pins: Arc::clone(&self.pins),
            ..Listing::default()
        };
    }

    /// Removes a backup, its pins, and the doubts that refer to it.
    pub fn remove(&mut self, id: &str) {
        Arc::make_mut(&mut self.pins).retain(|file| file.pin.backup != id);
        Arc::make_mut(&mut self.backups).retain_mut(|entry| {
            entry.manifest.doubt.take_if(|doubt| doubt.better == id);
            *entry.id != *id
        });
    }

    /// Removes the segments of a timeline that end at or before a revision.
    pub fn remove_segments(&mut self, timeline: &TimelineId, until: i64) {
        if let Some(segments) = Arc::make_mut(&mut self.segments).get_mut(timeline) {
            segments.retain(|segment| segment.last > until);
        }
    }
}

/// The installation that asks.
#[derive(Clone, Debug, Default)]
pub struct Service {
    /// `None` before it has one.
    pub cluster: Option<Cluster>,
    /// Whether a scheduler without state has taken the service over. The origin of its cluster may then be unknown.
    pub is_adopted: bool,
    /// Whether that cluster has a quorum.
    pub is_serving: bool,
    /// The timelines that it is known to have run, the oldest first.
    pub history: Vec<TimelineInfo>,
    /// All of them decrypt, and the last one encrypts.
    pub keys: Vec<KeyId>,
    /// Of the members. Empty if unknown.
    pub etcd_version: String,
}

/// The options that concern the catalog.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// `backup.keep_*`.
    pub keep: Keep,
    /// `backup.continuous`.
    pub is_continuous: bool,
    /// `backup.continuous_window`.
    pub window_ms: u64,
    /// Whether the store is the scheduler's disk, which is small and not shared.
    pub is_own_disk: bool,
    /// `backup.take_over`.
    pub taken_over: Vec<String>,
}

/// Which intact files count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// Those that work with the current keys and etcd version.
    Restorable,
    /// All of them.
    Stored,
}

/// The answers for one state of the stores and the service.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// With placeholders.
    source: Listing,
    /// Without them, since their revision, kind and key are unknown.
    listing: Listing,
    service: Service,
    policy: Policy,
    now_ms: u64,
    timelines: BTreeMap<TimelineId, ancestry::Span>,
    /// Only for timelines that also have segments with a missing key.
    decryptable: Segments,
}

impl Catalog {
    /// Takes time linear in the number of files.
    #[must_use]
    pub fn new(source: Listing, service: Service, policy: Policy, now_ms: u64) -> Self {
        let mut listing = source.clone();
        if listing
            .backups
            .iter()
            .any(|entry| entry.manifest.is_placeholder())
        {
            Arc::make_mut(&mut listing.backups)
                .retain(|entry| !entry.manifest.is_placeholder());
        }
        let has_key =
            |segment: &Segment| service.has_key(segment.is_encrypted, segment.key_id);
        let decryptable = listing
            .segments
            .iter()
            .filter(|(_, segments)| !segments.iter().all(has_key))
            .map(|(id, segments)| {
                (
                    id.clone(),
                    segments.iter().copied().filter(has_key).collect(),
                )
            })
            .collect();
        Catalog {
            timelines: ancestry::spans(&listing, &service, now_ms),
            decryptable,
            source,
            listing,
            service,
            policy,
            now_ms,
        }
    }

    /// The catalog after a hypothetical change.
    #[must_use]
    pub fn with(
        &self,
        change: impl FnOnce(&mut Listing, &mut Service, &mut Policy),
    ) -> Self {
        let Catalog {
            source: mut listing,
            mut service,
            mut policy,
            now_ms,
            ..
        } = self.clone();
        change(&mut listing, &mut service, &mut policy);
        Catalog::new(listing, service, policy, now_ms)
    }

    /// What it was built from.
    #[must_use]
    #[expect(
        clippy::misnamed_getters,
        reason = "callers also need the placeholders"
    )]
    pub fn listing(&self) -> &Listing {
        &self.source
    }

    /// The time of its answers, in milliseconds since 1970.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether no `backup.store` is set.
    #[must_use]
    pub fn is_default_store(&self) -> bool {
        self.policy.is_own_disk
    }

    /// `backup.continuous`.
    #[must_use]
    pub fn has_continuous_backup(&self) -> bool {
        self.policy.is_continuous
    }

    /// The full backup with an ID.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.source.backups.iter().find(|entry| *entry.id == *id)
    }

    /// Why a backup cannot be restored now.
    #[must_use]
    pub fn defect(&self, manifest: &Manifest) -> Option<Defect> {
        match manifest.verification_error() {
            Some(error) if manifest.is_archive_incomplete => {
                Some(Defect::Incomplete(error.to_owned()))
            }
            Some(error) => Some(Defect::Damaged(error.to_owned())),
            None if !self.service.has_key(manifest.is_encrypted, manifest.key_id) => {
                Some(Defect::MissingKey)
            }
            None => self.validate_version(&manifest.etcd_version).err(),
        }
    }

    /// Checks the etcd version that wrote a database.
    ///
    /// # Errors
    ///
    /// If the members have an older minor version.
    pub fn validate_version(&self, backup: &str) -> Result<(), Defect> {
        let service = &self.service.etcd_version;
        match minor_version(backup).zip(minor_version(service)) {
            Some((needed, current)) if needed > current => Err(Defect::NewerEtcd {
                backup: backup.to_owned(),
                service: service.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// The regular backups and the segments that a timeline has in the current store.
    #[must_use]
    pub fn timeline(&self, id: &str, view: View) -> Timeline<'_> {
        let bases = self
            .backups_of(id)
            .filter(|entry| entry.is_base() && self.includes(view, entry));
        let mut bases: Vec<_> = bases.map(|entry| &entry.manifest).collect();
        bases.sort_by_key(|base| (base.revision, base.begun_at_ms));
        let decryptable = self
            .decryptable
            .get(id)
            .filter(|_| view == View::Restorable);
        Timeline {
            bases,
            segments: decryptable
                .or(self.listing.segments.get(id))
                .map_or(&[], Vec::as_slice),
            head: self.listing.heads.get(id).copied(),
        }
    }

    fn backups_of(&self, timeline: &str) -> impl Iterator<Item = &Entry> {
        self.listing
            .backups
            .iter()
            .filter(move |entry| entry.timeline.as_deref() == Some(timeline))
    }

    fn includes(&self, view: View, entry: &Entry) -> bool {
        match view {
            View::Restorable => self.defect(&entry.manifest).is_none(),
            View::Stored => entry.is_intact(),
        }
    }

    fn window_start_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.policy.window_ms)
    }
}

impl Service {
    /// Releases before 1.2.0 did not record the key, so any key may fit their files.
    fn has_key(&self, is_encrypted: bool, key_id: Option<KeyId>) -> bool {
        !is_encrypted
            || self
                .keys
                .iter()
                .any(|key| key_id.is_none_or(|needed| needed == *key))
    }
}

fn minor_version(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
