//! Collects the [`StrategyInputs`] from which the strategy for a member's replacement is chosen.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::strategy::{Health, OtherAgent, OwnAgent, Request, StrategyInputs};
use crate::health::{quorum, quorum_loss};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::observed::VolumeSeen;
use crate::model::offer::AgentId;
use crate::model::refusal::OfferRefusal;
use crate::model::state::{
    PersistedState, ReplaceCause, ReplaceOptions, ReplaceRequest, Slot,
};
use crate::model::target::Network;
use crate::placement::{exclusion, fallback, offers_refused, placing};
use crate::reconcile::draft::Draft;

/// Returns the inputs for a replacement request before any offer has been evaluated. The pod must
/// have a slot.
pub(super) fn for_new_request(
    model: &Assessment<'_>,
    pod: SlotName,
    how: ReplaceOptions,
    cause: ReplaceCause,
) -> StrategyInputs {
    let reservation = model.state.reservation_of(pod);
    let volume = reservation.and_then(|id| model.observed.volumes_seen.get(id));
    inputs_without_offers(model, &model.state, pod, how, cause, volume.copied())
}

/// Returns the inputs for a pending replacement, including the offers of this planner pass, and for
/// each agent the reason why its latest offer was refused.
pub(super) fn for_pending_request(
    draft: &Draft<'_>,
    pod: SlotName,
    request: ReplaceRequest,
) -> (StrategyInputs, BTreeMap<AgentId, OfferRefusal>) {
    let mut inputs = inputs_without_offers(
        draft.model,
        &draft.state,
        pod,
        request.how,
        request.cause,
        draft.volume_seen(pod),
    );
    inputs.search_duration = Some(draft.now().since(request.since));
    let mut refusals = draft.refusals.get(&pod).cloned().unwrap_or_default();
    if inputs.may_move() {
        match placing::could_move(draft, pod, inputs.request.leaves_first()) {
            Ok(()) => inputs.other_agent = OtherAgent::Offered,
            Err(refused) => refusals = refused,
        }
    }
    if inputs.request.allows_own_agent() && inputs.own_agent == OwnAgent::NoOffer {
        match placing::could_stay(draft, pod) {
            Ok(()) => inputs.own_agent = OwnAgent::OtherVolume,
            Err(refused) => {
                refusals.extend(refused);
                let placement = draft.slot(pod).placement();
                if placement.is_some_and(|own| refusals.contains_key(&own.agent_id)) {
                    inputs.own_agent = OwnAgent::Refused;
                }
            }
        }
    }
    inputs.has_temporary_refusal = offers_refused::explained(draft, &refusals).may_pass();
    (inputs, refusals)
}

fn inputs_without_offers(
    model: &Assessment<'_>,
    state: &PersistedState,
    pod: SlotName,
    how: ReplaceOptions,
    cause: ReplaceCause,
    volume: Option<VolumeSeen>,
) -> StrategyInputs {
    let slot = &state.slots()[pod];
    let request = Request {
        options: how,
        is_by_operator: cause == ReplaceCause::Operator,
        has_destination: slot.destination().is_some(),
        health: health(model, pod),
        is_host_excluded: exclusion::excluding_constraint(model, state, pod).is_some(),
        voter_count: quorum::voters(state).len(),
        is_voter: slot.membership().has_vote(),
    };
    let is_host_away = quorum_loss::is_host_away(model, pod);
    let can_vacate = if slot.runs() {
        !model.is_unreachable(pod)
    } else {
        !is_host_away && volume.is_some_and(|volume| volume.present)
    };
    let own_agent = match slot.placement() {
        Some(own) if fallback::accepts_reservation(model, state, pod, own) => {
            OwnAgent::Volume
        }
        _ => OwnAgent::NoOffer,
    };
    StrategyInputs {
        request,
        other_agent: other_agent(model, state, pod, request.leaves_first()),
        own_agent,
        is_host_unreachable: is_host_away,
        can_free_volume: can_vacate,
        has_temporary_refusal: false,
        search_duration: None,
    }
}

fn health(model: &Assessment<'_>, pod: SlotName) -> Health {
    if model.health(pod).is_down {
        Health::Down
    } else if model.status(pod).is_serving() || super::is_restarting(model, pod) {
        Health::Serving
    } else {
        Health::Uncertain
    }
}

fn other_agent(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
    leaves_first: bool,
) -> OtherAgent {
    let addresses_collide =
        !leaves_first && keeps_address(model, pod, &state.slots()[pod]);
    let is_leaving = |other: SlotName| other.is_leaving() || !model.target.wants(other);
    if !addresses_collide && placing::may_be_elsewhere(model, state, pod, leaves_first) {
        OtherAgent::Allowed
    } else if state.slots().names().any(is_leaving) {
        OtherAgent::BeingVacated
    } else {
        OtherAgent::Unavailable
    }
}

/// Whether the new member would have the old member's address also on another agent, as
/// on a virtual network. etcd accepts no two members with one address.
fn keeps_address(model: &Model, pod: SlotName, slot: &Slot) -> bool {
    let Some(placement) = slot.placement() else {
        return false;
    };
    let target = &model.target;
    matches!(target.network, Network::Virtual(_))
        && target.address_of(pod, &placement.address) == placement.address
        && target.needs.peer_port == placement.needs.peer_port
}
