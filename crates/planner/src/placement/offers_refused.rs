//! Why agents were refused, as far as the state and the master's list of agents tell.

use std::collections::BTreeMap;

use crate::model::Model;
use crate::model::offer::{AgentFacts, AgentId, PortRange, ReservationId, ReservedFor};
use crate::model::refusal::{self, OfferRefusal};
use crate::model::state::{MembersPhase, PersistedState};
use crate::reconcile::draft::Draft;
use crate::waiting::{OffersRefused, PortCause};

/// The refusals of a pod, with what is known of their causes.
pub(crate) fn explained(
    draft: &Draft<'_>,
    refusals: &BTreeMap<AgentId, OfferRefusal>,
) -> OffersRefused {
    let known = draft.model.observed.agents.as_ref();
    let mut explained = OffersRefused::default();
    let mut without_port = Vec::new();
    let mut others = BTreeMap::new();
    for (agent_id, refusal) in refusals {
        let agent = known.and_then(|agents| agents.get(agent_id));
        let avoided = draft.state.avoided_agents().get(agent_id);
        match (refusal, agent, avoided) {
            (OfferRefusal::Port { port }, Some(agent), _)
                if let Some(cause) = port_cause(&draft.state, agent, *port) =>
            {
                let hosts = explained.ports.entry((*port, cause)).or_default();
                hosts.push(agent.hostname.clone());
                without_port.push(agent);
            }
            (OfferRefusal::Avoided, Some(agent), Some(avoided)) => {
                let hosts = explained.failed.entry(avoided.why.clone()).or_default();
                hosts.push(agent.hostname.clone());
            }
            _ => {
                others.insert(agent_id.clone(), refusal.clone());
            }
        }
    }
    let needs = draft.model.target.needs;
    explained.needed = [needs.client_port, needs.peer_port];
    explained.refusals = refusal::count(&others);
    // Later, other ports mean another member for each pod.
    if draft.state.cluster().phase() == MembersPhase::Absent {
        explained.instead = offered_by_all(&without_port);
    }
    explained
}

/// Why an agent does not offer a port. `None` if that is not known.
pub(crate) fn why_no_port(
    model: &Model,
    state: &PersistedState,
    agent_id: &AgentId,
    port: u16,
) -> Option<PortCause> {
    let agent = model.observed.agents.as_ref()?.get(agent_id)?;
    port_cause(state, agent, port)
}

fn port_cause(
    state: &PersistedState,
    agent: &AgentFacts,
    port: u16,
) -> Option<PortCause> {
    let has = |ranges: &[PortRange]| ranges.iter().any(|range| range.has(port));
    let mut reservations = agent.reservations.iter();
    let Some((of, ports)) = reservations.find(|(_, ports)| has(&ports.all)) else {
        // Nothing is known of an agent that has not returned since the master's election.
        return (!agent.reservations.is_empty()).then_some(PortCause::NotThere);
    };
    if let Some(own) = of.id.as_ref().and_then(|id| own_place(state, id)) {
        return Some(own);
    }
    if of.id.is_some() {
        return Some(PortCause::LeftOver);
    }
    let role = (of.role != ReservedFor::EVERY_ROLE).then(|| of.role.clone());
    match (role, &of.service) {
        (role, None) if has(&ports.in_use) => Some(PortCause::InUse { role }),
        (Some(role), service) => Some(PortCause::Reserved {
            role,
            service: service.clone(),
        }),
        // Another framework may have the offer.
        (None, _) => None,
    }
}

fn own_place(state: &PersistedState, id: &ReservationId) -> Option<PortCause> {
    if let Some(slot) = state.slot_with_reservation(id) {
        return Some(PortCause::OfPod(slot));
    }
    let mut abandoned = state.left_volumes().iter();
    let old = abandoned.find(|old| old.id() == id)?;
    // One command releases all retained volumes of a pod. With an unwritable one, only the advice to repair it may name that command.
    let mut left = state.left_volumes().iter();
    let has_unwritable =
        left.any(|volume| volume.pod() == old.pod() && volume.is_unwritable());
    Some(PortCause::Kept {
        pod: old.pod().slot(),
        awaits_approval: (state.volumes_retained_for_operator().any(|it| it == old)
            || state.is_held_by_restore(old))
            && !has_unwritable,
    })
}

/// The ports that every one of these agents offers to all roles: what their largest ranges
/// have in common.
fn offered_by_all(agents: &[&AgentFacts]) -> Option<PortRange> {
    let largest = agents.iter().map(|agent| {
        let reservations = agent.reservations.iter();
        let open = reservations.filter(|(of, _)| of.role == ReservedFor::EVERY_ROLE);
        let ranges = open.flat_map(|(_, ports)| &ports.all).copied();
        ranges.max_by_key(|range| range.end - range.begin)
    });
    let common = largest.reduce(|one, other| {
        let (one, other) = (one?, other?);
        Some(PortRange {
            begin: one.begin.max(other.begin),
            end: one.end.min(other.end),
        })
    });
    // A member needs two.
    common.flatten().filter(|range| range.begin < range.end)
}
