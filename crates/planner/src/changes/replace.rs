//! Replaces a pod's member by a new one.
//!
//! | where the new member goes | when | order |
//! |---|---|---|
//! | another agent | one is suitable | a healthy member leaves after the new one has joined, a dead one before |
//! | the same volume | no other agent is suitable | the old member leaves first; its data is set aside |
//! | another volume, perhaps on the same agent | its volume is not what the target wants | the old member leaves first; its place keeps only the volume |
//!
//! A member that leaves last keeps its seat, while its pod gets a second one for the new
//! member ([`Duty`]). The old volume is kept until the new member votes and all
//! members are healthy ([`crate::places::giving_back`]).

mod hand_over;
mod judging;
mod policy;
mod way;

pub(crate) use hand_over::hand_over;
pub(crate) use judging::cancel;
pub use judging::{CancelRefusal, ReplaceRefusal, judge, judge_cancel};
pub use policy::due_at;
pub(crate) use policy::replace_what_is_down_for_long;

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::changes::restore::sources;
use crate::changes::{agents, pause};
use crate::floor::stopping;
use crate::health::{member_list, member_status, quorum, quorum_loss};
use crate::members::{giving_up, removal};
use crate::model::member_status::{MemberStatus, Symptom};
use crate::model::record::{
    Duty, Enrolled, Exchange, Failures, HowToReplace, Membership, ReplaceCause, Restore,
    Seat, StopCause,
};
use crate::turn::draft::Draft;
use crate::words::{Cause, StopWouldCostQuorum, WaitingReason};

/// How long to wait for offers of other agents.
const LOOKS_ELSEWHERE_FOR: Duration = Duration::from_secs(60);

/// A member that leaves last is restarted if it goes down. If it stays down for this
/// long, it leaves first, since otherwise its successor could never join.
const DOWN_LEAVES_FIRST_AFTER: Duration = Duration::from_secs(60);

/// A member that keeps failing and returning leaves first once its replacement has waited for this long.
const STABILITY_IS_AWAITED_FOR: Duration = Duration::from_secs(30);

/// Records the request to replace a pod's member.
pub(crate) fn ask(
    draft: &mut Draft<'_>,
    index: PodIndex,
    how: HowToReplace,
    cause: ReplaceCause,
) {
    let now = draft.now();
    draft.seat_mut(index).ask_to_replace(how, cause, now);
    // Present offers are kept for the new member, which is placed in the next turn.
    draft.keeps_offers = true;
    draft.wake_in(Duration::from_secs(1));
}

/// Does the next step of the present replacement.
pub(crate) fn replace_members(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        if index.is_leaving() {
            leave_if_not_needed(draft, index);
            continue;
        }
        let seat = draft.seat_mut(index);
        if seat.placement.is_none() && seat.membership == Membership::Absent {
            // It has nothing to replace, and gets a new member anyway.
            seat.duty.serve();
        }
    }
    let mut asked = draft.seat_names();
    asked.retain(|index| !index.is_leaving() && draft.seat(*index).is_to_be_replaced());
    // A healthy voter can begin to leave only while no other member is joining.
    asked.sort_by_key(|index| {
        let seat = draft.seat(*index);
        let since = seat.duty.request().map(|replace| replace.since);
        let is_healthy = condition(draft, *index) == Condition::Healthy;
        (seat.duty.way().is_none(), is_healthy, since, *index)
    });
    let Some((busy, others)) = asked.split_first() else {
        return;
    };
    if let Duty::Replace(asked) = draft.seat(*busy).duty {
        way::choose(draft, *busy, asked);
    }
    leave_first(draft, *busy);
    for index in others {
        draft.wait(*index, WaitingReason::OneAtATime { busy: *busy });
    }
}

/// Drops the request. The old member continues.
fn give_up(draft: &mut Draft<'_>, index: PodIndex, why: &str) {
    let now = draft.now();
    let can_stop = pause::judge(draft.model, index).is_ok();
    let seat = draft.seat_mut(index);
    let cause = std::mem::take(&mut seat.duty)
        .request()
        .map(|replace| replace.cause);
    if cause == Some(ReplaceCause::Drain) && can_stop {
        agents::stop(seat, "`agent drain`", now);
    } else {
        seat.duty = Duty::ServeOn(format!("{why}. Add an agent, and try again"));
    }
}

/// The state of a member as far as a replacement needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// A healthy voter.
    Healthy,
    /// Its task does not run, its agent is unreachable, or its etcd takes no part in Raft.
    Down,
    /// Not known yet.
    Unknown,
}

fn condition(draft: &Draft<'_>, index: PodIndex) -> Condition {
    let (seat, status) = (draft.seat(index), draft.status(index));
    let has_lasted = status.has_failed_for(member_status::DOWN_AFTER, draft.now())
        || status.is_fault()
            && seat.is_to_be_replaced()
            && has_waited_for_stability(draft, index);
    let is_down = match status {
        // The quorum guard has counted it as down since its kill.
        _ if stopping::does_not_stop(draft, index) => true,
        _ if seat.is_told_to_stop() && !draft.is_reachable(index) => true,
        MemberStatus::Serving => return Condition::Healthy,
        // The other members do not need it for quorum.
        MemberStatus::Failing {
            symptom: Symptom::Corrupt,
            ..
        } => true,
        _ if !seat.membership.has_vote()
            || !seat.runs()
            || !draft.is_reachable(index) =>
        {
            true
        }
        // Without a quorum, a member that answers may only be waiting for the others.
        _ if quorum::fresh_answer(draft.model, index).is_some() => {
            has_lasted
                && draft
                    .record
                    .seats
                    .names()
                    .any(|other| draft.status(other).is_serving())
        }
        _ => has_lasted,
    };
    if is_down {
        Condition::Down
    } else {
        Condition::Unknown
    }
}

fn has_waited_for_stability(draft: &Draft<'_>, pod: PodIndex) -> bool {
    let wait = draft.model.evidence.waits.get(&pod.into());
    wait.is_some_and(|wait| {
        wait.elapsed.values().sum::<Duration>() >= STABILITY_IS_AWAITED_FOR
    })
}

/// Why it is not known yet whether the member leaves first or last.
fn why_undecided(draft: &Draft<'_>, pod: PodIndex) -> WaitingReason {
    if draft.model.task(pod).is_none() {
        return WaitingReason::Reconciling;
    }
    let why = cause!(
        "waiting to see whether the old member returns: it {}",
        draft.status(pod)
    );
    WaitingReason::MembershipUnsettled { why }
}

fn why_it_waits(busy: Option<PodIndex>) -> WaitingReason {
    match busy {
        Some(busy) => WaitingReason::OneAtATime { busy },
        None => WaitingReason::MembershipUnsettled {
            why: Cause::LastReplacement,
        },
    }
}

/// Lets a member leave before its successor has joined. It is down, or its successor
/// needs its volume, or the operator wants it.
fn leave_first(draft: &mut Draft<'_>, index: PodIndex) {
    let Some(how) = draft.seat(index).duty.way() else {
        return;
    };
    if !is_told_to_leave(draft, index) {
        if draft.seat(index).membership.is_learner()
            && !member_list::is_proven_learner(draft, index)
        {
            let why =
                cause!("waiting for other members to confirm that {index} is a learner");
            draft.wait(index, WaitingReason::MembershipUnsettled { why });
            draft.wake_in(Duration::from_secs(1));
            return;
        }
        let condition = condition(draft, index);
        let busy = another_at_work(draft, index, condition);
        let reason = match condition {
            _ if busy.is_some() => Some(why_it_waits(busy)),
            // `hand_over` begins this when events are applied.
            Condition::Healthy if how == Exchange::JoinFirst => {
                let why = cause!("waiting for the new member to join on another agent");
                Some(WaitingReason::MembershipUnsettled { why })
            }
            Condition::Unknown => Some(why_undecided(draft, index)),
            Condition::Healthy => member_list::unsettled(draft)
                .map(|why| WaitingReason::MembershipUnsettled { why }),
            Condition::Down => None,
        };
        if let Some(reason) = reason {
            draft.wait(index, reason);
            draft.wake_in(Duration::from_secs(1));
            // The resources that were found for its successor may be gone by then, and a member
            // that is down may go first.
            let may_change = how == Exchange::LeaveFirst || busy.is_some();
            if condition == Condition::Healthy && may_change {
                draft.seat_mut(index).duty.choose_again();
            }
            return;
        }
    }
    if leave(draft, index, how) {
        draft.seat_mut(index).duty.serve();
    }
}

/// A member that leaves last is removed by `members` once its successor has joined. If it
/// stays down before that, it leaves first, since etcd accepts no new member while a
/// voter is down.
fn leave_if_not_needed(draft: &mut Draft<'_>, index: PodIndex) {
    let successor = index.successor();
    match draft.seat(index).membership {
        _ if draft.record.is_reseed_source(index) => return,
        Membership::Absent
            if !draft.has_task_to_stop(index)
                || stopping::does_not_stop(draft, index) =>
        {
            // The member has left the cluster. Its place is kept as an old place.
            let why = why_replaced(draft.seat(index));
            giving_up::abandon_placement(draft, index, why);
            draft.record.seats.remove(index);
            return;
        }
        Membership::Absent | Membership::Lost { .. } => return,
        _ => {}
    }
    if removal::has_been_succeeded(draft, index) {
        return;
    }
    if draft.seat(index).duty.stays() {
        send_away(draft, successor);
    }
    let new = draft.record.seats.get(successor);
    let has_failed = new.is_some_and(|new| {
        let is_late = |since| draft.now().since(since) >= DOWN_LEAVES_FIRST_AFTER;
        new.votes() && new.down_since.is_some_and(is_late) && new.duty.way().is_none()
    });
    if has_failed {
        // The successor votes but is down. It leaves, and the old member gets its pod
        // back.
        draft.seat_mut(successor).duty.choose(Exchange::LeaveFirst);
    }
    let new = draft.record.seats.get(successor);
    // A successor that is being added is refused by etcd for as long as this voter is down.
    let can_join =
        new.is_some_and(|it| it.placement.is_some() && !it.membership.is_learner());
    let down_since = draft.seat(index).down_since;
    let is_down_for_long = down_since
        .is_some_and(|since| draft.now().since(since) >= DOWN_LEAVES_FIRST_AFTER);
    let makes_way = is_down_for_long && can_join;
    if !draft.seat(index).duty.stays() && (makes_way || is_told_to_leave(draft, index)) {
        leave(draft, index, Exchange::LeaveFirst);
    }
    if draft.status(index).is_serving() {
        let why = if draft.seat(index).duty.stays() {
            Cause::Leaving(successor)
        } else if draft.record.seats.get(successor).is_some_and(Seat::votes) {
            Cause::Unproved(successor)
        } else {
            cause!("the old member runs until the new member of {successor} votes")
        };
        draft.wait(index, WaitingReason::MembershipUnsettled { why });
    }
}

/// Removes the successor, because the old member stays.
fn send_away(draft: &mut Draft<'_>, successor: PodIndex) {
    let Some(seat) = draft.record.seats.get(successor) else {
        return;
    };
    if seat.votes() {
        // A healthy one is removed while it runs.
        if !removal::is_not_needed(draft, successor) {
            leave(draft, successor, Exchange::LeaveFirst);
        }
    } else if seat.membership.is_learner()
        && member_list::is_proven_learner(draft, successor)
    {
        if stopping::does_not_stop(draft, successor) {
            leave(draft, successor, Exchange::LeaveFirst);
        } else if draft.has_task_to_stop(successor) {
            // Its place is given back once its task has ended.
            stopping::stop_at_once(draft, successor, StopCause::Replace);
        } else {
            giving_up::lose_member(draft, successor, &Cause::OldMemberStays.to_string());
        }
    }
}

/// The next step to leave: first the task is stopped, then the member is removed. Returns
/// true when only the removal is left.
fn leave(draft: &mut Draft<'_>, index: PodIndex, how: Exchange) -> bool {
    if quorum::voters(&draft.record) == [index] {
        // The only voter has all data, so it stays whatever its state.
        let cost = StopWouldCostQuorum {
            healthy_without: 0,
            voters: 1,
        };
        draft.wait(index, cost.into());
        match draft.seat(index).duty {
            _ if index.is_leaving() => {}
            // A successor that was down for long, and has outlived the old member after all.
            Duty::Leave(_, None) => draft.seat_mut(index).duty.serve(),
            ref duty if duty.request().is_some() => {
                give_up(draft, index, "it has become the only voter");
            }
            _ => {}
        }
        return false;
    }
    let is_hung = stopping::does_not_stop(draft, index);
    if draft.has_task_to_stop(index) && !is_hung {
        // Without a quorum for its removal, a member that crashes would only be launched again, and its
        // executor would never get to report damaged data.
        let seat = draft.seat(index);
        let is_futile = seat.membership.has_vote()
            && !seat.is_told_to_stop()
            && stopping::runs_no_etcd(draft.model, &draft.record, index);
        match quorum::may_stop(draft.model, &draft.record, index) {
            Err(cost) if is_futile => draft.wait(index, cost.into()),
            _ => stopping::stop(draft, index, StopCause::Replace),
        }
        return false;
    }
    if draft.seat(index).runs() && how == Exchange::InPlace && !is_hung {
        // The volume is in use until the task has ended. Another agent may be suitable.
        let hostname = draft.seat(index).hostname();
        draft.wait(index, WaitingReason::NoAgentLeft { hostname });
        draft.seat_mut(index).duty.choose_again();
        return false;
    }
    // A member on an unreachable agent cannot be stopped, but it can be removed, and the
    // others then ignore it. If its agent returns, its task is killed.
    if let Err(cost) = quorum::may_stop(draft.model, &draft.record, index)
        && draft.seat(index).membership.has_vote()
    {
        draft.wait(index, cost.into());
        return false;
    }
    let why = why_replaced(draft.seat(index));
    let seat = draft.seat_mut(index);
    let stays_on_volume = how == Exchange::InPlace && seat.duty.request().is_some();
    // A learner is of no use to a quorum.
    let returns = seat
        .membership
        .enrolled()
        .filter(|_| stays_on_volume && seat.votes())
        .cloned();
    seat.down_since = None;
    seat.failures = Failures::default();
    if how != Exchange::InPlace {
        giving_up::abandon_placement(draft, index, why);
        look_again_for_successor(draft, index);
    }
    // In place, the successor waits until the old etcd has ended.
    if !(is_hung && how == Exchange::InPlace) {
        draft.seat_mut(index).launch = None;
    }
    giving_up::lose_member(draft, index, why);
    if let Membership::Lost { may_return, .. } = &mut draft.seat_mut(index).membership {
        *may_return = returns;
    }
    true
}

/// Members that have left for new ones on their volumes return if the others lose their quorum
/// before etcd has removed them.
pub(crate) fn take_back(draft: &mut Draft<'_>) {
    let is_restored = draft
        .record
        .restore
        .as_ref()
        .is_some_and(Restore::is_under_way);
    if is_restored
        || quorum_loss::Observation::of_draft(draft)
            .outage(sources::remedies)
            .is_none()
    {
        return;
    }
    let members = member_list::unconfirmed(draft);
    let is_member = |it: &Enrolled| {
        members.is_none_or(|all| all.iter().any(|seen| seen.member_id == it.member_id))
    };
    for index in draft.seat_names() {
        let was_requested = draft.record.volume_fault(index).is_none();
        let seat = draft.seat_mut(index);
        if let Membership::Lost {
            may_return: Some(enrolled),
            ..
        } = &seat.membership
            && seat.placement.is_some()
            && is_member(enrolled)
        {
            seat.membership = Membership::Voter(enrolled.clone());
            if was_requested && !index.is_leaving() {
                let why = "the other members lost their quorum meanwhile. Try again";
                seat.duty = Duty::ServeOn(why.to_owned());
            }
        }
    }
}

/// A new member has lost its place before it voted. The search for another agent has all its
/// time again.
fn look_again_for_successor(draft: &mut Draft<'_>, successor: PodIndex) {
    let now = draft.now();
    if let Some(old) = draft.record.seats.get_mut(successor.leaving())
        && let Duty::HandOver(asked, since) = &mut old.duty
    {
        (asked.since, *since) = (now, now);
    }
}

/// The reason as operators see it. Stuck learners and members with damaged data are
/// replaced without a request.
fn why_replaced(seat: &Seat) -> &'static str {
    let replace = seat.duty.request();
    replace.map_or("its data is rebuilt", |replace| replace.cause.as_str())
}

/// Whether the member's task was told to stop for the replacement.
fn is_told_to_leave(draft: &Draft<'_>, index: PodIndex) -> bool {
    let launch = draft.seat(index).launch.as_ref();
    launch.is_some_and(|launch| launch.stop_asked == Some(StopCause::Replace))
}

/// Another pod whose member is joining or leaving. A member that is down does not wait
/// for a joining one, since no member can join while a voter is down.
fn another_at_work(
    draft: &Draft<'_>,
    index: PodIndex,
    condition: Condition,
) -> Option<PodIndex> {
    let mut seats = draft.record.seats.iter();
    let at_work = |(other, seat): &(PodIndex, &Seat)| {
        let joins = other.is_leaving() || seat.membership.joins();
        let waits_for_joining = condition != Condition::Down;
        *other != index && (seat.membership.is_lost() || waits_for_joining && joins)
    };
    seats.find(at_work).map(|(other, _)| other)
}
