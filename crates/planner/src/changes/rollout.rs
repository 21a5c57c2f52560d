//! What the rollout of a target will do. `update/preview.rs` finds it out.

use etcd_launch::SlotName;

use crate::changes::update;
use crate::model::Model;
pub use crate::places::placing::fit::{AgentTotals, Misfit};

/// What happens to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberChange {
    /// Its pod.
    pub pod: SlotName,
    /// Whether the pod first gets a new member on a new volume.
    pub is_replaced: bool,
    /// Restarts in place, at most: the last member of one round can begin the next with the same restart.
    pub restarts: usize,
}

/// What a rollout waits for, besides healthy members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
                "capacity for each new volume, on another agent or beside the old one. Without a spare agent, each old member leaves before its successor joins. The only voter needs a spare agent, and so does a member whose host the constraint excludes"
            }
            Self::CanaryApproval => "`plan resume update`, after the first member",
            Self::ClientApproval => "`plan resume switch-tls`, before the last round",
        }
    }
}

/// Whether clients go unserved during a rollout in which nothing fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outage {
    /// A quorum serves throughout.
    #[default]
    None,
    /// The member that stays may restart before or after the others have left.
    Possible,
    /// The only member restarts.
    Certain,
}

/// The work that a model's target leaves to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// The members that restart or are replaced, including added ones. They are sorted by
    /// [`Circumstances::restart_order`], and then by pod.
    pub members: Vec<MemberChange>,
    /// In the order in which they arise.
    pub prerequisites: Vec<Prerequisite>,
    /// The ports of the target that are missing in the resources of every known agent.
    pub missing_ports: Vec<u16>,
    /// The pods that have no voter yet. They get one before a healthy member restarts.
    pub added: Vec<SlotName>,
    /// The pods that leave the cluster, the highest first.
    pub removed: Vec<SlotName>,
    /// The pods whose member is about to be removed. Whether the change comes in time to keep it is not known, so each
    /// may or may not get a new member.
    pub undecided: Vec<SlotName>,
    /// Whether the first round takes the order of `members`, as long as their health and the leader stay. Otherwise only
    /// [`ORDER_RULE`] is known.
    pub is_order_known: bool,
    /// Whether clients go unserved.
    pub outage: Outage,
    /// Why the agents cannot hold the members. The other fields say what happens once they can.
    pub misfits: Vec<Misfit>,
}

impl Rollout {
    /// The most restarts in place of one member.
    #[must_use]
    pub fn restart_rounds(&self) -> usize {
        let restarts = self.members.iter().map(|member| member.restarts);
        restarts.max().unwrap_or(0)
    }
}

/// How the next member is chosen, for operators.
pub const ORDER_RULE: &str =
    "members that are down first, then followers, and the leader last";

/// What a running scheduler knows besides the target, the persisted state and the list of agents.
#[derive(Clone, Debug)]
pub struct Circumstances {
    /// The number of members in the target that is being replaced.
    pub previous_members: u16,
    /// The result of [`restart_order`](crate::restart_order) for the model that has the members' probes.
    pub restart_order: Vec<SlotName>,
    /// The total resources of the agents.
    pub totals: AgentTotals,
}

/// What the rollout of the model's target will do if nothing fails.
#[must_use]
pub fn preview(model: &Model, circumstances: &Circumstances) -> Rollout {
    update::preview::dry_run(model, circumstances)
}

/// A [`preview`] without a running scheduler. It needs only the target and the persisted state, and has the members by pod.
#[must_use]
pub fn predict(model: &Model) -> Rollout {
    let unknown = Circumstances {
        previous_members: u16::MAX,
        restart_order: Vec::new(),
        totals: AgentTotals::new(),
    };
    Rollout {
        is_order_known: false,
        ..preview(model, &unknown)
    }
}
