//! Pins exempt backups from retention, even if `backup.keep_*` would delete them. Each pin has a
//! reason and usually an expiry time.
//!
//! Retention only counts backups, and does not know what an operator is doing. Without pins, a
//! safety backup, or a scheduled backup in the middle of a repair, would displace the very backup
//! that the repair needs.
//!
//! A pin is a file beside its backup, so it survives the loss of the scheduler's state. Until that
//! file has been written, the pin is kept in [`HeldPins`], which is persisted. This module does no
//! I/O; `repository/pinning.rs` writes and removes the files.

use std::collections::{BTreeMap, BTreeSet};

use etcd_api::backup_id::{self, Point};
use etcd_api::backups::{BackupPin, PinReason};
use etcd_backup::Manifest;
use etcd_backup::catalog::{BackupKind, Catalog, Entry, Listing, Location, TimelineId};
use etcd_backup::store::{PinFile, Segment};
use serde::{Deserialize, Serialize};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// How long the backup that a restore has read stays pinned. An operator who has restored one
/// prefix may need to restore another prefix from the same backup.
const RESTORE_SOURCE_PIN_MS: u64 = DAY_MS;
/// How long safety backups, pre-upgrade backups and backups from before a state loss stay pinned.
/// Problems with a new etcd version, or a restore of the wrong backup, may take days to show.
const TWO_WEEKS_MS: u64 = 14 * DAY_MS;

/// The start of the manifest field `by` in the backup of a retained volume. Nothing else in a
/// manifest identifies these backups.
pub(crate) const RETAINED_VOLUME_PREFIX: &str = "the retained volume on";

/// Returns the pin for the backup or recovery point that a restore reads, or `None` if `id` is not
/// the ID of a backup or recovery point.
pub(crate) fn restore_source(id: &str, now_ms: u64) -> Option<BackupPin> {
    let (backup, point, _) = backup_id::parse(id)?;
    let ends_at_ms = Some(now_ms + RESTORE_SOURCE_PIN_MS);
    let mut pin = BackupPin::new(backup, PinReason::RestoreSource, ends_at_ms);
    // A restore resolves a point in time to a revision before it begins, so `Point::Time` needs no
    // handling here.
    if let Some(Point::Revision(revision)) = point {
        pin.revision = Some(revision);
    }
    Some(pin)
}

/// Returns the pin for a safety backup, which holds the data that a restore, prefix restore, reseed
/// or migration has replaced.
pub(crate) fn safety_backup(backup: &Manifest) -> BackupPin {
    let ends_at_ms = Some(backup.begun_at_ms + TWO_WEEKS_MS);
    BackupPin::new(&backup.id, PinReason::SafetyBackup, ends_at_ms)
}

/// Returns the pin for the backup taken before an update to another etcd version. A rollback needs
/// this backup, because an older etcd cannot read the backups taken after the upgrade.
pub(crate) fn before_upgrade(backup: &Manifest, target_id: &str) -> BackupPin {
    let ends_at_ms = Some(backup.begun_at_ms + TWO_WEEKS_MS);
    BackupPin {
        target_id: Some(target_id.to_owned()),
        ..BackupPin::new(&backup.id, PinReason::BeforeUpgrade, ends_at_ms)
    }
}

fn has_expired(pin: &BackupPin, now_ms: u64) -> bool {
    pin.ends_at_ms.is_some_and(|end| end <= now_ms)
}

/// The unexpired pins, including those written by other installations that share the store.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pins {
    by_backup: BTreeMap<String, BTreeSet<BackupPin>>,
}

impl Pins {
    pub(crate) fn new(listing: &Listing, held: &HeldPins, now_ms: u64) -> Self {
        let files = listing.pins.iter().map(|file| &file.pin);
        let mut pins = Pins::default();
        for pin in files.chain(held.unwritten()) {
            if !has_expired(pin, now_ms) {
                let backup_pins = pins.by_backup.entry(pin.backup.clone()).or_default();
                backup_pins.insert(pin.clone());
            }
        }
        pins
    }

    pub(crate) fn has_backup(&self, id: &str) -> bool {
        self.by_backup.contains_key(id)
    }

    /// Removes from the deletion candidates in `segments` those that a pinned recovery point needs.
    /// Segments after the pinned revision remain candidates, because otherwise an ignored warning
    /// about lost keys would let the store grow without limit.
    pub(crate) fn exclude_pinned_segments(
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
    pub(crate) fn for_backup(&self, backup: &Manifest) -> Vec<BackupPin> {
        let mut pins =
            Vec::from_iter(self.by_backup.get(&backup.id).cloned().unwrap_or_default());
        for pin in &mut pins {
            if pin.reason == PinReason::BeforeUpgrade {
                pin.etcd_version = Some(backup.etcd_version.clone());
            }
        }
        pins
    }

    /// Returns the pins of all backups that are in the catalog.
    pub(crate) fn for_listed_backups(&self, catalog: &Catalog) -> Vec<BackupPin> {
        let backups = catalog.listing().backups.iter();
        backups
            .flat_map(|entry| self.for_backup(&entry.manifest))
            .collect()
    }
}

/// The parts of the planner's state from which pins are derived.
#[derive(Default)]
pub(crate) struct PinInputs {
    /// The IDs of the backups that were made from retained volumes which still exist.
    pub(crate) volume_backups: BTreeSet<String>,
    /// The time of the last adoption, in which a scheduler that had lost its state took over the
    /// running cluster.
    pub(crate) adopted_at_ms: Option<u64>,
}

/// The state of this installation's pins that the pin files in the store do not record. It is
/// persisted in the state store's entry `backup-state`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HeldPins {
    /// The pins whose files have not been written to the store yet.
    unwritten: BTreeSet<BackupPin>,
    /// The IDs of the backups whose retained volumes this state has seen. Only the pins of these
    /// backups are removed when their volume disappears. A lost or outdated state does not know
    /// every volume, and must not mistake an unknown volume for a deleted one.
    volume_backups: BTreeSet<String>,
    /// The time of the last adoption (a takeover after the loss of the scheduler's state) for which
    /// all pin files have been written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_adoption_ms: Option<u64>,
    /// The unwritten pins for an adoption after `pinned_adoption_ms`. They are not persisted,
    /// because there may be too many for the state store, and they can be derived from the catalog
    /// again.
    #[serde(skip)]
    of_adoption: BTreeSet<BackupPin>,
}

impl HeldPins {
    /// Adds a pin, which takes effect at once, before its file is written.
    pub(crate) fn add(&mut self, pin: BackupPin) {
        self.unwritten.insert(pin);
    }

    pub(crate) fn remove(&mut self, should_remove: impl Fn(&BackupPin) -> bool) {
        self.unwritten.retain(|pin| !should_remove(pin));
        self.of_adoption.retain(|pin| !should_remove(pin));
    }

    pub(crate) fn unwritten(&self) -> impl Iterator<Item = &BackupPin> {
        self.unwritten.iter().chain(&self.of_adoption)
    }

    pub(crate) fn is_unwritten(&self, pin: &BackupPin) -> bool {
        self.unwritten.contains(pin) || self.of_adoption.contains(pin)
    }

    /// Adds the pins that `catalog` and `inputs` require, and drops the held pins that have expired
    /// or whose files are in the store.
    ///
    /// A pin is kept even if its backup is missing from the catalog, because the store may only be
    /// unavailable for the moment.
    pub(crate) fn update(&mut self, catalog: &Catalog, inputs: &PinInputs) {
        self.unwritten.extend(required_pins(catalog, inputs));
        self.volume_backups
            .extend(inputs.volume_backups.iter().cloned());
        self.update_adoption_pins(catalog, inputs.adopted_at_ms);

        let written: BTreeSet<&BackupPin> =
            own_pin_files(catalog).map(|file| &file.pin).collect();
        let all = written.iter().copied().chain(&self.unwritten).collect();
        let obsolete: BTreeSet<BackupPin> = self
            .obsolete_pins(all, catalog, inputs)
            .into_iter()
            .cloned()
            .collect();
        self.unwritten
            .retain(|pin| !written.contains(pin) && !obsolete.contains(pin));

        if catalog.installation().is_some() {
            self.volume_backups.retain(|id| {
                let pin = BackupPin::new(id, PinReason::RetainedVolume, None);
                inputs.volume_backups.contains(id) || written.contains(&pin)
            });
        }
    }

    /// Returns this installation's pin files that can be deleted. An unwritten pin never supersedes
    /// a pin file, because it would not survive the loss of the scheduler's state.
    pub(crate) fn obsolete_files(
        &self,
        catalog: &Catalog,
        inputs: &PinInputs,
    ) -> Vec<PinFile> {
        let written = own_pin_files(catalog).map(|file| &file.pin).collect();
        let obsolete = self.obsolete_pins(written, catalog, inputs);
        own_pin_files(catalog)
            .filter(|file| obsolete.contains(&file.pin))
            .cloned()
            .collect()
    }

    /// Returns the elements of `pins` that have expired, that another of these pins supersedes, or
    /// whose retained volume has been deleted.
    fn obsolete_pins<'a>(
        &self,
        pins: BTreeSet<&'a BackupPin>,
        catalog: &Catalog,
        inputs: &PinInputs,
    ) -> BTreeSet<&'a BackupPin> {
        let mut obsolete = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut upgrades = BTreeSet::new();

        // In reverse order, the newest backup comes first, and among its pins the one that expires
        // last.
        for pin in pins.into_iter().rev() {
            let is_extended = !seen.insert((&pin.backup, pin.reason, pin.revision));
            let is_replaced = match pin.reason {
                PinReason::RestoreSource | PinReason::BeforeKeyLoss => is_extended,
                // An update that has to wait takes its backup again, and only the last of these
                // backups directly precedes the version change. Each step of a multi-step upgrade
                // keeps its own pin, because its backup has a different etcd version.
                PinReason::BeforeUpgrade => {
                    catalog.get(&pin.backup).is_some_and(|backup| {
                        !upgrades.insert((&pin.target_id, &backup.manifest.etcd_version))
                    })
                }
                PinReason::RetainedVolume => {
                    self.volume_backups.contains(&pin.backup)
                        && !inputs.volume_backups.contains(&pin.backup)
                }
                PinReason::SafetyBackup
                | PinReason::StateLoss
                | PinReason::Operator
                | PinReason::Unknown => false,
            };
            if is_replaced || has_expired(pin, catalog.now_ms()) {
                obsolete.insert(pin);
            }
        }
        obsolete
    }

    fn update_adoption_pins(&mut self, catalog: &Catalog, adopted_at_ms: Option<u64>) {
        let Some(at_ms) = adopted_at_ms else {
            return;
        };
        if self.pinned_adoption_ms == Some(at_ms) {
            return;
        }
        // Pins from an earlier adoption count as written too, so that a second loss of the
        // scheduler's state does not extend them.
        let files = catalog.listing().pins.iter().map(|file| &file.pin);
        let written: BTreeSet<_> = files
            .filter(|pin| pin.reason == PinReason::StateLoss)
            .map(|pin| (&pin.backup, pin.revision))
            .collect();
        self.of_adoption = pins_after_adoption(catalog, at_ms);
        self.of_adoption.retain(|pin| {
            !written.contains(&(&pin.backup, pin.revision))
                && !has_expired(pin, catalog.now_ms())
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
pub(crate) fn own_pin_files(catalog: &Catalog) -> impl Iterator<Item = &PinFile> {
    let installation = catalog.installation();
    let files = catalog.listing().pins.iter();
    files.filter(move |file| Some(&file.installation) == installation)
}

/// Returns the pins that are currently required by retained volumes and by the warning about lost
/// keys.
pub(crate) fn required_pins(catalog: &Catalog, inputs: &PinInputs) -> Vec<BackupPin> {
    let volumes = inputs.volume_backups.iter();
    let volume_pins =
        volumes.map(|id| BackupPin::new(id, PinReason::RetainedVolume, None));
    volume_pins.chain(pins_before_key_loss(catalog)).collect()
}

/// Returns pins for the recovery points that the warning about lost keys recommends for a restore.
///
/// The warning clears as soon as a backup has half of the keys again, although the other half may
/// still be missing. These pins therefore last until the end of the next day, and are renewed daily
/// while the warning lasts. They need an expiry time, or they would remain after the installation
/// is removed.
fn pins_before_key_loss(catalog: &Catalog) -> Vec<BackupPin> {
    let ends_at_ms = Some((catalog.now_ms() / DAY_MS + 2) * DAY_MS);
    let points = catalog.points_before_loss().into_iter();
    let pins = points.map(|point| BackupPin {
        revision: (!point.segments.is_empty()).then_some(point.revision),
        ..BackupPin::new(&point.base.id, PinReason::BeforeKeyLoss, ends_at_ms)
    });
    pins.collect()
}

/// Returns pins for every backup that the scheduler's lost state may have pinned. This is needed
/// only if that state came from a release that wrote no pin files, which is the case if no manifest
/// records a trigger.
///
/// The pin on the backup of a retained volume never expires. The volume may exist for longer than
/// any fixed time. An adoption does not even find the volume while its agent is down, and the
/// backup is then the only readable copy.
fn pins_after_adoption(catalog: &Catalog, adopted_at_ms: u64) -> BTreeSet<BackupPin> {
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
        let is_volume_backup = entry.kind == BackupKind::Safety
            && entry.manifest.by.starts_with(RETAINED_VOLUME_PREFIX);
        let ends_at_ms = (!is_volume_backup).then_some(adopted_at_ms + TWO_WEEKS_MS);
        let mut pin = BackupPin::new(&entry.id, PinReason::StateLoss, ends_at_ms);
        // The pin on a timeline's oldest backup also protects the timeline's segments up to the
        // adoption.
        if let Some(timeline) = &entry.timeline
            && !is_volume_backup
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
