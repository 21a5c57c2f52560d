//! Predicts how a new command and the running operations would affect each other. The preview of
//! every command includes this.

use std::fmt;

use etcd_launch::SlotName;

use super::{goal_of, result_if_interrupted, stops_restore};
use crate::changes::agents;
use crate::changes::update::{self, Method};
use crate::model::Model;
use crate::model::command::Command;
use crate::model::overrides::PlanName;
use crate::model::plan_command::PlanVerb;
use crate::model::state::{Goal, Operation, OperationResult, PersistedState, PodGoal};
use crate::model::target::Target;

/// A running operation, and how it interacts with a new command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap<'s> {
    pub running: &'s Operation,
    pub relation: Relation,
}

/// How a running operation and a new operation affect each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The new operation cancels the running operation.
    Cancelled,
    /// The new operation supersedes the running operation.
    Superseded,
    /// The running operation fails unless it finishes before the new operation interferes with it.
    MayFail(FailureMode),
    /// The new operation fails if the running operation interferes with it.
    MayPrevent(FailureMode),
    /// Either operation may fail, depending on timing. The first field is how the running operation
    /// would fail, and the second how the new one would.
    Conflicts(FailureMode, FailureMode),
    /// The new operation changes no member until the running operation has finished its changes to
    /// members.
    RunningGoesFirst,
    /// The new command pauses the running operation until its plan is resumed.
    Paused,
    /// Both operations are updates, and are rolled out together.
    Merged,
    /// Both operations proceed, and neither keeps the other from succeeding.
    Continues,
}

/// How an operation fails if another operation interferes with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// A restart does not happen, because the pod's member is replaced first.
    NewMember,
    /// A restore fails before it has stopped any member.
    NothingRestored,
    /// The operation cannot finish, because a restore replaces all members first.
    ClusterRestored,
    /// The pod that the operation is about leaves the service first.
    PodLeaves,
    /// A drain fails, because the host gets a new member or keeps a member or a volume.
    HostNeeded,
    /// A defragmentation fails, because the members leave the cluster before they are defragmented.
    NotDefragmented,
    /// The operation fails, because an operator skips steps of its plan.
    StepsSkipped,
    /// A prefix restore fails, because the cluster that it writes to is stopped.
    KeysNotRestored,
}

/// Formats the failure mode as the phrase that completes the sentence "The operation ...".
impl fmt::Display for FailureMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FailureMode::NewMember => "ends without a restart if the pod gets a new member first",
            FailureMode::NothingRestored => {
                "fails, and restores nothing, if the members or their options change before it has stopped them"
            }
            FailureMode::ClusterRestored => "ends unfinished if the restore stops the members first",
            FailureMode::PodLeaves => "fails if the pod leaves the service first",
            FailureMode::HostNeeded => "fails if a member or a volume is left on the host, which then cannot be deleted",
            FailureMode::NotDefragmented => "fails if the members leave before they are defragmented",
            FailureMode::StepsSkipped => "fails, and leaves the skipped members as they are",
            FailureMode::KeysNotRestored => "fails with some keys not restored, unless it ends before the members stop",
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
            Relation::MayFail(mode) => write!(f, "is running, and may fail because of this: it {mode}."),
            Relation::MayPrevent(mode) => write!(f, "is running, and this may fail because of it: this {mode}."),
            Relation::Conflicts(running, new) => write!(
                f,
                "is running, and either of the two may fail: it {running}, and this {new}. Wait for it first."
            ),
            Relation::Paused => f.write_str("is running, and would wait until the plan is resumed."),
            Relation::Merged => f.write_str("is running. It is rolled out together with this, and has the same result."),
            Relation::RunningGoesFirst => f.write_str("is running, and this waits for it."),
            Relation::Continues => f.write_str("is running, and continues. The two take turns, one member at a time."),
        }
    }
}

/// Returns the running operations that interact with a command, and how. The command must have
/// passed validation. `target` is the target configuration before the command.
pub fn overlaps<'s>(
    state: &'s PersistedState,
    target: &Target,
    command: &Command,
) -> Vec<Overlap<'s>> {
    if state.operations().running().next().is_none() {
        return Vec::new();
    }
    let goal = goal_of(command, state, state);
    let after = StateAfterCommand::of(state, target, command);
    let overlap = |running: &'s Operation| {
        let relation =
            match result_if_interrupted(state, running, command, &goal, "", running.id) {
                Some(OperationResult::Superseded { .. }) => Relation::Superseded,
                Some(_) => Relation::Cancelled,
                None if stops_restore(command)
                    && matches!(running.goal, Goal::Restore { .. }) =>
                {
                    Relation::Cancelled
                }
                None => relation_to_plan_command(command, &running.goal)
                    .or_else(|| after.relation(&running.goal, &goal))?,
            };
        Some(Overlap { running, relation })
    };
    state.operations().running().filter_map(overlap).collect()
}

/// Returns how a `plan` command affects a running operation, if it pauses or skips that operation's
/// steps.
fn relation_to_plan_command(command: &Command, running: &Goal) -> Option<Relation> {
    let Command::TellPlan { verb, part } = command else {
        return None;
    };
    let is_same_plan = match running {
        Goal::Plan(plan) | Goal::Rollout(plan, _) => *plan == part.plan,
        Goal::Update(_) => matches!(part.plan, PlanName::Update | PlanName::SwitchTls),
        _ => false,
    };
    match verb {
        PlanVerb::ForceComplete if is_same_plan => {
            Some(Relation::MayFail(FailureMode::StepsSkipped))
        }
        PlanVerb::Interrupt | PlanVerb::Stop if is_same_plan => Some(Relation::Paused),
        _ => None,
    }
}

/// The state of the service as it would be once the new command is accepted.
struct StateAfterCommand {
    model: Model,
    /// Whether the running or newly requested defragmentation covers only one member.
    defragments_one_member: bool,
}

impl StateAfterCommand {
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
        StateAfterCommand {
            model: Model::new(id.clone(), target.clone(), state.clone()),
            defragments_one_member: defragments_one,
        }
    }

    /// Returns how the running and the new operation affect each other, or `None` if they do not
    /// interact, for example because one of them changes no member.
    fn relation(&self, running: &Goal, new: &Goal) -> Option<Relation> {
        if matches!(running, Goal::PrefixRestore { .. })
            && matches!(new, Goal::Restore { .. } | Goal::Uninstall)
        {
            return Some(Relation::MayFail(FailureMode::KeysNotRestored));
        }
        if !changes_members(running) || !changes_members(new) {
            return None;
        }
        if matches!(
            (running, new),
            (Goal::Update(_) | Goal::Rollout(..), Goal::Rollout(..))
        ) {
            // The new command only controls the rollout that is already running, so they do not
            // conflict.
            return None;
        }
        if matches!(
            (running, new),
            (Goal::Update(_) | Goal::Rollout(..), Goal::Update(_))
        ) {
            return Some(Relation::Merged);
        }
        // A new defragmentation waits for other operations, but not for a whole drain: a drain
        // lasts until the old volume is destroyed, and nothing waits for that.
        let new_waits = *new == DEFRAGMENTATION
            && *running != DEFRAGMENTATION
            && !matches!(running, Goal::Drain(_));
        Some(
            match (
                self.failure_mode(new, running),
                self.failure_mode(running, new),
            ) {
                (Some(running), Some(new)) => Relation::Conflicts(running, new),
                (Some(running), None) => Relation::MayFail(running),
                (None, Some(new)) => Relation::MayPrevent(new),
                (None, None) if new_waits => Relation::RunningGoesFirst,
                (None, None) => Relation::Continues,
            },
        )
    }

    /// Returns how working towards the goal `other_goal` can keep `goal` from being reached, or `None` if
    /// it cannot.
    fn failure_mode(&self, other_goal: &Goal, goal: &Goal) -> Option<FailureMode> {
        let model = &self.model;
        let leaves = |pod: &SlotName| !model.target.wants(pod.current());
        let pods_on = |host| agents::pods_on(&model.state, host);
        let is_update = matches!(other_goal, Goal::Update(_) | Goal::Rollout(..));
        let (mode, applies) = match (other_goal, goal) {
            (Goal::Restore { .. }, Goal::Pod(_, PodGoal::Restart { .. })) => {
                (FailureMode::NewMember, true)
            }
            (
                Goal::Pod(replaced, PodGoal::Replace { .. }),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => (FailureMode::NewMember, replaced == pod),
            (
                Goal::Drain(host) | Goal::GoneHost(host, ..),
                Goal::Pod(pod, PodGoal::Restart { .. }),
            ) => (FailureMode::NewMember, pods_on(host).contains(pod)),
            // A restore fails if the members or options change between its check and the stop. Once
            // it stops the members, it replaces them all, which ends other work on them.
            (_, Goal::Restore { .. }) => (
                FailureMode::NothingRestored,
                is_update || replaces_a_member(other_goal),
            ),
            (Goal::Restore { .. }, _) => (
                FailureMode::ClusterRestored,
                replaces_a_member(goal)
                    || *goal == DEFRAGMENTATION
                    || matches!(goal, Goal::Pod(_, PodGoal::Keep(_))),
            ),
            (_, Goal::Pod(pod, _)) => (FailureMode::PodLeaves, is_update && leaves(pod)),
            // An update can defeat a drain: a new member may be placed on the drained host, and a
            // pod that is scaled in leaves its volume there.
            (_, Goal::Drain(host)) if is_update => (
                FailureMode::HostNeeded,
                self.moves_members()
                    || self.adds_members()
                    || pods_on(host).iter().any(leaves),
            ),
            (Goal::Pod(pod, PodGoal::Pause), Goal::Drain(host)) => {
                (FailureMode::HostNeeded, pods_on(host).contains(pod))
            }
            (_, Goal::Drain(_)) => (
                FailureMode::HostNeeded,
                replaces_a_member(other_goal) && other_goal != goal,
            ),
            (_, Goal::Plan(PlanName::Maintenance)) if is_update => (
                FailureMode::NotDefragmented,
                self.moves_members()
                    || self.defragments_one_member
                        && model.pods().any(|pod| leaves(&pod)),
            ),
            (_, Goal::Plan(PlanName::Maintenance)) => (
                FailureMode::NotDefragmented,
                self.defragments_one_member && replaces_a_member(other_goal),
            ),
            _ => return None,
        };
        applies.then_some(mode)
    }

    fn moves_members(&self) -> bool {
        let mut slots = self.model.state.slots().values();
        slots.any(|slot| update::method(&self.model, slot) == Some(Method::Move))
    }

    fn adds_members(&self) -> bool {
        let mut target_pods = (0..self.model.target.members).map(SlotName::of);
        target_pods.any(|pod| self.model.state.reservation_of(pod).is_none())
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
