//! Determines whether planned work, such as a restart or a removal, explains why a member does not
//! serve.
//!
//! Planned work explains only the outage of the member that it has taken out of service, only for a
//! limited time, and only until that member has served again.

use std::time::Duration;

use etcd_launch::{Phase, SlotName};

use crate::health::{alarms, answers, defragmenting, witness_table};
use crate::model::Model;
use crate::model::member_status::{MemberStatus, PlannedWork};
use crate::model::observed::{MesosLink, TaskState};
use crate::model::state::{
    EndKind, Launch, ReplaceCause, ShutdownStage, Slot, StopCause,
};
use crate::model::time::Timestamp;

/// How long an agent may take to fetch the binaries, and the executor to check the volume, before a
/// start is overdue.
pub(crate) const MEMBER_START_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a stopped member may wait to be launched again before that counts as a fault.
const RELAUNCH_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a starting etcd may show no progress before that counts as a fault. Its executor
/// reports the size of its files every 10 s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(20);

/// The extra startup time for each GiB of database, sized for a slow disk. etcd shows no progress
/// while it loads its database.
const LOAD_SECONDS_PER_GIB: u64 = 60;

/// How long Mesos may take to process a subscription, deliver a kill, or report the end of a task.
const MESOS_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// For how long after the scheduler's start failed subscription attempts are expected. The first
/// attempts fail while the leading master is still being looked up in ZooKeeper.
const MASTER_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the scheduler is removing this pod's member on request, and not because it has failed.
/// During a removal, the member's peers disconnect and its etcd exits.
#[must_use]
pub fn is_being_removed(model: &Model, pod: SlotName) -> bool {
    let slots = model.state.slots();
    let Some(slot) = slots.get(pod) else {
        return false;
    };
    let is_requested = |cause| cause != ReplaceCause::Policy;
    let successor_votes = slots.get(pod.current()).is_some_and(Slot::votes);
    let is_cancelled = !pod.is_leaving()
        && slots
            .get(pod.leaving())
            .is_some_and(|old| old.replacement().is_cancelled());
    let is_about_to_leave = slot.replacement().method().is_some()
        && slot.replacement().cause().is_some_and(is_requested);
    let has_handed_over =
        pod.is_leaving() && !slot.replacement().is_cancelled() && successor_votes;
    let is_given_up = slot.membership().replace_cause().is_some_and(is_requested);
    is_about_to_leave
        || has_handed_over
        || is_cancelled
        || is_given_up
        || !model.target.wants(pod)
}

/// Whether the pod's last launch never reached the agent, because the scheduler ended between
/// persisting and sending it. Such a launch does not count as a failure.
pub(crate) fn was_never_sent(slot: &Slot) -> bool {
    let Some(launch) = slot.launch() else {
        return false;
    };
    let is_gone = launch
        .end
        .as_ref()
        .is_some_and(|end| end.kind == EndKind::Gone);
    !launch.seen && is_gone && slot.failures().in_a_row == 0
}

/// Whether the scheduler has only just started, and has not had time to subscribe to Mesos.
pub(crate) fn is_subscribing(model: &Model) -> bool {
    let has_tried = model.observed.mesos != MesosLink::default();
    let limit = if has_tried {
        MASTER_DISCOVERY_TIMEOUT
    } else {
        MESOS_RESPONSE_TIMEOUT
    };
    model.observed.master_heard_at.is_none()
        && model.started.is_none_or(|at| is_recent(model, at, limit))
}

/// Whether the cluster has just been bootstrapped or restored. The members of such a cluster have
/// been down from its beginning, without having failed.
pub(super) fn is_new_cluster(model: &Model) -> bool {
    let since = model.state.cluster().since();
    since.is_some_and(|since| is_recent(model, since, MEMBER_START_TIMEOUT))
}

/// Whether the member was launched recently, and has not served since that launch.
pub(super) fn is_new_launch(model: &Model, pod: SlotName) -> bool {
    let launch = model.running(pod);
    launch.is_some_and(|launch| {
        model.history(pod).last_served_generation != Some(launch.generation)
            && is_recent(
                model,
                launch.issued,
                MEMBER_START_TIMEOUT + database_load_time(model),
            )
    })
}

/// Returns the planned work that explains why this member does not serve, or `None` if the outage
/// is unplanned.
pub(super) fn planned_work(
    model: &Model,
    pod: SlotName,
    slot: &Slot,
) -> Option<PlannedWork> {
    let state = &model.state;
    if !state.cluster().is_formed() {
        return Some(PlannedWork::Bootstrap);
    }
    if state.is_stopped() {
        return Some(PlannedWork::Shutdown);
    }
    if model.is_unreachable(pod) || state.volume_fault(pod).is_some() {
        return None;
    }
    if slot.paused().is_some() || slot.running().is_some_and(|launch| launch.paused) {
        return Some(PlannedWork::Pause);
    }
    if defragmenting::busy(model, state, model.clock) == Some(pod) {
        return Some(PlannedWork::Defragmentation);
    }
    let became_unavailable_within =
        |limit| is_recent(model, witness_table::unavailable_since(model, pod), limit);
    if slot.membership().is_lost() {
        // Giving up an initial member whose reservation was never made counts as planned, since it
        // had no data to lose.
        let is_planned = is_being_removed(model, pod)
            || !slot.is_deployed() && slot.failures().in_a_row == 0;
        return is_planned.then_some(PlannedWork::Removal);
    }
    if is_being_removed(model, pod) && became_unavailable_within(MESOS_RESPONSE_TIMEOUT) {
        return Some(PlannedWork::Removal);
    }
    let startup_work = if slot.membership().has_vote() {
        PlannedWork::Start
    } else {
        PlannedWork::Join
    };
    let Some(launch) = slot.running() else {
        return awaits_launch(model, slot).then_some(startup_work);
    };
    if launch.stop_asked.is_some() {
        return (!is_stop_overdue(model, pod)).then_some(PlannedWork::Stop);
    }
    // If the slot has no member, the running task belongs to a former member and is about to be
    // stopped.
    let is_expected = slot.membership().enrolled().is_none()
        || is_starting(model, pod, launch)
        || is_restarted_by_executor(model, pod);
    is_expected.then_some(startup_work)
}

/// Whether the pod's executor has just restarted etcd on purpose.
pub(super) fn is_restarted_by_executor(model: &Model, pod: SlotName) -> bool {
    let announced_at = model.history(pod).restart_announced_at;
    announced_at.is_some_and(|at| {
        is_recent(
            model,
            at,
            MESOS_RESPONSE_TIMEOUT + database_load_time(model),
        )
    })
}

/// Whether the scheduler has stopped this voter in order to start it again, and that restart is not overdue.
pub(crate) fn is_restarting(slot: &Slot, status: MemberStatus) -> bool {
    let Some(launch) = slot.launch() else {
        return false;
    };
    if !slot.votes() {
        return false;
    }
    let is_stopped = matches!(
        launch.stop_asked,
        Some(StopCause::Restart | StopCause::Roll)
    );
    match status {
        MemberStatus::Serving
        | MemberStatus::OutOfService {
            operation: PlannedWork::Stop,
        } => is_stopped,
        MemberStatus::OutOfService {
            operation: PlannedWork::Start,
        } => is_stopped || launch.follows_stop,
        _ => false,
    }
}

/// Whether the pod's task is still running although the grace period of its stop has passed.
pub(crate) fn is_stop_overdue(model: &Model, pod: SlotName) -> bool {
    let limit =
        Duration::from_millis(model.target.stop_grace_ms) + MESOS_RESPONSE_TIMEOUT;
    let since = model.history(pod).stopping_since;
    since.is_some_and(|since| !is_recent(model, since, limit))
}

fn awaits_launch(model: &Model, slot: &Slot) -> bool {
    if !slot.membership().has_vote() {
        return slot.failures().in_a_row == 0;
    }
    if let Some(start) = model
        .state
        .cluster()
        .shutdown_in_stage(ShutdownStage::Starting)
        && slot.last_end().is_none_or(|end| end.at <= start.since)
    {
        return is_recent(model, start.since, RELAUNCH_TIMEOUT);
    }
    let Some(end) = slot.last_end() else {
        return slot
            .down_since()
            .is_none_or(|since| is_recent(model, since, RELAUNCH_TIMEOUT));
    };
    let is_expected = end.kind == EndKind::Asked
        || was_never_sent(slot) && (is_new_cluster(model) || slot.down_since().is_none());
    // Allow more time during an update, since resizing the reservation takes several rounds of
    // offers.
    let limit = if slot.update_attempt().is_some() {
        MEMBER_START_TIMEOUT
    } else {
        RELAUNCH_TIMEOUT
    };
    is_expected && is_recent(model, end.at, limit)
}

/// Whether the member is still starting: it has not served since `launch`, and has shown progress
/// recently enough.
fn is_starting(model: &Model, pod: SlotName, launch: &Launch) -> bool {
    let (seen, history) = (model.seen(pod), model.history(pod));
    let is_inherited = model.started.is_none_or(|started| launch.issued < started);
    if history.last_served_generation == Some(launch.generation)
        || is_inherited && seen.last_probe().is_none()
    {
        return false;
    }
    let is_learner = model.state.slots()[pod].membership().is_learner();
    let learner_progress_at = match seen.learner {
        Some(learner) if is_learner => Some(learner.since),
        _ => None,
    };
    let last_progress_at = history
        .progress_at
        .max(learner_progress_at)
        .unwrap_or_default()
        .max(launch.issued);
    let is_within = |limit: Duration| {
        is_recent(model, last_progress_at, limit + database_load_time(model))
    };
    if let Some(answer) = answers::current(model, pod) {
        return !alarms::is_corrupt(answer) && is_within(PROGRESS_TIMEOUT);
    }
    let task = model.task(pod);
    let report = seen
        .disk_space_report
        .filter(|report| report.at > launch.issued);
    let runs_etcd = report.and_then(|report| report.etcd?.open_files).is_some();
    match model.phase(pod) {
        Some(Phase::Crashed { .. } | Phase::Refused(_)) => false,
        Some(Phase::EtcdStarted) => is_within(PROGRESS_TIMEOUT),
        // A learner that has answered before stops answering while it loads a snapshot.
        Some(Phase::Answering { .. }) => is_learner && is_within(PROGRESS_TIMEOUT),
        // The phase is unknown after a scheduler restart, because Mesos does not resend the
        // executor's last report.
        None if task.is_some_and(|task| task.state == TaskState::Running)
            || runs_etcd =>
        {
            is_within(PROGRESS_TIMEOUT)
        }
        _ => is_within(MEMBER_START_TIMEOUT),
    }
}

/// Returns how long a member may take to load the largest database of any member.
fn database_load_time(model: &Model) -> Duration {
    Duration::from_secs(database_bytes(model).saturating_mul(LOAD_SECONDS_PER_GIB) >> 30)
}

/// Returns the size of the largest database of any member, or 0 if no size is known.
pub(crate) fn database_bytes(model: &Model) -> u64 {
    let seen = || model.observed.slots.values();
    let in_use = seen()
        .filter_map(|seen| Some(seen.db_bytes_in_use?.0))
        .max();
    // The size on disk is only a fallback, since it includes the preallocated WAL.
    let on_disk = || {
        seen()
            .filter_map(|seen| Some(seen.disk_space_report?.data_bytes))
            .max()
    };
    in_use.or_else(on_disk).unwrap_or_default()
}

fn is_recent(model: &Model, at: Timestamp, within: Duration) -> bool {
    model.clock.since(at) < within
}
