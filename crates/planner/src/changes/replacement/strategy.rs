//! Chooses where the new member goes, and who goes first.

use std::time::Duration;

use etcd_launch::PodIndex;

use super::state::{self, Input};
use super::validation::may_be_elsewhere;
use super::{SEARCH_TIMEOUT, give_up, is_up, join_first, obstacle};
use crate::health::{member_list, quorum, quorum_loss};
use crate::model::record::{Exchange, NewPlace, Replace, ReplaceCause};
use crate::places::{fallback, offers_refused, placing};
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

/// How long a request without an alternative waits for a port that is in use.
const PORT_TIMEOUT: Duration = Duration::from_secs(600);

enum Choice {
    Use(Exchange),
    Wait(WaitingReason),
    GiveUp(WaitingReason),
}

pub(super) fn choose(draft: &mut Draft<'_>, pod: PodIndex, request: Replace) {
    let (now, is_down) = (draft.now(), draft.model.health(pod).is_down);
    // The last replacement may need the successor of a member that is down.
    let unsettled = join_first::retains_volume(&draft.record)
        .then_some(Cause::LastReplacement)
        .or_else(|| member_list::unsettled(draft))
        .filter(|_| !is_down)
        .map(|why| WaitingReason::MembershipUnsettled { why });
    if let Some(reason) = obstacle(draft, pod).or(unsettled) {
        // The search begins with the member's turn. Coarse steps spare the state store.
        if now.since(request.since) > SEARCH_TIMEOUT / 2 && (is_down || is_up(draft, pod))
        {
            state::apply(draft.seat_mut(pod), Input::RestartSearch(now));
        }
        return draft.poll(pod, reason);
    }
    match best(draft, pod, request, is_down) {
        Choice::Use(strategy) => {
            state::apply(draft.seat_mut(pod), Input::Choose(strategy));
            // The new member is placed in the next pass.
            draft.keeps_offers |= strategy != Exchange::InPlace;
            draft.wake_in(Duration::from_secs(1));
        }
        Choice::Wait(reason) => draft.wait(pod, reason),
        Choice::GiveUp(reason) if request.cause == ReplaceCause::Update => {
            // The update gives its own advice.
            let (cause, _) = reason.cause_and_remedies();
            state::apply(draft.seat_mut(pod), Input::GiveUp(cause));
            draft.poll(pod, reason);
        }
        Choice::GiveUp(reason) => give_up(draft, pod, &reason.to_string()),
    }
}

/// The first that is possible: another agent, the same volume, another volume of the same agent.
fn best(draft: &mut Draft<'_>, pod: PodIndex, request: Replace, is_down: bool) -> Choice {
    let (model, seat, place) = (draft.model, draft.seat(pod), request.how.place);
    let is_sole_voter = quorum::voters(&draft.record) == [pod];
    let leaves_first = !is_sole_voter && (request.how.force || is_down);
    let may_move = place != NewPlace::InPlace
        && may_be_elsewhere(model, &draft.record, pod, leaves_first);
    let mut refusals =
        match may_move.then(|| placing::could_move(draft, pod, leaves_first)) {
            // A member that is down waits for no offer.
            Some(offer) if leaves_first && (is_down || offer.is_ok()) => {
                return Choice::Use(Exchange::LeaveFirst);
            }
            Some(Ok(())) => return Choice::Use(Exchange::JoinFirst),
            Some(Err(refusals)) => refusals,
            None => draft.refusals.get(&pod).cloned().unwrap_or_default(),
        };
    // A member that is leaving frees its agent, but is removed only after the one that is down.
    let frees_agent = draft
        .record
        .seats
        .names()
        .any(|other| other.is_leaving() || !model.target.wants(other));
    let needs_other_agent =
        place != NewPlace::InPlace && quorum_loss::is_host_away(model, pod);
    if leaves_first && is_down && needs_other_agent && frees_agent {
        return Choice::Use(Exchange::LeaveFirst);
    }
    let mut timeout = may_move.then_some(SEARCH_TIMEOUT);
    let placement = seat.placement.as_ref();
    let on_own_agent = match placing::could_stay(draft, pod) {
        _ if is_sole_voter || place == NewPlace::Elsewhere => None,
        _ if placement.is_some_and(|own| fallback::accepts(draft, pod, own)) => {
            Some(Exchange::InPlace)
        }
        Ok(()) => Some(Exchange::LeaveFirst),
        Err(refused) => {
            refusals.extend(refused);
            let has_offered =
                placement.is_some_and(|own| refusals.contains_key(&own.agent_id));
            timeout = Some(SEARCH_TIMEOUT * (1 + u32::from(!has_offered)));
            None
        }
    };
    // An agent's offer is there for one pass, and its refusal has to last.
    draft.refusals.insert(pod, refusals.clone());
    let seat = draft.seat(pod);
    let refusals = offers_refused::explained(draft, &refusals);
    if on_own_agent.is_none() && refusals.may_pass() {
        timeout = Some(PORT_TIMEOUT);
    }
    let is_offered = !seat.runs()
        && draft.volume_seen(pod).is_some_and(|volume| volume.present)
        && !quorum_loss::is_host_away(model, pod);
    if let Some(timeout) =
        timeout.filter(|limit| draft.now().since(request.since) < *limit)
    {
        let seconds = timeout.as_secs();
        Choice::Wait(WaitingReason::LookingElsewhere { seconds, refusals })
    } else if is_down && !is_offered && !draft.has_task_to_stop(pod) {
        let hostname = seat.hostname();
        Choice::Wait(WaitingReason::NoAgentLeft { hostname })
    } else if let Some(strategy) = on_own_agent {
        Choice::Use(strategy)
    } else {
        Choice::GiveUp(WaitingReason::OffersRefused(refusals))
    }
}
