//! Pins: backups that retention keeps although `backup.keep_*` would not, each for a reason and until an end.
//!
//! The counts of the retention know nothing of what an operator is doing. A safety backup, or one that the schedule takes
//! in the middle of a repair, would displace the very backup that the repair needs.
//!
//! A pin is a file beside its backup, so it outlasts the scheduler's state. Until the store has taken that file, the pin
//! is in [`HeldPins`], which is persisted. This module does no I/O; `repository/pinning.rs` writes and removes the files.

use std::collections::{BTreeMap, BTreeSet};

use etcd_api::backup_id::{self, Point};
use etcd_api::backups::{BackupPin, PinReason};
use etcd_backup::Manifest;
use etcd_backup::catalog::{BackupKind, Catalog, Entry, Listing, Location, TimelineId};
use etcd_backup::store::{PinFile, Segment};
use serde::{Deserialize, Serialize};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// An operator who has restored one prefix may need the next one from the same backup.
const AFTER_RESTORE_MS: u64 = DAY_MS;
/// The faults of a new etcd version, or a restore of the wrong backup, may take days to show.
const TWO_WEEKS_MS: u64 = 14 * DAY_MS;

/// How `by` starts in the backup of a retained volume. Manifests have no other sign of that.
pub(crate) const RETAINED_VOLUME_PREFIX: &str = "the retained volume on";

/// The pin of a backup or recovery point that a restore reads. `None` if `id` is neither.
pub(crate) fn restore_source(id: &str, now_ms: u64) -> Option<BackupPin> {
    let (backup, point, _) = backup_id::parse(id)?;
    let ends_at_ms = Some(now_ms + AFTER_RESTORE_MS);
    let mut pin = BackupPin::new(backup, PinReason::RestoreSource, ends_at_ms);
    // Restores name a time by its revision before they begin.
    if let Some(Point::Revision(revision)) = point {
        pin.revision = Some(revision);
    }
    Some(pin)
}

/// The pin of the data that a restore, prefix restore, reseed or migration has replaced.
pub(crate) fn safety_backup(backup: &Manifest) -> BackupPin {
    let ends_at_ms = Some(backup.begun_at_ms + TWO_WEEKS_MS);
    BackupPin::new(&backup.id, PinReason::SafetyBackup, ends_at_ms)
}

/// The pin of the backup before an update to another etcd version, since an older etcd cannot read the later ones.
pub(crate) fn before_upgrade(backup: &Manifest, target_id: &str) -> BackupPin {
    let ends_at_ms = Some(backup.begun_at_ms + TWO_WEEKS_MS);
    BackupPin {
        target_id: Some(target_id.to_owned()),
        ..BackupPin::new(&backup.id, PinReason::BeforeUpgrade, ends_at_ms)
    }
}

fn has_ended(pin: &BackupPin, now_ms: u64) -> bool {
    pin.ends_at_ms.is_some_and(|end| end <= now_ms)
}

/// The pins that are in effect, of any installation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pins {
    by_backup: BTreeMap<String, BTreeSet<BackupPin>>,
}

impl Pins {
    pub(crate) fn new(listing: &Listing, held: &HeldPins, now_ms: u64) -> Self {
        let files = listing.pins.iter().map(|file| &file.pin);
        let mut pins = Pins::default();
        for pin in files.chain(held.unwritten()) {
            if !has_ended(pin, now_ms) {
                let of_backup = pins.by_backup.entry(pin.backup.clone()).or_default();
                of_backup.insert(pin.clone());
            }
        }
        pins
    }

    pub(crate) fn has_backup(&self, id: &str) -> bool {
        self.by_backup.contains_key(id)
    }

    /// Removes the segments that pinned recovery points need. Later ones are not pinned, so that a warning which nobody
    /// answers does not let the store grow.
    pub(crate) fn spare_segments(
        &self,
        catalog: &Catalog,
        timeline: &TimelineId,
        segments: &mut Vec<Segment>,
    ) {
        for pin in self.by_backup.values().flatten() {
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

    /// The pins of one backup, as the API shows them.
    pub(crate) fn of(&self, backup: &Manifest) -> Vec<BackupPin> {
        let mut pins =
            Vec::from_iter(self.by_backup.get(&backup.id).cloned().unwrap_or_default());
        for pin in &mut pins {
            if pin.reason == PinReason::BeforeUpgrade {
                pin.etcd_version = Some(backup.etcd_version.clone());
            }
        }
        pins
    }

    /// The pins whose backups the catalog has.
    pub(crate) fn listed(&self, catalog: &Catalog) -> Vec<BackupPin> {
        let backups = catalog.listing().backups.iter();
        backups.flat_map(|entry| self.of(&entry.manifest)).collect()
    }
}

/// What the planner knows that pins follow from.
#[derive(Default)]
pub(crate) struct PinFacts {
    /// The backups of volumes that are still retained.
    pub(crate) volume_backups: BTreeSet<String>,
    /// When a scheduler that had lost its state last took over the service.
    pub(crate) adopted_at_ms: Option<u64>,
}

/// What this installation has to remember of its pins beyond their files. It is persisted in `backup-state`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HeldPins {
    /// The pins whose files the store does not have yet.
    unwritten: BTreeSet<BackupPin>,
    /// The backups whose retained volume this state has known. Only their pins end with a volume: a state that is lost or
    /// older does not know every volume, and must not take that for a deletion.
    volume_backups: BTreeSet<String>,
    /// The time of the last adoption whose pins have all been written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_adoption_ms: Option<u64>,
    /// The unwritten pins of a later adoption. They may be too many for the state store, and follow from the catalog.
    #[serde(skip)]
    of_adoption: BTreeSet<BackupPin>,
}

impl HeldPins {
    /// Pins a backup from now on.
    pub(crate) fn add(&mut self, pin: BackupPin) {
        self.unwritten.insert(pin);
    }

    pub(crate) fn remove(&mut self, is_meant: impl Fn(&BackupPin) -> bool) {
        self.unwritten.retain(|pin| !is_meant(pin));
        self.of_adoption.retain(|pin| !is_meant(pin));
    }

    pub(crate) fn unwritten(&self) -> impl Iterator<Item = &BackupPin> {
        self.unwritten.iter().chain(&self.of_adoption)
    }

    pub(crate) fn is_unwritten(&self, pin: &BackupPin) -> bool {
        self.unwritten.contains(pin) || self.of_adoption.contains(pin)
    }

    /// Adds the pins that follow from the catalog and the facts, and forgets those that have a file or have ended.
    ///
    /// A pin stays although the catalog lacks its backup, since that may be a store that cannot be listed now.
    pub(crate) fn update(&mut self, catalog: &Catalog, facts: &PinFacts) {
        self.unwritten.extend(needed_now(catalog, facts));
        self.volume_backups
            .extend(facts.volume_backups.iter().cloned());
        self.follow_adoption(catalog, facts.adopted_at_ms);

        let written: BTreeSet<&BackupPin> =
            own_files(catalog).map(|file| &file.pin).collect();
        let all = written.iter().copied().chain(&self.unwritten).collect();
        let obsolete: BTreeSet<BackupPin> = self
            .obsolete(all, catalog, facts)
            .into_iter()
            .cloned()
            .collect();
        self.unwritten
            .retain(|pin| !written.contains(pin) && !obsolete.contains(pin));

        if catalog.installation().is_some() {
            self.volume_backups.retain(|id| {
                let pin = BackupPin::new(id, PinReason::RetainedVolume, None);
                facts.volume_backups.contains(id) || written.contains(&pin)
            });
        }
    }

    /// This installation's files that can go. A held pin replaces none, since it would not survive the loss of the state.
    pub(crate) fn obsolete_files(
        &self,
        catalog: &Catalog,
        facts: &PinFacts,
    ) -> Vec<PinFile> {
        let written = own_files(catalog).map(|file| &file.pin).collect();
        let obsolete = self.obsolete(written, catalog, facts);
        own_files(catalog)
            .filter(|file| obsolete.contains(&file.pin))
            .cloned()
            .collect()
    }

    /// Those of this installation's pins that have ended, or that another one of them replaces.
    fn obsolete<'a>(
        &self,
        pins: BTreeSet<&'a BackupPin>,
        catalog: &Catalog,
        facts: &PinFacts,
    ) -> BTreeSet<&'a BackupPin> {
        let mut obsolete = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut upgrades = BTreeSet::new();

        // The newest backup comes first, and its pin with the latest end.
        for pin in pins.into_iter().rev() {
            let is_extended = !seen.insert((&pin.backup, pin.reason, pin.revision));
            let is_replaced = match pin.reason {
                PinReason::RestoreSource | PinReason::BeforeKeyLoss => is_extended,
                // An update that has to wait repeats its backup, and only the last one precedes the change. Each step of
                // an upgrade has a backup of another etcd version.
                PinReason::BeforeUpgrade => {
                    catalog.get(&pin.backup).is_some_and(|backup| {
                        !upgrades.insert((&pin.target_id, &backup.manifest.etcd_version))
                    })
                }
                PinReason::RetainedVolume => {
                    self.volume_backups.contains(&pin.backup)
                        && !facts.volume_backups.contains(&pin.backup)
                }
                PinReason::SafetyBackup
                | PinReason::StateLoss
                | PinReason::Operator
                | PinReason::Unknown => false,
            };
            if is_replaced || has_ended(pin, catalog.now_ms()) {
                obsolete.insert(pin);
            }
        }
        obsolete
    }

    fn follow_adoption(&mut self, catalog: &Catalog, adopted_at_ms: Option<u64>) {
        let Some(at_ms) =
            adopted_at_ms.filter(|_| adopted_at_ms != self.pinned_adoption_ms)
        else {
            return;
        };
        // Those of an earlier adoption count too, so that a second loss of the state does not extend them.
        let files = catalog.listing().pins.iter().map(|file| &file.pin);
        let written: BTreeSet<_> = files
            .filter(|pin| pin.reason == PinReason::StateLoss)
            .map(|pin| (&pin.backup, pin.revision))
            .collect();
        self.of_adoption = after_adoption(catalog, at_ms);
        self.of_adoption.retain(|pin| {
            !written.contains(&(&pin.backup, pin.revision))
                && !has_ended(pin, catalog.now_ms())
        });
        let listing = catalog.listing();
        if self.of_adoption.is_empty()
            && listing.has_backups_listed
            && listing.has_segments_listed
        {
            self.pinned_adoption_ms = adopted_at_ms;
        }
    }
}

/// The pin files that this installation has written.
pub(crate) fn own_files(catalog: &Catalog) -> impl Iterator<Item = &PinFile> {
    let installation = catalog.installation();
    let files = catalog.listing().pins.iter();
    files.filter(move |file| Some(&file.installation) == installation)
}

/// The pins that retained volumes and the warning of lost keys rely on.
pub(crate) fn needed_now(catalog: &Catalog, facts: &PinFacts) -> Vec<BackupPin> {
    let volumes = facts.volume_backups.iter();
    let of_volumes =
        volumes.map(|id| BackupPin::new(id, PinReason::RetainedVolume, None));
    of_volumes.chain(before_key_loss(catalog)).collect()
}

/// The pins of what the warning of lost keys advises to restore.
///
/// A backup with half of the keys ends that warning, while the other half may still be missing. So these pins last until
/// the end of the next day, and are renewed daily. Without an end, they would outlive an installation that is removed.
fn before_key_loss(catalog: &Catalog) -> Vec<BackupPin> {
    let ends_at_ms = Some((catalog.now_ms() / DAY_MS + 2) * DAY_MS);
    let points = catalog.points_before_loss().into_iter();
    let pins = points.map(|point| BackupPin {
        revision: (!point.segments.is_empty()).then_some(point.revision),
        ..BackupPin::new(&point.base.id, PinReason::BeforeKeyLoss, ends_at_ms)
    });
    pins.collect()
}

/// All that a lost state may have pinned, if its release wrote no pin files. That is so if no backup records its trigger.
///
/// The backup of a retained volume gets no end. The volume may stay for longer than any fixed time, and an adoption does
/// not even find it while its agent is away, when the backup is the only copy that can be read.
fn after_adoption(catalog: &Catalog, adopted_at_ms: u64) -> BTreeSet<BackupPin> {
    let listing = catalog.listing();
    let is_earlier = |entry: &&Entry| {
        entry.location == Location::Current
            && !entry.manifest.is_placeholder()
            && entry.manifest.begun_at_ms <= adopted_at_ms
    };
    let earlier = listing.backups.iter().filter(is_earlier);
    let mut pins = BTreeSet::new();
    if earlier
        .clone()
        .any(|entry| entry.manifest.trigger.is_some())
    {
        return pins;
    }
    let mut timelines = BTreeSet::new();
    for entry in earlier {
        let is_of_volume = entry.kind == BackupKind::Safety
            && entry.manifest.by.starts_with(RETAINED_VOLUME_PREFIX);
        let ends_at_ms = (!is_of_volume).then_some(adopted_at_ms + TWO_WEEKS_MS);
        let mut pin = BackupPin::new(&entry.id, PinReason::StateLoss, ends_at_ms);
        // The pin of a timeline's oldest backup covers its segments.
        if let Some(timeline) = &entry.timeline
            && !is_of_volume
            && timelines.insert(timeline)
        {
            let segments = listing.segments.get(timeline).into_iter().flatten();
            let earlier = segments.filter(|segment| segment.from_ms <= adopted_at_ms);
            pin.revision = earlier.map(|segment| segment.last).max();
        }
        pins.insert(pin);
    }
    pins
}

#[cfg(test)]
mod tests;
