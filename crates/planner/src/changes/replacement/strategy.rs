//! Chooses how a member is replaced: where the new member goes, and whether it joins before the old
//! member leaves.
//!
//! Only [`choose`] has these rules. The validation of a request, its preview and the planner all
//! call it, so they cannot disagree. It takes the first strategy that is possible:
//!
//! | Strategy | The new member gets | Needs |
//! |---|---|---|
//! | `JoinFirst` | another agent | an offer, and an old member that stays meanwhile |
//! | `Evict` | another agent | an old member that is down, or an offer and `--force` |
//! | `TakeOverAgent` | the agent of a member that is leaving | an old member that is down, on an unreachable host |
//! | `InPlace` | the old volume | the search for another agent has ended |
//! | `OtherVolume` | a new volume on the old agent | the search has ended, and the old agent has capacity |

use std::time::Duration;

use super::SEARCH_TIMEOUT;
use crate::model::state::{ReplaceLocation, ReplaceMethod, ReplaceOptions};

/// How long a replacement that cannot fall back to the member's own agent waits for a temporary
/// obstacle to end, such as a port that is in use.
const TEMPORARY_REFUSAL_TIMEOUT: Duration = Duration::from_secs(600);

/// A replacement request, together with the state of the member to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) options: ReplaceOptions,
    pub(super) is_by_operator: bool,
    /// Whether the request names the agent for the new member (`--to`). If so, the old member stays
    /// until that agent has made an offer.
    pub(super) has_destination: bool,
    pub(super) health: Health,
    /// Whether `node.placement_constraint` would refuse the member's host for a new member.
    pub(super) is_host_excluded: bool,
    /// How many pods have a voter.
    pub(super) voter_count: usize,
    /// Whether the member to be replaced is a voter.
    pub(super) is_voter: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Serving,
    /// The member does not serve now, but may be back shortly.
    Uncertain,
    Down,
}

/// Everything that [`choose`] bases its decision on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StrategyInputs {
    pub(super) request: Request,
    pub(super) other_agent: OtherAgent,
    pub(super) own_agent: OwnAgent,
    /// Whether the member's agent is unreachable, or missing from the Mesos master's list.
    pub(super) is_host_unreachable: bool,
    /// Whether the old volume can be freed for the new member: the member's task can be stopped, or
    /// Mesos offers the volume.
    pub(super) can_free_volume: bool,
    /// Whether an agent's offer was refused for a temporary reason, such as a port that is in use.
    pub(super) has_temporary_refusal: bool,
    /// How long the replacement has waited for offers. `None` for a request that has not been
    /// accepted yet.
    pub(super) search_duration: Option<Duration>,
}

/// Whether another agent could take the new member. Describes the most promising of the agents that
/// have no member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherAgent {
    /// The placement rules allow no other agent.
    Unavailable,
    /// The placement rules allow no other agent now, but another member is about to leave its
    /// agent.
    BeingVacated,
    /// The placement rules allow another agent, but it has not offered enough resources yet.
    Allowed,
    Offered,
}

/// What the old member's agent can provide for the new member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnAgent {
    /// The old volume meets the current options, so the new member can reuse it.
    Volume,
    /// The old volume does not meet the current options, but the agent has offered enough resources
    /// for a new volume.
    OtherVolume,
    /// The old volume does not meet the current options, and the agent has made no offer yet.
    NoOffer,
    /// Neither the old volume nor the agent's offer meets the current options.
    Refused,
}

/// The decision for a replacement: use a strategy, wait, or refuse the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Use(Strategy),
    Wait(Wait),
    Refuse(Refusal),
}

/// How a member is replaced. The table in the module documentation describes each strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strategy {
    JoinFirst,
    Evict,
    TakeOverAgent,
    InPlace,
    OtherVolume,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// The old member's health is uncertain. Whether it leaves before or after the new member joins
    /// depends on whether it recovers.
    Health,
    /// The search for offers continues until it has lasted this long, because an offer may still
    /// change the strategy.
    Offers(Duration),
    /// The old member is down, and neither its agent nor another one can take the new member.
    Agent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The only voter can be replaced only while it serves and another agent is available, since
    /// the new member copies its data.
    SoleVoter,
    /// The request asks for another agent, and the placement rules allow none.
    NoOtherAgent,
    /// No other agent is suitable, and the constraint excludes the host of a member that serves.
    ExcludedHost,
    /// The search for an agent has timed out without a suitable offer.
    NoCapacity,
}

impl Request {
    pub(super) fn is_sole_voter(self) -> bool {
        self.is_voter && self.voter_count == 1
    }

    /// Whether the old member leaves before the new member joins on another agent. A member that
    /// does not serve leaves first, because etcd adds no member while a voter is down. The only
    /// voter never leaves first.
    pub(super) fn leaves_first(self) -> bool {
        !self.is_sole_voter() && (self.options.force || self.health != Health::Serving)
    }

    pub(super) fn allows_other_agent(self) -> bool {
        self.options.place != ReplaceLocation::InPlace
    }

    pub(super) fn allows_own_agent(self) -> bool {
        !self.is_sole_voter()
            && self.options.place != ReplaceLocation::Elsewhere
            && !self.must_leave_host()
    }

    /// Whether the new member must go to another host, because an operator replaces a serving
    /// member whose host the placement constraint excludes. Repairs and updates may reuse the old
    /// volume on such a host, since they might otherwise never finish.
    fn must_leave_host(self) -> bool {
        self.is_by_operator
            && self.is_host_excluded
            && self.health == Health::Serving
            && self.options.place == ReplaceLocation::Any
            && !self.is_sole_voter()
    }
}

impl StrategyInputs {
    /// Whether both the request and the placement rules allow moving to an agent that currently has
    /// no member.
    pub(super) fn may_move(self) -> bool {
        self.request.allows_other_agent()
            && matches!(self.other_agent, OtherAgent::Allowed | OtherAgent::Offered)
    }
}

impl Strategy {
    pub(super) fn needs_other_agent(self) -> bool {
        matches!(self, Self::JoinFirst | Self::Evict | Self::TakeOverAgent)
    }

    /// The form in which the strategy is persisted.
    pub(super) fn method(self) -> ReplaceMethod {
        match self {
            Self::JoinFirst => ReplaceMethod::JoinFirst,
            Self::Evict | Self::TakeOverAgent | Self::OtherVolume => {
                ReplaceMethod::LeaveFirst
            }
            Self::InPlace => ReplaceMethod::InPlace,
        }
    }
}

pub(super) fn choose(inputs: StrategyInputs) -> Choice {
    if let Some(refusal) = refusal_of_new_request(inputs) {
        return Choice::Refuse(refusal);
    }
    if inputs.request.health == Health::Uncertain {
        return Choice::Wait(Wait::Health);
    }
    if let Some(strategy) = on_other_agent(inputs) {
        return Choice::Use(strategy);
    }
    let on_own_agent = on_own_agent(inputs);
    let timeout = search_timeout(inputs, on_own_agent);
    if inputs.search_duration.unwrap_or_default() < timeout {
        return Choice::Wait(Wait::Offers(timeout));
    }
    if inputs.request.health == Health::Down
        && !inputs.can_free_volume
        && !inputs.request.has_destination
    {
        return Choice::Wait(Wait::Agent);
    }
    match on_own_agent {
        Some(strategy) => Choice::Use(strategy),
        None if inputs.request.must_leave_host() => Choice::Refuse(Refusal::ExcludedHost),
        None => Choice::Refuse(Refusal::NoCapacity),
    }
}

/// Refuses a new request that cannot succeed in the current state. A request that was already
/// accepted is not refused here, because the obstacle may be temporary.
fn refusal_of_new_request(inputs: StrategyInputs) -> Option<Refusal> {
    let request = inputs.request;
    if inputs.search_duration.is_some() || !request.is_voter {
        return None;
    }
    if request.is_sole_voter()
        && (request.health != Health::Serving || !inputs.may_move())
    {
        return Some(Refusal::SoleVoter);
    }
    if request.options.place == ReplaceLocation::Elsewhere && !inputs.may_move() {
        return Some(Refusal::NoOtherAgent);
    }
    None
}

fn on_other_agent(inputs: StrategyInputs) -> Option<Strategy> {
    let request = inputs.request;
    if !request.allows_other_agent() {
        return None;
    }
    // A member that is down is removed without waiting for an offer for its successor.
    let is_urgent = request.leaves_first()
        && request.health == Health::Down
        && !request.has_destination;
    match inputs.other_agent {
        OtherAgent::Offered if request.leaves_first() => Some(Strategy::Evict),
        OtherAgent::Offered => Some(Strategy::JoinFirst),
        OtherAgent::Allowed if is_urgent => Some(Strategy::Evict),
        // The down member cannot wait until that agent is free, because the leaving member is only
        // removed after the down member.
        OtherAgent::BeingVacated if is_urgent && inputs.is_host_unreachable => {
            Some(Strategy::TakeOverAgent)
        }
        OtherAgent::Allowed | OtherAgent::BeingVacated | OtherAgent::Unavailable => None,
    }
}

fn on_own_agent(inputs: StrategyInputs) -> Option<Strategy> {
    if !inputs.request.allows_own_agent() {
        return None;
    }
    match inputs.own_agent {
        OwnAgent::Volume => Some(Strategy::InPlace),
        OwnAgent::OtherVolume => Some(Strategy::OtherVolume),
        OwnAgent::NoOffer | OwnAgent::Refused => None,
    }
}

/// Returns how long to wait for offers before the strategy is final. Zero if no offer could change
/// the strategy.
fn search_timeout(inputs: StrategyInputs, on_own_agent: Option<Strategy>) -> Duration {
    let lacks_own_agent = on_own_agent.is_none();
    let awaits_own_agent = lacks_own_agent && inputs.request.allows_own_agent();
    if lacks_own_agent && inputs.has_temporary_refusal {
        TEMPORARY_REFUSAL_TIMEOUT
    } else if awaits_own_agent && inputs.own_agent == OwnAgent::NoOffer {
        2 * SEARCH_TIMEOUT
    } else if awaits_own_agent || inputs.may_move() {
        SEARCH_TIMEOUT
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests;
