//! Describes how a member will be replaced. Both the dry run and the real command respond with this
//! text.
//!
//! Offers are not known in advance, so the text lists what [`choose`] returns for each way in which
//! the inputs may turn out.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::SlotName;

use super::strategy::{
    Choice, Health, OtherAgent, OwnAgent, Refusal, Strategy, StrategyInputs, Wait, choose,
};
use super::{SEARCH_TIMEOUT, facts};
use crate::health::{member_list, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::{AgentFacts, Hostname};
use crate::model::state::{Membership, PersistedState, ReplaceCause, ReplaceOptions};
use crate::placement::{exclusion, placing};

pub(crate) struct Preview {
    pub(crate) text: String,
    /// Whether the new member may get another address.
    pub(crate) may_move: bool,
}

/// Describes how an operator's replacement request will be carried out. The request must have
/// passed validation.
pub(crate) fn preview(
    model: &Assessment<'_>,
    pod: SlotName,
    options: ReplaceOptions,
    destination: Option<&Hostname>,
) -> Preview {
    let mut inputs = facts::for_new_request(model, pod, options, ReplaceCause::Operator);
    inputs.request.has_destination = destination.is_some();
    let allowed_agents =
        placing::free_agents(model, &model.state, pod, inputs.request.leaves_first());
    let preceding = PrecedingChanges::of(model, pod, inputs);
    // An agent that another member is leaving may be free by the time this replacement starts.
    if !preceding.replaced.is_empty() && inputs.other_agent == OtherAgent::BeingVacated {
        inputs.other_agent = OtherAgent::Allowed;
    }
    let slot = &model.state.slots()[pod];
    let choice = choose(inputs);
    let mut sentences = if slot.placement().is_none()
        && *slot.membership() == Membership::Absent
    {
        vec![
            "The pod has no member now, and gets one as soon as an agent fits".to_owned(),
        ]
    } else {
        describe(choice, inputs, destination)
    };
    if super::is_restarting(model, pod) {
        sentences.insert(
            0,
            "It first waits until the member's restart has ended".to_owned(),
        );
    }
    if destination.is_none() && inputs.may_move() && !allowed_agents.is_empty() {
        sentences.push(describe_agents(&allowed_agents));
    }
    sentences.splice(..0, preceding.describe());
    if model.session().is_none() {
        sentences.insert(0, "The replacement waits for a Mesos master".to_owned());
    }
    if let Some(exclusion) = describe_exclusion(model, &model.state, pod) {
        sentences.push(format!("The constraint {exclusion}"));
    }
    if inputs.request.is_voter && quorum::voter_count(&model.state) == 1 {
        sentences.push(
            "For a moment, both members vote. If either host is lost then, the service needs a `reseed`".to_owned(),
        );
    }
    if let Some(obstacle) = member_list::unfinished(model) {
        sentences.push(format!("The new member cannot join yet: {obstacle}"));
    }
    Preview {
        text: sentences.join(". ") + ".",
        may_move: inputs.may_move() || choice == Choice::Use(Strategy::TakeOverAgent),
    }
}

/// The replacements and additions of other pods that a new replacement has to wait for. Empty if
/// the member to be replaced is down, because its replacement goes first.
#[derive(Default)]
struct PrecedingChanges {
    replaced: BTreeSet<SlotName>,
    added: BTreeSet<SlotName>,
    /// The pods in `replaced` or `added` whose change has begun. Only these are certain to go
    /// before the new replacement.
    begun: BTreeSet<SlotName>,
}

impl PrecedingChanges {
    fn of(model: &Model, pod: SlotName, inputs: StrategyInputs) -> Self {
        let mut preceding = PrecedingChanges::default();
        if inputs.request.health == Health::Down {
            return preceding;
        }
        for (other, slot) in model
            .state
            .slots()
            .iter()
            .filter(|(other, _)| other.current() != pod)
        {
            let is_joining = !slot.votes()
                && slot.placement().is_some()
                && model.target.wants(other.current());
            if slot.is_to_be_replaced() || is_joining && slot.is_deployed() {
                preceding.replaced.insert(other.current());
            } else if is_joining {
                preceding.added.insert(other);
            }
            let is_enrolling = !slot.votes() && *slot.membership() != Membership::Absent;
            let is_missing = slot.is_deployed() && !slot.votes();
            if is_enrolling
                || is_missing
                || slot.replacement().method().is_some()
                || slot.replacement().has_successor()
            {
                preceding.begun.insert(other.current());
            }
        }
        preceding
    }

    fn describe(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (work, pods) in [("replacement", &self.replaced), ("addition", &self.added)] {
            let names = |has_begun: bool| {
                let chosen = pods
                    .iter()
                    .filter(|pod| self.begun.contains(pod) == has_begun);
                let names: Vec<String> = chosen.map(SlotName::to_string).collect();
                (!names.is_empty()).then(|| names.join(" and "))
            };
            sentences.extend(
                names(true)
                    .map(|names| format!("It first waits for the {work} of {names}")),
            );
            sentences.extend(
                names(false).map(|names| {
                    format!("It may have to wait for the {work} of {names}")
                }),
            );
        }
        sentences
    }
}

/// Returns the message that a placement constraint prevents rebuilding a serving member on its
/// current host, and how the operator can override that.
pub(super) fn excluded_host_message(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
) -> String {
    let exclusion = describe_exclusion(model, state, pod).unwrap_or_default();
    format!(
        "the constraint {exclusion}. To rebuild the member there nonetheless, use --in-place"
    )
}

fn describe_exclusion(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
) -> Option<String> {
    let constraint = exclusion::excluding_constraint(model, state, pod)?;
    let host = state.slots().get(pod)?.hostname()?;
    Some(format!("{constraint} excludes the member's host {host}"))
}

/// Lists the agents that the placement rules allow. Their free resources are not shown, because
/// only offers reveal them.
fn describe_agents(agents: &[&AgentFacts]) -> String {
    const MAX_LISTED_HOSTS: usize = 10;
    let mut hosts: Vec<&str> = agents
        .iter()
        .map(|agent| agent.hostname.0.as_str())
        .collect();
    hosts.sort_unstable();
    let more = match hosts.split_off(hosts.len().min(MAX_LISTED_HOSTS)).len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!(
        "Agents that the placement rules allow, and that --to can name: {}{more}",
        hosts.join(", ")
    )
}

fn describe(
    choice: Choice,
    inputs: StrategyInputs,
    destination: Option<&Hostname>,
) -> Vec<String> {
    let seconds = SEARCH_TIMEOUT.as_secs();
    match choice {
        Choice::Use(Strategy::InPlace) => vec![
            "The member is replaced in place: the old member leaves first".to_owned(),
            "Its data is deleted once the new member is a voter. If the disk cannot hold both copies, the old data is \
             deleted earlier"
                .to_owned(),
        ],
        Choice::Use(Strategy::Evict) => vec![
            "The old member does not serve, so it leaves first".to_owned(),
            format!(
                "The new member goes to another agent, if one offers enough resources within {seconds} s"
            ),
            "After that, it may also take the old volume".to_owned(),
        ],
        Choice::Use(Strategy::TakeOverAgent) => vec![
            "The old member does not serve, so it leaves first".to_owned(),
            "No agent is free, so the new member gets that of a member that is leaving, and the cluster has one voter \
             fewer until then"
                .to_owned(),
        ],
        Choice::Wait(Wait::Health) => {
            let mut down = inputs;
            (down.request.health, down.can_free_volume) = (Health::Down, !inputs.is_host_unreachable);
            let if_down = match choose(down) {
                Choice::Use(strategy) if strategy.needs_other_agent() => {
                    "it leaves first, and the new member goes to another agent"
                }
                Choice::Wait(Wait::Offers(_)) if destination.is_some() => "it leaves once that agent has offered enough resources",
                other => describe_outcome(other),
            };
            vec![
                "The old member does not serve at the moment, and the replacement waits to see whether it returns".to_owned(),
                format!("If it stays down, {if_down}"),
            ]
        }
        Choice::Wait(Wait::Agent) if inputs.is_host_unreachable && !inputs.request.allows_other_agent() => vec![
            "The member's host is unreachable, so a replacement in place waits until it returns".to_owned(),
        ],
        Choice::Wait(Wait::Agent) if inputs.is_host_unreachable => vec![
            "The member's host is unreachable, so the replacement waits for an agent".to_owned(),
        ],
        Choice::Wait(Wait::Agent) => {
            let offered = choose(StrategyInputs { can_free_volume: true, ..inputs });
            vec![format!("Once its agent offers the old volume, {}", describe_outcome(offered))]
        }
        Choice::Wait(Wait::Offers(_)) => describe_search_outcomes(inputs, destination),
        other => vec![format!("As things are, {}", describe_outcome(other))],
    }
}

/// Returns one sentence for each kind of offer that would end the search for an agent, and one for
/// the case that no such offer arrives.
fn describe_search_outcomes(
    inputs: StrategyInputs,
    destination: Option<&Hostname>,
) -> Vec<String> {
    let mut sentences = Vec::new();
    let after_timeout = StrategyInputs {
        search_duration: Some(Duration::MAX),
        ..inputs
    };
    if inputs.may_move() {
        let offered = choose(StrategyInputs {
            other_agent: OtherAgent::Offered,
            ..inputs
        });
        sentences.push(format!(
            "If {} offers enough resources within {} s, {}",
            destination.map_or("another agent", |host| &host.0),
            SEARCH_TIMEOUT.as_secs(),
            describe_outcome(offered)
        ));
    }
    if inputs.request.allows_own_agent() && inputs.own_agent == OwnAgent::NoOffer {
        let offered = choose(StrategyInputs {
            own_agent: OwnAgent::OtherVolume,
            ..after_timeout
        });
        let condition = if sentences.is_empty() {
            "If"
        } else {
            "Failing that, if"
        };
        sentences.push(format!(
            "{condition} its own agent has capacity for the new options, {}",
            describe_outcome(offered)
        ));
    }
    sentences.push(format!(
        "Otherwise {}",
        describe_outcome(choose(after_timeout))
    ));
    sentences
}

fn describe_outcome(choice: Choice) -> &'static str {
    match choice {
        Choice::Use(Strategy::JoinFirst) => {
            "the new member joins there, and the old one leaves after that"
        }
        Choice::Use(Strategy::Evict | Strategy::TakeOverAgent) => {
            "the old member leaves first, and the new one joins there"
        }
        Choice::Use(Strategy::InPlace) => {
            "the member is replaced in place, and the old member leaves first"
        }
        Choice::Use(Strategy::OtherVolume) => {
            "the old member leaves first, and the new one gets another volume there"
        }
        Choice::Wait(Wait::Agent) => {
            "the replacement waits until an agent offers the old volume, or enough resources"
        }
        Choice::Wait(Wait::Health | Wait::Offers(_)) => "the replacement waits",
        Choice::Refuse(
            Refusal::SoleVoter
            | Refusal::NoOtherAgent
            | Refusal::ExcludedHost
            | Refusal::NoCapacity,
        ) => "the old member stays",
    }
}
