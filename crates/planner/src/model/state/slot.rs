//! A member slot: one reservation, and the member that runs on it.
//!
//! The methods that change a slot are defined beside the types that they change: in `desired.rs`,
//! `launch.rs`, `membership.rs`, `replacement.rs` and `update.rs`.

use std::collections::BTreeSet;

use etcd_launch::{PodGeneration, PodIndex, SlotName, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::{
    Failures, Launch, Membership, Paused, PlaceNotes, Placement, PlacementStage,
    Replacement, RestartRequest, SlotId, Update, UpdateFailure, Volume, WalHighWaterMark,
};
use crate::model::offer::Hostname;
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// One reservation with the member that runs on it. A pod has one slot, or two while a new member
/// joins beside the old one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub(super) id: SlotId,
    pub(super) generation: PodGeneration,
    pub(super) volume: Option<Volume>,
    /// Whether the pod's step in the `deploy` plan is complete.
    pub(super) deployed: bool,
    pub(super) down_since: Option<Timestamp>,

    pub(super) membership: Membership,
    /// The IDs of the slot's former members, which must never be used again.
    pub(super) superseded: BTreeSet<SupersededIdentity>,
    /// How far the member's WAL is known to have reached.
    pub(super) reached: Option<WalHighWaterMark>,

    pub(super) launch: Option<Launch>,
    pub(super) failures: Failures,

    pub(super) launch_config: Option<LaunchConfig>,
    pub(super) restart: Option<RestartRequest>,
    pub(super) paused: Option<Paused>,

    pub(super) replacement: Replacement,
    /// The host that an operator has chosen for the next member. It is kept until that member has a reservation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) destination: Option<Hostname>,
    pub(super) update: Update,
    pub(super) update_failure: Option<UpdateFailure>,
}

impl Slot {
    /// Creates a slot for a member that an adoption has found. If the member has no task,
    /// `generation` must be higher than that of any earlier task.
    pub(crate) fn adopted(
        generation: PodGeneration,
        membership: Membership,
        mut volume: Option<Volume>,
        launch: Option<Launch>,
    ) -> Self {
        if let Some(volume) = &mut volume {
            volume.enter_slot();
        }
        Slot {
            generation,
            membership,
            volume,
            launch,
            deployed: true,
            ..Slot::default()
        }
    }

    /// Returns the slot as the preview of an update needs it: without the state of any replacement
    /// or update in progress, and without its failure history.
    pub(crate) fn for_preview(self) -> Slot {
        Slot {
            launch_config: self.launch_config,
            restart: self.restart,
            paused: self.paused,
            update_failure: self.update_failure,
            volume: self.volume,
            membership: self.membership,
            launch: self.launch,
            ..Slot::default()
        }
    }

    /// Returns the slot's ID, which stays the same when its name changes.
    pub fn id(&self) -> SlotId {
        self.id
    }

    pub fn pod(&self) -> PodIndex {
        self.id.pod()
    }

    /// Returns the name that operators see: `etcd-2`, or `etcd-2-leaving` while the slot has a
    /// successor.
    pub fn name(&self) -> SlotName {
        if self.replacement.has_successor() {
            SlotName::Leaving(self.pod())
        } else {
            SlotName::Current(self.pod())
        }
    }

    /// Returns the slot's generation, a counter that is incremented with every new reservation and
    /// every launch.
    pub fn generation(&self) -> PodGeneration {
        self.generation
    }

    /// Increments the generation, which invalidates the effects and reports of all earlier launches
    /// and reservations.
    pub(crate) fn next_generation(&mut self) {
        self.generation = self.generation.next();
    }

    /// Sets the generation, so that this slot continues the counter of the slot that it replaces.
    pub(crate) fn with_generation(self, generation: PodGeneration) -> Self {
        Slot { generation, ..self }
    }

    pub fn volume(&self) -> Option<&Volume> {
        self.volume.as_ref()
    }

    /// Returns the slot's reservation with its volume, or `None` if it has none.
    pub fn placement(&self) -> Option<&Placement> {
        self.volume().map(Volume::placement)
    }

    /// Returns the slot's reservation for modification. Only the code in `placement/` should change
    /// its stage or resize it.
    pub(crate) fn placement_mut(&mut self) -> Option<&mut Placement> {
        self.volume.as_mut().map(Volume::placement_mut)
    }

    /// Gives a slot without a volume a new reservation.
    pub(crate) fn assign_reservation(&mut self, placement: Placement) {
        self.next_generation();
        self.destination = None;
        self.volume = Some(Volume::new(self.pod(), placement));
    }

    /// Gives the slot a volume that its pod has left earlier, and returns the volume that the slot
    /// had until now.
    pub(crate) fn reassign_volume(&mut self, mut volume: Volume) -> Option<Volume> {
        self.destination = None;
        self.superseded.extend(volume.former_members());
        volume.enter_slot();
        volume.placement.stage = PlacementStage::Confirmed;
        volume.placement.notes.was_used = true;
        self.next_generation();
        self.volume.replace(volume)
    }

    /// Takes the volume out of the slot.
    pub(crate) fn take_volume(&mut self) -> Option<Volume> {
        let volume = self.volume.take()?;
        self.next_generation();
        Some(volume)
    }

    /// Returns the flags that are recorded for the slot's reservation, or the defaults if it has no
    /// reservation.
    pub fn reservation_flags(&self) -> PlaceNotes {
        self.placement().map(|it| it.notes).unwrap_or_default()
    }

    /// Updates the flags of the slot's reservation with a closure. Does nothing if the slot has no
    /// reservation.
    pub(crate) fn update_reservation_flags(
        &mut self,
        update: impl FnOnce(&mut PlaceNotes),
    ) {
        if let Some(placement) = self.placement_mut() {
            update(&mut placement.notes);
        }
    }

    pub(crate) fn hostname(&self) -> Option<Hostname> {
        Some(self.placement()?.hostname.clone())
    }

    /// Whether the pod's step in the `deploy` plan is complete, because its member has been a
    /// healthy voter. From then on, the `recovery` plan is responsible for the pod.
    pub fn is_deployed(&self) -> bool {
        self.deployed
    }

    /// Marks the pod as deployed once its member serves, unless a restart is still pending.
    pub(crate) fn complete_deployment(&mut self) {
        self.deployed |= self.restart.is_none();
    }

    /// Marks the pod as not deployed, so that the `deploy` plan runs its step again.
    pub(crate) fn repeat_deployment(&mut self) {
        self.deployed = false;
    }

    /// Since when the member is known to be down.
    pub fn down_since(&self) -> Option<Timestamp> {
        self.down_since
    }

    pub(crate) fn track_downtime(&mut self, is_down: bool, now: Timestamp) {
        self.down_since = is_down.then(|| self.down_since.unwrap_or(now));
    }
}
