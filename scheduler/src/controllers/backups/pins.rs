//! Pins: backups that retention keeps although `backup.keep_*` would not, each for a reason and until an end.
//!
//! The counts of the retention know nothing of what an operator is doing. A safety backup, or one that the schedule takes
//! in the middle of a repair, would displace the very backup that the repair needs. Pins are persisted, so they outlast
//! the scheduler. They never stop `backup delete`, so they cannot keep a store full.
//!
//! A scheduler that has lost its state does not know what was pinned. It therefore pins all that the store had at the
//! adoption, for as long as the longest pin could have lasted. That follows from the time of the adoption, which the planner
//! persists, so these pins are not stored. They are a guess, so those with an end yield if the store is full. Only
//! the pins that yield last are stored, from the time that the store is full.

use std::collections::BTreeSet;

use etcd_api::backup_id::{self, Point};
use etcd_api::backups::{BackupPin, PinReason};
use etcd_backup::Manifest;
use etcd_backup::catalog::{BackupKind, Catalog, Entry, Location, TimelineId};
use etcd_backup::store::Segment;
use etcd_planner::record::SnapshotTaken;
use serde::{Deserialize, Serialize};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// An operator who has restored one prefix may need the next one from the same backup.
const AFTER_RESTORE_MS: u64 = DAY_MS;
/// A backup with half of the keys ends the warning, while the other half may still be missing.
const AFTER_KEY_LOSS_MS: u64 = DAY_MS;
/// An older etcd cannot read the backups of a newer one, and the faults of a new version may take days to show.
const AFTER_UPGRADE_MS: u64 = 14 * DAY_MS;
/// No pin with an end lasts longer.
const AFTER_ADOPTION_MS: u64 = AFTER_UPGRADE_MS;

/// How `by` starts in the backup of a retained volume. Manifests have no other sign of that.
pub(super) const RETAINED_VOLUME_PREFIX: &str = "the retained volume on";

/// The value of the store entry `backup-pins`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Pins {
    stored: Vec<BackupPin>,
    #[serde(skip)]
    adoption: Option<Adoption>,
}

/// The last time that a scheduler without state took over the service.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Adoption {
    at_ms: u64,
    /// Whether [`AFTER_ADOPTION_MS`] has yet to pass.
    is_recent: bool,
}

impl Adoption {
    /// The pin of a backup that the lost state may have pinned.
    ///
    /// That of a retained volume has no end. The volume may stay for longer than any fixed time, and an adoption does not
    /// even find it while its agent is away, when the backup is the only copy that can be read.
    fn pin_of(self, manifest: &Manifest) -> Option<BackupPin> {
        if manifest.begun_at_ms > self.at_ms {
            return None;
        }
        let is_of_volume = BackupKind::of(manifest) == BackupKind::Safety
            && manifest.by.starts_with(RETAINED_VOLUME_PREFIX);
        let ends_at_ms = match (is_of_volume, self.is_recent) {
            (true, _) => None,
            (false, true) => Some(self.at_ms + AFTER_ADOPTION_MS),
            (false, false) => return None,
        };
        Some(BackupPin::new(
            &manifest.id,
            PinReason::StateLoss,
            ends_at_ms,
        ))
    }
}

impl Pins {
    /// Pins a backup or recovery point for a day from now.
    pub(crate) fn add_restore_source(&mut self, id: &str, now_ms: u64) {
        let Some((backup, point, _)) = backup_id::parse(id) else {
            return;
        };
        let mut pin = BackupPin::new(
            backup,
            PinReason::RestoreSource,
            Some(now_ms + AFTER_RESTORE_MS),
        );
        // Restores name a time by its revision before they begin.
        if let Some(Point::Revision(revision)) = point {
            pin.revision = Some(revision);
        }
        self.replace(pin);
    }

    pub(crate) fn remove(&mut self, is_meant: impl Fn(&BackupPin) -> bool) {
        self.stored.retain(|pin| !is_meant(pin));
    }

    fn replace(&mut self, new: BackupPin) {
        let existing = self.stored.iter_mut().find(|pin| {
            (&pin.backup, pin.reason, pin.revision)
                == (&new.backup, new.reason, new.revision)
        });
        match existing {
            Some(pin) => *pin = new,
            None => self.stored.push(new),
        }
    }

    /// The pins at the catalog's time, with those that follow from the catalog, the last upgrade, the retained volumes and
    /// the last adoption.
    ///
    /// A pin stays although the catalog lacks its backup, since that may be a store that cannot be listed now.
    pub(super) fn updated(
        &self,
        catalog: &Catalog,
        upgrade: Option<&SnapshotTaken>,
        of_retained_volumes: &BTreeSet<String>,
        adopted_at_ms: Option<u64>,
    ) -> Pins {
        let mut pins = self.clone();
        pins.adoption = adopted_at_ms.map(|at_ms| Adoption {
            at_ms,
            is_recent: catalog.now_ms() < at_ms + AFTER_ADOPTION_MS,
        });
        pins.remove(|pin| pin.reason == PinReason::RetainedVolume);
        if let Some(snapshot) = upgrade {
            pins.follow_upgrade(catalog, snapshot);
        }
        if catalog.listing().has_backups_listed {
            pins.follow_key_loss(catalog);
        }
        pins.remove(|pin| {
            pin.ends_at_ms
                .is_some_and(|ends_at_ms| ends_at_ms <= catalog.now_ms())
        });
        for id in of_retained_volumes {
            pins.replace(BackupPin::new(id, PinReason::RetainedVolume, None));
        }
        pins
    }

    fn follow_upgrade(&mut self, catalog: &Catalog, snapshot: &SnapshotTaken) {
        let Some(Entry { manifest, .. }) = backup_of(catalog, snapshot) else {
            return;
        };
        let ends_at_ms = manifest.begun_at_ms + AFTER_UPGRADE_MS;
        let mut pin =
            BackupPin::new(&manifest.id, PinReason::BeforeUpgrade, Some(ends_at_ms));
        pin.etcd_version = Some(manifest.etcd_version.clone());
        pin.target_id = Some(snapshot.target.0.clone());
        // An update that has to wait repeats its backup, and only the last one precedes the change.
        self.remove(|earlier| {
            earlier.target_id == pin.target_id && earlier.backup != pin.backup
        });
        self.replace(pin);
    }

    fn follow_key_loss(&mut self, catalog: &Catalog) {
        for pin in &mut self.stored {
            pin.ends_at_ms
                .get_or_insert(catalog.now_ms() + AFTER_KEY_LOSS_MS);
        }
        for point in catalog.points_before_loss() {
            let mut pin = BackupPin::new(&point.base.id, PinReason::BeforeKeyLoss, None);
            if !point.segments.is_empty() {
                pin.revision = Some(point.revision);
            }
            self.replace(pin);
        }
    }

    /// Stores the pins of the backups that had already expired at the adoption, and so were really pinned. Once others
    /// have yielded, these move up into the counts of the retention, and the catalog no longer shows which they are.
    pub(super) fn note_expired_at_adoption(&mut self, catalog: &Catalog) {
        let Some(adoption) = self.adoption.filter(|adoption| adoption.is_recent) else {
            return;
        };
        let ends_at_ms = Some(adoption.at_ms + AFTER_ADOPTION_MS);
        for id in catalog.backups_expired_at(adoption.at_ms) {
            self.replace(BackupPin::new(&id, PinReason::StateLoss, ends_at_ms));
        }
    }

    pub(super) fn yields_last(&self, manifest: &Manifest) -> bool {
        self.stored
            .iter()
            .any(|pin| pin.reason == PinReason::StateLoss && pin.backup == manifest.id)
    }

    /// The stored pins that do not follow from the adoption.
    fn firm(&self) -> impl Iterator<Item = &BackupPin> {
        self.stored
            .iter()
            .filter(|pin| pin.reason != PinReason::StateLoss)
    }

    /// The pins that hold even if the store has no space for a new backup.
    pub(super) fn in_full_store(&self) -> Pins {
        Pins {
            stored: self.firm().cloned().collect(),
            adoption: self.adoption.map(|adoption| Adoption {
                is_recent: false,
                ..adoption
            }),
        }
    }

    pub(super) fn has_backup(&self, manifest: &Manifest) -> bool {
        self.stored.iter().any(|pin| pin.backup == manifest.id)
            || self.after_state_loss(manifest).is_some()
    }

    fn after_state_loss(&self, manifest: &Manifest) -> Option<BackupPin> {
        self.adoption?.pin_of(manifest)
    }

    /// Removes the segments that pinned recovery points need. Later ones are not pinned, so that a warning which nobody
    /// answers does not let the store grow.
    pub(super) fn spare_segments(
        &self,
        catalog: &Catalog,
        timeline: &TimelineId,
        segments: &mut Vec<Segment>,
    ) {
        if let Some(adoption) = self.adoption.filter(|adoption| adoption.is_recent) {
            segments.retain(|segment| segment.from_ms > adoption.at_ms);
        }
        for pin in &self.stored {
            if let Some(revision) = pin.revision
                && let Some(base) = catalog.get(&pin.backup)
                && base.timeline.as_ref() == Some(timeline)
            {
                segments.retain(|segment| {
                    segment.last <= base.manifest.revision || segment.first > revision
                });
            }
        }
    }

    /// The pins whose backups the catalog has.
    pub(crate) fn listed(&self, catalog: &Catalog) -> Vec<BackupPin> {
        let listed = self.firm().filter(|pin| catalog.get(&pin.backup).is_some());
        let after_state_loss = catalog
            .listing()
            .backups
            .iter()
            .filter(|entry| {
                entry.location == Location::Current && !entry.manifest.is_placeholder()
            })
            .filter_map(|entry| self.after_state_loss(&entry.manifest));
        listed.cloned().chain(after_state_loss).collect()
    }
}

/// The backup that the planner has recorded before an upgrade. The record has only the location of its archive.
pub(crate) fn backup_of<'a>(
    catalog: &'a Catalog,
    snapshot: &SnapshotTaken,
) -> Option<&'a Entry> {
    let folder = snapshot.path.rsplit('/').nth(1)?;
    catalog.get(folder)
}

#[cfg(test)]
mod sample_tests;
