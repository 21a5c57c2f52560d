//! Gives each accepted command an operation, and each operation its result.
//!
//! A command that cancels or supersedes an operation ends it in the same write. All other results follow from the
//! state and the members' health, so a scheduler that takes over reaches the same ones.

mod goals;
pub mod in_the_way;
mod overlaps;

use std::cmp::Ordering;

use etcd_launch::SlotName;
pub use goals::{Progress, Stage, progress};
pub use overlaps::{Overlap, Relation, Setback, overlaps};

use crate::changes::agents;
use crate::model::Model;
use crate::model::command::Command;
use crate::model::overrides::PlanName;
use crate::model::plan_command::PlanVerb;
use crate::model::state::{
    Goal, Operation, OperationId, OperationResult, PersistedState, PodGoal, TargetId,
    UpdateGoal, describe_update,
};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Records the operation of a command that has been applied to `state`. `before` is the state that it has met.
pub(crate) fn start(
    state: &mut PersistedState,
    before: &PersistedState,
    command: &Command,
    author: &str,
    now: Timestamp,
) {
    let goal = goal_of(command, before, state);
    let id = state.operations().next_id(now);
    let is_restore_withdrawn = state.restore().is_none();
    for earlier in state.operations_mut().running_mut() {
        let result = match &mut earlier.goal {
            Goal::Restore { stopped_by, .. } if stops_restore(command) => {
                // A rollback takes time, and the operation lasts until it has ended.
                *stopped_by = Some(author.to_owned());
                is_restore_withdrawn.then(|| stopped(PlanName::Restore, author))
            }
            _ => interruption(before, earlier, command, &goal, author, id),
        };
        if let Some(result) = result {
            earlier.finish(result, now);
        }
    }
    state
        .operations_mut()
        .add(command.to_string(), author.to_owned(), goal, now);
}

fn stops_restore(command: &Command) -> bool {
    matches!(command, Command::TellPlan { verb: PlanVerb::Stop, part } if part.plan == PlanName::Restore)
}

fn goal_of(command: &Command, before: &PersistedState, after: &PersistedState) -> Goal {
    let member = |name: SlotName| before.slots().get(name)?.membership().member_id();
    let replace = |pod: SlotName| PodGoal::Replace {
        old_member: member(pod),
        cluster: before.cluster().id(),
        host: after
            .slots()
            .get(pod)
            .and_then(|slot| slot.destination().cloned()),
    };
    let restart = |pod: SlotName, is_forced| {
        let launch = before.slots().get(pod).and_then(|slot| slot.launch());
        let old_task = launch.map(|launch| launch.task_id.clone());
        PodGoal::Restart {
            old_task,
            member: member(pod),
            is_forced,
        }
    };
    let update = |to: &TargetId, options| {
        let (from, to) = (before.target().clone(), to.clone());
        Goal::Update(UpdateGoal { from, to, options })
    };
    match command {
        Command::RestartPod { pod } => Goal::Pod(*pod, restart(*pod, false)),
        Command::ForceRestartPod { pod } => Goal::Pod(*pod, restart(*pod, true)),
        Command::ReplacePod { pod, .. } | Command::ReplacePodOn { pod, .. } => {
            Goal::Pod(*pod, replace(*pod))
        }
        Command::CancelReplace { pod } => {
            let kept = member(pod.leaving()).or(member(*pod));
            Goal::Pod(pod.current(), PodGoal::Keep(kept))
        }
        Command::PausePod { pod } => Goal::Pod(*pod, PodGoal::Pause),
        Command::ResumePod { pod } => Goal::Pod(*pod, PodGoal::Resume),
        Command::DrainAgent { host } => Goal::Drain(host.clone()),
        Command::Maintain { .. } => Goal::Plan(PlanName::Maintenance),
        Command::TellPlan {
            verb: PlanVerb::Start | PlanVerb::Restart | PlanVerb::Continue,
            part,
        } if matches!(part.plan, PlanName::Update | PlanName::SwitchTls) => {
            Goal::Rollout(part.plan, before.target().clone())
        }
        Command::TellPlan {
            verb: PlanVerb::Start | PlanVerb::Restart,
            part,
        } => Goal::Plan(part.plan),
        // The plan `decommission` lasts as long as any volume is retained.
        Command::TellPlan {
            verb: PlanVerb::Continue,
            part,
        } if part.plan != PlanName::Decommission => Goal::Plan(part.plan),
        Command::TellPlan {
            verb: PlanVerb::Stop,
            part,
        } => Goal::Stop(part.plan),
        Command::AgentGone { host } => {
            let pods = agents::pods_on(before, host);
            let placements = pods
                .iter()
                .filter_map(|pod| before.slots()[*pod].placement());
            let reservations = placements
                .map(|placement| placement.reservation_id.clone())
                .collect();
            Goal::GoneHost(
                host.clone(),
                pods.into_iter().map(SlotName::current).collect(),
                reservations,
            )
        }
        Command::Restore { .. } | Command::Reseed { .. } => Goal::Restore {
            number: before.cluster().restores() + 1,
            stopped_by: None,
        },
        Command::ChangeTarget { id, options, .. } => update(id, options.clone()),
        Command::AwaitTarget => update(before.target(), Default::default()),
        Command::AnnounceUpdate(options) => Goal::AnnouncedUpdate(options.clone()),
        Command::StopCluster { .. } => Goal::StopCluster,
        Command::StartCluster if before.cluster().shutdown().is_none() => Goal::Stored,
        Command::StartCluster => Goal::StartCluster,
        Command::Uninstall { .. } => Goal::Uninstall,
        Command::SaveVolumes { pod } => Goal::SaveVolumes(*pod),
        Command::TellPlan { .. }
        | Command::DiscardKeptData
        | Command::DiscardVolumes { .. }
        | Command::MayDeleteHost { .. }
        | Command::FreeReservation { .. } => Goal::Stored,
    }
}

/// How a new command, which becomes the operation `id`, ends one that still runs.
fn interruption(
    state: &PersistedState,
    earlier: &Operation,
    command: &Command,
    goal: &Goal,
    author: &str,
    id: OperationId,
) -> Option<OperationResult> {
    let by = author.to_owned();
    let superseded = |cause: String| Some(OperationResult::Superseded { by: id, cause });
    if let Command::TellPlan { verb, part } = command {
        return match (verb, &earlier.goal) {
            (PlanVerb::Stop, Goal::Plan(plan) | Goal::Rollout(plan, _))
                if *plan == part.plan =>
            {
                Some(stopped(*plan, author))
            }
            (PlanVerb::ForceComplete, Goal::Pod(pod, _))
                if part.plan == PlanName::Recovery =>
            {
                let is_covered = part
                    .phase
                    .as_ref()
                    .is_none_or(|phase| phase.0 == pod.to_string());
                let cause =
                    format!("{author} has forced the recovery step of {pod} to complete");
                is_covered.then_some(OperationResult::Cancelled { by, cause })
            }
            _ => None,
        };
    }
    match (&earlier.goal, goal) {
        (Goal::Uninstall | Goal::Job | Goal::PrefixRestore { .. }, _) => None,
        (_, Goal::Uninstall) => superseded("the service is being uninstalled".to_owned()),
        (Goal::StopCluster, Goal::StartCluster) => {
            let cause =
                format!("{by} has started the cluster before the stop was complete");
            Some(OperationResult::Cancelled { by, cause })
        }
        (Goal::StartCluster, Goal::StopCluster) => {
            superseded("the cluster is being stopped again".to_owned())
        }
        (Goal::StartCluster, Goal::Restore { .. }) => {
            superseded("the cluster is being restored instead".to_owned())
        }
        (Goal::Restore { .. } | Goal::Stop(PlanName::Restore), Goal::Restore { .. }) => {
            superseded("a later restore has replaced this one".to_owned())
        }
        (Goal::Drain(host), Goal::Pod(pod, PodGoal::Keep(_)))
            if agents::pods_on(state, host)
                .iter()
                .any(|there| there.current() == *pod) =>
        {
            let cause = format!(
                "the move of {pod} was cancelled by {by}. Its member stays on {host}"
            );
            Some(OperationResult::Cancelled { by, cause })
        }
        (earlier, Goal::Update(later)) => {
            interrupted_by_update(earlier, later, author, id)
        }
        (Goal::Pod(pod, earlier), Goal::Pod(other, later)) if pod == other => {
            match (earlier, later) {
                (PodGoal::Replace { .. }, PodGoal::Keep(_)) => {
                    let cause = format!(
                        "the replacement of {pod} was cancelled by {by}. The old member stays"
                    );
                    Some(OperationResult::Cancelled { by, cause })
                }
                (PodGoal::Keep(_), PodGoal::Replace { .. }) => {
                    superseded(format!("{pod} is being replaced after all"))
                }
                (PodGoal::Pause, PodGoal::Resume) => {
                    superseded(format!("{pod} was resumed"))
                }
                (PodGoal::Resume, PodGoal::Pause) => {
                    superseded(format!("{pod} was paused again"))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// A later update that keeps the changes of an earlier one rolls out both. An operation that only waits for a target, or
/// has approved it, ends with that target: its author has not seen the next one.
fn interrupted_by_update(
    earlier: &Goal,
    later: &UpdateGoal,
    author: &str,
    id: OperationId,
) -> Option<OperationResult> {
    if later.from == later.to {
        return None;
    }
    let earlier = match earlier {
        Goal::Update(update) if update.from != update.to => update,
        Goal::Update(_) | Goal::Rollout(..) => {
            let cause =
                format!("{author} has changed the options before they were rolled out");
            return Some(OperationResult::Superseded { by: id, cause });
        }
        _ => return None,
    };
    if later.to == earlier.from {
        return Some(OperationResult::Cancelled {
            by: author.to_owned(),
            cause: format!(
                "a later update by {author} has brought back the previous options"
            ),
        });
    }
    let option = earlier.options.intersection(&later.options).next()?;
    let cause = format!("a later update has set {option} to another value");
    Some(OperationResult::Superseded { by: id, cause })
}

fn stopped(plan: PlanName, author: &str) -> OperationResult {
    OperationResult::Cancelled {
        by: author.to_owned(),
        cause: format!("plan {plan} was stopped by {author} before it was complete"),
    }
}

/// Records a change that is no [`Command`].
pub fn add(model: &mut Model, request: String, author: &str, goal: Goal) -> OperationId {
    let now = model.clock;
    let operations = model.state.operations_mut();
    let id = operations.next_id(now);
    operations.add(request, author.to_owned(), goal, now);
    id
}

/// Records the result that a controller reports of its [`Goal::Job`].
pub fn finish_job(model: &mut Model, id: OperationId, result: Result<(), String>) {
    let result =
        result.map_or_else(OperationResult::Failed, |()| OperationResult::Succeeded);
    let now = model.clock;
    model.state.operations_mut().finish(id, result, now);
}

/// Records the result of the prefix restore that began at this time. Without a time, the scheduler cannot read which
/// one it was.
pub fn finish_prefix_restore(
    model: &mut Model,
    ended: Option<u64>,
    result: &OperationResult,
) {
    let now = model.clock;
    for operation in model.state.operations_mut().running_mut() {
        let Goal::PrefixRestore { begun_at_ms } = operation.goal else {
            continue;
        };
        match begun_at_ms.zip(ended).map(|(own, ended)| own.cmp(&ended)) {
            None | Some(Ordering::Equal) => operation.finish(result.clone(), now),
            // Only one runs at a time, so it has ended, and a restart of the scheduler has lost its result.
            Some(Ordering::Less) => {
                let cause =
                    "it has ended, and its result is not known. See `events`".to_owned();
                operation.finish(OperationResult::Failed(cause), now);
            }
            Some(Ordering::Greater) => {}
        }
    }
}

/// What a scheduler's start means for the options.
#[derive(Clone, Debug)]
pub enum StartedWith {
    /// The options and binaries of the last start.
    SameOptions,
    /// Other options or binaries, which the scheduler has accepted.
    Update(UpdateGoal),
    /// Other options or binaries, which the scheduler has refused for these reasons.
    Refusals(Vec<String>),
}

/// Records what a scheduler finds at its start, and ends the jobs that have ended with its predecessor. `source` is the
/// author of an update that no operator has announced.
pub fn record_start(
    state: &mut PersistedState,
    started: StartedWith,
    source: &str,
    now: Timestamp,
) {
    let operations = state.operations_mut();
    for operation in operations.running_mut() {
        let cause = match (&operation.goal, &started) {
            (Goal::Job, _) => "a restart of the scheduler has interrupted it".to_owned(),
            (Goal::AnnouncedUpdate(_), StartedWith::Refusals(reasons)) => {
                format!(
                    "the scheduler has refused the options: {}",
                    reasons.join("; ")
                )
            }
            // Another package version need not bring other options or binaries.
            (Goal::AnnouncedUpdate(options), StartedWith::SameOptions)
                if options.is_empty() =>
            {
                operation.finish(OperationResult::Succeeded, now);
                continue;
            }
            _ => continue,
        };
        operation.finish(OperationResult::Failed(cause), now);
    }
    let StartedWith::Update(update) = started else {
        return;
    };
    let announced = operations.running().filter(|operation| {
        matches!(&operation.goal, Goal::AnnouncedUpdate(options)
            if options.is_empty() || !options.is_disjoint(&update.options))
    });
    let announced = announced
        .last()
        .map(|operation| (operation.id, operation.author.clone()));
    let is_announced = announced.is_some();
    let (id, author) =
        announced.unwrap_or_else(|| (operations.next_id(now), source.to_owned()));
    for operation in operations.running_mut() {
        if operation.id == id {
            operation.deliver(update.clone());
        } else if let Some(result) =
            interrupted_by_update(&operation.goal, &update, &author, id)
        {
            operation.finish(result, now);
        }
    }
    if !is_announced {
        operations.add(
            describe_update(&update.options),
            author,
            Goal::Update(update),
            now,
        );
    }
}

/// Ends the operations that have a result. A pass that changes anything else leaves that to the next one, so that no
/// result rests on the middle of a transition.
pub(crate) fn settle(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let mut running = model.state.operations().running().peekable();
    if running.peek().is_none() || draft.state != model.state {
        return;
    }
    for operation in running {
        if let Some(result) = goals::evaluate(model, operation).break_value() {
            draft
                .state
                .operations_mut()
                .finish(operation.id, result, now);
        }
    }
}

/// Who has cancelled the pod's last replacement.
pub fn replacement_cancelled_by(model: &Model, pod: SlotName) -> Option<&str> {
    for operation in model.state.operations().all().iter().rev() {
        match &operation.goal {
            Goal::Pod(other, PodGoal::Keep(_)) if *other == pod => {
                return Some(&operation.author);
            }
            Goal::Pod(other, PodGoal::Replace { .. }) if *other == pod => return None,
            _ => {}
        }
    }
    None
}
