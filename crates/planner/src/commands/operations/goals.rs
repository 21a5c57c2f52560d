//! Whether an operation has reached its goal, cannot reach it any more, or still runs.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use etcd_launch::{ClusterId, MemberId, SlotName};

use crate::changes::agents::{self, HostDeletionBlocker};
use crate::changes::progress::{self, WorkStatus};
use crate::changes::volumes::save::{self, SaveState};
use crate::changes::{self, decommission, shutdown, undone_steps};
use crate::health::assess;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::Hostname;
use crate::model::offer::ReservationId;
use crate::model::overrides::PlanName;
use crate::model::state::OperationResult::{self, Failed, PlanFailed, Succeeded};
use crate::model::state::{Goal, Operation, PodGoal, Slot};
use crate::waiting::WaitingReason;

/// An announced update fails if the scheduler has not been restarted after this long. Marathon
/// restarts a scheduler within seconds of an update, so the update was evidently never sent to
/// Marathon.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(300);

/// The progress of a running operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub stage: GoalStage,
    /// The plan that shows the operation's steps, if there is one.
    pub plan: Option<PlanName>,
    /// What the operation waits for, if its plan does not show that.
    pub reason: Option<String>,
}

/// The stages of a running operation that API clients need to tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoalStage {
    /// The scheduler is working on the operation, or waits for something that the plan shows.
    Working,
    /// A restore has stopped no member yet.
    Preparing,
    /// A TLS switch or a CA rotation is paused until an operator confirms that the clients are
    /// ready.
    AwaitingClients,
    /// The options are accepted, and the cluster has not formed yet.
    Deploying,
    /// The options are rolled out, and no member serves.
    AwaitingQuorum,
}

/// `Break` with the result of an operation that has ended, or `Continue` with the progress of a
/// running operation.
type Evaluation = ControlFlow<OperationResult, Progress>;

/// The progress of an operation that has no stored result yet.
pub fn progress(model: &Model, operation: &Operation) -> Progress {
    let evaluation = evaluate(&assess(model), operation);
    // This stage is the fallback for an operation whose result is about to be persisted. A restore
    // reports `Preparing` until then, so that no client concludes that the members were stopped.
    let stage = match operation.goal {
        Goal::Restore { .. } => GoalStage::Preparing,
        _ => GoalStage::Working,
    };
    evaluation
        .continue_value()
        .unwrap_or(Progress { stage, ..WORKING })
}

const WORKING: Progress = Progress {
    stage: GoalStage::Working,
    plan: None,
    reason: None,
};

fn in_progress(stage: GoalStage, plan: PlanName, reason: Option<String>) -> Evaluation {
    Continue(Progress {
        stage,
        plan: Some(plan),
        reason,
    })
}

fn waits_for_plan(plan: PlanName) -> Evaluation {
    in_progress(GoalStage::Working, plan, None)
}

pub(super) fn evaluate(model: &Assessment<'_>, operation: &Operation) -> Evaluation {
    match &operation.goal {
        Goal::Stored => Break(Succeeded),
        Goal::StopCluster
            if model.state.is_stopped()
                && shutdown::pods_still_running(model).is_empty() =>
        {
            Break(Succeeded)
        }
        Goal::StopCluster => Continue(WORKING),
        Goal::StartCluster if model.state.cluster().shutdown().is_none() => {
            Break(Succeeded)
        }
        Goal::StartCluster => waits_for_plan(PlanName::Recovery),
        Goal::Update(_) if model.state.is_stopped() => in_progress(
            GoalStage::AwaitingQuorum,
            PlanName::Update,
            Some("the cluster is stopped, and gets the options after `start`".to_owned()),
        ),
        Goal::AnnouncedUpdate(_) => evaluate_announcement(model, operation),
        Goal::Pod(pod, goal) => evaluate_pod_goal(model, operation, *pod, goal),
        Goal::Drain(host) => match agents::validate_host_deletion(model, host) {
            Ok(()) => Break(Succeeded),
            Err(blocker)
                if blocker.may_clear_by_itself()
                    || blocker == HostDeletionBlocker::NoAgentList =>
            {
                in_progress(
                    GoalStage::Working,
                    PlanName::Recovery,
                    Some(blocker.to_string()),
                )
            }
            Err(blocker) => Break(Failed(blocker.to_string())),
        },
        Goal::Plan(PlanName::Maintenance) => evaluate_defragmentation(model, operation),
        Goal::Update(_) | Goal::Rollout(PlanName::Update, _) => evaluate_update(model),
        Goal::Plan(plan) | Goal::Rollout(plan, _) => evaluate_plan(model, *plan),
        Goal::Restore { number, stopped_by } => evaluate_restore(model, *number)
            .map_break(|result| match (result, stopped_by) {
                (PlanFailed(cause), Some(by)) => OperationResult::Cancelled {
                    by: by.clone(),
                    cause,
                },
                (result, _) => result,
            }),
        Goal::Stop(PlanName::Restore) => evaluate_rollback(model),
        Goal::Stop(_) => succeed_once_members_serve(model),
        Goal::GoneHost(host, pods, reservations) => {
            evaluate_gone_host(model, host, pods, reservations)
        }
        Goal::SaveVolumes(pod) => evaluate_save_volumes(model, *pod),
        Goal::Uninstall => match model.state.uninstall() {
            Some(uninstall) if uninstall.complete => Break(Succeeded),
            _ => waits_for_plan(PlanName::Deploy),
        },
        Goal::Job | Goal::PrefixRestore { .. } => Continue(WORKING),
    }
}

/// Evaluates an update that was announced but has not reached the scheduler yet, and fails it after
/// a timeout. Only the scheduler that DC/OS is about to replace runs this, because the start of the
/// new scheduler ends the wait.
fn evaluate_announcement(model: &Assessment<'_>, operation: &Operation) -> Evaluation {
    let since = operation
        .started_at
        .max(model.started.unwrap_or(model.clock));
    if model.clock.since(since) >= ANNOUNCEMENT_TIMEOUT {
        let cause = "DC/OS has not restarted the scheduler with these options. See `update status`";
        return Break(Failed(cause.to_owned()));
    }
    Continue(Progress {
        reason: Some("waiting for DC/OS to restart the scheduler".to_owned()),
        ..WORKING
    })
}

/// Evaluates the operation of declaring a host gone. It succeeds once that host's pods serve
/// elsewhere, regardless of faults of pods on other hosts.
fn evaluate_gone_host(
    model: &Assessment<'_>,
    host: &Hostname,
    pods: &[SlotName],
    reservations: &[ReservationId],
) -> Evaluation {
    let mut pods_still_on_host = agents::pods_on(&model.state, host);
    pods_still_on_host.retain(|pod| {
        model.state.slots()[*pod]
            .placement()
            .is_some_and(|placement| reservations.contains(&placement.reservation_id))
    });
    let mut undone = undone_steps::steps(model, PlanName::Recovery).into_iter();
    if let Some(step) = undone.find(|step| pods.contains(&step.pod)) {
        return Break(Failed(step.cause_and_remedy().0));
    }
    // The host has come back, and `agents::clear_host_gone` has cleared the mark that it is gone.
    if let Some(pod) = pods_still_on_host.iter().find(|pod| {
        pods.contains(pod)
            && progress::is_pod_steady(model, **pod)
            && !model.state.slots()[**pod].reservation_flags().host_gone
    }) {
        return Break(Failed(format!(
            "host {host} has returned, and {pod} serves there"
        )));
    }
    let mut target_pods = pods.iter().filter(|pod| model.target.wants(**pod));
    if target_pods.all(|pod| {
        progress::is_pod_steady(model, *pod) && !pods_still_on_host.contains(pod)
    }) {
        Break(Succeeded)
    } else {
        waits_for_plan(PlanName::Recovery)
    }
}

fn evaluate_pod_goal(
    model: &Assessment<'_>,
    operation: &Operation,
    pod: SlotName,
    goal: &PodGoal,
) -> Evaluation {
    let Some(slot) = model.state.slots().get(pod) else {
        // A pod of the target can lack a slot temporarily, because a restore recreates the slots.
        return if model.target.wants(pod.current()) && !pod.is_leaving() {
            waits_for_plan(PlanName::Recovery)
        } else {
            Break(Failed(format!("{pod} has left the service")))
        };
    };
    let serves = model.status(pod).is_serving();
    let has_no_replacement =
        !slot.is_to_be_replaced() && !model.state.slots().has(pod.leaving());
    // Check both slots of the pod, because a replacement may have moved the paused member to the
    // pod's `-leaving` slot.
    let mut pod_slots = model
        .state
        .slots()
        .values()
        .filter(|other| other.pod() == pod.pod());
    let paused = pod_slots.find(|other| other.paused().is_some());
    let is_reached = match goal {
        PodGoal::Restart {
            old_task,
            member,
            is_forced,
        } => {
            if let Some(result) = superseded_restart(model, operation, slot, *member) {
                return Break(result);
            }
            let is_restart_pending = slot.restart().is_some() || slot.is_stop_requested();
            match slot.running() {
                _ if is_restart_pending => false,
                Some(launch) if Some(&launch.task_id) == old_task.as_ref() => {
                    return Break(Failed(format!("{pod} was not restarted")));
                }
                Some(_) => serves || *is_forced && model.is_seen_serving(pod),
                None => false,
            }
        }
        PodGoal::Replace {
            old_member,
            cluster,
            host,
        } => {
            if let Some(result) =
                failed_replacement(model, operation, slot, *old_member, *cluster)
            {
                return Break(result);
            }
            let is_replaced = has_no_replacement
                && serves
                && slot.membership().member_id() != *old_member;
            if is_replaced && let Some(cause) = wrong_host_error(slot, host.as_ref()) {
                return Break(Failed(cause));
            }
            is_replaced
        }
        PodGoal::Keep(member)
            if has_no_replacement && slot.membership().member_id() != *member =>
        {
            return Break(Failed(format!("{pod} has another member already")));
        }
        PodGoal::Keep(_) => has_no_replacement && serves,
        PodGoal::Pause if paused.is_none() => {
            return Break(Failed(format!("{pod} is no longer paused")));
        }
        PodGoal::Pause => paused
            .and_then(Slot::running)
            .is_some_and(|launch| launch.paused),
        PodGoal::Resume => serves && slot.paused().is_none() && !slot.is_stop_requested(),
    };
    match (is_reached, slot.is_deployed()) {
        (true, _) => Break(Succeeded),
        (false, true) => waits_for_plan(PlanName::Recovery),
        (false, false) => waits_for_plan(PlanName::Deploy),
    }
}

/// A restart is superseded if its member is gone and a later operation replaces members.
/// Otherwise the task of the new member would count as the restart.
fn superseded_restart(
    model: &Assessment<'_>,
    operation: &Operation,
    slot: &Slot,
    member: Option<MemberId>,
) -> Option<OperationResult> {
    let (pod, member) = (slot.name(), member?);
    if slot.membership().member_id() == Some(member) && !slot.membership().is_lost() {
        return None;
    }
    let mut later = model.state.operations().after(operation.id);
    let replacing = later.find(|other| match &other.goal {
        Goal::Pod(replaced, PodGoal::Replace { .. }) => *replaced == pod,
        Goal::GoneHost(_, pods, _) => pods.contains(&pod),
        Goal::Drain(_) | Goal::Restore { .. } => true,
        _ => false,
    })?;
    let cause = format!("{pod} gets a new member instead");
    Some(OperationResult::Superseded {
        by: replacing.id,
        cause,
    })
}

fn failed_replacement(
    model: &Assessment<'_>,
    operation: &Operation,
    slot: &Slot,
    old_member: Option<MemberId>,
    cluster: Option<ClusterId>,
) -> Option<OperationResult> {
    let pod = slot.name();
    if cluster
        .zip(model.state.cluster().id())
        .is_some_and(|(before, now)| before != now)
    {
        let cause = format!(
            "the cluster was restored while {pod} was being replaced. See `status`"
        );
        let mut later = model.state.operations().after(operation.id);
        return Some(
            match later.rfind(|other| matches!(other.goal, Goal::Restore { .. })) {
                Some(restore) => OperationResult::Superseded {
                    by: restore.id,
                    cause,
                },
                None => Failed(cause),
            },
        );
    }
    if let Some(why) = slot.replacement().given_up_reason() {
        return Some(Failed(format!("{pod} was not replaced: {why}")));
    }
    let stays = slot.votes()
        && !slot.is_to_be_replaced()
        && slot.membership().member_id() == old_member;
    stays.then(|| {
        Failed(format!(
            "{pod} was not replaced. `events --pod {pod}` says why"
        ))
    })
}

/// Returns a failure message if the new member is not on the host that the operator chose. The
/// scheduler uses another agent if the chosen agent loses its capacity after the old member has
/// left.
fn wrong_host_error(slot: &Slot, chosen: Option<&Hostname>) -> Option<String> {
    let (pod, chosen, actual) = (slot.name(), chosen?, slot.hostname()?);
    (actual != *chosen).then(|| {
        format!("{pod} has a new member on {actual}, and not on {chosen}. `events --pod {pod}` says why")
    })
}

fn evaluate_save_volumes(model: &Assessment<'_>, pod: SlotName) -> Evaluation {
    let volumes = model
        .state
        .left_volumes()
        .iter()
        .filter(|volume| volume.pod().slot() == pod);
    let states: Vec<_> = volumes
        .map(|volume| (volume, save::state(model, volume)))
        .collect();
    if let Some((volume, _)) = states.iter().find(|(_, state)| state.is_in_progress()) {
        return Continue(Progress {
            reason: save::progress(model, volume),
            ..WORKING
        });
    }
    if let Some(cause) = states.iter().find_map(|(_, state)| state.failure()) {
        return Break(Failed(cause.to_owned()));
    }
    let mut retained = states
        .iter()
        .map(|(_, state)| state)
        .filter(|state| **state != SaveState::Released)
        .peekable();
    if retained.peek().is_some() && retained.all(|state| !state.is_unsaved()) {
        Break(Succeeded)
    } else {
        Break(Failed(format!(
            "the volumes of {pod} were not all saved. See `volume list` and `backup list`"
        )))
    }
}

/// Continues with whether the plan has work left, or breaks with a failed result if the plan has
/// errors.
fn has_work(
    model: &Assessment<'_>,
    plan: PlanName,
) -> ControlFlow<OperationResult, bool> {
    match progress::work_status(model, plan) {
        WorkStatus::Remains => Continue(true),
        WorkStatus::Done => Continue(false),
        WorkStatus::Failed(errors) => Break(PlanFailed(errors.join("; "))),
    }
}

fn fail_if_left_undone(
    model: &Assessment<'_>,
    plan: PlanName,
) -> ControlFlow<OperationResult> {
    match undone_steps::undone_step_messages(model, plan).join("; ") {
        undone if undone.is_empty() => Continue(()),
        undone => Break(Failed(undone)),
    }
}

/// Returns the progress of a plan that has work left. The stage is `AwaitingClients` if the plan is
/// paused until the clients are ready.
fn progress_of_plan(model: &Assessment<'_>, plan: PlanName) -> Evaluation {
    match changes::of(plan).awaited_approval(model, &model.state) {
        Some(
            pause @ (WaitingReason::ClientsSwitch { .. } | WaitingReason::ClientsRenew),
        ) => in_progress(GoalStage::AwaitingClients, plan, Some(pause.to_string())),
        _ => waits_for_plan(plan),
    }
}

fn evaluate_plan(model: &Assessment<'_>, plan: PlanName) -> Evaluation {
    if has_work(model, plan)? {
        return progress_of_plan(model, plan);
    }
    // A rolling restart skips a member that is about to leave. Wait until it has left, because it
    // would stay without a restart if its removal were cancelled.
    if plan == PlanName::RollingRestart
        && let Some(departure) = plan_removing_member(model)
    {
        return waits_for_plan(departure);
    }
    fail_if_left_undone(model, plan)?;
    Break(Succeeded)
}

/// Evaluates a defragmentation. Its plan also counts as complete if the members have left the
/// cluster, as all do in a restore, so the operation fails in that case.
fn evaluate_defragmentation(model: &Assessment<'_>, operation: &Operation) -> Evaluation {
    let (cluster, round) = (
        model.state.cluster(),
        model.state.maintenance().round.as_ref(),
    );
    let is_same_cluster =
        cluster.is_formed() && cluster.since() <= Some(operation.started_at);
    match evaluate_plan(model, PlanName::Maintenance) {
        Break(Succeeded) if !is_same_cluster || round.is_none_or(|round| round.steps.is_empty()) => Break(Failed(
            "the members were replaced or restored before their turn, and so were not defragmented".to_owned(),
        )),
        evaluation => evaluation,
    }
}

fn evaluate_restore(model: &Assessment<'_>, number: u32) -> Evaluation {
    let Some(restore) = model
        .state
        .restore()
        .filter(|restore| restore.number == number)
    else {
        // If this restore's backup was rejected, the earlier restore that it was to replace
        // continues, and holds the error message.
        let earlier_restore = model
            .state
            .restore()
            .filter(|restore| restore.number < number);
        return Break(
            match earlier_restore.and_then(|restore| restore.error.clone()) {
                Some(cause) => PlanFailed(cause),
                None => Failed(
                    "the scheduler has no record of this restore. See `status`"
                        .to_owned(),
                ),
            },
        );
    };
    let has_work = has_work(model, PlanName::Restore)?;
    match changes::of(PlanName::Restore).activity_outside_steps(model) {
        Some(WaitingReason::PreparingRestore { .. }) => {
            in_progress(GoalStage::Preparing, PlanName::Restore, None)
        }
        _ if has_work || restore.awaits_check() || !model.state.cluster().is_formed() => {
            waits_for_plan(PlanName::Restore)
        }
        _ => Break(Succeeded),
    }
}

/// A rollback has succeeded once the old members serve again. The stopped restore keeps its error, so that error alone
/// does not fail the rollback.
fn evaluate_rollback(model: &Assessment<'_>) -> Evaluation {
    let cluster = model.state.cluster();
    let has_failed = cluster
        .restore()
        .is_some_and(|restore| restore.has_failed());
    match progress::work_status(model, PlanName::Restore) {
        WorkStatus::Done | WorkStatus::Failed(_) if cluster.is_formed() => {
            succeed_once_members_serve(model)
        }
        WorkStatus::Failed(errors) if has_failed => Break(PlanFailed(errors.join("; "))),
        _ => waits_for_plan(PlanName::Restore),
    }
}

/// Evaluates an update, which goes through up to three plans: `update`, `switch-tls` and
/// `decommission`.
fn evaluate_update(model: &Assessment<'_>) -> Evaluation {
    for plan in [PlanName::Update, PlanName::SwitchTls] {
        if has_work(model, plan)? {
            return progress_of_plan(model, plan);
        }
    }
    if let Some(departure) = plan_removing_member(model) {
        return waits_for_plan(departure);
    }
    fail_if_left_undone(model, PlanName::Update)?;
    succeed_once_members_serve(model)
}

/// Returns the plan that still has to remove a member, or `None` if no member is leaving.
fn plan_removing_member(model: &Assessment<'_>) -> Option<PlanName> {
    if model.state.slots().names().any(SlotName::is_leaving) {
        Some(PlanName::Update)
    } else if decommission::surplus(&model.state, &model.target).is_empty() {
        None
    } else {
        Some(PlanName::Decommission)
    }
}

/// Succeeds once the cluster has formed and its voters serve. Members that are paused or have a
/// fault, such as a host that is off, are not waited for, because they may never serve.
fn succeed_once_members_serve(model: &Assessment<'_>) -> Evaluation {
    let slots = model.state.slots();
    let cluster = model.state.cluster();
    let all_are_paused = slots.values().all(|slot| slot.paused().is_some());
    let one_serves = slots.names().any(|pod| model.is_seen_serving(pod));
    let a_voter_is_starting = slots.iter().any(|(pod, slot)| {
        let status = model.status(pod);
        let is_expected = slot.votes() && slot.paused().is_none() && !status.is_fault();
        is_expected && (slot.is_stop_requested() || !status.is_serving())
    });
    let stage = if !cluster.is_formed() || cluster.is_identity_unknown() {
        GoalStage::Deploying
    } else if !all_are_paused && !one_serves {
        GoalStage::AwaitingQuorum
    } else if a_voter_is_starting {
        GoalStage::Working
    } else {
        return Break(Succeeded);
    };
    in_progress(
        stage,
        PlanName::Deploy,
        Some("waiting for the members to serve".to_owned()),
    )
}
