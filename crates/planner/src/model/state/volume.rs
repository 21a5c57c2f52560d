//! The persisted record of one volume: its reservation, its owner and its contents.

use std::collections::BTreeSet;

use etcd_launch::{ClusterId, PodIndex, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::contents::{Contents, Custody, DataCopy, Listing, Successor};
use super::{PlaceNotes, Placement, VolumeFault};
use crate::model::offer::ReservationId;
use crate::model::time::Timestamp;

/// A persistent volume of the service, with its reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub(super) pod: PodIndex,
    pub(super) placement: Placement,
    pub(super) owner: Owner,
    pub(super) contents: Contents,
    pub(super) fault: Option<VolumeFault>,
}

/// Who has a claim to a volume. A volume can be destroyed only if nobody has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// A member slot is using the volume.
    Slot,
    /// The pod has moved off the volume, but still retains it.
    Pod(Departure, Retention),
    /// The pod no longer needs the volume. The `ReleaseDecision` is present if an operator has decided
    /// what happens to its data.
    Nobody(Departure, Option<ReleaseDecision>),
}

/// For how long a pod keeps a volume that it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// The volume is kept until the cluster is healthy without it.
    UntilReplaced,
    /// The volume is kept until an operator releases it.
    UntilReleased,
}

/// An operator's permission to destroy a volume, even though the current voters may lack some of
/// its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseDecision {
    /// The volume may be destroyed once backups contain all its data.
    DeleteIfSaved,
    /// The volume may be destroyed regardless of its data.
    Discard,
}

/// Records when and why a pod left a volume, and what Mesos offers have shown of the volume since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub since: Timestamp,
    pub why: String,
    /// The members that have used the volume. If the pod returns to it, their data is set aside.
    pub members: BTreeSet<SupersededIdentity>,
    /// Whether any member on the volume may have acknowledged a write.
    pub had_voter: bool,
    /// Since when offers have shown only a part of the reservation.
    pub partial_since: Option<Timestamp>,
    /// Since when the reservation has been missing from offers that should contain it. This alone
    /// does not prove a loss, because a terminating task hides the reservation for a while.
    pub absent_since: Option<Timestamp>,
}

impl Departure {
    pub fn new(
        since: Timestamp,
        why: &str,
        members: BTreeSet<SupersededIdentity>,
        had_voter: bool,
    ) -> Self {
        Departure {
            since,
            why: why.to_owned(),
            members,
            had_voter,
            partial_since: None,
            absent_since: None,
        }
    }
}

impl Volume {
    /// Creates the record of a volume that a slot owns and that holds no set-aside data.
    pub fn new(pod: PodIndex, placement: Placement) -> Self {
        Volume {
            pod,
            placement,
            owner: Owner::Slot,
            contents: Contents::default(),
            fault: None,
        }
    }

    /// Creates the record of a volume that Mesos lists but the persisted state does not know. Its
    /// contents count as unread.
    pub(crate) fn discovered(pod: PodIndex, placement: Placement) -> Self {
        let mut volume = Volume::new(pod, placement);
        volume.mark_unread();
        volume
    }

    pub fn id(&self) -> &ReservationId {
        &self.placement.reservation_id
    }

    /// The pod for which the volume was reserved.
    pub fn pod(&self) -> PodIndex {
        self.pod
    }

    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// The data on the volume that no running member uses.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Why etcd could not start on the volume, if it could not.
    pub fn fault(&self) -> Option<VolumeFault> {
        self.fault
    }

    /// Whether the volume's file system rejects writes. Destroying such a volume would make its
    /// Mesos agent exit.
    pub fn is_unwritable(&self) -> bool {
        self.fault == Some(VolumeFault::Unwritable)
    }

    /// When and why the pod left the volume. `None` while a slot is using it.
    pub fn departure(&self) -> Option<&Departure> {
        match &self.owner {
            Owner::Slot => None,
            Owner::Pod(departure, _) | Owner::Nobody(departure, _) => Some(departure),
        }
    }

    /// The members that had used the volume by the time its pod left.
    pub fn former_members(&self) -> impl Iterator<Item = &SupersededIdentity> {
        self.departure()
            .into_iter()
            .flat_map(|departure| &departure.members)
    }

    pub(crate) fn has_had_member_of(&self, cluster: ClusterId) -> bool {
        self.former_members()
            .any(|member| member.cluster_id == cluster)
    }

    /// Whether the pod has left the volume, and retains it until the cluster is healthy without it.
    pub fn awaits_replacement(&self) -> bool {
        matches!(self.owner, Owner::Pod(_, Retention::UntilReplaced))
    }

    /// Whether the volume is retained until an operator releases it.
    pub fn awaits_operator(&self) -> bool {
        matches!(self.owner, Owner::Pod(_, Retention::UntilReleased))
    }

    /// Whether no slot or pod has a claim to the volume. The release guard may still keep it
    /// because of its data.
    pub fn is_unowned(&self) -> bool {
        matches!(self.owner, Owner::Nobody(..))
    }

    /// Whether no member will ever start on the volume again: it has no owner, and either no voter
    /// has used it or an operator has decided about its data.
    pub fn is_given_up(&self) -> bool {
        matches!(&self.owner, Owner::Nobody(departure, decision) if decision.is_some() || !departure.had_voter)
    }

    /// Whether the volume may hold unsaved data apart from that of its former members: its contents
    /// are unread, or one of its copies is unsaved. Always `false` once an operator has discarded
    /// the volume.
    pub fn has_unsaved_data(&self) -> bool {
        let is_discarded =
            matches!(self.owner, Owner::Nobody(_, Some(ReleaseDecision::Discard)));
        !is_discarded
            && (self.contents.is_unread()
                || self.contents.copies.iter().any(DataCopy::is_unsaved))
    }
}

/// State transitions of a volume's owner and of what is known about its contents.
impl Volume {
    pub(crate) fn placement_mut(&mut self) -> &mut Placement {
        &mut self.placement
    }

    pub(crate) fn departure_mut(&mut self) -> Option<&mut Departure> {
        match &mut self.owner {
            Owner::Slot => None,
            Owner::Pod(departure, _) | Owner::Nobody(departure, _) => Some(departure),
        }
    }

    /// Records that the slot has given up the volume. The pod retains the volume only if a voter
    /// has used it, because a member without a vote has acknowledged no write.
    pub(crate) fn record_departure(&mut self, departure: Departure) {
        self.placement.notes = PlaceNotes::default();
        self.owner = if departure.had_voter {
            Owner::Pod(departure, Retention::UntilReplaced)
        } else {
            Owner::Nobody(departure, None)
        };
    }

    /// Hands the volume to a slot, whose executor will report its contents again. All copies on it
    /// count as unsaved from then on, because the slot's member may change the data.
    pub(crate) fn enter_slot(&mut self) {
        let is_known_to_have_no_copies =
            !self.contents.is_unread() && self.contents.copies.is_empty();
        self.contents.listing = if is_known_to_have_no_copies {
            Listing::Known
        } else {
            Listing::Unread
        };
        for copy in &mut self.contents.copies {
            copy.custody = Custody::Unsaved;
        }
        self.owner = Owner::Slot;
    }

    /// Retains a volume that its pod has left until an operator releases it. Any earlier `ReleaseDecision`
    /// about its data is dropped.
    pub(crate) fn retain_for_operator(&mut self) {
        if let Some(mut departure) = self.departure().cloned() {
            departure.had_voter = true;
            self.owner = Owner::Pod(departure, Retention::UntilReleased);
        }
    }

    /// Ends the claim of the pod that has left the volume.
    pub(crate) fn disown(&mut self, decision: Option<ReleaseDecision>) {
        if let Some(departure) = self.departure().cloned() {
            self.owner = Owner::Nobody(departure, decision);
        }
        if decision == Some(ReleaseDecision::Discard) {
            self.contents.copies.clear();
            self.contents.listing = Listing::Unread;
        }
    }

    /// Records an operator's release of the volume. This clears the volume's fault, because the
    /// operator was asked to repair an unwritable volume before releasing it.
    pub(crate) fn release(&mut self, decision: Option<ReleaseDecision>) {
        self.fault = None;
        self.disown(decision);
    }

    /// Records that the volume may hold data that the persisted state does not list. This has no
    /// effect on a save that has already found data on the volume, or is about to read it.
    pub(crate) fn mark_unread(&mut self) {
        let is_affected = match self.contents.listing {
            Listing::Known => true,
            // An empty listing proves nothing, because the volume's disk may not have been mounted.
            Listing::Listed(_) => self.contents.copies.is_empty(),
            Listing::Unread | Listing::Requested | Listing::Failed(_) => false,
        };
        if is_affected {
            self.contents.listing = Listing::Unread;
            for copy in &mut self.contents.copies {
                if copy.custody == Custody::Superseded(Successor::Voters) {
                    copy.custody = Custody::Unsaved;
                }
            }
        }
    }

    /// Records that an operator has asked to back up the volume with `backup create --retained`.
    pub(crate) fn request_save(&mut self) {
        self.contents.listing = Listing::Requested;
    }

    /// Records that backing up the volume has failed. If the volume was released in the meantime,
    /// it is retained again, because the release relied on that backup.
    pub(crate) fn fail_save(&mut self, cause: &str) {
        self.contents.listing = Listing::Failed(cause.to_owned());
        if self.is_unowned() {
            self.retain_for_operator();
        }
    }
}
