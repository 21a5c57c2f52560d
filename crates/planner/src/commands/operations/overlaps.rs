//! What a command would mean for the operations that run, and they for it. Every preview says this.

use std::fmt;

use etcd_launch::SlotName;

use super::{goal_of, interruption, stops_restore};
use crate::changes::agents;
use crate::changes::update::{self, Method};
use crate::model::Model;
use crate::model::command::Command;
use crate::model::overrides::PlanName;
use crate::model::plan_command::PlanVerb;
use crate::model::state::{Goal, Operation, OperationResult, PersistedState, PodGoal};
use crate::model::target::Target;

/// A running operation, as a new command meets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap<'s> {
    /// The operation.
    pub running: &'s Operation,
    /// What becomes of the two.
    pub relation: Relation,
}

/// What becomes of a running operation and a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The running one is cancelled.
    Cancelled,
    /// The running one is superseded.
    Superseded,
    /// The running one fails unless it has finished before the new one gets in its way.
    MayFail(Setback),
    /// The new one fails if the running one gets in its way.
    MayPrevent(Setback),
    /// Either may fail, depending on which comes first. The first setback is that of the running one.
    Conflicts(Setback, Setback),
    /// The new one changes no member until the running one has changed all of its own.
    GoesFirst,
    /// The running one waits until its plan is resumed.
    Paused,
    /// Both are updates, and one rollout has the changes of both.
    Merged,
    /// Neither keeps the other from succeeding.
    Continues,
}

/// What becomes of an operation if another one gets in its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    /// A restart does not happen, since the pod gets a new member.
    NewMember,
    /// A restore ends before it has stopped a member.
    NothingRestored,
    /// A restore gives every pod a new member before the work is done.
    ClusterRestored,
    /// The pod leaves the service.
    PodLeaves,
    /// A drained host gets a member, or keeps a member or a volume.
    HostNeeded,
    /// The members leave before their defragmentation.
    NotDefragmented,
    /// An operator skips steps of the plan.
    StepsSkipped,
    /// A prefix restore loses its cluster.
    KeysNotRestored,
}

/// It completes the sentence "The operation ...".
impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Setback::NewMember => "ends without a restart if the pod gets a new member first",
            Setback::NothingRestored => {
                "fails, and restores nothing, if the members or their options change before it has stopped them"
            }
            Setback::ClusterRestored => "ends unfinished if the restore stops the members first",
            Setback::PodLeaves => "fails if the pod leaves the service first",
            Setback::HostNeeded => "fails if a member or a volume is left on the host, which then cannot be deleted",
            Setback::NotDefragmented => "fails if the members leave before they are defragmented",
            Setback::StepsSkipped => "fails, and leaves the skipped members as they are",
            Setback::KeysNotRestored => "fails with some keys not restored, unless it ends before the members stop",
        })
    }
}

impl fmt::Display for Overlap<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation {
            id,
            request,
            author,
            ..
        } = self.running;
        write!(f, "Operation {id} ({request}, by {author}) ")?;
        match self.relation {
            Relation::Cancelled => f.write_str("is cancelled by this."),
            Relation::Superseded => f.write_str("is superseded by this."),
            Relation::MayFail(setback) => write!(f, "is running, and may fail because of this: it {setback}."),
            Relation::MayPrevent(setback) => write!(f, "is running, and this may fail because of it: this {setback}."),
            Relation::Conflicts(running, new) => write!(
                f,
                "is running, and either of the two may fail: it {running}, and this {new}. Wait for it first."
            ),
            Relation::Paused => f.write_str("is running, and would wait until the plan is resumed."),
            Relation::Merged => f.write_str("is running. It is rolled out together with this, and has the same result."),
            Relation::GoesFirst => f.write_str("is running, and this waits for it."),
            Relation::Continues => f.write_str("is running, and continues. The two take turns, one member at a time."),
        }
    }
}

/// For a command that the validation has accepted. `target` is the current one.
pub fn overlaps<'s>(
    state: &'s PersistedState,
    target: &Target,
    command: &Command,
) -> Vec<Overlap<'s>> {
    if state.operations().running().next().is_none() {
        return Vec::new();
    }
    let goal = goal_of(command, state, state);
    let after = Afterwards::of(state, target, command);
    let overlap = |running: &'s Operation| {
        let relation = match interruption(state, running, command, &goal, "", running.id)
        {
            Some(OperationResult::Superseded { .. }) => Relation::Superseded,
            Some(_) => Relation::Cancelled,
            None if stops_restore(command)
                && matches!(running.goal, Goal::Restore { .. }) =>
            {
                Relation::Cancelled
            }
            None => of_plan_command(command, &running.goal)
                .or_else(|| after.relation(&running.goal, &goal))?,
        };
        Some(Overlap { running, relation })
    };
    state.operations().running().filter_map(overlap).collect()
}

/// For a command that holds up or skips the steps of a running operation.
fn of_plan_command(command: &Command, running: &Goal) -> Option<Relation> {
    let Command::TellPlan { verb, part } = command else {
        return None;
    };
    let is_its_plan = match running {
        Goal::Plan(plan) | Goal::Rollout(plan, _) => *plan == part.plan,
        Goal::Update(_) => matches!(part.plan, PlanName::Update | PlanName::SwitchTls),
        _ => false,
    };
    match verb {
        PlanVerb::ForceComplete if is_its_plan => {
            Some(Relation::MayFail(Setback::StepsSkipped))
        }
        PlanVerb::Interrupt | PlanVerb::Stop if is_its_plan => Some(Relation::Paused),
        _ => None,
    }
}

/// What is known of the service once the command is accepted.
struct Afterwards {
    model: Model,
    /// Whether the defragmentation, running or new, is of one member.
    defragments_one: bool,
}

impl Afterwards {
    fn of(state: &PersistedState, target: &Target, command: &Command) -> Self {
        let (id, target) = match command {
            Command::ChangeTarget { id, target, .. } => (id, &**target),
            _ => (state.target(), target),
        };
        let defragments_one = match command {
            Command::Maintain { pod, .. } => pod.is_some() || target.members == 1,
            _ => state
                .maintenance()
                .open()
                .is_some_and(|round| round.steps.len() == 1),
        };
        Afterwards {
            model: Model::new(id.clone(), target.clone(), state.clone()),
            defragments_one,
        }
    }

    /// `None` if one of the two changes no member.
    fn relation(&self, running: &Goal, new: &Goal) -> Option<Relation> {
        if matches!(running, Goal::PrefixRestore { .. })
            && matches!(new, Goal::Restore { .. } | Goal::Uninstall)
        {
            return Some(Relation::MayFail(Setback::KeysNotRestored));
        }
        if !changes_members(running) || !changes_members(new) {
            return None;
        }
        if matches!(
            (running, new),
            (Goal::Update(_) | Goal::Rollout(..), Goal::Rollout(..))
        ) {
            // Both are about the same rollout.
            return None;
        }
        if matches!(
            (running, new),
            (Goal::Update(_) | Goal::Rollout(..), Goal::Update(_))
        ) {
            return Some(Relation::Merged);
        }
        // A drain also lasts until its old volume is gone, for which nothing waits.
        let is_yielded_to = *new == DEFRAGMENTATION
            && *running != DEFRAGMENTATION
            && !matches!(running, Goal::Drain(_));
        Some(
            match (self.endangers(new, running), self.endangers(running, new)) {
                (Some(running), Some(new)) => Relation::Conflicts(running, new),
                (Some(running), None) => Relation::MayFail(running),
                (None, Some(new)) => Relation::MayPrevent(new),
                (None, None) if is_yielded_to => Relation::GoesFirst,
                (None, None) => Relation::Continues,
            },
        )
    }

    /// How the work for one goal can keep another from being reached.
    fn endangers(&self, work: &Goal, goal: &Goal) -> Option<Setback> {
        let model = &self.model;
        let leaves = |pod: &SlotName| !model.target.wants(pod.current());
        let pods_on = |host| agents::pods_on(&model.state, host);
        let is_update = matches!(work, Goal::Update(_) | Goal::Rollout(..));
        let (setback, applies) = match (work, goal) {
            (Goal::Restore { .. }, Goal::Pod(_, PodGoal::Restart { .. })) => {
                (Setback::NewMember, true)
            }
            (
                Goal::Pod(replaced, PodGoal::Replace { .. }),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => (Setback::NewMember, replaced == pod),
            (
                Goal::Drain(host) | Goal::GoneHost(host, ..),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => (Setback::NewMember, pods_on(host).contains(pod)),
            // A restore needs the same members and options from its check until it stops them, and then ends them all.
            (_, Goal::Restore { .. }) => (
                Setback::NothingRestored,
                is_update || replaces_a_member(work),
            ),
            (Goal::Restore { .. }, _) => (
                Setback::ClusterRestored,
                replaces_a_member(goal)
                    || *goal == DEFRAGMENTATION
                    || matches!(goal, Goal::Pod(_, PodGoal::Keep(_))),
            ),
            (_, Goal::Pod(pod, _)) => (Setback::PodLeaves, is_update && leaves(pod)),
            // A new member may be placed on the host, and the volume of one that leaves the service stays there.
            (_, Goal::Drain(host)) if is_update => (
                Setback::HostNeeded,
                self.moves_members()
                    || self.adds_members()
                    || pods_on(host).iter().any(leaves),
            ),
            (Goal::Pod(pod, PodGoal::Pause), Goal::Drain(host)) => {
                (Setback::HostNeeded, pods_on(host).contains(pod))
            }
            (_, Goal::Drain(_)) => {
                (Setback::HostNeeded, replaces_a_member(work) && work != goal)
            }
            (_, Goal::Plan(PlanName::Maintenance)) if is_update => (
                Setback::NotDefragmented,
                self.moves_members()
                    || self.defragments_one && model.pods().any(|pod| leaves(&pod)),
            ),
            (_, Goal::Plan(PlanName::Maintenance)) => (
                Setback::NotDefragmented,
                self.defragments_one && replaces_a_member(work),
            ),
            _ => return None,
        };
        applies.then_some(setback)
    }

    fn moves_members(&self) -> bool {
        let mut slots = self.model.state.slots().values();
        slots.any(|slot| update::method(&self.model, slot) == Some(Method::Move))
    }

    fn adds_members(&self) -> bool {
        let mut wanted = (0..self.model.target.members).map(SlotName::of);
        wanted.any(|pod| self.model.state.reservation_of(pod).is_none())
    }
}

const DEFRAGMENTATION: Goal = Goal::Plan(PlanName::Maintenance);

pub(super) fn changes_members(goal: &Goal) -> bool {
    !matches!(
        goal,
        Goal::Stored
            | Goal::StopCluster
            | Goal::StartCluster
            | Goal::Stop(_)
            | Goal::AnnouncedUpdate(_)
            | Goal::SaveVolumes(_)
            | Goal::Job
            | Goal::PrefixRestore { .. }
    )
}

fn replaces_a_member(goal: &Goal) -> bool {
    matches!(
        goal,
        Goal::Pod(_, PodGoal::Replace { .. }) | Goal::Drain(_) | Goal::GoneHost(..)
    )
}
