//! The backup catalog decides which backups can be restored, which to recommend, and which may be
//! deleted. It does no I/O, and takes the current time as an input.
//!
//! A *timeline* is the history of one etcd cluster ID. Each restore or reseed starts a new
//! timeline. An *installation* is one deployment of the service, with all the timelines that it has
//! run.
//!
//! | question | file |
//! |---|---|
//! | which timelines belong to this installation, and which cluster was lost? | `ancestry.rs` |
//! | which files have the data for `latest`, a time or a revision? | `resolution.rs` |
//! | which newer data does `latest` leave out? | `omissions.rs` |
//! | what is restorable now, which backup is due, and what would a change lose? | `coverage.rs` |
//! | what may retention delete? | `expiry.rs` |
//! | which warnings apply, and what is unknown? | `warnings.rs` |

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
pub use coverage::{LostCoverage, format_utc};
pub use resolution::{Latest, LocatedRange, ResolveError};
pub use types::{
    BackupId, BackupKind, Defect, Entry, KeyId, Location, RecoveryPoint, Target,
    TimelineId, Trigger,
};
pub use warnings::{DeletionSearch, Warning};

use crate::store::{PinFile, Segment};
use crate::timeline::{Head, Timeline};
use crate::{Keep, Manifest};

/// The segments of the continuous backup for each timeline, ordered by revision.
pub type Segments = BTreeMap<TimelineId, Vec<Segment>>;

/// The known contents of the current and earlier backup stores, including the results of
/// verifications. Cloning it is cheap.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The full backups, oldest first, as sorted by [`crate::order`].
    pub backups: Arc<Vec<Entry>>,
    /// The pin files of the listed backups, including pins that have expired.
    pub pins: Arc<BTreeSet<PinFile>>,
    /// The segments in the current store. Segments in earlier stores are not used.
    pub segments: Arc<Segments>,
    /// How far this scheduler's continuous backup has recorded the changes of each timeline.
    pub heads: BTreeMap<TimelineId, Head>,
    /// Whether the current store's full backups have been listed.
    pub has_backups_listed: bool,
    /// Whether the current store's segments have been listed.
    pub has_segments_listed: bool,
    /// Why the last listing failed.
    pub error: Option<String>,
    /// The URL and the error message of each earlier store that cannot be read.
    pub unreadable_stores: Vec<(String, String)>,
}

impl Listing {
    /// Updates the listing after `backup.store` has changed from `old_url` to `new_url`. The
    /// backups at `old_url` become backups of an earlier store. Everything but the backups and
    /// their pins is forgotten.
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

    /// Removes a backup and its pins. Later backups that were suspected of data loss in comparison
    /// with this backup lose their `doubt` mark.
    pub fn remove(&mut self, id: &str) {
        Arc::make_mut(&mut self.pins).retain(|file| file.pin.backup != id);
        Arc::make_mut(&mut self.backups).retain_mut(|entry| {
            entry.manifest.doubt.take_if(|doubt| doubt.better == id);
            *entry.id != *id
        });
    }

    /// Removes the segments of a timeline that end at or before a revision.
    pub fn remove_segments(&mut self, timeline: &TimelineId, last_revision: i64) {
        if let Some(segments) = Arc::make_mut(&mut self.segments).get_mut(timeline) {
            segments.retain(|segment| segment.last > last_revision);
        }
    }
}

/// What the catalog needs to know about this installation of the service.
#[derive(Clone, Debug, Default)]
pub struct Service {
    /// The current cluster, or `None` if the service has no cluster yet.
    pub cluster: Option<Cluster>,
    /// Whether a scheduler without persisted state has adopted the running cluster. The origin of
    /// an adopted cluster may be unknown.
    pub is_adopted: bool,
    /// Whether the current cluster has a quorum.
    pub is_serving: bool,
    /// The timelines that this installation is known to have run, oldest first.
    pub history: Vec<TimelineInfo>,
    /// The IDs of the configured encryption keys. All keys are used for decryption, and the last
    /// key for encryption.
    pub encryption_key_ids: Vec<KeyId>,
    /// The etcd version of the members. Empty if unknown.
    pub etcd_version: String,
}

/// The backup options that affect the catalog's decisions.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// The retention counts from the options `backup.keep_*`.
    pub keep: Keep,
    /// Whether `backup.continuous` is on.
    pub is_continuous: bool,
    /// How far back the continuous backup must stay restorable: `backup.continuous_window`.
    pub window_ms: u64,
    /// Whether the store is the default store on the scheduler's own disk, which is small and not
    /// shared with other installations.
    pub is_default_store: bool,
    /// The cluster IDs in `backup.take_over`. Retention may delete the backups of these clusters
    /// too.
    pub taken_over_clusters: Vec<String>,
}

/// Selects which of the undamaged backups and segments a query considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// Only the files that can be restored with the current encryption keys and etcd version.
    Restorable,
    /// All undamaged files, even if they need another key or a newer etcd.
    Stored,
}

/// Answers queries about the backups, for one fixed state of the stores, the service, the options
/// and the clock.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The listing as it was given, including the placeholders for backups without a usable
    /// manifest.
    listing_with_placeholders: Listing,
    /// The listing without placeholders. Most queries cannot use a placeholder, since its revision,
    /// kind and encryption key are unknown.
    listing: Listing,
    service: Service,
    policy: Policy,
    now_ms: u64,
    timelines: BTreeMap<TimelineId, ancestry::TimelineSpan>,
    /// The segments that a configured key can decrypt. Only timelines that also have undecryptable
    /// segments have an entry.
    decryptable_segments: Segments,
}

impl Catalog {
    /// Builds the catalog, in time linear in the number of files.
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
            decryptable_segments: decryptable,
            listing_with_placeholders: source,
            listing,
            service,
            policy,
            now_ms,
        }
    }

    /// Returns a copy of the catalog with a hypothetical change applied to its inputs.
    #[must_use]
    pub fn with_change(
        &self,
        change: impl FnOnce(&mut Listing, &mut Service, &mut Policy),
    ) -> Self {
        let Catalog {
            listing_with_placeholders: mut listing,
            mut service,
            mut policy,
            now_ms,
            ..
        } = self.clone();
        change(&mut listing, &mut service, &mut policy);
        Catalog::new(listing, service, policy, now_ms)
    }

    /// Returns the listing that the catalog was built from, including placeholders.
    #[must_use]
    #[expect(
        clippy::misnamed_getters,
        reason = "callers also need the placeholders"
    )]
    pub fn listing(&self) -> &Listing {
        &self.listing_with_placeholders
    }

    /// Returns the time that the catalog treats as the present, in milliseconds since 1970.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether the backups go to the default store, because `backup.store` is not set.
    #[must_use]
    pub fn is_default_store(&self) -> bool {
        self.policy.is_default_store
    }

    /// Whether `backup.continuous` is on.
    #[must_use]
    pub fn has_continuous_backup(&self) -> bool {
        self.policy.is_continuous
    }

    /// Returns the full backup with this ID. The entry may be a placeholder for an unusable
    /// manifest.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.listing_with_placeholders
            .backups
            .iter()
            .find(|entry| *entry.id == *id)
    }

    /// Returns why a backup cannot be restored now, or `None` if it can.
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

    /// Checks that the members can read a database that was written by the etcd version `backup_version`.
    ///
    /// # Errors
    ///
    /// Fails if the members run an older minor version.
    pub fn validate_version(&self, backup_version: &str) -> Result<(), Defect> {
        let service_version = &self.service.etcd_version;
        match minor_version(backup_version).zip(minor_version(service_version)) {
            Some((needed, current)) if needed > current => Err(Defect::NewerEtcd {
                backup: backup_version.to_owned(),
                service: service_version.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Returns the regular full backups and the segments that a timeline has in the current store,
    /// filtered by `view`.
    #[must_use]
    pub fn timeline(&self, id: &str, view: View) -> Timeline<'_> {
        let bases = self
            .backups_of(id)
            .filter(|entry| entry.is_base() && self.is_in_view(view, entry));
        let mut bases: Vec<_> = bases.map(|entry| &entry.manifest).collect();
        bases.sort_by_key(|base| (base.revision, base.begun_at_ms));
        let all_segments = self.listing.segments.get(id);
        let segments = match view {
            View::Restorable => self.decryptable_segments.get(id).or(all_segments),
            View::Stored => all_segments,
        };
        Timeline {
            bases,
            segments: segments.map_or(&[], Vec::as_slice),
            head: self.listing.heads.get(id).copied(),
        }
    }

    fn backups_of(&self, timeline: &str) -> impl Iterator<Item = &Entry> {
        self.listing
            .backups
            .iter()
            .filter(move |entry| entry.timeline.as_deref() == Some(timeline))
    }

    fn is_in_view(&self, view: View, entry: &Entry) -> bool {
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
    /// Whether a file is unencrypted, or a configured key can decrypt it. Releases before 1.2.0 did
    /// not record the key ID, so any key is assumed to fit their files.
    fn has_key(&self, is_encrypted: bool, key_id: Option<KeyId>) -> bool {
        !is_encrypted
            || self
                .encryption_key_ids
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
