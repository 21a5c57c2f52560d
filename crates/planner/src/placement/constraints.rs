//! Placement constraints: whether a member may be on an agent, given where the other
//! members are.
//!
//! The operators are Marathon's, and mean the same as in the DC/OS SDK, with one
//! difference. If an agent lacks the attribute that a constraint names, every operator
//! except `UNLIKE` and `IS_NOT` refuses the agent, as in Marathon. The SDK accepted such
//! agents for `UNIQUE` and `MAX_PER`, so `rack UNIQUE` had no effect on agents without a
//! rack.

use std::collections::{BTreeMap, BTreeSet};

use etcd_config::placement::{Constraint, Field, Rule};

use crate::model::offer::{AgentFacts, Attributes, Domain, Hostname, Offer};
use crate::model::state::Placement;

/// The facts about an agent that constraints use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot<'a> {
    pub(crate) hostname: &'a Hostname,
    pub(crate) domain: Option<&'a Domain>,
    pub(crate) attributes: &'a Attributes,
}

impl<'a> From<&'a Offer> for Spot<'a> {
    fn from(offer: &'a Offer) -> Self {
        Spot {
            hostname: &offer.hostname,
            domain: offer.domain.as_ref(),
            attributes: &offer.attributes,
        }
    }
}

impl<'a> From<&'a Placement> for Spot<'a> {
    fn from(placement: &'a Placement) -> Self {
        Spot {
            hostname: &placement.hostname,
            domain: placement.domain.as_ref(),
            attributes: &placement.attributes,
        }
    }
}

impl<'a> From<&'a AgentFacts> for Spot<'a> {
    fn from(agent: &'a AgentFacts) -> Self {
        Spot {
            hostname: &agent.hostname,
            domain: agent.domain.as_ref(),
            attributes: &agent.attributes,
        }
    }
}

impl<'a> Spot<'a> {
    /// The agent's values for a field. Empty if the agent lacks the field. Only an
    /// attribute can have several values.
    pub(crate) fn values(&self, field: &Field) -> BTreeSet<&'a str> {
        match field {
            Field::Hostname => BTreeSet::from([self.hostname.0.as_str()]),
            Field::Zone => self.domain.map(|d| d.zone.as_str()).into_iter().collect(),
            Field::Region => self.domain.map(|d| d.region.as_str()).into_iter().collect(),
            Field::Attribute(name) => self
                .attributes
                .get(name)
                .into_iter()
                .flatten()
                .map(String::as_str)
                .collect(),
        }
    }
}

/// Why a constraint refuses an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// The agent lacks the field.
    NoValue,
    /// The value already has this number of members.
    Holds(usize),
    /// Another value has fewer members.
    LessElsewhere { here: usize, elsewhere: usize },
    /// The other members have another value.
    NotWithOthers,
    /// The constraint does not allow the value.
    Value,
}

impl Broken {
    /// The reason, as text for operators.
    pub(crate) fn words(self, field: &Field, spot: Spot<'_>) -> String {
        let value = Vec::from_iter(spot.values(field)).join(", ");
        match self {
            Broken::NoValue => format!("{} has no {field}", spot.hostname),
            Broken::Holds(1) => format!("{field} {value} holds a member already"),
            Broken::Holds(members) => {
                format!("{field} {value} holds {members} members already")
            }
            Broken::LessElsewhere { here, elsewhere } => {
                format!("{field} {value} holds {here}, and another holds {elsewhere}")
            }
            Broken::NotWithOthers => {
                format!("{field} {value} is not where the other members are")
            }
            Broken::Value => format!("{field} is {value}"),
        }
    }
}

/// Whether one more member may be at `spot`, given the places of the others.
pub(crate) fn judge(
    constraint: &Constraint,
    spot: Spot<'_>,
    others: &[Spot<'_>],
) -> Result<(), Broken> {
    let here = spot.values(&constraint.field);
    if here.is_empty() {
        return match constraint.rule {
            Rule::Unlike(_) | Rule::IsNot(_) => Ok(()),
            _ => Err(Broken::NoValue),
        };
    }
    let counts = members_by_value(&constraint.field, others);
    let count_here = here
        .iter()
        .map(|value| counts.get(value).copied().unwrap_or(0))
        .max()
        .unwrap_or(0);
    let (keeps, broken) = match &constraint.rule {
        Rule::Like(pattern) => {
            let keeps = here.iter().any(|value| pattern.matches(value));
            (keeps, Broken::Value)
        }
        Rule::Unlike(pattern) => {
            let keeps = !here.iter().any(|value| pattern.matches(value));
            (keeps, Broken::Value)
        }
        Rule::Is(wanted) | Rule::Cluster(Some(wanted)) => {
            (here.contains(wanted.as_str()), Broken::Value)
        }
        Rule::IsNot(unwanted) => (!here.contains(unwanted.as_str()), Broken::Value),
        Rule::Unique => (count_here == 0, Broken::Holds(count_here)),
        Rule::MaxPer(most) => {
            (count_here < members(most.get()), Broken::Holds(count_here))
        }
        Rule::Cluster(None) => {
            let keeps = counts.keys().all(|value| here.contains(value));
            (keeps, Broken::NotWithOthers)
        }
        Rule::GroupBy(groups) => {
            let groups = groups.map(|groups| members(groups.get()));
            let elsewhere = fewest_elsewhere(&counts, groups);
            let broken = Broken::LessElsewhere {
                here: count_here,
                elsewhere,
            };
            (count_here <= elsewhere, broken)
        }
    };
    if keeps { Ok(()) } else { Err(broken) }
}

/// The smallest number of members that any value has. If fewer values are in use than the
/// constraint asks for, that is 0. Without a number of groups, unused values are not
/// known. So they are allowed but not required.
fn fewest_elsewhere(counts: &BTreeMap<&str, usize>, groups: Option<usize>) -> usize {
    if groups.is_some_and(|groups| counts.len() < groups) {
        return 0;
    }
    counts.values().copied().min().unwrap_or(0)
}

/// How many of these members are at each value of a field.
pub(crate) fn members_by_value<'a>(
    field: &Field,
    members: &[Spot<'a>],
) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for member in members {
        for value in member.values(field) {
            *counts.entry(value).or_insert(0) += 1;
        }
    }
    counts
}

/// The most members that the constraints allow on these agents, whatever their resources.
/// This is an upper bound, and exact for a single constraint. `one_an_agent` is set if
/// fixed ports allow only one member on each agent.
pub(crate) fn room(
    constraints: &[Constraint],
    agents: &[Spot<'_>],
    one_an_agent: bool,
) -> usize {
    let allowed: Vec<Spot<'_>> = agents
        .iter()
        .copied()
        .filter(|agent| {
            constraints
                .iter()
                .all(|constraint| judge(constraint, *agent, &[]).is_ok())
        })
        .collect();
    let by_agents = if one_an_agent || allowed.is_empty() {
        allowed.len()
    } else {
        usize::MAX
    };
    constraints
        .iter()
        .enumerate()
        .map(|(place, constraint)| match &constraint.rule {
            Rule::Cluster(None) => {
                let rest = [&constraints[..place], &constraints[place + 1..]].concat();
                let values = values_of(&constraint.field, &allowed);
                let on = |value: &str| -> Vec<Spot<'_>> {
                    let is_on =
                        |spot: &&Spot<'_>| spot.values(&constraint.field).contains(value);
                    allowed.iter().filter(is_on).copied().collect()
                };
                values
                    .into_iter()
                    .map(|value| room(&rest, &on(value), one_an_agent))
                    .max()
                    .unwrap_or(0)
            }
            rule => room_of_one(rule, values_of(&constraint.field, &allowed).len()),
        })
        .fold(by_agents, usize::min)
}

/// The most members that one rule allows for this number of values.
fn room_of_one(rule: &Rule, values: usize) -> usize {
    match rule {
        Rule::Unique => values,
        Rule::MaxPer(most) => values.saturating_mul(members(most.get())),
        Rule::GroupBy(Some(groups)) if values < members(groups.get()) => values,
        _ => usize::MAX,
    }
}

fn values_of<'a>(field: &Field, agents: &[Spot<'a>]) -> BTreeSet<&'a str> {
    agents
        .iter()
        .flat_map(|agent| agent.values(field))
        .collect()
}

fn members(count: u32) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
