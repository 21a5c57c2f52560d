//! Chooses how a member is replaced: where the new member goes, and who goes first.
//!
//! [`choose`] is the only place with these rules. The validation of a request, its preview and the planner all call it,
//! so they cannot disagree. It takes the first strategy that is possible:
//!
//! | Strategy | The new member gets | Needs |
//! |---|---|---|
//! | `JoinFirst` | another agent | an offer, and an old member that stays meanwhile |
//! | `Evict` | another agent | an old member that is down, or an offer and `--force` |
//! | `TakeOverAgent` | the agent of a member that is leaving | an old member that is down, on a host that is away |
//! | `InPlace` | the old volume | the end of the search for another agent |
//! | `OtherVolume` | a new volume on the old agent | the same, and capacity there |

use std::time::Duration;

use super::SEARCH_TIMEOUT;
use crate::model::state::{NewPlace, ReplaceMethod, ReplaceOptions};

/// How long a request without an alternative waits for a port that is in use.
const PORT_TIMEOUT: Duration = Duration::from_secs(600);

/// The request, and the member that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) how: ReplaceOptions,
    pub(super) is_by_operator: bool,
    /// Whether only one agent will do. The old member then stays until that has made its offer.
    pub(super) has_destination: bool,
    pub(super) health: Health,
    /// Whether `node.placement_constraint` would refuse the member's host for a new member.
    pub(super) is_host_excluded: bool,
    /// How many pods have a voter.
    pub(super) voters: usize,
    /// Whether the member is one of them.
    pub(super) is_voter: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Serving,
    /// It does not serve now, and may return in a moment.
    Uncertain,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) request: Request,
    pub(super) other_agent: OtherAgent,
    pub(super) own_agent: OwnAgent,
    /// Whether Mesos does not list or reach the member's agent.
    pub(super) is_host_away: bool,
    /// Whether the member's task can be stopped, or its volume is offered.
    pub(super) can_vacate: bool,
    /// Whether an agent was refused for a reason that ends by itself, such as a port that is in use.
    pub(super) refusal_may_end: bool,
    /// For how long offers have been awaited. `None` for a request that has not been accepted yet.
    pub(super) searched: Option<Duration>,
}

/// The best of the agents that have no member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherAgent {
    /// The placement rules allow none.
    Unavailable,
    /// The placement rules allow none now, but another member is about to leave its agent.
    BeingVacated,
    /// The placement rules allow one, which has not offered enough resources yet.
    Allowed,
    Offered,
}

/// What the member's own agent has for its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnAgent {
    /// The old volume suits the options.
    Volume,
    /// The old volume does not suit the options, and the agent has offered enough for another one.
    OtherVolume,
    /// The old volume does not suit the options, and the agent has made no offer yet.
    NoOffer,
    /// The old volume does not suit the options, and the agent's offer does not either.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Use(Strategy),
    Wait(Wait),
    Refuse(Refusal),
}

/// See the table at the top of this file.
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
    /// The order depends on whether the old member returns.
    Health,
    /// An offer may still change the choice, until the search has lasted this long.
    Offers(Duration),
    /// The old member is down, and neither its agent nor another one can take the new member.
    Agent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The only voter has to serve, and needs another agent, since the new member copies its data.
    SoleVoter,
    /// The request asks for another agent, and the placement rules allow none.
    NoOtherAgent,
    /// No other agent is suitable, and the constraint excludes the host of a member that serves.
    ExcludedHost,
    /// The search has ended without a suitable offer.
    NoCapacity,
}

impl Request {
    pub(super) fn is_sole_voter(self) -> bool {
        self.is_voter && self.voters == 1
    }

    /// Whether the old member leaves before the new one joins on another agent. The only voter never does, and etcd
    /// adds no member while a voter is down.
    pub(super) fn leaves_first(self) -> bool {
        !self.is_sole_voter() && (self.how.force || self.health != Health::Serving)
    }

    pub(super) fn allows_other_agent(self) -> bool {
        self.how.place != NewPlace::InPlace
    }

    pub(super) fn allows_own_agent(self) -> bool {
        !self.is_sole_voter()
            && self.how.place != NewPlace::Elsewhere
            && !self.must_leave_host()
    }

    /// An operator who replaces a serving member on an excluded host wants it to move. Repairs and updates take the
    /// old volume nonetheless, since they would otherwise not end.
    fn must_leave_host(self) -> bool {
        self.is_by_operator
            && self.is_host_excluded
            && self.health == Health::Serving
            && self.how.place == NewPlace::Any
            && !self.is_sole_voter()
    }
}

impl Facts {
    /// Whether the request and the placement rules allow an agent that has no member now.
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

pub(super) fn choose(facts: Facts) -> Choice {
    if let Some(refusal) = refusal_of_new_request(facts) {
        return Choice::Refuse(refusal);
    }
    if facts.request.health == Health::Uncertain {
        return Choice::Wait(Wait::Health);
    }
    if let Some(strategy) = on_other_agent(facts) {
        return Choice::Use(strategy);
    }
    let on_own_agent = on_own_agent(facts);
    let limit = search_limit(facts, on_own_agent);
    if facts.searched.unwrap_or_default() < limit {
        return Choice::Wait(Wait::Offers(limit));
    }
    if facts.request.health == Health::Down
        && !facts.can_vacate
        && !facts.request.has_destination
    {
        return Choice::Wait(Wait::Agent);
    }
    match on_own_agent {
        Some(strategy) => Choice::Use(strategy),
        None if facts.request.must_leave_host() => Choice::Refuse(Refusal::ExcludedHost),
        None => Choice::Refuse(Refusal::NoCapacity),
    }
}

/// What is hopeless now is refused at once. An accepted request outlasts these states, which may end again.
fn refusal_of_new_request(facts: Facts) -> Option<Refusal> {
    let request = facts.request;
    if facts.searched.is_some() || !request.is_voter {
        return None;
    }
    if request.is_sole_voter() && (request.health != Health::Serving || !facts.may_move())
    {
        return Some(Refusal::SoleVoter);
    }
    if request.how.place == NewPlace::Elsewhere && !facts.may_move() {
        return Some(Refusal::NoOtherAgent);
    }
    None
}

fn on_other_agent(facts: Facts) -> Option<Strategy> {
    let request = facts.request;
    if !request.allows_other_agent() {
        return None;
    }
    // A member that is down waits for no offer.
    let is_urgent = request.leaves_first()
        && request.health == Health::Down
        && !request.has_destination;
    match facts.other_agent {
        OtherAgent::Offered if request.leaves_first() => Some(Strategy::Evict),
        OtherAgent::Offered => Some(Strategy::JoinFirst),
        OtherAgent::Allowed if is_urgent => Some(Strategy::Evict),
        // The member that is leaving is removed only after the one that is down.
        OtherAgent::BeingVacated if is_urgent && facts.is_host_away => {
            Some(Strategy::TakeOverAgent)
        }
        OtherAgent::Allowed | OtherAgent::BeingVacated | OtherAgent::Unavailable => None,
    }
}

fn on_own_agent(facts: Facts) -> Option<Strategy> {
    if !facts.request.allows_own_agent() {
        return None;
    }
    match facts.own_agent {
        OwnAgent::Volume => Some(Strategy::InPlace),
        OwnAgent::OtherVolume => Some(Strategy::OtherVolume),
        OwnAgent::NoOffer | OwnAgent::Refused => None,
    }
}

/// How long offers are awaited before the choice is final. Zero if none could change it.
fn search_limit(facts: Facts, on_own_agent: Option<Strategy>) -> Duration {
    let lacks_own_agent = on_own_agent.is_none();
    let awaits_own_agent = lacks_own_agent && facts.request.allows_own_agent();
    if lacks_own_agent && facts.refusal_may_end {
        PORT_TIMEOUT
    } else if awaits_own_agent && facts.own_agent == OwnAgent::NoOffer {
        2 * SEARCH_TIMEOUT
    } else if awaits_own_agent || facts.may_move() {
        SEARCH_TIMEOUT
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests;
