//! Derives the table of volumes from the fields that it is going to replace.

use super::contents::{Contents, Custody, DataCopy, Listing, Origin, VolumeBackup};
use super::volume::{Decision, Departure, Owner, Retention, Volume};
use super::{AbandonedPlacement, Fate, PersistedState};
use crate::model::Model;
use crate::model::offer::ReservationId;
use crate::model::retained::{BackupChecks, VolumeState};

/// The copies that the ledger has on a volume.
pub(crate) fn copies(state: &PersistedState, id: &ReservationId) -> Vec<DataCopy> {
    let mut copies = Vec::new();
    for entry in state.replaced() {
        for copy in entry
            .copies
            .iter()
            .filter(|copy| copy.reservation_id == *id)
        {
            let custody = if entry.is_released_on(id) {
                Custody::Discarded
            } else {
                Custody::Unsaved
            };
            let expected = DataCopy::expected(entry.cluster_id, Origin::default());
            copies.push(DataCopy {
                found: entry.kept(copy),
                custody,
                ..expected
            });
        }
    }
    copies
}

/// The row of a volume that its pod has left, and what the catalog has said of its backups.
pub(crate) fn row(
    model: &Model,
    state: &PersistedState,
    former: &AbandonedPlacement,
) -> (Volume, BackupChecks) {
    let id = &former.placement.reservation_id;
    let save = model
        .inventory
        .retained
        .get(id)
        .cloned()
        .unwrap_or_default();
    let mut contents = Contents {
        listing: Listing::Known,
        copies: copies(state, id),
    };
    let mut catalog = BackupChecks::new();
    for backup in save.backups() {
        let saved = VolumeBackup {
            id: backup.id.clone(),
            is_database_only: backup.is_database_only,
        };
        let expected =
            DataCopy::expected(etcd_launch::ClusterId::UNKNOWN, Origin::default());
        contents.copies.push(DataCopy {
            custody: Custody::Saved(saved),
            ..expected
        });
        match save {
            VolumeState::Saved(_) => catalog.insert(backup.id.clone(), Ok(())),
            VolumeState::Failed(_) => {
                catalog.insert(backup.id.clone(), Err(String::new()))
            }
            _ => None,
        };
    }
    contents.listing = match &save {
        save if save.needs_reader() => Listing::Requested,
        save if !save.backups().is_empty() => Listing::Listed(Default::default()),
        _ if state.is_unread(id) => Listing::Unread,
        VolumeState::Empty => Listing::Listed(Default::default()),
        _ => Listing::Known,
    };
    let departure = Departure {
        members: former.superseded.clone(),
        had_voter: former.fate != Fate::GiveBack,
        ..Departure::default()
    };
    let decision = if state.uninstall().is_some() {
        contents = Contents::default();
        Some(Decision::Discard)
    } else {
        matches!(contents.listing, Listing::Listed(_) | Listing::Requested)
            .then_some(Decision::DeleteIfSaved)
    };
    let owner = match former.fate {
        Fate::Keep => Owner::Pod(departure, Retention::UntilReplaced),
        Fate::KeepForOperator => Owner::Pod(departure, Retention::UntilReleased),
        Fate::Superseded => Owner::Nobody(departure, None),
        Fate::GiveBack => Owner::Nobody(departure, decision),
    };
    let fault = state.fault_of_volume(id);
    (
        Volume {
            owner,
            contents,
            fault,
            ..Volume::new(former.pod, former.placement.clone())
        },
        catalog,
    )
}
