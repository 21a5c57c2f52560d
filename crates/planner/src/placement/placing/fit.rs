//! Checks whether the target's members can fit on the agents at all, using the rules that placement
//! applies to offers.
//!
//! An agent's total resources are an upper bound of what it can offer. A [`Misfit`] therefore lasts
//! until an operator changes the agents or the options. Finding no misfit does not prove that
//! enough resources are free.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::refusing::{is_in_region, lacking_amounts};
use super::{describe_room, room_on};
use crate::model::Model;
use crate::model::offer::{AgentFacts, AgentId, Bundle, Hostname};
use crate::model::refusal::{self, OfferRefusal};
use crate::model::state::Placement;
use crate::model::target::Target;
use crate::placement::constraints::Spot;
use crate::placement::offers_refused;
use crate::waiting::PortCause;

/// The total CPUs, memory and ROOT disk of each agent, including what is in use. An agent without
/// an entry counts as large enough.
pub type AgentTotals = BTreeMap<AgentId, Bundle>;

/// The advice for a cluster that has an agent for each member, but whose placement constraint
/// excludes some of the agents.
pub(crate) const WIDEN_CONSTRAINT: &str =
    "Widen node.placement_constraint, or add an agent that it allows";

/// Why the agents cannot hold the members of a target, even if all their resources were free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The agents and the constraint allow fewer members than the target has.
    TooFewAgents {
        /// How many members the agents and the constraint allow.
        allowed: usize,
        /// How many agents the Mesos cluster has.
        agents: usize,
        /// Whether there are enough agents without the constraint.
        is_due_to_constraint: bool,
    },
    /// Too few of the allowed agents have the resources and ports of a member.
    AgentsTooSmall {
        /// How many members fit on the agents that are large enough.
        allowed: usize,
        /// How many agents are refused for each reason.
        refusals: BTreeMap<OfferRefusal, usize>,
    },
    /// A member needs more resources than its own agent has in total, although other agents are
    /// large enough.
    OwnAgentTooSmall {
        pod: SlotName,
        hostname: Hostname,
        /// What the agent lacks.
        refusal: OfferRefusal,
    },
}

impl Misfit {
    /// Returns the warning to show to an operator who requests `target`.
    #[must_use]
    pub fn describe(&self, target: &Target) -> String {
        let member_count = usize::from(target.members);
        match self {
            Self::TooFewAgents {
                allowed,
                agents,
                is_due_to_constraint,
            } => {
                let remedy = if *is_due_to_constraint {
                    WIDEN_CONSTRAINT
                } else {
                    "Add agents"
                };
                format!(
                    "{}. Running members stay, but {} of {member_count} pods cannot be placed when they need a new \
                     member. {remedy}",
                    describe_room(target, *allowed, *agents),
                    member_count.saturating_sub(*allowed)
                )
            }
            Self::AgentsTooSmall { allowed, refusals } => {
                let finding = match allowed {
                    0 => "no allowed agent has the resources for a member".to_owned(),
                    _ => format!(
                        "the allowed agents have the resources for {allowed} of {member_count} members"
                    ),
                };
                format!(
                    "{finding}, even without other tasks{}. An update that needs them cannot finish until you change the \
                     options or the agents' `--resources`",
                    refusal::after(": ", refusals)
                )
            }
            Self::OwnAgentTooSmall {
                pod,
                hostname,
                refusal,
            } => format!(
                "agent {hostname} lacks the resources for {pod}, even without other tasks: {refusal}. The update \
                 cannot finish until that member moves. Set service.move_on_resize to allow that"
            ),
        }
    }
}

/// Returns the reasons why the agents as a whole cannot hold the target's members. Empty if the
/// list of agents is not known.
pub(crate) fn misfits(model: &Model, totals: &AgentTotals) -> Vec<Misfit> {
    let Some(agents) = &model.observed.agents else {
        return Vec::new();
    };
    let member_count = usize::from(model.target.members);
    let mut misfits = Vec::new();
    let allowed_by_constraint = room_on(model, agents.values());
    if allowed_by_constraint < member_count {
        misfits.push(Misfit::TooFewAgents {
            allowed: allowed_by_constraint,
            agents: agents.len(),
            is_due_to_constraint: has_agent_for_each_member(model),
        });
    }
    let mut refusals = BTreeMap::new();
    let mut large_enough = Vec::new();
    for agent in agents.values() {
        match first_refusal(model, totals, agent) {
            Some(refusal) => {
                refusals.insert(agent.id.clone(), refusal);
            }
            None => large_enough.push(agent),
        }
    }
    let allowed = room_on(model, large_enough.into_iter());
    if allowed < member_count.min(allowed_by_constraint) {
        let refusals = refusal::count(&refusals);
        misfits.push(Misfit::AgentsTooSmall { allowed, refusals });
    }
    misfits
}

/// Returns why the agent of a member's reservation is too small for the target's resources, or
/// `None` if it is large enough or unknown.
pub(crate) fn own_agent_misfit(
    model: &Model,
    totals: &AgentTotals,
    pod: SlotName,
    placement: &Placement,
) -> Option<Misfit> {
    let agent = model.observed.agents.as_ref()?.get(&placement.agent_id)?;
    Some(Misfit::OwnAgentTooSmall {
        pod,
        hostname: agent.hostname.clone(),
        refusal: first_refusal(model, totals, agent)?,
    })
}

/// Whether the target's region has at least as many agents as the target has members, ignoring the
/// placement constraint.
pub(crate) fn has_agent_for_each_member(model: &Model) -> bool {
    let agents = model.observed.agents.iter().flat_map(BTreeMap::values);
    let in_region = agents.filter(|agent| is_in_region(model, Spot::from(*agent)));
    in_region.count() >= usize::from(model.target.members)
}

/// The ports of the target that every known agent lacks.
pub(crate) fn missing_ports(model: &Model) -> Vec<u16> {
    let agents = model.observed.agents.as_ref();
    let Some(agents) = agents.filter(|agents| !agents.is_empty()) else {
        return Vec::new();
    };
    let mut ports = model.target.needs.ports();
    ports.retain(|port| agents.values().all(|agent| lacks_port(model, agent, *port)));
    ports
}

fn first_refusal(
    model: &Model,
    totals: &AgentTotals,
    agent: &AgentFacts,
) -> Option<OfferRefusal> {
    let mut ports = model.target.needs.ports().into_iter();
    if let Some(port) = ports.find(|port| lacks_port(model, agent, *port)) {
        return Some(OfferRefusal::Port { port });
    }
    let lacking = lacking_amounts(&model.target, totals.get(&agent.id)?);
    lacking.into_iter().flatten().next()
}

fn lacks_port(model: &Model, agent: &AgentFacts, port: u16) -> bool {
    model.target.reserves_ports()
        && offers_refused::why_no_port(model, &model.state, &agent.id, port)
            == Some(PortCause::NotThere)
}
