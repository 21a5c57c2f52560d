//! Tracks each accepted command as an operation, and determines the result of each operation.
//!
//! A command that cancels or supersedes an operation ends it in the same write to the state store.
//! All other results are derived from the persisted state and the members' health, so a scheduler
//! that takes over arrives at the same results.

pub mod blocking;
mod goals;
mod overlaps;

use std::cmp::Ordering;

use etcd_launch::SlotName;
pub use goals::{GoalStage, Progress, progress};
pub use overlaps::{FailureMode, Overlap, Relation, overlaps};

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
use crate::reconcile::draft::Draft;

/// Records the operation for a command that has been applied to `state`, and ends the operations
/// that the command cancels or supersedes. `before` is the state before the command.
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
                // Stopping a restore may start a rollback, which takes time. The restore's
                // operation lasts until that rollback has ended.
                *stopped_by = Some(author.to_owned());
                is_restore_withdrawn
                    .then(|| plan_stopped_result(PlanName::Restore, author))
            }
            _ => result_if_interrupted(before, earlier, command, &goal, author, id),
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
        // Resuming `decommission` does not wait for the plan to complete, because that plan lasts
        // as long as any volume is retained.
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

/// Returns the result with which a new command ends the running operation `earlier`, or `None` if
/// that operation continues. `id` is the ID of the new command's operation.
fn result_if_interrupted(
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
                Some(plan_stopped_result(*plan, author))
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
                .any(|pod_on_host| pod_on_host.current() == *pod) =>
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

/// Returns the result with which a later update ends an earlier operation, or `None` if that
/// operation continues.
///
/// An earlier update continues if the later update keeps its changes, since both are then rolled
/// out together. An operation that only waits for a target or has approved it is superseded,
/// because its author has not seen the new target.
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

fn plan_stopped_result(plan: PlanName, author: &str) -> OperationResult {
    OperationResult::Cancelled {
        by: author.to_owned(),
        cause: format!("plan {plan} was stopped by {author} before it was complete"),
    }
}

/// Records an operation for a change that does not come from a [`Command`], and returns its ID.
pub fn add(model: &mut Model, request: String, author: &str, goal: Goal) -> OperationId {
    let now = model.clock;
    let operations = model.state.operations_mut();
    let id = operations.next_id(now);
    operations.add(request, author.to_owned(), goal, now);
    id
}

/// Records the result of a [`Goal::Job`] operation, as reported by the controller that ran the job.
pub fn finish_job(model: &mut Model, id: OperationId, result: Result<(), String>) {
    let result =
        result.map_or_else(OperationResult::Failed, |()| OperationResult::Succeeded);
    let now = model.clock;
    model.state.operations_mut().finish(id, result, now);
}

/// Records the result of a prefix restore. `restore_began_at_ms` identifies that restore. It is
/// `None` if the scheduler cannot tell which restore has ended, and the result then
/// applies to every running prefix restore.
pub fn finish_prefix_restore(
    model: &mut Model,
    restore_began_at_ms: Option<u64>,
    result: &OperationResult,
) {
    let now = model.clock;
    for operation in model.state.operations_mut().running_mut() {
        let Goal::PrefixRestore { begun_at_ms } = operation.goal else {
            continue;
        };
        match begun_at_ms
            .zip(restore_began_at_ms)
            .map(|(own, ended)| own.cmp(&ended))
        {
            None | Some(Ordering::Equal) => operation.finish(result.clone(), now),
            // This operation's restore is older than the one that has ended. Only one runs at a
            // time, so it has ended too, and its result was lost in a scheduler restart.
            Some(Ordering::Less) => {
                let cause =
                    "it has ended, and its result is not known. See `events`".to_owned();
                operation.finish(OperationResult::Failed(cause), now);
            }
            Some(Ordering::Greater) => {}
        }
    }
}

/// How the options and binaries that a scheduler starts with compare to those of the previous
/// start.
#[derive(Clone, Debug)]
pub enum StartupOptionsChange {
    /// The options and binaries are unchanged.
    SameOptions,
    /// The options or binaries have changed, and the scheduler has accepted them.
    Update(UpdateGoal),
    /// The options or binaries have changed, and the scheduler has refused them for these reasons.
    Refusals(Vec<String>),
}

/// Updates the operations when a scheduler starts: records any change of options as an update, and
/// fails the jobs that the restart has interrupted. `source` is recorded as the author of an update
/// that no operator has announced.
pub fn record_start(
    state: &mut PersistedState,
    options_change: StartupOptionsChange,
    source: &str,
    now: Timestamp,
) {
    let operations = state.operations_mut();
    for operation in operations.running_mut() {
        let cause = match (&operation.goal, &options_change) {
            (Goal::Job, _) => "a restart of the scheduler has interrupted it".to_owned(),
            (Goal::AnnouncedUpdate(_), StartupOptionsChange::Refusals(reasons)) => {
                format!(
                    "the scheduler has refused the options: {}",
                    reasons.join("; ")
                )
            }
            // An update of only the package version may leave the options and binaries unchanged,
            // and has then succeeded.
            (Goal::AnnouncedUpdate(options), StartupOptionsChange::SameOptions)
                if options.is_empty() =>
            {
                operation.finish(OperationResult::Succeeded, now);
                continue;
            }
            _ => continue,
        };
        operation.finish(OperationResult::Failed(cause), now);
    }
    let StartupOptionsChange::Update(update) = options_change else {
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
            operation.begin_announced_update(update.clone());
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

/// Ends the running operations that have reached a result. If this planner pass has changed the
/// state, that is left to the next pass, so that no result is based on a half-finished transition.
pub(crate) fn finish_completed(draft: &mut Draft<'_>) {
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

/// Returns who cancelled the pod's most recent replacement, or `None` if it was not cancelled.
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
