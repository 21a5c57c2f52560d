//! The health of all members at one moment. `health::assess` derives it once in a pass, and decisions read it.

use std::ops::Deref;

use etcd_launch::PodIndex;

use crate::model::Model;
use crate::model::member_status::MemberStatus;

/// The three answers to whether a member serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Serves {
    Yes,
    /// Something was seen that rules it out.
    No,
    /// The scheduler has not seen the member yet, or cannot see it. It is neither healthy nor down.
    Unknown,
}

/// The strongest current evidence on whether a member serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    ServesScheduler,
    /// A quorum has confirmed the read, and then authentication has rejected it.
    RejectsScheduler,
    ServesExecutor,
    /// By what Mesos or an operator has said.
    Stopped,
    NotStarted,
    AnswersWithoutQuorum,
    /// Its executor gets no answer either, and its WAL does not grow.
    Unresponsive,
    AgentUnreachable,
    /// A firewall, a certificate or a password may exclude the scheduler alone.
    Silent,
}

/// Whether anything but the scheduler's own failed probes says that a member is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Downtime {
    /// There is fresh proof that the member serves clients, or leads members that do.
    Refuted,
    /// The member was seen not to serve, or its executor or its peers cannot reach it.
    Witnessed,
    /// The scheduler does not see the member serve, but no other source confirms that it is down.
    Unconfirmed,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberHealth {
    pub(crate) status: MemberStatus,
    pub(crate) availability: Availability,
    pub(crate) downtime: Downtime,
    /// Whether a replacement or removal need not wait for it to return. This is no proof that it has stopped.
    pub(crate) is_down: bool,
    /// Whether its task outlasts its kill, although its agent is reachable.
    pub(crate) ignores_kill: bool,
}

impl Availability {
    pub(crate) fn serves(self) -> Serves {
        match self {
            Self::ServesScheduler | Self::RejectsScheduler | Self::ServesExecutor => {
                Serves::Yes
            }
            Self::Stopped
            | Self::NotStarted
            | Self::AnswersWithoutQuorum
            | Self::Unresponsive => Serves::No,
            Self::AgentUnreachable | Self::Silent => Serves::Unknown,
        }
    }

    /// Seen not to serve, and without an answer.
    pub(crate) fn is_inactive(self) -> bool {
        matches!(self, Self::Stopped | Self::NotStarted | Self::Unresponsive)
    }
}

/// A model with its members' health. It borrows the model, so it cannot become outdated.
pub(crate) struct Assessment<'m> {
    pub(crate) model: &'m Model,
    pub(crate) members: Vec<(PodIndex, MemberHealth)>,
}

impl Assessment<'_> {
    pub(crate) fn health(&self, pod: PodIndex) -> MemberHealth {
        let absent = MemberHealth {
            status: MemberStatus::ABSENT,
            availability: Availability::Stopped,
            downtime: Downtime::Witnessed,
            is_down: true,
            ignores_kill: false,
        };
        let found = self.members.iter().find(|(name, _)| *name == pod);
        found.map_or(absent, |(_, health)| *health)
    }

    pub(crate) fn status(&self, pod: PodIndex) -> MemberStatus {
        self.health(pod).status
    }

    pub(crate) fn availability(&self, pod: PodIndex) -> Availability {
        self.health(pod).availability
    }

    /// Whether any source sees it serve. Only its status decides whether it counts for the quorum.
    pub(crate) fn is_seen_serving(&self, pod: PodIndex) -> bool {
        self.availability(pod).serves() == Serves::Yes
    }

    /// Whether the member may be treated as down without an operator's request.
    pub(crate) fn is_witnessed_down(&self, pod: PodIndex) -> bool {
        self.health(pod).downtime == Downtime::Witnessed
    }

    pub(crate) fn has_quorum(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|(_, health)| health.status.is_serving())
    }
}

impl Deref for Assessment<'_> {
    type Target = Model;

    fn deref(&self) -> &Model {
        self.model
    }
}
