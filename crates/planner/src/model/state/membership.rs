//! The etcd membership of a slot's member: absent, being added, learner, voter or lost.

use std::collections::BTreeSet;
use std::fmt;

use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::{ReplaceCause, Slot};
use crate::model::time::Timestamp;

/// The state of a pod's member in etcd's member list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    /// The pod has no member.
    #[default]
    Absent,
    /// An initial member, which is a voter from the start.
    InitialMember(EnrolledMember),
    /// The scheduler is adding a learner with this peer URL, and does not know yet whether etcd has
    /// added it. This state is persisted before the call to etcd.
    Adding { peer_url: String },
    /// A learner that is not promoted yet.
    Learner(EnrolledMember),
    /// A voter that joined the cluster after it had formed.
    Voter(EnrolledMember),
    /// A member whose data is permanently gone. It must be removed from the cluster, and never be
    /// started with this ID again.
    Lost {
        member_id: MemberId,
        why: LossCause,
        /// The voter to reinstate if the cluster loses its quorum before the removal. Set only if
        /// the voter was given up without any change to the data on its volume.
        may_return: Option<EnrolledMember>,
    },
}

/// Why the scheduler has given up a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// The member's replacement was requested.
    Replaced(ReplaceCause),
    /// The member can no longer be used. The text gives operators the reason.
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

/// The latest position that a member's WAL is known to have reached on disk. It serves to detect a
/// disk that was rolled back, since etcd itself does not notice that its data is an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalHighWaterMark {
    /// The member whose WAL has reached the position. The position does not apply to other members.
    pub member_id: MemberId,
    pub position: LogPosition,
    /// When the position was recorded.
    pub at: Timestamp,
}

/// A member that is registered in etcd's member list, and whether it was ever launched and started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolledMember {
    pub member_id: MemberId,
    /// The member's peer URL in etcd's member list.
    pub peer_url: String,
    /// Whether a launch with this member ID was issued. This is persisted before the launch.
    pub launched: bool,
    /// Whether etcd was reported as started with this member ID. From then on, an empty data
    /// directory means that data was lost.
    pub started: bool,
}

impl Membership {
    /// Creates the state of a lost member that can never be reinstated.
    pub fn lost(member_id: MemberId, why: impl Into<LossCause>) -> Self {
        Membership::Lost {
            member_id,
            why: why.into(),
            may_return: None,
        }
    }
    /// Returns the member ID, or `None` if the pod has no member yet.
    pub fn member_id(&self) -> Option<MemberId> {
        match self {
            Membership::Absent | Membership::Adding { .. } => None,
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled.member_id),
            Membership::Lost { member_id, .. } => Some(*member_id),
        }
    }

    /// Returns the member if the pod may be launched with it, that is, if it is an initial member,
    /// a learner or a voter.
    pub fn enrolled(&self) -> Option<&EnrolledMember> {
        match self {
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    pub fn enrolled_mut(&mut self) -> Option<&mut EnrolledMember> {
        match self {
            Membership::InitialMember(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    /// Whether the member counts towards the size of the quorum. A lost member counts until it is
    /// removed from etcd.
    pub fn has_vote(&self) -> bool {
        matches!(
            self,
            Membership::InitialMember(_) | Membership::Voter(_) | Membership::Lost { .. }
        )
    }

    /// Whether the member's data is permanently gone.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Membership::Lost { .. })
    }

    /// Returns the cause of the replacement, if the member is lost because it is being replaced.
    pub(crate) fn replace_cause(&self) -> Option<ReplaceCause> {
        match self {
            Membership::Lost {
                why: LossCause::Replaced(cause),
                ..
            } => Some(*cause),
            _ => None,
        }
    }

    pub(crate) fn is_learner(&self) -> bool {
        matches!(self, Membership::Learner(_))
    }

    /// Whether the member is being added as a learner, or is a learner that awaits promotion.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self, Membership::Adding { .. } | Membership::Learner(_))
    }
}

impl Slot {
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the slot's former members. Their IDs are never used again, and the executor may set
    /// aside their data on the volume.
    pub fn superseded(&self) -> &BTreeSet<SupersededIdentity> {
        &self.superseded
    }

    /// Whether the slot's member is a voter that still has its data. In contrast,
    /// [`Membership::has_vote`] also counts lost members.
    pub(crate) fn votes(&self) -> bool {
        self.membership.has_vote() && !self.membership.is_lost()
    }

    /// Whether the address of the member's host differs from the address in its peer URL, which the
    /// other members use.
    pub fn has_moved(&self) -> bool {
        let peer_host = self.membership.enrolled().and_then(|enrolled| {
            let (_, host_and_port) = enrolled.peer_url.split_once("://")?;
            Some(host_and_port.rsplit_once(':')?.0)
        });
        let (Some(peer_host), Some(placement)) = (peer_host, self.placement()) else {
            return false;
        };
        let address = placement.address.as_str();
        !address.is_empty() && peer_host != address
    }

    /// Returns the latest position that the current member's WAL is known to have reached.
    pub fn wal_high_water_mark(&self) -> Option<LogPosition> {
        let reached = self.reached.as_ref()?;
        let member_id = self.membership.member_id()?;
        (reached.member_id == member_id).then_some(reached.position)
    }

    /// Returns when the slot's WAL position was last recorded.
    pub(crate) fn wal_high_water_mark_at(&self) -> Option<Timestamp> {
        Some(self.reached?.at)
    }

    pub(crate) fn raise_wal_high_water_mark(
        &mut self,
        position: LogPosition,
        at: Timestamp,
    ) {
        let before = self.wal_high_water_mark();
        let position = before.unwrap_or_default().or_later(position);
        if let Some(member_id) = self.membership.member_id()
            && before != Some(position)
        {
            self.reached = Some(WalHighWaterMark {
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
        // Align the TLS stage with the peer URL now. The cluster may form before this member is
        // launched, and the launch must not use the slot's former URL scheme.
        self.align_tls_with_peer_url(&peer_url);
        self.membership = Membership::InitialMember(EnrolledMember {
            member_id,
            peer_url,
            launched: false,
            started: false,
        });
    }

    /// Records that a learner is being added, before the request is sent to etcd.
    pub(crate) fn begin_adding(&mut self, peer_url: String) {
        self.membership = Membership::Adding { peer_url };
    }

    /// Sets the membership to what etcd's member list shows, after a learner was added or an
    /// operator changed the list manually.
    pub(crate) fn observe_membership(&mut self, observed: Membership) {
        self.membership = observed;
    }

    pub(crate) fn observe_peer_url(&mut self, url: String) {
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.peer_url = url;
        }
    }

    /// Records that etcd was started on the volume, or may have been.
    pub(crate) fn record_started(&mut self) {
        let votes = !self.membership.is_learner();
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.started = true;
            self.update_reservation_flags(|notes| notes.was_used |= votes);
        }
    }

    /// Records that etcd lists the slot's learner as a voter.
    pub(crate) fn promote(&mut self) {
        if let Membership::Learner(learner) = &self.membership {
            self.membership = Membership::Voter(learner.clone());
            self.update_reservation_flags(|notes| notes.was_used = true);
        }
    }

    /// Marks the member as lost: it is never started again, and has to be removed from etcd.
    pub(crate) fn mark_member_lost(&mut self, why: impl Into<LossCause>) {
        if let Some(member_id) = self.membership.member_id() {
            self.membership = Membership::lost(member_id, why);
        }
    }

    /// Allows a lost member to be reinstated as `voter`, as long as etcd has not removed it.
    pub(crate) fn allow_reinstatement(&mut self, voter: Option<EnrolledMember>) {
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

    /// Records `members` as former members of the slot, which allows the executor to set aside
    /// their data.
    pub(crate) fn supersede(
        &mut self,
        members: impl IntoIterator<Item = SupersededIdentity>,
    ) {
        self.superseded.extend(members);
    }

    /// Makes the slot's member a former member, after etcd has removed it or its cluster has ended.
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
    pub member_id: MemberId,
    pub peer_urls: Vec<String>,
    /// Whether the member counts towards the size of the quorum, even if it was never started.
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
