//! The only module that stops members.

use std::time::Duration;

use etcd_launch::{MemberId, Phase, PodIndex};

use crate::health::serving::{self, Serving, Witness};
use crate::health::{clocks, defragmenting, links, member_list, member_status, quorum};
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::member_status::{Gap, MemberStatus};
use crate::model::offer::{AgentId, Hostname, TaskId};
use crate::model::record::{Cluster, Record, Seat, StopCause};
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason, WouldLoseQuorum};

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
pub(crate) fn judge(model: &Model, index: PodIndex) -> Result<(), WouldLoseQuorum> {
    let seats = model.record.seats.iter();
    let seats = seats.filter(|(index, seat)| !index.is_leaving() && seat.deployed);
    let (mut voters, mut left) = (0, 0);
    let (mut paused, mut down) = (Vec::new(), Vec::new());
    for (other, seat) in seats {
        voters += 1;
        if other == index {
            continue;
        }
        // The pod's member is being replaced.
        let is_replaced =
            seat.is_to_be_replaced() || !seat.votes() && seat.placement.is_some();
        let status = member_status::of(model, other);
        let is_up = match status {
            MemberStatus::Serving => true,
            // Every answer tells the size in use. A member that has never answered is not just busy.
            MemberStatus::Unobserved {
                gap: Gap::MissedProbe,
                ..
            } => model.seen(other).in_use.is_some(),
            MemberStatus::Unobserved { gap, .. } => gap.is_transient(),
            MemberStatus::OutOfService { .. } | MemberStatus::Failing { .. } => false,
        } || model.record.seats.has(other.leaving());
        if seat.wish.paused.is_some() {
            paused.push(other);
        } else if is_up || is_replaced || is_down_by_us(model, other, seat) {
            left += 1;
        } else {
            down.push(other);
        }
    }
    if voters <= 1 || left >= quorum::majority(voters) {
        return Ok(());
    }
    let (unheard, down) = down.into_iter().partition(|pod| {
        matches!(
            serving::of_member(model, *pod),
            Serving::Seen(Witness::Executor | Witness::Refused)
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

/// Whether the scheduler itself has stopped the member and will bring it back without
/// help. A member that fails when it is launched again does not count.
fn is_down_by_us(model: &Model, index: PodIndex, seat: &Seat) -> bool {
    let is_lost = model
        .task(index)
        .is_some_and(|it| it.state.is_out_of_reach());
    let stops = seat.launch.as_ref().is_some_and(|launch| {
        let returns = launch.follows_stop
            && seat.failures.in_a_row == 0
            && !seat.is_to_be_replaced();
        let is_healthy = member_status::of(model, index).is_serving();
        launch.stop_asked.is_some() || returns && !is_healthy
    });
    seat.wish.paused.is_none() && !is_lost && (stops || seat.membership.joins())
}

/// Why a member may not stop now. Every procedure checks this before it stops a member or
/// keeps it from serving. A member that was told to stop counts as down from then on.
pub(crate) fn obstacle(draft: &Draft<'_>, index: PodIndex) -> Option<WaitingReason> {
    // Where no etcd runs, and before the cluster has formed, there is no quorum to lose.
    let is_formed = draft.record.cluster.is_formed();
    if !is_formed || runs_no_etcd(draft.model, &draft.record, index) {
        return None;
    }
    let (model, record) = (draft.model, &draft.record);
    if record.staging.is_some() {
        return Some(waits!(
            RestoreIsStaging,
            "waiting for the restore, whose data the members are staging"
        ));
    }
    let busy = defragmenting::busy(model, record, draft.now());
    if let Some(busy) = busy.filter(|busy| *busy != index) {
        return Some(WaitingReason::OneAtATime { busy });
    }
    if let Err(cost) = quorum::may_stop(model, record, index) {
        return Some(cost.into());
    }
    let mut others = record.seats.iter().filter(|(other, _)| *other != index);
    let is_down = |(other, pod): &(PodIndex, &Seat)| is_down_by_us(model, *other, pod);
    if let Some((busy, _)) = others.find(is_down) {
        return Some(WaitingReason::OneAtATime { busy });
    }
    let changes = draft.effects.iter().any(Effect::changes_members);
    let is_changing = changes || member_list::is_changing(model);
    is_changing.then_some(WaitingReason::MembershipUnsettled {
        why: Cause::ChangeNotShown,
    })
}

/// The next step to stop a task: check quorum, move the leadership away, send the kill.
pub(crate) fn stop(draft: &mut Draft<'_>, index: PodIndex, cause: StopCause) {
    if !draft.seat(index).is_told_to_stop() {
        if draft.model.task(index).is_none() {
            draft.wait(index, WaitingReason::Reconciling);
            return;
        }
        let busy = defragmenting::busy(draft.model, &draft.record, draft.now());
        let defragments =
            busy == Some(index) && !runs_no_etcd(draft.model, &draft.record, index);
        let is_itself = WaitingReason::OneAtATime { busy: index };
        let reason = defragments.then_some(is_itself);
        let comes_back = cause != StopCause::Replace;
        let reason = reason.or_else(|| would_stay_away(draft, index, comes_back));
        let costs_nothing = cause == StopCause::Restart && is_unresponsive(draft, index);
        if let Some(reason) =
            reason.or_else(|| obstacle(draft, index).filter(|_| !costs_nothing))
        {
            draft.wait(index, reason);
            draft.wake_in(Duration::from_secs(1));
            return;
        }
        if move_leader_away(draft, index) {
            return;
        }
        if super::draining::is_in_progress(draft, index) {
            draft.wait(index, WaitingReason::Stopping);
            return;
        }
    }
    stop_now(draft, index, cause);
}

/// Whether neither the scheduler nor its executor gets an answer from a member, and no quorum depends on it.
/// Its restart may be what everything else waits for.
pub(crate) fn is_unresponsive(draft: &Draft<'_>, index: PodIndex) -> bool {
    let healthy =
        draft.record.seats.iter().filter(|(pod, seat)| {
            !seat.is_told_to_stop() && draft.status(*pod).is_serving()
        });
    draft
        .status(index)
        .has_failed_for(member_status::DOWN_AFTER, draft.now())
        && quorum::fresh_answer(draft.model, index).is_none()
        && matches!(serving::of_member(draft.model, index), Serving::Absent(_))
        && (healthy.count() >= quorum::majority(quorum::voter_count(&draft.record))
            || serving::NobodyIsServed::seen(draft.model, &[]).is_ok())
}

/// Why a member that is to come back in its place could not.
fn would_stay_away(
    draft: &Draft<'_>,
    index: PodIndex,
    comes_back: bool,
) -> Option<WaitingReason> {
    let placement = draft
        .seat(index)
        .placement
        .as_ref()
        .filter(|_| comes_back)?;
    if links::is_data_deleted(draft.model, index) && !is_unresponsive(draft, index) {
        return Some(waits!(
            DataDeleted,
            "the member could not start again, since its data files were deleted"
        ));
    }
    let recipe = draft.seat(index).wish.recipe.as_ref();
    let needs_signature = recipe.is_some_and(|recipe| recipe.tls.has_certificates())
        && !draft.model.target.members_sign;
    if let Some(skew) = clocks::skew(draft.model, index).filter(|_| needs_signature) {
        return Some(waits!(
            ClockSkew,
            "the member would get no certificates, since the scheduler's clock is {skew} that of its host"
        ));
    }
    let agents = draft.model.observed.agents.as_ref()?;
    let agent = agents.get(&placement.agent_id)?;
    let hostname = placement.hostname.clone();
    agent
        .is_deactivated
        .then_some(WaitingReason::AgentDeactivated { hostname })
}

/// Stops a task without checking quorum.
pub(crate) fn stop_now(draft: &mut Draft<'_>, index: PodIndex, cause: StopCause) {
    let Some(launch) = draft.seat_mut(index).launch.as_mut() else {
        return;
    };
    launch.stop_asked.get_or_insert(cause);
    let (task_id, agent_id) = (launch.task_id.clone(), launch.agent_id.clone());
    kill(draft, Some(index), task_id, agent_id);
    let reason = match draft.is_reachable(index) {
        true => WaitingReason::Stopping,
        // The task cannot be told to stop.
        false => WaitingReason::AgentUnreachable {
            hostname: draft
                .seat(index)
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
    for index in draft.seat_names() {
        let running = draft.seat(index).running();
        let Some(launch) = running.filter(|it| it.stop_asked.is_some()) else {
            continue;
        };
        let (task_id, agent_id) = (launch.task_id.clone(), launch.agent_id.clone());
        if is_unheard(draft, index, &task_id)
            && quorum::may_stop(draft.model, &draft.record, index).is_err()
        {
            if let Some(launch) = &mut draft.seat_mut(index).launch {
                launch.stop_asked = None;
            }
        } else {
            kill(draft, Some(index), task_id, agent_id);
        }
    }
}

/// Whether a member still serves long after it was told to stop. The kill was probably
/// lost.
fn is_unheard(draft: &Draft<'_>, index: PodIndex, task_id: &TaskId) -> bool {
    let session = draft.model.session().map(|session| session.since);
    let told = draft.model.observed.kills.get(task_id).copied();
    let is_late = |told| draft.now().since(told) >= KILL_AGAIN_AFTER;
    told.max(session).is_some_and(is_late)
        && draft.record.cluster.is_formed()
        && draft.status(index).is_serving()
}

/// Whether there is no etcd to stop: no task runs, the pod is paused, or etcd keeps
/// crashing.
pub(crate) fn runs_no_etcd(model: &Model, record: &Record, index: PodIndex) -> bool {
    let report = model.task(index).and_then(|seen| seen.report.as_ref());
    let has_crashed = matches!(
        report.map(|report| &report.phase),
        Some(Phase::Crashed { crashes, .. }) if *crashes >= CRASHES_IN_A_ROW
    );
    let running = record.seats.get(index).and_then(Seat::running);
    has_crashed || running.is_none_or(|launch| launch.paused)
}

/// Moves the leadership away from a pod that leads, unless that has taken too long.
/// Returns true while it is under way.
pub(crate) fn move_leader_away(draft: &mut Draft<'_>, index: PodIndex) -> bool {
    let to = leader_to_move_to(draft, index);
    if let Some(to) = to {
        move_leader(draft, index, to);
    }
    to.is_some()
}

/// The healthy voter that has applied most of the log, if the pod leads and there is
/// still time to move the leadership.
fn leader_to_move_to(draft: &Draft<'_>, index: PodIndex) -> Option<MemberId> {
    let own_id = draft.seat(index).membership.member_id()?;
    if quorum::leader(draft.model)? != own_id {
        return None;
    }
    let asked = draft.model.seen(index).leader_move;
    if asked.is_some_and(|at| draft.now().since(at) >= GIVE_UP_MOVING_LEADER_AFTER) {
        return None;
    }
    quorum::voters(&draft.record)
        .into_iter()
        .filter(|voter| *voter != index)
        .filter(|voter| draft.status(*voter).is_serving())
        .filter_map(|voter| quorum::fresh_answer(draft.model, voter))
        .max_by_key(|answer| (answer.raft_applied_index, answer.member_id))
        .map(|answer| answer.member_id)
}

fn move_leader(draft: &mut Draft<'_>, from: PodIndex, to: MemberId) {
    draft.wait(
        from,
        waits!(MovingLeader, "moving leadership to member {to}"),
    );
    let asked = draft.model.seen(from).leader_move;
    match asked {
        Some(at) => draft.wake_at(at.plus(GIVE_UP_MOVING_LEADER_AFTER)),
        None => draft.effects.push(Effect::MoveLeader { from, to }),
    }
}

/// A task that still lives this long after KILL gets another one: the first call may not
/// have reached the agent.
pub(crate) const KILL_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Sends a KILL, unless one was sent a moment ago.
pub(crate) fn kill(
    draft: &mut Draft<'_>,
    pod: Option<etcd_launch::PodIndex>,
    task_id: TaskId,
    agent_id: AgentId,
) {
    if let Some(told) = draft.model.observed.kills.get(&task_id) {
        let again = told.plus(KILL_AGAIN_AFTER);
        if again > draft.now() {
            draft.wake_at(again);
            return;
        }
    }
    let tells = |effect: &Effect| matches!(effect, Effect::Kill { task_id: id, .. } if *id == task_id);
    if draft.model.is_in_flight(tells) || draft.effects.iter().any(tells) {
        return;
    }
    draft.effects.push(Effect::Kill {
        pod,
        task_id,
        agent_id,
        is_short: matches!(draft.record.cluster, Cluster::Abandoning { .. }),
    });
}
