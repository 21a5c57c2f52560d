//! What the member of a slot is to etcd.

use etcd_launch::MemberId;
use serde::{Deserialize, Serialize};

/// A pod's member in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    /// The pod has no member.
    #[default]
    Absent,
    /// An initial member, which is a voter from the start.
    #[serde(rename = "Founder")]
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
        /// Why it is lost, for operators.
        why: String,
        /// Set if a voter has only left for a new member on its volume, where its data is untouched.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        may_return: Option<Enrolled>,
    },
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
    pub fn lost(member_id: MemberId, why: impl Into<String>) -> Self {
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

    /// The same, mutable.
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

    /// Whether the member was added and has no vote yet.
    pub(crate) fn is_learner(&self) -> bool {
        matches!(self, Membership::Learner(_))
    }

    /// Whether the member is on its way to a vote.
    pub(crate) fn joins(&self) -> bool {
        matches!(self, Membership::Adding { .. } | Membership::Learner(_))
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

impl std::fmt::Display for UnmanagedMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "member {} at {}",
            self.member_id,
            self.peer_urls.join(", ")
        )
    }
}
