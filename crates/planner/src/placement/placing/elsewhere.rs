//! Whether a member could move to another place. This is checked before it moves.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use etcd_launch::SlotName;

use super::refusing::{Rules, is_in_region};
use crate::model::Model;
use crate::model::offer::{AgentFacts, AgentId, Hostname, Offer};
use crate::model::refusal::OfferRefusal;
use crate::model::state::{PersistedState, Slot};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::placement::constraints::Spot;
use crate::placement::{amounts, constraints, fallback};
use crate::reconcile::draft::Draft;

/// The agent has made its offer just before the old member was stopped, and repeats it within seconds.
const AWAITS_DESTINATION_FOR: Duration = Duration::from_secs(60);

type Refusals = BTreeMap<AgentId, OfferRefusal>;

/// The places of the members. If the pod's member leaves first, its own place does not
/// count.
pub(super) fn spots(
    state: &PersistedState,
    pod: SlotName,
    leaves_first: bool,
) -> Vec<Spot<'_>> {
    let slots = state.slots().iter();
    let slots = slots.filter(|(other, _)| !leaves_first || *other != pod);
    let places = slots.filter_map(|(_, slot)| slot.placement());
    places.map(Spot::from).collect()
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
    for target in fallback::candidate_settings(draft.model, &draft.state, pod) {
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
    let spots = spots(&draft.state, index, leaves_first);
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
    let spots = spots(&draft.state, index, true);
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
    model.observed.agents.is_none()
        || !free_agents(model, state, index, leaves_first).is_empty()
}

/// The listed agents that have none of the service's pods, and that the constraints allow for this one.
pub(crate) fn free_agents<'a>(
    model: &'a Model,
    state: &PersistedState,
    pod: SlotName,
    leaves_first: bool,
) -> Vec<&'a AgentFacts> {
    let agents = model.observed.agents.iter().flat_map(BTreeMap::values);
    let spots = spots(state, pod, leaves_first);
    agents
        .filter(|agent| obstacle(model, state, agent, &spots, model.clock).is_none())
        .collect()
}

/// Why an agent cannot hold a pod's new member, whatever it offers.
pub(crate) fn obstacle_on(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
    agent: &AgentFacts,
    leaves_first: bool,
) -> Option<String> {
    let spots = spots(state, pod, leaves_first);
    Some(match obstacle(model, state, agent, &spots, model.clock)? {
        Obstacle::Occupied(other) if other == pod => {
            "the member is there now. To replace it there, use --in-place".to_owned()
        }
        Obstacle::Occupied(other) => format!("{other} is there"),
        Obstacle::Maintenance => "Mesos wants that agent to be empty".to_owned(),
        Obstacle::Region => "the agent is in another region".to_owned(),
        Obstacle::Constraint(rule) => format!("the constraint {rule} forbids it"),
    })
}

pub(super) enum Obstacle<'a> {
    Occupied(SlotName),
    Maintenance,
    Region,
    Constraint(&'a dyn Display),
}

pub(super) fn obstacle<'a>(
    model: &'a Model,
    state: &PersistedState,
    agent: &AgentFacts,
    others: &[Spot<'_>],
    now: Timestamp,
) -> Option<Obstacle<'a>> {
    let is_there = |slot: &&Slot| {
        slot.placement()
            .is_some_and(|placement| placement.agent_id == agent.id)
    };
    if let Some(slot) = state.slots().values().find(is_there) {
        return Some(Obstacle::Occupied(slot.name()));
    }
    if agent.is_to_be_empty(model.to_calendar(now)) {
        return Some(Obstacle::Maintenance);
    }
    let spot = Spot::from(agent);
    if !is_in_region(model, spot) {
        return Some(Obstacle::Region);
    }
    let mut rules = model.target.placement.constraints().iter();
    let broken = rules.find(|rule| constraints::judge(rule, spot, others).is_err())?;
    Some(Obstacle::Constraint(broken))
}

/// The only host that may take the pod's next member.
///
/// If the old member has left already and that host no longer offers enough, any agent will do after a while: the
/// cluster needs its voter back.
pub(super) fn destination(
    state: &PersistedState,
    pod: SlotName,
    now: Timestamp,
) -> Option<&Hostname> {
    let slots = state.slots();
    let slot = slots.get(pod.leaving()).or(slots.get(pod))?;
    let host = slot.destination()?;
    let mut left = state
        .left_volumes()
        .iter()
        .filter(|volume| volume.pod().slot() == pod);
    let has_just_left = left.any(|volume| {
        volume
            .departure()
            .is_some_and(|left| now.since(left.since) < AWAITS_DESTINATION_FOR)
    });
    (slot.is_to_be_replaced() || has_just_left).then_some(host)
}
