//! Types that describe what rolling out a target configuration will do. `update/preview.rs`
//! computes them.

use etcd_launch::SlotName;

use crate::changes::update;
use crate::model::Model;
pub use crate::placement::placing::fit::{AgentTotals, Misfit};

/// What a rollout does to one pod's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberChange {
    pub pod: SlotName,
    /// Whether the pod first gets a new member on a new volume.
    pub is_replaced: bool,
    /// The maximum number of restarts in place. There may be fewer, because one restart can both
    /// end one round of restarts and begin the next.
    pub restarts: usize,
}

/// What a rollout waits for, besides healthy members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prerequisite {
    /// Agents for added members.
    NewMembers,
    /// A backup, before the first member gets a different etcd binary.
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
    /// Returns the phrase that completes the sentence "The change waits for ...".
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

/// Whether clients see an outage during a rollout in which nothing fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RolloutOutage {
    /// A quorum serves throughout.
    #[default]
    None,
    /// The cluster ends up with one member while its membership changes. There is an outage if that
    /// member restarts after the other members have left.
    Possible,
    /// The only member restarts.
    Certain,
}

/// The work that remains to bring the cluster to its target configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// The members that restart or are replaced, including added ones. They are sorted by
    /// [`PreviewContext::restart_order`], and then by pod.
    pub members: Vec<MemberChange>,
    /// What the rollout waits for, in the order in which the waits occur.
    pub prerequisites: Vec<Prerequisite>,
    /// The ports of the target that are missing in the resources of every known agent.
    pub missing_ports: Vec<u16>,
    /// The pods that have no voter yet. They get one before a healthy member restarts.
    pub added: Vec<SlotName>,
    /// The pods that leave the cluster, the highest first.
    pub removed: Vec<SlotName>,
    /// The pods whose member is about to be removed. The new target may or may not take effect in
    /// time to keep that member, so it is unknown whether these pods get a new member.
    pub undecided: Vec<SlotName>,
    /// Whether the first round of restarts follows the order of `members`, provided that the
    /// members' health and the leader do not change. If false, only the general [`ORDER_RULE`] is
    /// known.
    pub is_order_known: bool,
    pub outage: RolloutOutage,
    /// Why the agents cannot hold the members, if they cannot. The other fields describe the
    /// rollout after these problems are solved.
    pub misfits: Vec<Misfit>,
}

impl Rollout {
    /// Returns the highest number of restarts in place that any one member goes through.
    #[must_use]
    pub fn restart_rounds(&self) -> usize {
        let restarts = self.members.iter().map(|member| member.restarts);
        restarts.max().unwrap_or(0)
    }
}

/// The order in which members restart, as text for operators.
pub const ORDER_RULE: &str =
    "members that are down first, then followers, and the leader last";

/// The inputs of a rollout preview that only a running scheduler has, in addition to the target,
/// the persisted state and the list of agents.
#[derive(Clone, Debug)]
pub struct PreviewContext {
    /// The number of members in the target that is being replaced.
    pub previous_members: u16,
    /// The result of [`restart_order`](crate::restart_order) for the live model, which has the
    /// members' probe results.
    pub restart_order: Vec<SlotName>,
    /// The total resources of the agents.
    pub totals: AgentTotals,
}

/// What the rollout of the model's target will do if nothing fails.
#[must_use]
pub fn preview(model: &Model, context: &PreviewContext) -> Rollout {
    update::preview::dry_run(model, context)
}

/// Like [`preview`], but works without a running scheduler, from only the target and the persisted
/// state. The members are sorted by pod, since the restart order is unknown.
#[must_use]
pub fn preview_offline(model: &Model) -> Rollout {
    let offline_context = PreviewContext {
        previous_members: u16::MAX,
        restart_order: Vec::new(),
        totals: AgentTotals::new(),
    };
    Rollout {
        is_order_known: false,
        ..preview(model, &offline_context)
    }
}
