//! The only module that stops members.

use std::time::Duration;

use etcd_launch::{MemberId, Phase, SlotName};

use super::guard::{self, StopPermit};
use crate::health::{KILL_RETRY_INTERVAL, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::effect::Effect;
use crate::model::finding::Reason;
use crate::model::member_status::{MemberStatus, ObservationGap, Symptom};
use crate::model::offer::{Hostname, TaskId};
use crate::model::state::{PersistedState, Slot, StopCause};
use crate::reconcile::draft::Draft;
use crate::waiting::{WaitingReason, WouldLoseQuorum};

/// The member is stopped after this time even if it still leads. etcd also hands over the
/// leadership when it gets SIGTERM.
const GIVE_UP_MOVING_LEADER_AFTER: Duration = Duration::from_secs(5);

/// After this many crashes in a row the other members cannot rely on this etcd.
const CRASHES_IN_A_ROW: u32 = 2;

/// Whether the cluster keeps quorum without a member, once the scheduler's own work on
/// the others is done. Checked when an operator wants to stop the member. If only the
/// scheduler's work is in the way, the request waits. If failed or paused members are in
/// the way, it is refused.
///
/// # Errors
///
/// Which pods must come back first.
pub(crate) fn judge(
    model: &Assessment<'_>,
    index: SlotName,
) -> Result<(), WouldLoseQuorum> {
    let slots = model.state.slots().iter();
    let slots = slots.filter(|(index, slot)| !index.is_leaving() && slot.is_deployed());
    let (mut voters, mut left) = (0, 0);
    let (mut paused, mut down) = (Vec::new(), Vec::new());
    for (other, slot) in slots {
        voters += 1;
        if other == index {
            continue;
        }
        // The pod's member is being replaced.
        let is_replaced =
            slot.is_to_be_replaced() || !slot.votes() && slot.placement().is_some();
        let status = model.status(other);
        let is_up = match status {
            MemberStatus::Serving => true,
            // Every answer tells the size in use. A member that has never answered is not just busy.
            MemberStatus::Unobserved {
                gap: ObservationGap::MissedProbe,
                ..
            } => model.seen(other).db_bytes_in_use.is_some(),
            MemberStatus::Unobserved { gap, .. } => gap.is_transient(),
            MemberStatus::OutOfService { .. } | MemberStatus::Failing { .. } => false,
        } || model.state.slots().has(other.leaving());
        if slot.paused().is_some() {
            paused.push(other);
        } else if is_up || is_replaced || guard::returns_by_itself(model, other, slot) {
            left += 1;
        } else {
            down.push(other);
        }
    }
    if voters <= 1 || left >= quorum::majority(voters) {
        return Ok(());
    }
    // These run, and serve again as soon as the others give them a quorum.
    let lacks_leader = |pod: &SlotName| {
        matches!(
            model.status(*pod),
            MemberStatus::Failing {
                symptom: Symptom::NoLeader,
                ..
            }
        ) || model.status(*pod).gap() == Some(ObservationGap::Election)
    };
    if !(paused.is_empty() && down.iter().all(lacks_leader)) {
        down.retain(|pod| !lacks_leader(pod));
    }
    let (unheard, down) = down.into_iter().partition(|pod| {
        matches!(
            model.finding(*pod).reason,
            Reason::ServesExecutor | Reason::RejectsScheduler
        )
    });
    Err(WouldLoseQuorum {
        unheard,
        left,
        voters,
        paused,
        down,
    })
}

/// The next step to stop a task: ask the guard, move the leadership away, send the kill.
pub(crate) fn stop(draft: &mut Draft<'_>, index: SlotName, cause: StopCause) {
    if draft.slot(index).is_stop_requested() {
        return stop_at_once(draft, index, cause);
    }
    match guard::request_stop_permit(draft, index, cause) {
        Err(reason) => {
            draft.poll(index, reason);
        }
        Ok(_) if super::draining::wait_for_drained_members(draft, index) => {}
        Ok(_) if move_leader_away(draft, index) => {}
        Ok(_) if super::draining::is_in_progress(draft, index) => {
            draft.wait(index, WaitingReason::Stopping);
        }
        Ok(permit) => record_and_kill(draft, index, cause, permit),
    }
}

/// Stops a task that no quorum can need, without waiting for other work. If the guard finds that one may, it is an
/// ordinary stop.
pub(crate) fn stop_at_once(draft: &mut Draft<'_>, index: SlotName, cause: StopCause) {
    match guard::unconditional_permit(draft, index) {
        Some(permit) => record_and_kill(draft, index, cause, permit),
        None if draft.slot(index).runs() => stop(draft, index, cause),
        None => {}
    }
}

/// Kills the service's tasks that no pod needs.
pub(crate) fn kill_strays(draft: &mut Draft<'_>) {
    for permit in guard::permits_for_stray_tasks(draft.model) {
        kill(draft, permit);
    }
}

fn record_and_kill(
    draft: &mut Draft<'_>,
    index: SlotName,
    cause: StopCause,
    permit: StopPermit,
) {
    draft.slot_mut(index).begin_stop(cause);
    kill(draft, permit);
    let reason = match draft.is_reachable(index) {
        true => WaitingReason::Stopping,
        // The task cannot be told to stop.
        false => WaitingReason::AgentUnreachable {
            hostname: draft
                .slot(index)
                .hostname()
                .unwrap_or_else(Hostname::unknown),
        },
    };
    draft.wait(index, reason);
}

/// Repeats the kill until each stopping task has ended, even if the stop is no longer
/// wanted. But if the task has not received the kill and the others would lose quorum
/// without the member, the stop is taken back.
pub(crate) fn finish_stops(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let running = draft.slot(index).running();
        let Some(launch) = running.filter(|it| it.stop_asked.is_some()) else {
            continue;
        };
        // The restore that wanted this stop was rolled back.
        let is_withdrawn = launch.stop_asked == Some(StopCause::AbandonedBirth)
            && draft.state.cluster().is_formed();
        let is_needed = || {
            draft.status(index).is_serving()
                && draft.count_without(index).allows_stop().is_err()
        };
        if is_unheard(draft, &launch.task_id) && (is_withdrawn || is_needed()) {
            draft.slot_mut(index).withdraw_stop();
        } else if !is_withdrawn
            && let Some(permit) = guard::unconditional_permit(draft, index)
        {
            kill(draft, permit);
        }
    }
}

/// Whether a task still runs long after it was told to stop. The kill was probably
/// lost.
fn is_unheard(draft: &Draft<'_>, task_id: &TaskId) -> bool {
    let session = draft.model.session().map(|session| session.since);
    let told = draft.model.observed.kills.get(task_id).copied();
    let is_late = |told| draft.now().since(told) >= KILL_RETRY_INTERVAL;
    told.max(session).is_some_and(is_late) && draft.state.cluster().is_formed()
}

/// Whether a task outlasts its kill, although its agent is reachable. Nothing waits for its end then.
pub(crate) fn does_not_stop(draft: &Draft<'_>, pod: SlotName) -> bool {
    draft.slot(pod).runs() && draft.model.health(pod).ignores_kill
}

/// Whether there is no etcd to stop: no task runs, the pod is paused, or etcd keeps
/// crashing.
pub(crate) fn runs_no_etcd(
    model: &Model,
    state: &PersistedState,
    index: SlotName,
) -> bool {
    let has_crashed = matches!(
        model.phase(index),
        Some(Phase::Crashed { crashes, .. }) if *crashes >= CRASHES_IN_A_ROW
    );
    let running = state.slots().get(index).and_then(Slot::running);
    has_crashed || running.is_none_or(|launch| launch.paused)
}

/// Moves the leadership away from a pod that leads, unless that has taken too long.
/// Returns true while it is under way.
pub(crate) fn move_leader_away(draft: &mut Draft<'_>, index: SlotName) -> bool {
    let to = leader_to_move_to(draft, index);
    if let Some(to) = to {
        move_leader(draft, index, to);
    }
    to.is_some()
}

/// The healthy voter that has applied most of the log, if the pod leads and there is
/// still time to move the leadership. One that stays comes before one that leaves too.
fn leader_to_move_to(draft: &Draft<'_>, index: SlotName) -> Option<MemberId> {
    let own_id = draft.slot(index).membership().member_id()?;
    if quorum::leader(draft.model)? != own_id {
        return None;
    }
    let asked = draft.model.seen(index).leader_transfer_requested_at;
    if asked.is_some_and(|at| draft.now().since(at) >= GIVE_UP_MOVING_LEADER_AFTER) {
        return None;
    }
    quorum::voters(&draft.state)
        .into_iter()
        .filter(|voter| *voter != index && !quorum::is_going_down(&draft.state, *voter))
        .filter(|voter| draft.status(*voter).is_serving())
        .filter_map(|voter| {
            Some((
                draft.model.target.wants(voter),
                draft.model.readings(voter)?,
            ))
        })
        .max_by_key(|(stays, answer)| {
            (*stays, answer.applied_index(), answer.member_id())
        })
        .map(|(_, answer)| answer.member_id())
}

fn move_leader(draft: &mut Draft<'_>, from: SlotName, to: MemberId) {
    draft.wait(from, WaitingReason::MovingLeader { to });
    let asked = draft.model.seen(from).leader_transfer_requested_at;
    match asked {
        Some(at) => draft.wake_at(at.plus(GIVE_UP_MOVING_LEADER_AFTER)),
        None => draft.effects.push(Effect::MoveLeader { from, to }),
    }
}

/// Sends a KILL, unless one was sent a moment ago.
fn kill(draft: &mut Draft<'_>, permit: StopPermit) {
    let task_id = permit.task_id();
    if let Some(told) = draft.model.observed.kills.get(task_id) {
        let again = told.plus(KILL_RETRY_INTERVAL);
        if again > draft.now() {
            draft.wake_at(again);
            return;
        }
    }
    let tells = |effect: &Effect| matches!(effect, Effect::Kill { task_id: id, .. } if id == task_id);
    if draft.model.is_in_flight(tells) || draft.effects.iter().any(tells) {
        return;
    }
    draft.effects.push(permit.into_effect());
}
