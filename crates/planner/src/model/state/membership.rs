//! What the member of a slot is to etcd.

use std::collections::BTreeSet;
use std::fmt;

use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::{ReplaceCause, Slot};
use crate::model::time::Timestamp;

/// A pod's member in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    /// The pod has no member.
    #[default]
    Absent,
    /// An initial member, which is a voter from the start.
    InitialMember(Enrolled),
    /// The scheduler is adding a learner with this peer URL. Whether etcd has added it is
    /// not known yet. This is stored before the call to etcd.
    Adding {
        /// The member's peer URL.
        peer_url: String,
    },
    /// A learner that is not promoted yet.
    Learner(Enrolled),
    /// A voter that joined the formed cluster.
    Voter(Enrolled),
    /// A member whose data is gone for good. It must be removed from the cluster, and
    /// never be started with this id again.
    Lost {
        /// The id to remove.
        member_id: MemberId,
        /// Why it is lost.
        why: LossCause,
        /// Set if a voter has only left for a new member on its volume, where its data is untouched.
        may_return: Option<Enrolled>,
    },
}

/// Why a member is given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// Its replacement was requested.
    Replaced(ReplaceCause),
    /// It is of no use any more. The text is for operators.
    Unusable(String),
}

impl<T: Into<String>> From<T> for LossCause {
    fn from(why: T) -> Self {
        LossCause::Unusable(why.into())
    }
}

impl fmt::Display for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LossCause::Replaced(cause) => cause.fmt(f),
            LossCause::Unusable(why) => f.write_str(why),
        }
    }
}

/// How far a member's WAL is known to have come on its disk. etcd itself does not notice an older copy of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The member. The position says nothing about other members.
    pub member_id: MemberId,
    /// The position in the WAL.
    pub position: LogPosition,
    /// When it was recorded.
    pub at: Timestamp,
}

/// A member id, and whether it was launched and started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolled {
    /// The member's id in etcd.
    pub member_id: MemberId,
    /// Its peer URL in etcd's member list.
    pub peer_url: String,
    /// Whether a launch with this id was issued. Stored before the launch.
    pub launched: bool,
    /// Whether etcd was reported as started with this id. From then on an empty directory
    /// means lost data.
    pub started: bool,
}

impl Membership {
    /// A member that never starts again.
    pub fn lost(member_id: MemberId, why: impl Into<LossCause>) -> Self {
        Membership::Lost {
            member_id,
            why: why.into(),
            may_return: None,
        }
    }
    /// The member id. `None` if the pod has none yet.
    pub fn member_id(&self) -> Option<MemberId> {
        match self {
            Membership::Absent | Membership::Adding { .. } => None,
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled.member_id),
            Membership::Lost { member_id, .. } => Some(*member_id),
        }
    }

    /// The member id and its use, if the pod may be launched with it.
    pub fn enrolled(&self) -> Option<&Enrolled> {
        match self {
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    /// The member, for a transition of its slot.
    pub fn enrolled_mut(&mut self) -> Option<&mut Enrolled> {
        match self {
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    /// Whether the member counts for the quorum. A lost one does until it is removed.
    pub fn has_vote(&self) -> bool {
        matches!(
            self,
            Membership::InitialMember(_) | Membership::Voter(_) | Membership::Lost { .. }
        )
    }

    /// Whether the member's data is gone for good.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Membership::Lost { .. })
    }

    /// The cause of the replacement for which the member was given up.
    pub(crate) fn replace_cause(&self) -> Option<ReplaceCause> {
        match self {
            Membership::Lost {
                why: LossCause::Replaced(cause),
                ..
            } => Some(*cause),
            _ => None,
        }
    }

    /// Whether the member was added and has no vote yet.
    pub(crate) fn is_learner(&self) -> bool {
        matches!(self, Membership::Learner(_))
    }

    /// Whether the member is on its way to a vote.
    pub(crate) fn joins(&self) -> bool {
        matches!(self, Membership::Adding { .. } | Membership::Learner(_))
    }
}

impl Slot {
    /// What the slot's member is to etcd.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The former members. Their IDs are never used again, and their data on the volume may be set aside.
    pub fn superseded(&self) -> &BTreeSet<SupersededIdentity> {
        &self.superseded
    }

    /// Whether its member is a voter that has its data. [`Membership::has_vote`] also counts lost members.
    pub(crate) fn votes(&self) -> bool {
        self.membership.has_vote() && !self.membership.is_lost()
    }

    /// Whether the host of the member has another address than the other members know.
    pub fn has_moved(&self) -> bool {
        let known = self.membership.enrolled().and_then(|enrolled| {
            let (_, known) = enrolled.peer_url.split_once("://")?;
            Some(known.rsplit_once(':')?.0)
        });
        let address = self.placement().map(|it| it.address.as_str());
        let address = address.filter(|address| !address.is_empty());
        known.zip(address).is_some_and(|(known, now)| known != now)
    }

    /// How far the WAL of the current member is known to have come.
    pub fn reached(&self) -> Option<LogPosition> {
        let reached = self.reached.as_ref()?;
        let member_id = self.membership.member_id()?;
        (reached.member_id == member_id).then_some(reached.position)
    }

    /// When that was recorded.
    pub(crate) fn reached_at(&self) -> Option<Timestamp> {
        Some(self.reached?.at)
    }

    pub(crate) fn raise_reached(&mut self, position: LogPosition, at: Timestamp) {
        let before = self.reached();
        let position = before.unwrap_or_default().or_later(position);
        if let Some(member_id) = self.membership.member_id()
            && before != Some(position)
        {
            self.reached = Some(Reached {
                member_id,
                position,
                at,
            });
        }
    }

    pub(crate) fn enroll_initial_member(
        &mut self,
        member_id: MemberId,
        peer_url: String,
    ) {
        // The cluster may form before this member is launched, and must not give it its former scheme.
        self.match_peer_url(&peer_url);
        self.membership = Membership::InitialMember(Enrolled {
            member_id,
            peer_url,
            launched: false,
            started: false,
        });
    }

    /// Records the addition of a learner before etcd is asked for it.
    pub(crate) fn begin_adding(&mut self, peer_url: String) {
        self.membership = Membership::Adding { peer_url };
    }

    /// Takes in what etcd's member list shows after an addition, or after a change by hand.
    pub(crate) fn observe_membership(&mut self, observed: Membership) {
        self.membership = observed;
    }

    pub(crate) fn observe_peer_url(&mut self, url: String) {
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.peer_url = url;
        }
    }

    /// Records that etcd was started on the volume, or may have been.
    pub(crate) fn note_started(&mut self) {
        let votes = !self.membership.is_learner();
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.started = true;
            self.note(|place| place.was_used |= votes);
        }
    }

    /// etcd lists the learner as a voter.
    pub(crate) fn promote(&mut self) {
        if let Membership::Learner(learner) = &self.membership {
            self.membership = Membership::Voter(learner.clone());
            self.note(|place| place.was_used = true);
        }
    }

    /// The member never starts again, and has to be removed from etcd.
    pub(crate) fn lose_member(&mut self, why: impl Into<LossCause>) {
        if let Some(member_id) = self.membership.member_id() {
            self.membership = Membership::lost(member_id, why);
        }
    }

    /// Lets a lost member return as this voter, as long as etcd has not removed it.
    pub(crate) fn allow_return(&mut self, voter: Option<Enrolled>) {
        if let Membership::Lost { may_return, .. } = &mut self.membership {
            *may_return = voter;
        }
    }

    pub(crate) fn reinstate_member(&mut self) {
        if let Membership::Lost {
            may_return: Some(voter),
            ..
        } = &self.membership
        {
            self.membership = Membership::Voter(voter.clone());
        }
    }

    /// Lets the executor set aside the data of these members.
    pub(crate) fn supersede(
        &mut self,
        members: impl IntoIterator<Item = SupersededIdentity>,
    ) {
        self.superseded.extend(members);
    }

    /// etcd has removed the member, or its cluster has ended.
    pub(crate) fn retire_member(&mut self, cluster_id: ClusterId) {
        let member = self.membership.member_id();
        self.supersede(member.map(|member_id| SupersededIdentity {
            cluster_id,
            member_id,
        }));
        self.membership = Membership::Absent;
        self.next_generation();
    }
}

/// A member in etcd's list that belongs to no pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmanagedMember {
    /// Its ID.
    pub member_id: MemberId,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it counts for the quorum, started or not.
    pub is_voter: bool,
}

impl fmt::Display for UnmanagedMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "member {} at {}",
            self.member_id,
            self.peer_urls.join(", ")
        )
    }
}
