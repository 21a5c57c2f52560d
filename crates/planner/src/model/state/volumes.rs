//! The table of all volumes of the service.
//!
//! A row is stored with its owner: in its slot, or among those that pods have left. It moves as a whole, so no volume has
//! two owners, and nothing that is known of it outlives it.

use etcd_launch::{ClusterId, SlotName};

use super::{
    Custody, Departure, Listing, PersistedState, Placement, Slot, Successor, Volume,
};
use crate::model::offer::ReservationId;

impl Slot {
    /// The cluster whose data an adoption has found on its volume.
    pub(crate) fn noted_cluster(&self) -> Option<ClusterId> {
        Some(self.notes().holds?.cluster_id)
    }
}

impl PersistedState {
    /// The volumes of all slots, and then those that pods have left.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> + Clone {
        self.slots
            .values()
            .filter_map(Slot::volume)
            .chain(&self.left_volumes)
    }

    /// The volumes that no slot has. The one that was left last comes last.
    pub fn left_volumes(&self) -> &[Volume] {
        &self.left_volumes
    }

    /// The volume of a reservation.
    pub fn volume(&self, id: &ReservationId) -> Option<&Volume> {
        self.volumes().find(|volume| volume.id() == id)
    }

    /// The volume of a slot.
    pub fn volume_of(&self, name: SlotName) -> Option<&Volume> {
        self.slots.get(name)?.volume()
    }

    /// The reservation of a slot.
    pub fn reservation_of(&self, name: SlotName) -> Option<&ReservationId> {
        self.volume_of(name).map(Volume::id)
    }

    /// The slot that has a reservation.
    pub fn slot_with(&self, id: &ReservationId) -> Option<SlotName> {
        self.slots
            .names()
            .find(|name| self.reservation_of(*name) == Some(id))
    }

    /// The slot that has a reservation, if an adoption keeps etcd from starting there.
    pub(crate) fn compared_slot_with(&self, id: &ReservationId) -> Option<SlotName> {
        self.slot_with(id)
            .filter(|name| self.slots[*name].is_being_compared())
    }

    /// The reservations of all volumes.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.volumes().map(Volume::placement)
    }

    /// Whether the table has a row for the reservation.
    pub fn has_reservation(&self, id: &ReservationId) -> bool {
        self.volume(id).is_some()
    }

    /// The volumes that an operator may give up. After the loss of the state, one of them may have a
    /// voter's data, until a quorum has told who the members are.
    pub(crate) fn kept_for_operator(&self) -> impl Iterator<Item = &Volume> {
        let left = self.left_volumes.iter();
        left.filter(|volume| volume.awaits_operator() && !self.cluster.is_unknown())
    }

    /// Whether a former voter's volume outlasts a restore's need for its agent: the cluster that would let it go has
    /// stopped, or its data is not saved yet.
    pub(crate) fn is_held_by_restore(&self, volume: &Volume) -> bool {
        let has_stopped = self.restore().is_some() && !self.cluster.is_formed();
        let is_unsaved = self
            .unsaved()
            .any(|replaced| volume.has_had_member_of(replaced.cluster_id));
        !volume.awaits_operator() && !volume.is_given_up() && (has_stopped || is_unsaved)
    }

    pub(crate) fn volumes_mut(&mut self) -> impl Iterator<Item = &mut Volume> {
        let in_slots = self
            .slots
            .values_mut()
            .filter_map(|slot| slot.volume.as_mut());
        in_slots.chain(&mut self.left_volumes)
    }

    pub(crate) fn left_volumes_mut(&mut self) -> &mut [Volume] {
        &mut self.left_volumes
    }

    /// Makes a transition of one volume, if it exists.
    pub(crate) fn change_volume(
        &mut self,
        id: &ReservationId,
        change: impl FnOnce(&mut Volume),
    ) {
        if let Some(volume) = self.volumes_mut().find(|volume| volume.id() == id) {
            change(volume);
        }
    }

    /// Keeps a volume that has no slot any more.
    pub(crate) fn leave_volume(
        &mut self,
        mut volume: Volume,
        departure: Departure,
    ) -> &mut Volume {
        // A reader has seen the data of the slot's last member, whose cluster goes on without it.
        for copy in &mut volume.contents.copies {
            if volume.contents.listing == Listing::Known
                && Some(copy.cluster_id) == self.known_cluster()
            {
                copy.custody = Custody::Superseded(Successor::Voters);
            }
        }
        volume.leave(departure);
        self.left_volumes.push_mut(volume)
    }

    /// Takes out rows that no slot has: for a slot, or because their reservations are gone.
    pub(crate) fn take_left_volumes(
        &mut self,
        is_taken: impl Fn(&Volume) -> bool,
    ) -> Vec<Volume> {
        self.left_volumes
            .extract_if(.., |volume| is_taken(volume))
            .collect()
    }
}
