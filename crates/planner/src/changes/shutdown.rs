//! The `stop` and `start` commands: all members stop, and later the same members start on the same
//! volumes.
//!
//! Every acknowledged write is in the WALs of a majority, so starting needs neither a restore nor a
//! bootstrap. A backup is taken before the stop in case the volumes are lost meanwhile.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::changes::verification;
use crate::health::{assess, certificates, quorum, quorum_loss};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::effect::{Effect, Outcome};
use crate::model::member_status::{MemberStatus, PlannedWork};
use crate::model::offer::Hostname;
use crate::model::state::{
    Goal, Lifecycle, OperationResult, PersistedState, Shutdown, ShutdownStage, Slot,
    StopCause,
};
use crate::model::time::Timestamp;
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::{WaitingReason, listed};

/// How long before the leader the followers are told to stop. A leader that gets SIGTERM while a
/// follower is still connected tries for 7 s to hand over to that follower, which is stopping too.
const FOLLOWERS_HEAD_START: Duration = Duration::from_millis(500);

/// Why a request to stop the cluster is refused or fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopError {
    /// The cluster is being deployed, restored or adopted.
    #[error("the cluster has not formed yet")]
    NotFormed,
    /// This pod's member is being added or removed. After a stop, the unfinished membership change
    /// would have to be resolved without a quorum.
    #[error("the member of {0} is being changed. Wait until that has ended")]
    MemberChanging(SlotName),
    /// An operation that changes members is running.
    #[error("another operation is changing the members. Wait until it has ended")]
    OtherOperation,
    /// These voters are unhealthy, so fewer members would have all writes when the cluster starts
    /// again.
    #[error("not every voter is healthy: {}. Repair that first, or use --force", listed(.0))]
    VotersDown(Vec<SlotName>),
    /// The backup before the stop has failed, for this reason.
    #[error(
        "the backup has failed: {0}. Correct that, or use --force to stop without a backup"
    )]
    BackupFailed(String),
}

/// Checks a request to stop the cluster, and returns the text that tells the operator what will
/// happen. Stopping a cluster that is already stopped succeeds and changes nothing.
pub(crate) fn validate_stop(
    model: &Assessment<'_>,
    force: bool,
) -> Result<String, StopError> {
    if model.state.is_stopped() {
        return Ok("The cluster is stopped already.".to_owned());
    }
    validate_members(model, force)?;
    let backup = if force {
        "A backup is attempted, and then all members stop, even if it has failed."
    } else {
        "A backup is taken, and then all members stop."
    };
    Ok(format!(
        "{backup} No client is served until `start`. The volumes and reservations stay."
    ))
}

fn validate_members(model: &Assessment<'_>, force: bool) -> Result<(), StopError> {
    let state = &model.state;
    if state.lifecycle() != Lifecycle::Running {
        return Err(StopError::NotFormed);
    }
    if let Some(slot) = state.slots().values().find(|slot| is_changing(slot)) {
        return Err(StopError::MemberChanging(slot.name().current()));
    }
    let deployed = state.slots().iter().filter(|(_, slot)| slot.is_deployed());
    let down: Vec<SlotName> = deployed
        .map(|(pod, _)| pod)
        .filter(|pod| !model.status(*pod).is_serving())
        .collect();
    if down.is_empty() || force {
        Ok(())
    } else {
        Err(StopError::VotersDown(down))
    }
}

fn is_changing(slot: &Slot) -> bool {
    slot.name().is_leaving() || slot.is_to_be_replaced() || slot.membership().is_joining()
}

/// Returns the text that tells the operator what `start` will do.
pub(crate) fn describe_start(model: &Model) -> String {
    let state = &model.state;
    match state.cluster().shutdown().map(|shutdown| shutdown.stage) {
        None => return "The cluster is not stopped, so nothing changes.".to_owned(),
        Some(ShutdownStage::BackingUp) => {
            return "The stop is cancelled. No member has stopped yet.".to_owned();
        }
        Some(ShutdownStage::Stopped | ShutdownStage::Starting) => {}
    }
    let mut text = "The same members start on their own volumes.".to_owned();
    let voters = quorum::voters(state);
    let away = voters.iter().filter(|pod| is_host_missing(model, **pod));
    let missing: Vec<Hostname> = away
        .filter_map(|pod| state.slots()[*pod].hostname())
        .collect();
    if !missing.is_empty() {
        text += &format!(
            " Mesos does not reach {}. Clients are served once {} of the {} members are back.",
            listed(&missing),
            quorum::majority(voters.len()),
            voters.len()
        );
    }
    text
}

/// Whether Mesos cannot reach the pod's host. This includes an agent that is listed without an
/// address, which is how a restarted master lists the agents that have not re-registered yet.
fn is_host_missing(model: &Model, pod: SlotName) -> bool {
    let agents = model.observed.agents.as_ref().zip(model.placement(pod));
    let listed = agents.and_then(|(agents, placement)| agents.get(&placement.agent_id));
    listed.is_some_and(|agent| agent.address.is_empty())
        || quorum_loss::is_host_away(model, pod)
}

pub(crate) fn request_stop(
    state: &mut PersistedState,
    by: String,
    is_forced: bool,
    now: Timestamp,
) {
    match state.shutdown_mut() {
        Some(shutdown) if shutdown.stage != ShutdownStage::Starting => {
            shutdown.is_forced |= is_forced
        }
        shutdown => {
            *shutdown = Some(Shutdown {
                by,
                is_forced,
                stage: ShutdownStage::BackingUp,
                since: now,
            })
        }
    }
}

pub(crate) fn request_start(state: &mut PersistedState, now: Timestamp) {
    let shutdown = state.shutdown_mut();
    shutdown.take_if(|shutdown| shutdown.stage == ShutdownStage::BackingUp);
    let Some(shutdown) = shutdown
        .as_mut()
        .filter(|shutdown| shutdown.stage == ShutdownStage::Stopped)
    else {
        return;
    };
    (shutdown.stage, shutdown.since) = (ShutdownStage::Starting, now);
    for slot in state.slots_mut().values_mut() {
        // The time that the cluster was stopped must not count as downtime for
        // `service.replace_after`, and no launch backoff carries over.
        slot.track_downtime(false, now);
        slot.clear_failures();
        if !slot.runs() {
            slot.withdraw_stop();
        }
    }
}

/// Handles the result of the backup before a stop: either lets the members stop, or fails the stop
/// operation. The stop is validated again, because during the backup a voter may have failed or
/// another operation may have been accepted.
pub(crate) fn record_backup(
    model: &mut Model,
    since: Timestamp,
    outcome: &Outcome,
    is_other_operation_running: bool,
) {
    let shutdown = model
        .state
        .cluster()
        .shutdown_in_stage(ShutdownStage::BackingUp);
    let Some(is_forced) = shutdown
        .filter(|shutdown| shutdown.since == since)
        .map(|shutdown| shutdown.is_forced)
    else {
        return;
    };
    let result = match outcome {
        Outcome::Failed { why } if !is_forced => {
            Err(StopError::BackupFailed(why.clone()))
        }
        _ if is_other_operation_running => Err(StopError::OtherOperation),
        _ => validate_members(&assess(model), is_forced),
    };
    let now = model.clock;
    let Err(error) = result else {
        if let Some(shutdown) = model.state.shutdown_mut() {
            (shutdown.stage, shutdown.since) = (ShutdownStage::Stopped, now);
        }
        return;
    };
    *model.state.shutdown_mut() = None;
    for operation in model.state.operations_mut().running_mut() {
        if operation.goal == Goal::StopCluster {
            operation.finish(
                OperationResult::Failed(format!("no member was stopped, since {error}")),
                now,
            );
        }
    }
}

/// Asks for the backup before a stop. Returns whether a stop waits for it, in which case no other work may begin.
pub(crate) fn request_backup(draft: &mut Draft<'_>) -> bool {
    let Some(shutdown) = draft
        .state
        .cluster()
        .shutdown_in_stage(ShutdownStage::BackingUp)
    else {
        return false;
    };
    let backup = Effect::BackUpBeforeStop {
        since: shutdown.since,
    };
    if !draft.model.is_in_flight(|effect| *effect == backup) {
        draft.effects.push(backup);
    }
    draft.service_waiting = Some(WaitingReason::BackingUpBeforeStop);
    true
}

/// Runs the entire planner pass for a stopped cluster. It stops only the tasks that are in the
/// persisted state. If that state is an outdated copy, an unknown task may be a member that a later
/// `start` has launched, and must not be killed.
pub(crate) fn run_stopped_pass(draft: &mut Draft<'_>) {
    let running = draft
        .slot_names()
        .into_iter()
        .filter(|pod| draft.slot(*pod).runs());
    let (leader, followers): (Vec<SlotName>, Vec<SlotName>) =
        running.partition(|pod| quorum::leads(draft.model, &draft.state, *pod));
    for pod in &followers {
        stopping::stop_at_once(draft, *pod, StopCause::Shutdown);
    }
    for pod in leader {
        let stops_at =
            newest_kill(draft, &followers).map(|at| at.plus(FOLLOWERS_HEAD_START));
        match stops_at {
            Some(at) if at > draft.now() && !draft.slot(pod).is_stop_requested() => {
                draft.wake_at(at)
            }
            _ => stopping::stop_at_once(draft, pod, StopCause::Shutdown),
        }
    }
    verification::launch(draft);
    draft.service_waiting = waiting_reason(draft.model);
}

/// Returns when the task of one of `pods` was last told to stop, in this pass or earlier.
fn newest_kill(draft: &Draft<'_>, pods: &[SlotName]) -> Option<Timestamp> {
    if draft
        .effects
        .iter()
        .any(|effect| matches!(effect, Effect::Kill { .. }))
    {
        return Some(draft.now());
    }
    let launches = pods.iter().filter_map(|pod| draft.slot(*pod).running());
    let kills =
        launches.filter_map(|launch| draft.model.observed.kills.get(&launch.task_id));
    kills.copied().max()
}

/// Returns the waiting reason of a cluster that is stopping or stopped, or `None` if no operator
/// has stopped it.
pub(crate) fn waiting_reason(model: &Assessment<'_>) -> Option<WaitingReason> {
    let by = model.state.cluster().shutdown_if_stopped()?.by.clone();
    Some(match pods_still_running(model) {
        pods if pods.is_empty() => WaitingReason::ClusterStopped { by },
        pods => WaitingReason::StoppingCluster { pods },
    })
}

/// Returns the pods whose tasks have to end before the stop is complete. A minority of the members
/// on unreachable hosts is not waited for: it cannot serve clients, and is stopped when those hosts
/// return.
pub(crate) fn pods_still_running(model: &Assessment<'_>) -> Vec<SlotName> {
    let running: Vec<SlotName> = model.pods().filter(|pod| model.runs(*pod)).collect();
    let is_minority = running.len() < quorum::majority(quorum::voter_count(&model.state));
    if is_minority && running.iter().all(|pod| model.is_unreachable(*pod)) {
        Vec::new()
    } else {
        running
    }
}

/// Marks a `start` as complete once there is a quorum and every other member either serves or has
/// failed. A restore or reseed also ends the start.
pub(crate) fn finish_start(draft: &mut Draft<'_>) {
    let model = draft.model;
    if model
        .state
        .cluster()
        .shutdown_in_stage(ShutdownStage::Starting)
        .is_none()
    {
        return;
    }
    let is_starting = |pod| {
        matches!(
            model.status(pod),
            MemberStatus::OutOfService {
                operation: PlannedWork::Start | PlannedWork::Stop
            }
        )
    };
    let serves = |pod| {
        model.status(pod).is_serving() && !model.state.slots()[pod].is_stop_requested()
    };
    if model.state.is_restoring()
        || model.pods().any(serves) && !model.pods().any(is_starting)
    {
        *draft.state.shutdown_mut() = None;
    }
}

/// Whether this member must start with the configuration that it had at the stop, and get later
/// changes only afterwards. Without this rule, all members would get an untested change at once. A
/// member that cannot start with its old configuration is exempt, because the change may be its
/// fix.
pub(crate) fn starts_unchanged(draft: &Draft<'_>, pod: SlotName) -> bool {
    if draft
        .state
        .cluster()
        .shutdown_in_stage(ShutdownStage::Starting)
        .is_none()
    {
        return false;
    }
    let model = draft.model;
    let binaries = draft
        .slot(pod)
        .launch_config()
        .map(|config| &config.program);
    let cannot_start = launch_config::repeated_start_failure(draft, pod).is_some()
        || binaries
            .is_some_and(|binaries| model.observed.why_not_at_hand(binaries).is_some())
        || certificates::unusable_files(model, pod).is_some()
        || model.runs(pod) && certificates::has_expired(model, pod);
    !cannot_start
}
