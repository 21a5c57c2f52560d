//! The ledger as a part of the state. Nothing else changes `replaced` entries or `unread_volumes`.

use super::{LedgerInput, Protection, protection};
use crate::model::offer::ReservationId;
use crate::model::state::{PersistedState, ReplacedData};

/// Why a volume no longer counts as unread. Without such a ground, it stays protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clearance {
    /// An executor has listed all data on the volume that belongs to no running member.
    Reported,
    /// The volume's member has served for a while, and its executor would have reported other data by now.
    Serving,
    /// An operator has named the volume's pod, after a warning that it may have unsaved data.
    Released,
    /// The catalog has a backup of each copy that a reader has found on the retained volume, if there was any.
    Saved,
}

impl PersistedState {
    /// Why the ledger needs the volume of this reservation.
    pub(crate) fn protection(&self, volume: &ReservationId) -> Option<Protection> {
        if self.uninstall.is_some() {
            return None;
        }
        protection(&self.replaced, &self.unread_volumes, volume)
    }

    /// Whether the volume may have data that no executor has reported.
    pub(crate) fn is_unread(&self, volume: &ReservationId) -> bool {
        self.unread_volumes.contains(volume)
    }

    /// Protects a volume whose contents the ledger does not know.
    pub(crate) fn mark_unread(&mut self, volume: &ReservationId) {
        self.unread_volumes.insert(volume.clone());
    }

    /// Ends the protection of an unread volume.
    pub(crate) fn clear_unread(&mut self, volume: &ReservationId, ground: Clearance) {
        self.unread_volumes.remove(volume);
        if ground == Clearance::Released {
            // The operator has also been told to repair an unwritable volume first.
            self.volume_faults.remove(volume);
        }
    }

    /// Forgets the unread volumes that no longer exist, and all of them when the service is uninstalled.
    pub(crate) fn forget_unread(&mut self) {
        let mut unread = std::mem::take(&mut self.unread_volumes);
        unread.retain(|volume| self.has_reservation(volume) && self.uninstall.is_none());
        self.unread_volumes = unread;
    }

    /// Gives an input to an entry that is not in the state at the moment.
    pub(crate) fn step_entry(
        &mut self,
        entry: &mut ReplacedData,
        input: LedgerInput<'_>,
    ) {
        entry.step(input, &mut self.unread_volumes);
    }

    /// Gives an input to each entry that it concerns.
    pub(crate) fn step_entries(
        &mut self,
        concerns: impl Fn(&ReplacedData) -> bool,
        input: LedgerInput<'_>,
    ) {
        for entry in self.replaced.iter_mut().filter(|entry| concerns(entry)) {
            entry.step(input, &mut self.unread_volumes);
        }
    }
}
