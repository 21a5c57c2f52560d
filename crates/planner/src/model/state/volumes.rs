//! Access to the persisted records of all volumes of the service.
//!
//! Each record is stored with its owner: in its slot, or in the list of volumes that pods have
//! left. A record always moves as a whole, so no volume has two owners, and no fact about a volume
//! outlives the volume.

use etcd_launch::{ClusterId, SlotName};

use super::{
    Custody, Departure, Listing, PersistedState, Placement, Slot, Successor, Volume,
};
use crate::model::offer::ReservationId;

impl Slot {
    /// The ID of the cluster whose data an adoption found on this slot's volume.
    pub(crate) fn found_cluster_id(&self) -> Option<ClusterId> {
        Some(self.reservation_flags().holds?.cluster_id)
    }
}

impl PersistedState {
    /// Iterates over the volumes of all slots, followed by the volumes that pods have left.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> + Clone {
        self.slots
            .values()
            .filter_map(Slot::volume)
            .chain(&self.left_volumes)
    }

    /// The volumes that no slot uses, in the order in which their pods left them.
    pub fn left_volumes(&self) -> &[Volume] {
        &self.left_volumes
    }

    pub fn volume(&self, id: &ReservationId) -> Option<&Volume> {
        self.volumes().find(|volume| volume.id() == id)
    }

    pub fn volume_of(&self, name: SlotName) -> Option<&Volume> {
        self.slots.get(name)?.volume()
    }

    pub fn reservation_of(&self, name: SlotName) -> Option<&ReservationId> {
        self.volume_of(name).map(Volume::id)
    }

    pub fn slot_with_reservation(&self, id: &ReservationId) -> Option<SlotName> {
        self.slots
            .names()
            .find(|name| self.reservation_of(*name) == Some(id))
    }

    /// Returns the slot that owns the reservation, but only while an adoption keeps etcd from
    /// starting there in order to compare the volumes' data.
    pub(crate) fn compared_slot_with_reservation(
        &self,
        id: &ReservationId,
    ) -> Option<SlotName> {
        self.slot_with_reservation(id)
            .filter(|name| self.slots[*name].is_being_compared())
    }

    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.volumes().map(Volume::placement)
    }

    pub fn has_reservation(&self, id: &ReservationId) -> bool {
        self.volume(id).is_some()
    }

    /// The retained volumes that an operator may release. Empty after a loss of the persisted state
    /// until a quorum has reported the member list, because until then any of them may hold a
    /// voter's data.
    pub(crate) fn volumes_retained_for_operator(&self) -> impl Iterator<Item = &Volume> {
        let left = self.left_volumes.iter();
        left.filter(|volume| {
            volume.awaits_operator() && !self.cluster.is_identity_unknown()
        })
    }

    /// Whether a restore keeps a former voter's volume from being released, even if the restore
    /// needs the capacity of its agent. That is the case while the cluster whose health would
    /// release the volume is stopped, or while the replaced data of the volume's cluster is not
    /// saved yet.
    pub(crate) fn is_held_by_restore(&self, volume: &Volume) -> bool {
        let has_stopped = self.restore().is_some() && !self.cluster.is_formed();
        let is_unsaved = self
            .unsaved_clusters()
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

    /// Applies `change` to the volume with the given reservation ID. Does nothing if there is no
    /// such volume.
    pub(crate) fn change_volume(
        &mut self,
        id: &ReservationId,
        change: impl FnOnce(&mut Volume),
    ) {
        if let Some(volume) = self.volumes_mut().find(|volume| volume.id() == id) {
            change(volume);
        }
    }

    /// Adds a volume that its slot has given up to the list of left volumes.
    pub(crate) fn leave_volume(
        &mut self,
        mut volume: Volume,
        departure: Departure,
    ) -> &mut Volume {
        // A copy from the current cluster is the data of the slot's last member, as a reader task
        // has reported it. The cluster continues without that member, so the voters supersede the
        // copy.
        for copy in &mut volume.contents.copies {
            if volume.contents.listing == Listing::Known
                && Some(copy.cluster_id) == self.formed_cluster_id()
            {
                copy.custody = Custody::Superseded(Successor::Voters);
            }
        }
        volume.record_departure(departure);
        self.left_volumes.push_mut(volume)
    }

    /// Removes and returns the left volumes that match `is_taken`, either to hand them to a slot or
    /// because their reservations are gone.
    pub(crate) fn take_left_volumes(
        &mut self,
        is_taken: impl Fn(&Volume) -> bool,
    ) -> Vec<Volume> {
        self.left_volumes
            .extract_if(.., |volume| is_taken(volume))
            .collect()
    }
}
