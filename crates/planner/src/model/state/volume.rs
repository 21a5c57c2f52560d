//! One row of the table of volumes: a reservation, its owner and its contents.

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

/// Who has a claim to a volume. Only one without an owner can be destroyed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The member slot that runs on it.
    Slot,
    /// The pod that has left it.
    Pod(Departure, Retention),
    /// Its pod has no use for it any more. An operator may have decided about its data.
    Nobody(Departure, Option<Decision>),
}

/// For how long a pod keeps a volume that it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// Until the cluster is healthy without it.
    UntilReplaced,
    /// Until an operator releases it.
    UntilReleased,
}

/// What an operator allows although the voters may lack the volume's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// It may be destroyed if backups have all its data.
    DeleteIfSaved,
    /// It may be destroyed with whatever it has.
    Discard,
}

/// How a pod has left a volume, and what offers have shown of it since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// When the pod left.
    pub since: Timestamp,
    /// The reason.
    pub why: String,
    /// The members that were there. If the pod returns, their data is set aside.
    pub members: BTreeSet<SupersededIdentity>,
    /// Whether one of them may have acknowledged a write.
    pub had_voter: bool,
    /// Since when offers have shown only a part of the reservation.
    pub partial_since: Option<Timestamp>,
    /// Since when offers lack it although they should show it. A task that is ending there hides it for a while.
    pub absent_since: Option<Timestamp>,
}

impl Departure {
    /// A pod leaves a volume now.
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
    /// The volume of a slot, on which nothing has been set aside.
    pub fn new(pod: PodIndex, placement: Placement) -> Self {
        Volume {
            pod,
            placement,
            owner: Owner::Slot,
            contents: Contents::default(),
            fault: None,
        }
    }

    /// A volume that Mesos lists, and that the state knows nothing about.
    pub(crate) fn found(pod: PodIndex, placement: Placement) -> Self {
        let mut volume = Volume::new(pod, placement);
        volume.mark_unread();
        volume
    }

    /// The key of its row.
    pub fn id(&self) -> &ReservationId {
        &self.placement.reservation_id
    }

    /// The pod that it was reserved for.
    pub fn pod(&self) -> PodIndex {
        self.pod
    }

    /// Its agent and its resources.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Who has a claim to it.
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// The data on it that no running member uses.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Why etcd could not start on it.
    pub fn fault(&self) -> Option<VolumeFault> {
        self.fault
    }

    /// Whether destroying it would make its agent exit.
    pub fn is_unwritable(&self) -> bool {
        self.fault == Some(VolumeFault::Unwritable)
    }

    /// `None` while a slot has it.
    pub fn departure(&self) -> Option<&Departure> {
        match &self.owner {
            Owner::Slot => None,
            Owner::Pod(departure, _) | Owner::Nobody(departure, _) => Some(departure),
        }
    }

    /// The members that had been there when its pod left it.
    pub fn former_members(&self) -> impl Iterator<Item = &SupersededIdentity> {
        self.departure()
            .into_iter()
            .flat_map(|departure| &departure.members)
    }

    pub(crate) fn has_had_member_of(&self, cluster: ClusterId) -> bool {
        self.former_members()
            .any(|member| member.cluster_id == cluster)
    }

    /// Whether its pod has left it, and keeps it until the cluster is healthy without it.
    pub fn awaits_replacement(&self) -> bool {
        matches!(self.owner, Owner::Pod(_, Retention::UntilReplaced))
    }

    /// Whether only an operator releases it.
    pub fn awaits_operator(&self) -> bool {
        matches!(self.owner, Owner::Pod(_, Retention::UntilReleased))
    }

    /// Whether nobody has a claim to it. The release guard may still keep it for its data.
    pub fn is_unowned(&self) -> bool {
        matches!(self.owner, Owner::Nobody(..))
    }

    /// Whether no member will start on it again: no voter has used it, or an operator has decided about its data.
    pub fn is_given_up(&self) -> bool {
        matches!(&self.owner, Owner::Nobody(departure, decision) if decision.is_some() || !departure.had_voter)
    }

    /// Whether it may have data that is neither its former members' nor saved, and that no operator has discarded.
    pub fn has_unsaved_data(&self) -> bool {
        let is_discarded =
            matches!(self.owner, Owner::Nobody(_, Some(Decision::Discard)));
        !is_discarded
            && (self.contents.is_unread()
                || self.contents.copies.iter().any(DataCopy::is_unsaved))
    }
}

/// The transitions of the owner and of the listing.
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

    /// Its slot gives it up. A member without a vote has acknowledged no write, so the pod keeps only a voter's volume.
    pub(crate) fn leave(&mut self, departure: Departure) {
        self.placement.notes = PlaceNotes::default();
        self.owner = if departure.had_voter {
            Owner::Pod(departure, Retention::UntilReplaced)
        } else {
            Owner::Nobody(departure, None)
        };
    }

    /// A slot takes it, whose executor reports it anew. The slot's member may change the data, so no save counts any more.
    pub(crate) fn enter_slot(&mut self) {
        let is_known = !self.contents.is_unread() && self.contents.copies.is_empty();
        self.contents.listing = if is_known {
            Listing::Known
        } else {
            Listing::Unread
        };
        for copy in &mut self.contents.copies {
            copy.custody = Custody::Unsaved;
        }
        self.owner = Owner::Slot;
    }

    /// Keeps a volume that its pod has left until an operator releases it. An earlier decision no longer counts.
    pub(crate) fn retain_for_operator(&mut self) {
        if let Some(mut departure) = self.departure().cloned() {
            departure.had_voter = true;
            self.owner = Owner::Pod(departure, Retention::UntilReleased);
        }
    }

    /// Ends the claim of the pod that has left it.
    pub(crate) fn disown(&mut self, decision: Option<Decision>) {
        if let Some(departure) = self.departure().cloned() {
            self.owner = Owner::Nobody(departure, decision);
        }
        if decision == Some(Decision::Discard) {
            self.contents.copies.clear();
            self.contents.listing = Listing::Unread;
        }
    }

    /// An operator releases it, who has been told to repair it first if it was unwritable.
    pub(crate) fn release(&mut self, decision: Option<Decision>) {
        self.fault = None;
        self.disown(decision);
    }

    /// It may have data that its row lacks. A save that has found data, or is about to look, is not affected.
    pub(crate) fn mark_unread(&mut self) {
        let is_affected = match self.contents.listing {
            Listing::Known => true,
            // Its disk may not have been mounted.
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

    /// `backup create --retained`.
    pub(crate) fn request_save(&mut self) {
        self.contents.listing = Listing::Requested;
    }

    /// Ends a save. A release that was decided in the meantime has counted on the backup, and so ends too.
    pub(crate) fn fail_save(&mut self, cause: &str) {
        self.contents.listing = Listing::Failed(cause.to_owned());
        if self.is_unowned() {
            self.retain_for_operator();
        }
    }
}
