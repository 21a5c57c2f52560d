//! A member slot: one reservation, and the member that runs on it.
//!
//! Its transitions are beside the types that they change: in `desired.rs`, `launch.rs`, `membership.rs`,
//! `replacement.rs` and `update.rs`.

use std::collections::BTreeSet;

use etcd_launch::{PodGeneration, PodIndex, SlotName, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::{
    Failures, Launch, Membership, Paused, PlaceNotes, Placement, PlacementStage, Reached,
    Replacement, RestartRequest, SlotId, Update, UpdateFailure, Volume,
};
use crate::model::offer::Hostname;
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// A pod has one slot, and two while a new member joins beside the old one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub(super) id: SlotId,
    pub(super) generation: PodGeneration,
    pub(super) volume: Option<Volume>,
    pub(super) deployed: bool,
    pub(super) down_since: Option<Timestamp>,

    pub(super) membership: Membership,
    /// The IDs of its former members, which must never be used again.
    pub(super) superseded: BTreeSet<SupersededIdentity>,
    pub(super) reached: Option<Reached>,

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
    /// A slot that a scheduler without state has found. Without a task, `generation` has to exceed that of any earlier one.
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

    /// What a preview keeps of a slot whose procedures have ended.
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

    /// The ID, which stays the same when the name changes.
    pub fn id(&self) -> SlotId {
        self.id
    }

    /// The pod that has the slot.
    pub fn pod(&self) -> PodIndex {
        self.id.pod()
    }

    /// What operators call it: `etcd-2`, or `etcd-2-leaving` beside its successor.
    pub fn name(&self) -> SlotName {
        if self.replacement.has_successor() {
            SlotName::Leaving(self.pod())
        } else {
            SlotName::Current(self.pod())
        }
    }

    /// Incremented with every new reservation and every launch.
    pub fn generation(&self) -> PodGeneration {
        self.generation
    }

    /// Voids the effects and reports of all earlier launches and reservations.
    pub(crate) fn next_generation(&mut self) {
        self.generation = self.generation.next();
    }

    /// Continues the count of the slot that this one takes the place of.
    pub(crate) fn with_generation(self, generation: PodGeneration) -> Self {
        Slot { generation, ..self }
    }

    /// Its row of the table of volumes.
    pub fn volume(&self) -> Option<&Volume> {
        self.volume.as_ref()
    }

    /// The reservation with its volume.
    pub fn placement(&self) -> Option<&Placement> {
        self.volume().map(Volume::placement)
    }

    /// The reservation, whose stages and resizes belong to `places/`.
    pub(crate) fn placement_mut(&mut self) -> Option<&mut Placement> {
        self.volume.as_mut().map(Volume::placement_mut)
    }

    /// Gives a slot without a volume a new reservation.
    pub(crate) fn assign(&mut self, placement: Placement) {
        self.next_generation();
        self.destination = None;
        self.volume = Some(Volume::new(self.pod(), placement));
    }

    /// Gives the slot a volume that its pod has left before, and returns the one that it had.
    pub(crate) fn reassign(&mut self, mut volume: Volume) -> Option<Volume> {
        self.destination = None;
        self.superseded.extend(volume.former_members());
        volume.enter_slot();
        volume.placement.stage = PlacementStage::Confirmed;
        volume.placement.notes.was_used = true;
        self.next_generation();
        self.volume.replace(volume)
    }

    /// Takes the volume out of the slot.
    pub(crate) fn vacate(&mut self) -> Option<Volume> {
        let volume = self.volume.take()?;
        self.next_generation();
        Some(volume)
    }

    /// What is noted of its reservation.
    pub fn notes(&self) -> PlaceNotes {
        self.placement().map(|it| it.notes).unwrap_or_default()
    }

    /// Notes something of its reservation, if it has one.
    pub(crate) fn note(&mut self, note: impl FnOnce(&mut PlaceNotes)) {
        if let Some(placement) = self.placement_mut() {
            note(&mut placement.notes);
        }
    }

    pub(crate) fn hostname(&self) -> Option<Hostname> {
        Some(self.placement()?.hostname.clone())
    }

    /// Whether the pod's step of the plan `deploy` is complete, because its member was a healthy voter. From then on, the
    /// plan `recovery` takes care of the pod.
    pub fn is_deployed(&self) -> bool {
        self.deployed
    }

    /// The member serves. Its deployment is not complete while a restart is requested.
    pub(crate) fn complete_deployment(&mut self) {
        self.deployed |= self.restart.is_none();
    }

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
