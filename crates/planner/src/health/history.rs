//! Updates each member's health history, on events and after each planner pass. No other module
//! writes that history.
//!
//! The history includes since when a member has been answering, silent, healthy or down. Of these
//! times, only the start of the downtime is persisted.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::{MemberId, Phase, SlotName};

use crate::health::{answers, assess, defragmenting, member_status, planned, quorum};
use crate::model::assessment::{Assessment, MemberHealth};
use crate::model::evidence::ClientCheckError;
use crate::model::interruptions::Interruptions;
use crate::model::member_status::PlannedWork;
use crate::model::member_status::{MemberStatus, ObservationGap};
use crate::model::observed::Probe;
use crate::model::seen::SlotObservations;
use crate::model::state::{EndKind, PersistedState, Slot};
use crate::model::time::{Stopwatch, Timestamp};
use crate::model::{Model, interruptions};
use crate::reconcile::draft::Draft;

/// Two crashes count as part of the same crash series if they are less than this far apart.
pub(crate) const CRASH_SERIES_TIMEOUT: Duration = Duration::from_secs(300);

/// How long it may take until every member has seen a leadership transfer that the scheduler
/// requested. A new term within this time is not counted as an unplanned election.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn record_probe(model: &mut Model, pod: SlotName, probe: Probe) {
    let (at, answer) = (probe.at, probe.answer.as_ref().ok());
    let has_quorum =
        answer.is_some_and(|answer| answer.linearizable && answer.leader.is_some());
    track_since(&mut model.observed.without_quorum_since, !has_quorum, at);
    let Some(seen) = model.seen_mut(pod) else {
        return;
    };
    track_since(&mut seen.probes.answering_since, answer.is_some(), at);
    track_since(&mut seen.probes.silent_since, answer.is_none(), at);
    seen.probes.has_seen_break |= answer.is_none();
    if let Some(in_use) = answer.map(|answer| answer.db_size_in_use_bytes) {
        seen.db_bytes_in_use
            .take_if(|(previous, _)| *previous != in_use);
        seen.db_bytes_in_use.get_or_insert((in_use, at));
    }
    let previous_answer = seen
        .probes
        .last
        .replace(probe)
        .and_then(|old| old.answer.ok());
    record_progress(
        model,
        pod,
        previous_answer.map(|answer| answer.raft_applied_index),
    );
    let status = member_status::of(model, pod);
    record_status(model, pod, status, at);
    // On a busy machine some answers arrive too late, so a briefly missed probe does not reset
    // `healthy_since`.
    if status.gap() != Some(ObservationGap::MissedProbe) {
        model.update_seen(pod, |seen| {
            track_since(&mut seen.probes.healthy_since, status.is_serving(), at)
        });
    }
}

/// Records that a failed probe was discarded because the scheduler was overloaded.
///
/// The member may really have hung, so its previous answer is dropped too. Its health is unknown
/// until the next probe.
pub(crate) fn record_discarded_probe(model: &mut Model, pod: SlotName, at: Timestamp) {
    let now = model.clock;
    if !model.runs(pod) {
        return;
    }
    model.update_seen(pod, |seen| {
        let probes = &mut seen.probes;
        (probes.last, probes.answering_since) = (None, None);
        probes.has_seen_break = true;
        let silent_since = *probes.silent_since.get_or_insert(at);
        if now.since(silent_since) >= member_status::MISSED_PROBE_GRACE {
            probes.healthy_since = None;
        }
    });
}

/// Updates `since`, the time since which a condition has held without interruption: sets it when
/// the condition begins to hold, and clears it when `holds` is false.
fn track_since(since: &mut Option<Timestamp>, holds: bool, now: Timestamp) {
    *since = holds.then(|| since.unwrap_or(now));
}

/// Drops a member's probe results. They are outdated once its etcd process has ended.
fn forget_answers(seen: &mut SlotObservations) {
    let probes = &mut seen.probes;
    (probes.last, probes.answering_since, probes.healthy_since) = (None, None, None);
    probes.has_seen_break = true;
}

fn record_progress(model: &mut Model, pod: SlotName, applied_before: Option<u64>) {
    let now = model.clock;
    let is_behind = member_status::lag(model, pod).is_some_and(|lag| lag > 0);
    let answer = answers::current(model, pod);
    let has_applied = answer.map(|answer| answer.raft_applied_index) != applied_before;
    let term = match answer {
        Some(answer) if answer.leader.is_some() => Some(answer.raft_term),
        _ => None,
    };
    let moved_at = model.observed.leader_moved_at;
    let is_learner = answer.is_some_and(|answer| answer.is_learner);
    let is_starting = is_learner || planned::is_new_launch(model, pod);
    let Some(history) = model.history_mut(pod) else {
        return;
    };
    if let Some(term) = term
        && history.term.replace(term).is_some_and(|old| old < term)
        && moved_at.is_none_or(|at| now.since(at) > LEADER_TRANSFER_TIMEOUT)
    {
        history.interruptions.record_election(now);
    }
    if is_behind && !has_applied {
        history.stalled_since.get_or_insert(now);
    } else {
        history.stalled_since = None;
        // Only a learner, or a voter that is still catching up, can make startup progress. A voter
        // that is not behind has nothing left to catch up on.
        let has_served = history.unavailable_since.is_none();
        let catches_up = is_behind && applied_before.is_some();
        if term.is_some() && is_starting && !has_served && (catches_up || is_learner) {
            history.progress_at = Some(now);
        }
    }
}

pub(crate) fn record_client_check(
    model: &mut Model,
    pod: SlotName,
    at: Timestamp,
    result: Result<(), ClientCheckError>,
) {
    let now = model.clock;
    if let Some(history) = model.history_mut(pod) {
        if let Err(ClientCheckError::Stalled(duration)) = result {
            // A slow read counts as an interruption only if the member was believed to serve all
            // the while. Otherwise the read has only waited for the member to start, or for the end
            // of an outage that is already known.
            let since = now.minus(duration);
            if history.last_served_generation.is_some()
                && history.unavailable_since.is_none()
                && history.last_explained_at < Some(since)
            {
                history.interruptions.record(Some(since), now);
            }
            return;
        }
        if result.is_ok() {
            history.client_check_passed_at = Some(at);
        }
        history.client_check_error = result.err();
    }
}

/// Records that the scheduler process itself did not run from `since` until now. As after a
/// scheduler start, each member's health is unknown until its next probe.
pub(crate) fn record_pause(model: &mut Model, since: Timestamp) {
    let now = model.clock;
    let pauses = &mut model.observed.host.pauses;
    pauses.retain(|pause| now.since(pause.end) <= interruptions::INTERRUPTION_WINDOW);
    pauses.push(since..now);
    for seen in model.observed.slots.values_mut() {
        seen.probes.last = None;
        let history = &mut seen.history;
        history.interruptions.record(None, since);
        history.counted_downtime.stop(since);
        (history.last_explained_at, history.stalled_since) = (Some(now), None);
    }
}

/// Records that a pod's executor has reported a new phase, as either a crash or startup progress.
pub(crate) fn record_phase(model: &mut Model, pod: SlotName, phase: &Phase) {
    let now = model.clock;
    if let Phase::Crashed { exit, .. } = phase {
        model.update_seen(pod, forget_answers);
        record_crash(model, pod, exit);
    } else if let Some(history) = model.history_mut(pod) {
        history.progress_at = Some(now);
    }
}

/// Records that an executor restarts its etcd on purpose, to keep it within the memory limit. This
/// counts as a restart, but not towards a crash series.
pub(crate) fn record_announced_restart(model: &mut Model, pod: SlotName) {
    let now = model.clock;
    let Some(history) = model.history_mut(pod) else {
        return;
    };
    history.restart_announced_at = Some(now);
    let restarts = &mut history.restarts;
    if restarts
        .last_at
        .is_some_and(|last| now.since(last) >= CRASH_SERIES_TIMEOUT)
    {
        restarts.crashes_in_series = 0;
    }
    restarts.count += 1;
    restarts.last_at = Some(now);
    "its executor has restarted etcd to keep it within node.mem"
        .clone_into(&mut restarts.last_reason);
}

/// Updates the member's history after the pod's task has ended. An end that the scheduler did not
/// request counts as a crash, with `reason` as its cause.
pub(crate) fn record_task_end(
    model: &mut Model,
    pod: SlotName,
    kind: EndKind,
    reason: &str,
) {
    model.update_seen(pod, forget_answers);
    model.update_seen(pod, |seen| seen.probes.silent_since = None);
    let slot = model.state.slots().get(pod);
    if kind != EndKind::Asked && !slot.is_some_and(planned::was_never_sent) {
        record_crash(model, pod, reason);
    }
    // Mark the pod as failed if its launch never served. Otherwise a member that never comes up
    // would get a new startup grace period with every restart.
    if is_start_abandoned(model, pod) {
        model.observed.failed_pods.insert(pod);
    }
    if let Some(history) = model.history_mut(pod) {
        (history.progress_at, history.client_check_passed_at) = (None, None);
        (history.client_check_error, history.term) = (None, None);
        history.agent_losses = Interruptions::default();
        // A requested stop ends the crash series, since the restart or update was the operator's
        // response to the crashes.
        if kind == EndKind::Asked {
            history.restarts.crashes_in_series = 0;
        }
    }
}

/// Whether a voter's latest launch has never served. Called when that launch is ending. Returns
/// `false` for a launch by an earlier scheduler process, whose history is not known.
fn is_start_abandoned(model: &Model, pod: SlotName) -> bool {
    let Some(slot) = model.state.slots().get(pod) else {
        return false;
    };
    let Some(launch) = slot.launch() else {
        return false;
    };
    let is_own_launch = model.started.is_some_and(|started| started < launch.issued);
    let has_served = model.history(pod).last_served_generation == Some(launch.generation);
    slot.votes() && !launch.paused && is_own_launch && !has_served
}

fn record_crash(model: &mut Model, pod: SlotName, reason: &str) {
    // etcd exits when its member is removed from the cluster, which is not a crash.
    if planned::is_being_removed(model, pod) {
        return;
    }
    let now = model.clock;
    let Some(history) = model.history_mut(pod) else {
        return;
    };
    history.restart_announced_at = None;
    let restarts = &mut history.restarts;
    let is_in_series = restarts
        .last_at
        .is_some_and(|last| now.since(last) < CRASH_SERIES_TIMEOUT);
    restarts.crashes_in_series = if is_in_series {
        restarts.crashes_in_series + 1
    } else {
        1
    };
    restarts.count += 1;
    restarts.last_at = Some(now);
    reason.clone_into(&mut restarts.last_reason);
}

/// Marks a pod as failed if its voter loses its member ID in `next` although no removal was
/// requested, even if no probe saw the failure. Call this before `next` becomes the model's state.
pub(crate) fn record_lost_voters(model: &mut Model, next: &PersistedState) {
    let is_replaced_in_next = |pod, slot: &Slot| {
        next.slots().get(pod).is_some_and(|new| {
            new.membership().member_id() != slot.membership().member_id()
                && next.reservation_of(pod) == model.state.reservation_of(pod)
        })
    };
    let lost: Vec<SlotName> = model
        .state
        .slots()
        .iter()
        .filter(|(pod, slot)| {
            slot.votes()
                && is_replaced_in_next(*pod, slot)
                && !planned::is_being_removed(model, *pod)
        })
        .map(|(pod, _)| pod)
        .collect();
    model.observed.failed_pods.extend(lost);
}

/// Records the current time if `next` has a different set of member IDs than the current state.
/// Call this before `next` becomes the model's state.
pub(crate) fn record_member_list(model: &mut Model, next: &PersistedState) {
    let member_ids = |state: &PersistedState| -> BTreeSet<MemberId> {
        let slots = state.slots().values();
        let managed = slots.filter_map(|slot| slot.membership().member_id());
        let unmanaged = state
            .unmanaged_members()
            .iter()
            .map(|member| member.member_id);
        managed.chain(unmanaged).collect()
    };
    if member_ids(&model.state) != member_ids(next) {
        model.observed.members_changed_at = model.clock;
    }
}

/// Updates every member's history after a planner pass.
///
/// A member is marked as failed by the status that a whole pass has seen, and not by single events,
/// because the events before a pass arrive in any order.
pub(crate) fn record_pass(model: &mut Model) {
    let state = &model.state;
    let is_formed = state.cluster().is_formed();
    if !is_formed {
        // Forget the authentication state, since a restored cluster has the users of its backup.
        model.observed.authentication.state = None;
    }
    // An operator's stop of the cluster is not an outage, and pods that had failed before the stop
    // are no longer marked as failed.
    let is_stopped = state.is_stopped();
    if is_stopped {
        model.observed.without_quorum_since = None;
    }
    model
        .observed
        .failed_pods
        .retain(|pod| is_formed && !is_stopped && state.slots().has(*pod));
    let assessment = assess(model);
    let counted_pods: Vec<SlotName> = model
        .pods()
        .filter(|pod| counts_for_replacement(&assessment, *pod))
        .collect();
    for (pod, MemberHealth { status, .. }) in assessment.members {
        count_downtime(model, pod, counted_pods.contains(&pod));
        let is_stopping = model.state.slots()[pod].is_stop_requested();
        if status.is_fault() || is_formed && is_stopping && is_start_abandoned(model, pod)
        {
            model.observed.failed_pods.insert(pod);
        }
        record_status(model, pod, status, model.clock);
    }
}

/// Whether the member's downtime currently counts towards `service.replace_after`.
///
/// It counts only while a witness confirms that the member is down and the other voters form a
/// serving majority. A scheduler that sees no majority may itself be the one that is cut off. If
/// that time counted, the scheduler could remove all other members as soon as the first one
/// answered again.
pub(crate) fn counts_for_replacement(model: &Assessment<'_>, pod: SlotName) -> bool {
    model.is_confirmed_down(pod)
        && quorum::count_without(model, &model.state, pod).is_majority()
}

fn count_downtime(model: &mut Model, pod: SlotName, counts_for_replacement: bool) {
    let (now, is_unreachable) = (model.clock, model.is_unreachable(pod));
    let is_reported = model.task(pod).is_some();
    let is_down = model.state.slots()[pod].down_since().is_some();
    let Some(history) = model.history_mut(pod) else {
        return;
    };
    // Right after a new subscription, Mesos has not reported the task's status yet, so the agent's
    // reachability is unknown.
    if is_reported {
        history.agent_losses.record_agent_loss(is_unreachable, now);
    }
    if is_unreachable {
        history.unreachable_at = Some(now);
    }
    match (is_down, counts_for_replacement) {
        (true, true) => history.counted_downtime.start(now),
        (true, false) => history.counted_downtime.stop(now),
        (false, _) => history.counted_downtime = Stopwatch::default(),
    }
}

fn record_status(model: &mut Model, pod: SlotName, status: MemberStatus, at: Timestamp) {
    let now: Timestamp = model.clock;
    let is_formed = model.state.cluster().is_formed();
    let launch = model.running(pod);
    let generation = launch.map(|launch| launch.generation);
    let is_stopping = launch.is_some_and(|launch| launch.stop_asked.is_some());
    if status.is_serving() {
        model.observed.failed_pods.remove(&pod);
    }
    let Some(history) = model.history_mut(pod) else {
        return;
    };
    let is_unobserved = status
        .gap()
        .is_some_and(|gap| gap != ObservationGap::NotProbedYet);
    let is_interruption = status.is_fault()
        || is_unobserved && history.last_served_generation == generation;
    history
        .interruptions
        .record(is_interruption.then_some(at), now);
    track_since(&mut history.stopping_since, is_stopping, now);
    if status.is_serving() {
        (history.unavailable_since, history.last_served_generation) = (None, generation);
        return;
    }
    history.unavailable_since.get_or_insert(now);
    if let MemberStatus::OutOfService { .. } = status {
        history.last_explained_at = Some(now);
    }
    // During bootstrap the initial members wait for each other, so the wait counts as startup
    // progress.
    if !is_formed {
        history.progress_at = Some(now);
    }
}

/// Persists the time since which each voter has been down. Intended downtime, such as a restart, a
/// pause or a defragmentation, does not count.
pub(crate) fn record_downtime(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        // A requested stop explains the downtime only if the agent is reachable, since a task on a
        // lost agent cannot be stopped.
        let is_stopped = (slot.restart().is_some() || slot.is_stop_requested())
            && draft.is_reachable(pod);
        let is_starting_after_shutdown = draft.state.cluster().shutdown().is_some()
            && model.status(pod)
                == MemberStatus::OutOfService {
                    operation: PlannedWork::Start,
                };
        let counts_as_downtime = (slot.is_deployed()
            || draft.state.cluster().is_formed())
            && slot.votes()
            && slot.paused().is_none()
            && !is_stopped
            && !is_starting_after_shutdown
            && !model.finding(pod).is_up()
            && defragmenting::busy(model, &draft.state, now) != Some(pod);
        let is_down = model.health(pod).is_down && model.is_confirmed_down(pod);
        if !counts_as_downtime || is_down && !planned::was_never_sent(slot) {
            draft.slot_mut(pod).track_downtime(counts_as_downtime, now);
        }
    }
}
