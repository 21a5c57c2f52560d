//! Whether a member could move to another place. This is checked before it moves.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::refusing::{Rules, is_in_region};
use crate::model::Model;
use crate::model::offer::{AgentId, Offer};
use crate::model::refusal::OfferRefusal;
use crate::model::state::{PersistedState, Placement};
use crate::model::target::Target;
use crate::places::constraints::Spot;
use crate::places::{amounts, constraints, fallback};
use crate::turn::draft::Draft;

type Refusals = BTreeMap<AgentId, OfferRefusal>;

/// The places of the members. If the pod's member leaves first, its own place does not
/// count.
fn places(
    state: &PersistedState,
    index: SlotName,
    leaves_first: bool,
) -> Vec<&Placement> {
    let slots = state.slots().iter();
    let slots = slots.filter(|(other, _)| !leaves_first || *other != index);
    slots.filter_map(|(_, slot)| slot.placement()).collect()
}

/// Whether a present offer from another agent suits the member's successor.
///
/// # Errors
///
/// Why agents were refused when they last made an offer.
pub(crate) fn could_move(
    draft: &Draft<'_>,
    index: SlotName,
    leaves_first: bool,
) -> Result<(), Refusals> {
    with_any_candidate(draft, index, |target| {
        could_move_with(draft, target, index, leaves_first)
    })
}

/// The refusals are those for the preferred settings.
fn with_any_candidate(
    draft: &Draft<'_>,
    pod: SlotName,
    check: impl Fn(&Target) -> Result<(), Refusals>,
) -> Result<(), Refusals> {
    let mut first_refusals = None;
    for target in fallback::candidates(draft.model, &draft.state, pod) {
        match check(&target) {
            Ok(()) => return Ok(()),
            Err(refusals) => first_refusals = first_refusals.or(Some(refusals)),
        }
    }
    Err(first_refusals.unwrap_or_default())
}

/// As [`could_move`], for a successor with exactly the settings of `target`.
pub(crate) fn could_move_with(
    draft: &Draft<'_>,
    target: &Target,
    index: SlotName,
    leaves_first: bool,
) -> Result<(), Refusals> {
    let places = places(&draft.state, index, leaves_first);
    let spots: Vec<Spot<'_>> = places.into_iter().map(Spot::from).collect();
    let rules = Rules::of(draft, target, index, &spots);
    let own = draft.slot(index).placement().map(|it| &it.agent_id);
    let mut refusals = draft.refusals.get(&index).cloned().unwrap_or_default();
    let offers = draft.untaken_offers().into_iter();
    let now = draft.calendar();
    let is_other =
        |offer: &&Offer| Some(&offer.agent_id) != own && !offer.is_to_be_empty(now);
    for offer in offers.filter(is_other) {
        let Some(refusal) = rules.first_refusal(offer) else {
            return Ok(());
        };
        refusals.insert(offer.agent_id.clone(), refusal);
    }
    Err(refusals)
}

/// Whether the member's own agent has room for its successor on another volume. The old
/// place then keeps only its volume.
///
/// # Errors
///
/// Why not, if the agent has made an offer.
pub(crate) fn could_stay(draft: &Draft<'_>, index: SlotName) -> Result<(), Refusals> {
    with_any_candidate(draft, index, |target| could_stay_with(draft, target, index))
}

/// As [`could_stay`], for a successor with exactly the settings of `target`.
pub(crate) fn could_stay_with(
    draft: &Draft<'_>,
    target: &Target,
    index: SlotName,
) -> Result<(), Refusals> {
    let places = places(&draft.state, index, true);
    let spots: Vec<Spot<'_>> = places.into_iter().map(Spot::from).collect();
    let rules = Rules::of(draft, target, index, &spots);
    let Some(own) = draft.slot(index).placement() else {
        return Ok(());
    };
    let mut refusals = BTreeMap::new();
    let offers = draft.untaken_offers().into_iter();
    for offer in offers.filter(|offer| offer.agent_id == own.agent_id) {
        let mut offer = offer.clone();
        offer.free = offer.free.with(&own.amounts());
        // An earlier update may have reserved more for it, such as another port.
        if let Some(reserved) = offer.reserved.get(&own.reservation_id) {
            let (slot, has_volume) = (draft.slot(index), !reserved.volumes.is_empty());
            let more = amounts::extra(slot, &reserved.resources, has_volume);
            offer.free = offer.free.with(&more);
        }
        let Some(refusal) = rules.first_refusal(&offer) else {
            return Ok(());
        };
        refusals.insert(offer.agent_id, refusal);
    }
    Err(refusals)
}

/// Whether constraints allow a pod on an agent without any of the service's pods,
/// whatever that agent offers. If the agents are not known, they may.
pub(crate) fn may_be_elsewhere(
    model: &Model,
    state: &PersistedState,
    index: SlotName,
    leaves_first: bool,
) -> bool {
    let Some(agents) = &model.observed.agents else {
        return true;
    };
    let places = places(state, index, leaves_first);
    let spots: Vec<Spot<'_>> = places.into_iter().map(Spot::from).collect();
    let slots = state.slots().values();
    let taken: Vec<&AgentId> = slots
        .filter_map(|slot| Some(&slot.placement()?.agent_id))
        .collect();
    let constraints = model.target.placement.constraints();
    agents.values().any(|agent| {
        let spot = Spot::from(agent);
        let mut rules = constraints.iter();
        !taken.contains(&&agent.id)
            && !agent.is_to_be_empty(model.to_calendar(model.clock))
            && is_in_region(model, spot)
            && rules.all(|rule| constraints::judge(rule, spot, &spots).is_ok())
    })
}
