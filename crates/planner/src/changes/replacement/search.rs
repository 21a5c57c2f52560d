//! The first step of a replacement: evaluates offers until a strategy can be chosen and persisted.

use std::time::Duration;

use etcd_launch::SlotName;

use super::strategy::{self, Choice, Refusal, Strategy, Wait};
use super::{SEARCH_TIMEOUT, facts, give_up, is_up, join_first, obstacle, preview};
use crate::health::member_list;
use crate::model::state::{ReplaceCause, ReplaceInput, ReplaceRequest};
use crate::placement::offers_refused;
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

pub(super) fn advance(draft: &mut Draft<'_>, pod: SlotName, request: ReplaceRequest) {
    let (now, is_down) = (draft.now(), draft.model.health(pod).is_down);
    let search_duration = now.since(request.since);
    // A member that is down does not wait for the previous replacement, which may itself be unable
    // to finish until the down member has a successor.
    let unsettled = if is_down {
        None
    } else if join_first::has_retained_old_volume(&draft.state) {
        Some(Cause::LastReplacement)
    } else {
        member_list::unsettled(draft)
    };
    let unsettled = unsettled.map(|why| WaitingReason::MembershipUnsettled { why });
    if let Some(reason) = obstacle(draft, pod).or(unsettled) {
        // Time spent waiting for other members does not count towards the search timeout. The timer
        // is reset only every half timeout, to limit writes to the state store.
        if search_duration > SEARCH_TIMEOUT / 2 && (is_down || is_up(draft, pod)) {
            draft
                .slot_mut(pod)
                .apply_replacement(ReplaceInput::RestartSearch(now));
        }
        return draft.poll(pod, reason);
    }

    let (inputs, refusals_by_agent) = facts::for_pending_request(draft, pod, request);
    let choice = strategy::choose(inputs);
    let refusals = offers_refused::explained(draft, &refusals_by_agent);
    if !matches!(choice, Choice::Use(strategy) if strategy.needs_other_agent()) {
        // An offer is only visible for one pass, so remember for later passes why each agent was
        // refused.
        draft.refusals.insert(pod, refusals_by_agent);
    }
    match choice {
        Choice::Use(strategy) => {
            draft
                .slot_mut(pod)
                .apply_replacement(ReplaceInput::Choose(strategy.method()));
            // Keep the offers, because the new member is placed in the next pass.
            draft.keeps_offers |= strategy != Strategy::InPlace;
            draft.wake_in(Duration::from_secs(1));
        }
        Choice::Wait(Wait::Health) => {
            let why = Cause::NotHealthy(pod);
            draft.poll(pod, WaitingReason::MembershipUnsettled { why });
        }
        Choice::Wait(Wait::Offers(limit)) => {
            let seconds = limit.as_secs();
            draft.wait(pod, WaitingReason::LookingElsewhere { seconds, refusals });
        }
        Choice::Wait(Wait::Agent) => {
            let hostname = draft.slot(pod).hostname();
            draft.wait(pod, WaitingReason::NoAgentLeft { hostname });
        }
        Choice::Refuse(Refusal::ExcludedHost) => {
            let why = preview::excluded_host_message(draft.model, &draft.state, pod);
            let why = format!("no other agent has offered enough resources, and {why}");
            draft
                .slot_mut(pod)
                .apply_replacement(ReplaceInput::GiveUp(why));
        }
        Choice::Refuse(
            Refusal::SoleVoter | Refusal::NoOtherAgent | Refusal::NoCapacity,
        ) => {
            let reason = WaitingReason::OffersRefused(refusals);
            if request.cause == ReplaceCause::Update {
                // Record only the cause, because a failed update adds its own remedies.
                let (cause, _) = reason.cause_and_remedies();
                draft
                    .slot_mut(pod)
                    .apply_replacement(ReplaceInput::GiveUp(cause));
                draft.poll(pod, reason);
            } else {
                give_up(draft, pod, &reason.to_string());
            }
        }
    }
}
