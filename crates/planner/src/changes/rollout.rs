//! What the rollout of a target will do, by the rules of the procedures that carry it out.

use std::iter::successors;

use etcd_launch::PodIndex;

use crate::changes::update;
use crate::members::recipe;
use crate::model::Model;
use crate::model::record::Seat;
use crate::places::amounts;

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
                "capacity for each new volume, on another agent or beside the old one"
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
}

/// Needs only the target, the persisted state and the members' agents, so it also works without a running scheduler.
#[must_use]
pub fn predict(model: &Model) -> Rollout {
    let (record, target) = (&model.record, &model.target);
    let staying = || {
        record.seats.iter().filter(|(pod, seat)| {
            !pod.is_leaving() && target.wants(*pod) && seat.launch.is_some()
        })
    };
    let members: Vec<MemberChange> = staying()
        .map(|(pod, seat)| {
            let is_replaced = update::is_misplaced(model, seat);
            let is_updated = update::differs(model, seat) && !is_replaced;
            MemberChange {
                pod,
                is_replaced,
                restarts: usize::from(is_updated) + tls_rounds(model, seat),
            }
        })
        .filter(|member| member.is_replaced || member.restarts > 0)
        .collect();
    let count = |holds: fn(&Model, &Seat) -> bool| {
        staying().filter(|(_, seat)| holds(model, seat)).count()
    };
    let prerequisites = [
        (
            Prerequisite::NewMembers,
            staying().count() < usize::from(target.members),
        ),
        (
            Prerequisite::Backup,
            record.cluster.is_formed() && !recipe::has_begun(record, &target.program),
        ),
        (Prerequisite::Resources, count(grows_in_place) > 0),
        (Prerequisite::Volumes, count(update::is_misplaced) > 0),
        (
            Prerequisite::CanaryApproval,
            target.update_strategy.has_canary() && count(update::differs) > 1,
        ),
        (
            Prerequisite::ClientApproval,
            recipe::tls_of_new_members(model, record) != target.tls,
        ),
    ];
    Rollout {
        members,
        prerequisites: prerequisites
            .into_iter()
            .filter_map(|(prerequisite, applies)| applies.then_some(prerequisite))
            .collect(),
    }
}

fn tls_rounds(model: &Model, seat: &Seat) -> usize {
    let (current, goal) = (seat.wish.recipe.as_ref(), model.target.tls);
    successors(current.map(|recipe| recipe.tls), |stage| {
        Some(stage.towards(goal))
    })
    .take_while(|stage| *stage != goal)
    .count()
}

fn grows_in_place(model: &Model, seat: &Seat) -> bool {
    let resize = seat.placement.as_ref().zip(amounts::wanted(model, seat));
    !update::is_misplaced(model, seat)
        && resize.is_some_and(|(placement, needs)| {
            !amounts::lacking(placement, &needs).is_empty()
        })
}
