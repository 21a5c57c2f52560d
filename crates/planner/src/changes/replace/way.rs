//! Chooses where the new member goes, and whether the old one leaves first.

use std::time::Duration;

use etcd_launch::PodIndex;

use super::hand_over::last_replacement_is_finished;
use super::judging::may_be_elsewhere;
use super::{
    Condition, LOOKS_ELSEWHERE_FOR, another_at_work, condition, give_up, why_it_waits,
};
use crate::health::{member_list, quorum, quorum_loss};
use crate::model::record::{Duty, Exchange, NewPlace, Replace};
use crate::places::{offers_refused, placing};
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// How long a request that has no other way waits for a port that is taken.
const WAITS_FOR_A_PORT: Duration = Duration::from_secs(600);

enum Choice {
    Go(Exchange),
    Wait(WaitingReason),
    GiveUp(WaitingReason),
}

/// Turns a request into a way, once it is the member's turn.
pub(super) fn choose(draft: &mut Draft<'_>, index: PodIndex, asked: Replace) {
    let condition = condition(draft, index);
    if let Some(reason) = why_not_yet(draft, index, condition) {
        draft.wait(index, reason);
        draft.wake_in(Duration::from_secs(1));
        // The search for another agent begins when the member's turn comes.
        let since = draft.now();
        let is_old = since.since(asked.since) > LOOKS_ELSEWHERE_FOR / 2;
        if is_old && condition != Condition::Unknown {
            draft.seat_mut(index).duty = Duty::Replace(Replace { since, ..asked });
        }
        return;
    }
    match best(draft, index, asked, condition == Condition::Healthy) {
        Choice::Go(way) => {
            draft.seat_mut(index).duty.choose(way);
            // Present offers are kept for the new member, which is placed in the next turn.
            draft.keeps_offers |= way != Exchange::InPlace;
            draft.wake_in(Duration::from_secs(1));
        }
        Choice::Wait(reason) => draft.wait(index, reason),
        Choice::GiveUp(why) => give_up(draft, index, &why.to_string()),
    }
}

/// The first way that is open: another agent, the same volume, another volume of the same agent.
fn best(draft: &Draft<'_>, index: PodIndex, asked: Replace, is_healthy: bool) -> Choice {
    let (seat, place) = (draft.seat(index), asked.how.place);
    let is_alone = quorum::voters(&draft.record) == [index];
    let leaves_first = !is_alone && (asked.how.force || !is_healthy);
    let may_move = place != NewPlace::InPlace
        && may_be_elsewhere(draft.model, &draft.record, index, leaves_first);
    let mut refusals =
        match may_move.then(|| placing::could_move(draft, index, leaves_first)) {
            // A member that is down does not wait for an offer.
            Some(_) if leaves_first && !is_healthy => {
                return Choice::Go(Exchange::LeaveFirst);
            }
            Some(Ok(())) if leaves_first => return Choice::Go(Exchange::LeaveFirst),
            Some(Ok(())) => return Choice::Go(Exchange::JoinFirst),
            Some(Err(refusals)) => refusals,
            None => Default::default(),
        };

    let mut patience = may_move.then_some(LOOKS_ELSEWHERE_FOR);
    let placement = seat.placement.as_ref();
    let on_own_agent = match placing::could_stay(draft, index) {
        _ if is_alone || place == NewPlace::Elsewhere => None,
        _ if placement.is_some_and(|it| draft.model.suits_place(it)) => {
            Some(Exchange::InPlace)
        }
        Ok(()) => Some(Exchange::LeaveFirst),
        Err(refused) => {
            // Without a refusal, the agent has made no offer in this turn.
            patience = Some(LOOKS_ELSEWHERE_FOR * (1 + u32::from(refused.is_empty())));
            refusals.extend(refused);
            None
        }
    };

    let refusals = offers_refused::explained(draft, &refusals);
    if on_own_agent.is_none() && refusals.may_pass() {
        patience = Some(WAITS_FOR_A_PORT);
    }
    if let Some(patience) = patience.filter(|it| draft.now().since(asked.since) < *it) {
        let seconds = patience.as_secs();
        Choice::Wait(WaitingReason::LookingElsewhere { seconds, refusals })
    } else if !is_healthy && !is_there(draft, index) {
        let hostname = seat.hostname();
        Choice::Wait(WaitingReason::NoAgentLeft { hostname })
    } else {
        on_own_agent.map_or(
            Choice::GiveUp(WaitingReason::OffersRefused(refusals)),
            Choice::Go,
        )
    }
}

/// Why the way is not chosen yet. A dead member does not wait for the last replacement to finish,
/// which may even need its successor. `leave_first` reports when the replacement can begin.
fn why_not_yet(
    draft: &Draft<'_>,
    index: PodIndex,
    condition: Condition,
) -> Option<WaitingReason> {
    if condition == Condition::Unknown {
        return Some(super::why_undecided(draft, index));
    }
    let is_down = condition == Condition::Down;
    let busy = another_at_work(draft, index, condition);
    if busy.is_some() || !is_down && !last_replacement_is_finished(&draft.record) {
        return Some(why_it_waits(busy));
    }
    let why = member_list::unsettled(draft).filter(|_| !is_down)?;
    Some(WaitingReason::MembershipUnsettled { why })
}

/// Whether a pod's agent can stop its task, or offers its volume.
fn is_there(draft: &Draft<'_>, index: PodIndex) -> bool {
    let is_offered = draft.volume_seen(index).is_some_and(|it| it.present)
        && !quorum_loss::is_host_away(draft.model, index);
    draft.has_task_to_stop(index) || !draft.seat(index).runs() && is_offered
}
