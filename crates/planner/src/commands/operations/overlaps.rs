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
    MayFail,
    /// The new one fails if the running one gets in its way.
    MayPrevent,
    /// Either may fail, depending on which comes first.
    Conflicts,
    /// The new one changes no member until the running one has changed all of its own.
    GoesFirst,
    /// The running one waits until its plan is resumed.
    Paused,
    /// Both are updates, and one rollout has the changes of both.
    Merged,
    /// Neither keeps the other from succeeding.
    Continues,
}

impl fmt::Display for Overlap<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation {
            id,
            request,
            author,
            ..
        } = self.running;
        let outcome = match self.relation {
            Relation::Cancelled => "is cancelled by this",
            Relation::Superseded => "is superseded by this",
            Relation::MayFail => "is running, and may fail because of this",
            Relation::MayPrevent => "is running, and this may fail because of it",
            Relation::Conflicts => {
                "is running, and either of the two may fail. Wait for it first"
            }
            Relation::Paused => "is running, and would wait until the plan is resumed",
            Relation::Merged => {
                "is running. It is rolled out together with this, and has the same result"
            }
            Relation::GoesFirst => "is running, and this waits for it",
            Relation::Continues => {
                "is running, and continues. Either may have to wait for the other"
            }
        };
        write!(f, "Operation {id} ({request}, by {author}) {outcome}.")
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
        Goal::Plan(plan) => *plan == part.plan,
        Goal::Update(_) => matches!(part.plan, PlanName::Update | PlanName::SwitchTls),
        _ => false,
    };
    match verb {
        PlanVerb::ForceComplete if is_its_plan => Some(Relation::MayFail),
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
        if *running == Goal::PartialRestore
            && matches!(new, Goal::Restore { .. } | Goal::Uninstall)
        {
            return Some(Relation::MayFail);
        }
        if !changes_members(running) || !changes_members(new) {
            return None;
        }
        if matches!((running, new), (Goal::Update(_), Goal::Update(_))) {
            return Some(Relation::Merged);
        }
        // A drain also lasts until its old volume is gone, for which nothing waits.
        let is_yielded_to = *new == DEFRAGMENTATION
            && *running != DEFRAGMENTATION
            && !matches!(running, Goal::Drain(_));
        Some(
            match (self.endangers(new, running), self.endangers(running, new)) {
                (true, true) => Relation::Conflicts,
                (true, false) => Relation::MayFail,
                (false, true) => Relation::MayPrevent,
                (false, false) if is_yielded_to => Relation::GoesFirst,
                (false, false) => Relation::Continues,
            },
        )
    }

    /// Whether the work for one goal can keep another from being reached.
    fn endangers(&self, work: &Goal, goal: &Goal) -> bool {
        let model = &self.model;
        let leaves = |pod: &SlotName| !model.target.wants(pod.current());
        match (work, goal) {
            (Goal::Restore { .. }, Goal::Pod(_, PodGoal::Restart { .. })) => true,
            (
                Goal::Pod(replaced, PodGoal::Replace { .. }),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => replaced == pod,
            (
                Goal::Drain(host) | Goal::ReplaceHost(host),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => agents::pods_on(&model.state, host).contains(pod),
            // A restore needs the same members and options from its check until it stops them, and then ends them all.
            (Goal::Update(_), Goal::Restore { .. }) => true,
            (_, Goal::Restore { .. }) => replaces_a_member(work),
            (Goal::Restore { .. }, _) => {
                replaces_a_member(goal)
                    || *goal == DEFRAGMENTATION
                    || matches!(goal, Goal::Pod(_, PodGoal::Keep(_)))
            }
            (Goal::Update(_), Goal::Pod(pod, _)) => leaves(pod),
            // A new member may be placed on the host, and the volume of one that leaves the service stays there.
            (Goal::Update(_), Goal::Drain(host)) => {
                self.moves_members()
                    || self.adds_members()
                    || agents::pods_on(&model.state, host).iter().any(leaves)
            }
            (Goal::Pod(pod, PodGoal::Pause), Goal::Drain(host)) => {
                agents::pods_on(&model.state, host).contains(pod)
            }
            (_, Goal::Drain(_)) => replaces_a_member(work) && work != goal,
            // A member that leaves is not defragmented.
            (Goal::Update(_), Goal::Plan(PlanName::Maintenance)) => {
                self.moves_members()
                    || self.defragments_one
                        && model.state.slots().names().any(|pod| leaves(&pod))
            }
            (_, Goal::Plan(PlanName::Maintenance)) => {
                self.defragments_one && replaces_a_member(work)
            }
            _ => false,
        }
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

fn changes_members(goal: &Goal) -> bool {
    !matches!(
        goal,
        Goal::Stored
            | Goal::Stop(_)
            | Goal::Announcement(_)
            | Goal::SaveVolumes(_)
            | Goal::Job
            | Goal::PartialRestore
    )
}

fn replaces_a_member(goal: &Goal) -> bool {
    matches!(
        goal,
        Goal::Pod(_, PodGoal::Replace { .. }) | Goal::Drain(_) | Goal::ReplaceHost(_)
    )
}
