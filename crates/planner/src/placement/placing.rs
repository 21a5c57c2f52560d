//! Chooses an agent for each pod.
//!
//! A pod that has a place stays there, since its volume is there. A pod without a place
//! gets the best offer of those that were collected for a short time, by
//! [`choice::Score`]. An offer that breaks a rule is never used. Every refusal is counted
//! and shown to operators.

mod choice;
mod elsewhere;
pub(crate) mod fit;
mod old_place;

mod refusing;

use std::collections::BTreeMap;
use std::time::Duration;

use choice::Choice;
pub(crate) use elsewhere::{
    could_move, could_move_with, could_stay, could_stay_with, free_agents,
    may_be_elsewhere, obstacle_on,
};
use etcd_launch::SlotName;
pub(crate) use refusing::AVOIDED_IS_FORGOTTEN_AFTER;
use refusing::Rules;

use crate::health::quorum_loss;
use crate::model::effect::OfferOperation;
use crate::model::offer::{AgentFacts, Disk, Offer, ReservationId, VolumeId};
use crate::model::refusal::OfferRefusal;
use crate::model::retries::OperationKind;
use crate::model::state::{
    IdLabel, MembersPhase, Membership, Placement, PlacementStage, ReplaceLocation,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;
use crate::model::{Model, refusal};
use crate::placement::constraints::Spot;
use crate::placement::{constraints, earlier_service, fallback, offers_refused};
use crate::quorum_guard::plan_order;
use crate::quorum_guard::priority::Priority;
use crate::reconcile::decision::OfferOutcome;
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// How many results are described in a turn. The others are only counted.
const OUTCOMES_IN_FULL: usize = 100;

/// Finds a place for every pod that needs one.
pub(crate) fn place_pods(draft: &mut Draft<'_>) {
    let (mut wanting, settled): (Vec<SlotName>, Vec<SlotName>) = draft
        .wanted_pods()
        .partition(|index| wants_place(draft, *index));
    for index in settled {
        let looks = draft.waiting.get(&index);
        match looks {
            Some(
                WaitingReason::NoPlaceToMove { .. }
                | WaitingReason::LookingElsewhere { .. },
            ) => {
                if let Err(refusals) = could_move(draft, index, false) {
                    draft.refusals.insert(index, refusals);
                }
            }
            _ => {
                draft.refusals.remove(&index);
            }
        }
    }
    if let Some(reason) = earlier_service::found(draft.model, &draft.state) {
        for index in wanting {
            draft.wait(index, reason.clone());
        }
        return;
    }
    wanting.sort_by_key(|pod| Priority::for_pod(draft, *pod));
    // A repair takes no offer until its old member has been removed.
    if let Some(busy) =
        repair_without_agent(draft).filter(|repair| !wanting.contains(repair))
    {
        let repairs = wanting
            .partition_point(|pod| Priority::for_pod(draft, *pod) == Priority::Repair);
        for pod in wanting.split_off(repairs) {
            draft.wait(pod, WaitingReason::OneAtATime { busy });
        }
    }
    if wanting.is_empty() {
        return;
    }
    if let Some(until) = collects_until(draft) {
        draft.keeps_offers = true;
        draft.wake_at(until);
        let offers = draft.untaken_offers().len();
        for index in wanting {
            // What was wrong with the last offers is most likely still wrong.
            let is_known = draft.refusals.get(&index).is_some_and(|it| !it.is_empty());
            let reason = match is_known {
                true => why_no_place(draft, index),
                false => WaitingReason::CollectingOffers { offers },
            };
            draft.wait(index, reason);
        }
        return;
    }
    for index in wanting {
        if !draft.waits_to_retry(index, OperationKind::Reserve) {
            place(draft, index);
        }
    }
}

/// A pod that is being repaired, and needs another agent for that.
pub(crate) fn repair_without_agent(draft: &Draft<'_>) -> Option<SlotName> {
    if !draft.state.cluster().is_formed() {
        return None;
    }
    draft.wanted_pods().find(|pod| {
        let slot = draft.slot(*pod);
        let may_move = slot
            .replacement()
            .request()
            .is_some_and(|request| request.how.place != ReplaceLocation::InPlace);
        let needs_agent = slot.placement().is_none()
            || (may_move && quorum_loss::is_host_away(draft.model, *pod));
        needs_agent
            && Priority::for_pod(draft, *pod) == Priority::Repair
            && plan_order::obstacle_to_repair(&draft.state, *pod).is_none()
    })
}

/// Whether the pod needs a place now. While the cluster is forming or starts over, places
/// are fixed.
pub(crate) fn wants_place(draft: &Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    let stage_allows = match draft.state.cluster().phase() {
        MembersPhase::Absent => true,
        MembersPhase::Forming | MembersPhase::Stopping => false,
        MembersPhase::Formed => *slot.membership() == Membership::Absent,
    };
    stage_allows
        && slot.placement().is_none()
        && !draft.accept_in_flight(index)
        && plan_order::obstacle(&draft.state, &draft.model.target, index).is_none()
}

/// Until when offers are collected before places are chosen. `None` if there are no
/// offers or the time is over.
///
/// The first suitable offer is seldom the best. The master sends the offers of one
/// allocation round almost at the same time. Held offers block other frameworks, so the
/// wait is short.
fn collects_until(draft: &Draft<'_>) -> Option<Timestamp> {
    let window = Duration::from_millis(draft.model.target.offer_collection_ms);
    let first = draft
        .untaken_offers()
        .into_iter()
        .map(|offer| offer.received)
        .min()?;
    let until = first.plus(window);
    (until > draft.now()).then_some(until)
}

fn place(draft: &mut Draft<'_>, index: SlotName) {
    let freed = old_place::freed(draft, index);
    let offers = draft.untaken_offers().into_iter();
    let offers =
        offers.map(|offer| freed.get(&offer.id).map_or(offer, |(offer, _)| offer));
    let offers: Vec<&Offer> = offers.collect();
    // A lost member has no place any more, even if it is not removed yet.
    let spots = elsewhere::spots(&draft.state, index, true);
    let candidates = fallback::candidate_settings(draft.model, &draft.state, index);
    let fitting = candidates.iter().find(|target| {
        let rules = Rules::of(draft, target, index, &spots);
        candidates.len() == 1
            || offers
                .iter()
                .any(|offer| rules.first_refusal(offer).is_none())
    });
    let target: &Target = fitting.unwrap_or(&candidates[0]);
    let (rules, needs) = (Rules::of(draft, target, index, &spots), target.needs);
    let staying = draft
        .state
        .slots()
        .values()
        .filter(|it| it.pod() != index.pod());
    let staying = staying.filter_map(|slot| slot.placement());
    let staying: Vec<Spot<'_>> = staying.map(Spot::from).collect();
    let mut best: Option<Choice<'_>> = None;
    let mut refusals = BTreeMap::new();
    for offer in &offers {
        match rules.first_refusal(offer) {
            None => {
                let choice = Choice::new(&rules, &staying, offer);
                best = Some(match best.take() {
                    Some(better) if better.score <= choice.score => better,
                    _ => choice,
                });
            }
            Some(refusal) => {
                refusals.insert(offer.agent_id.clone(), refusal);
            }
        }
    }
    for offer in draft.taken_offers() {
        let refusal = rules.first_refusal(offer).unwrap_or(OfferRefusal::Taken);
        refusals.insert(offer.agent_id.clone(), refusal);
    }
    if best
        .as_ref()
        .is_some_and(|best| rules.awaits_emptier_zone(&staying, best.offer))
    {
        let offers = offers.len();
        draft.wake_in(Duration::from_secs(1));
        return draft.wait(index, WaitingReason::CollectingOffers { offers });
    }
    let outcomes = outcomes(&rules, index, &offers, best.as_ref());
    let chosen = best.map(|choice| (choice.offer, choice.disk));
    for (agent_id, refusal) in &refusals {
        let judged = &mut draft.judged;
        *judged.reasons.entry(refusal.clone()).or_default() += 1;
        *judged.refused_agents.entry(agent_id.clone()).or_default() += 1;
    }
    draft.judged.outcomes.extend(outcomes);
    if let Some((offer, disk)) = chosen {
        take(draft, offer, disk, index, target);
        let freeing = freed.get(&offer.id).map(|(_, operation)| operation.clone());
        if let Some(accept) = draft.accepts.get_mut(&index) {
            accept.operations.splice(0..0, freeing);
        }
        return;
    }
    if old_place::take_again(draft, index) {
        return;
    }
    let known = draft.refusals.entry(index).or_default();
    // Agents that offered no port that was wanted before may offer those of now.
    known.retain(|_, refusal| match refusal {
        OfferRefusal::Port { port } => needs.ports().contains(port),
        _ => true,
    });
    known.extend(refusals);
    let reason = why_no_place(draft, index);
    if let Some(until) = next_agent_to_be_tried(draft) {
        draft.wake_at(until);
    }
    draft.wait(index, reason);
}

/// The result for each offer, with a description for the first ones.
fn outcomes(
    rules: &Rules<'_>,
    index: SlotName,
    offers: &[&Offer],
    best: Option<&Choice<'_>>,
) -> Vec<OfferOutcome> {
    let taken = best.map(|choice| &choice.offer.id);
    let mut outcomes: Vec<OfferOutcome> = offers
        .iter()
        .take(OUTCOMES_IN_FULL)
        .filter(|offer| Some(&offer.id) != taken)
        .map(|offer| OfferOutcome {
            pod: index,
            agent_id: offer.agent_id.clone(),
            hostname: offer.hostname.clone(),
            taken: false,
            why: match rules.all_refusals(offer) {
                whys if whys.is_empty() => vec!["another offer was better".to_owned()],
                whys => whys,
            },
        })
        .collect();
    if let Some(choice) = best {
        outcomes.push(OfferOutcome {
            pod: index,
            agent_id: choice.offer.agent_id.clone(),
            hostname: choice.offer.hostname.clone(),
            taken: true,
            why: vec![choice.score.to_string()],
        });
    }
    outcomes
}

pub(crate) fn why_no_place(draft: &Draft<'_>, index: SlotName) -> WaitingReason {
    let by_agent = draft.refusals.get(&index).filter(|it| !it.is_empty());
    if let Some(why) = impossible(draft.model) {
        let refusals = by_agent.map(refusal::count).unwrap_or_default();
        return WaitingReason::CannotBePlaced { why, refusals };
    }
    match by_agent {
        Some(by_agent) => {
            WaitingReason::OffersRefused(offers_refused::explained(draft, by_agent))
        }
        None => {
            let session = draft.model.session();
            let since = session.map_or(draft.now(), |session| session.since);
            WaitingReason::NoOffer { since }
        }
    }
}

/// The most members that agents, constraints and fixed ports allow, whatever the agents' resources.
/// `None` if the agents are not known. A new master lists none until they have registered again.
pub fn room_for_members(model: &Model) -> Option<usize> {
    let agents = model.observed.agents.as_ref()?;
    (!agents.is_empty()).then(|| room_on(model, agents.values()))
}

fn room_on<'a>(model: &Model, agents: impl Iterator<Item = &'a AgentFacts>) -> usize {
    let target = &model.target;
    let spots = agents.map(Spot::from);
    let spots = spots.filter(|spot| refusing::is_in_region(model, *spot));
    let spots: Vec<Spot<'_>> = spots.collect();
    let constraints = target.placement.constraints();
    constraints::room(constraints, &spots, target.reserves_ports())
}

/// Why the master's agents can never hold all wanted members, whatever they offer. `None`
/// if they can, or if the agents are not known.
pub fn impossible(model: &Model) -> Option<String> {
    let (target, room) = (&model.target, room_for_members(model)?);
    let agents = model.observed.agents.as_ref()?.len();
    (room < usize::from(target.members)).then(|| describe_room(target, room, agents))
}

fn describe_room(target: &Target, room: usize, agents: usize) -> String {
    let wanted = target.members;
    let members = if room == 1 { "member" } else { "members" };
    let noun = if agents == 1 { "agent" } else { "agents" };
    let limit = if target.placement.constraints().is_empty() {
        "one member per agent".to_owned()
    } else {
        target.placement.to_string()
    };
    format!(
        "{wanted} members are wanted, and {limit} allows {room} {members} on the {agents} \
         {noun} of this cluster"
    )
}

fn next_agent_to_be_tried(draft: &Draft<'_>) -> Option<Timestamp> {
    let now = draft.now();
    let avoided = draft.state.avoided_agents().values();
    avoided
        .map(|avoided| avoided.until)
        .filter(|until| *until > now)
        .min()
}

/// Reserves the place. The place is recorded before the ACCEPT is sent, so that every
/// reservation of the service is in the state.
fn take(
    draft: &mut Draft<'_>,
    offer: &Offer,
    disk: Option<Disk>,
    index: SlotName,
    target: &Target,
) {
    let placement = Placement {
        agent_id: offer.agent_id.clone(),
        hostname: offer.hostname.clone(),
        address: target.address_of(index, &offer.address),
        reservation_id: ReservationId(
            draft.names.next_at(draft.model.to_calendar(draft.turn.now)),
        ),
        id_label: IdLabel::EtcdReservationId,
        volume_id: VolumeId(draft.names.next()),
        needs: target.needs,
        disk,
        role: Some(offer.role.clone()),
        base: offer.base.clone(),
        user: Some(target.user.clone()),
        network: Some(target.network.clone()),
        domain: offer.domain.clone(),
        attributes: offer.attributes.clone(),
        stage: PlacementStage::Requested(draft.now()),
        resize: None,
        over_since: None,
        notes: Default::default(),
    };
    draft.refusals.remove(&index);
    let slot = draft.slot_mut(index);
    slot.assign_reservation(placement.clone());
    let reserve = OfferOperation::Reserve(placement.clone());
    draft.accept(
        index,
        offer,
        vec![reserve, OfferOperation::CreateVolume(placement)],
    );
}
