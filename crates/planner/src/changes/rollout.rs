//! What the rollout of a target will do, as released types. `update/preview.rs` finds it out.

use etcd_launch::PodIndex;

use crate::changes::update;
use crate::model::Model;

/// What happens to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberChange {
    /// Its pod.
    pub pod: PodIndex,
    /// Whether the pod first gets a new member on a new volume.
    pub is_replaced: bool,
    /// Restarts in place, at most: the last member of one round can begin the next with the same restart.
    pub restarts: usize,
}

/// What a rollout waits for, besides healthy members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Prerequisite {
    /// Agents for added members.
    NewMembers,
    /// A backup, before the first member gets another etcd.
    Backup,
    /// More resources on a member's own agent.
    Resources,
    /// A new volume for each replaced member.
    Volumes,
    /// An operator's approval after the first member.
    CanaryApproval,
    /// An operator's approval before the last round of a TLS switch.
    ClientApproval,
}

impl Prerequisite {
    /// Completes "The change waits for".
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::NewMembers => "an agent with capacity for each new member",
            Self::Backup => {
                "a backup, which is taken before the first member gets the other etcd"
            }
            Self::Resources => {
                "the additional resources on each member's agent; a member that lacks them goes last"
            }
            Self::Volumes => {
                "capacity for each new volume, on another agent or beside the old one. Without a spare agent, each old member leaves before its successor joins"
            }
            Self::CanaryApproval => "`update resume`, after the first member",
            Self::ClientApproval => "`plan resume switch-tls`, before the last round",
        }
    }
}

/// The work that a model's target leaves to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rollout {
    /// The members that restart or are replaced, by pod.
    pub members: Vec<MemberChange>,
    /// In the order in which they arise.
    pub prerequisites: Vec<Prerequisite>,
    /// The ports of the target that are missing in the resources of every known agent.
    pub missing_ports: Vec<u16>,
}

/// Needs only the target, the persisted state and the members' agents, so it also works without a running scheduler.
#[must_use]
pub fn predict(model: &Model) -> Rollout {
    update::preview::dry_run(model)
}
