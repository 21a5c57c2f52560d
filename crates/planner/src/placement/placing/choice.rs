//! Finds the best of the suitable offers.

use std::cmp::Reverse;
use std::fmt;

use etcd_config::placement::Rule;

use super::refusing::{Rules, disk_for};
use crate::model::offer::{AgentId, Disk, Megabytes, Offer, OfferId};
use crate::model::target::DiskRequirement;
use crate::placement::constraints;
use crate::placement::constraints::Spot;

/// A suitable offer.
pub(super) struct Choice<'a> {
    pub(super) offer: &'a Offer,
    /// The disk for the volume. `None` for the ROOT disk.
    pub(super) disk: Option<Disk>,
    pub(super) score: Score<'a>,
}

/// The score of an offer. Less is better. The fields are in the order of their priority:
/// a later one counts only if all earlier ones are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score<'a> {
    /// Maintenance of the agent is planned.
    will_be_away: bool,
    /// An operator has drained the agent, and may delete its host at any moment.
    was_drained: bool,
    /// The pod has left this agent before.
    was_left: bool,
    /// The number of members in the agent's groups of `GROUP_BY` constraints.
    in_group: usize,
    /// The number of members in the same zone, since a zone may fail as a whole.
    in_zone: usize,
    /// The number of members on the same host.
    on_host: usize,
    /// The unused part of a whole disk.
    disk_wasted: Megabytes,
    /// The free memory that remains, since a busy agent makes a slow member.
    mem_left: Reverse<Megabytes>,
    /// Makes the choice independent of the order of the offers.
    agent_id: &'a AgentId,
    /// The same for two offers of one agent.
    offer_id: &'a OfferId,
}

impl<'a> Choice<'a> {
    /// `staying` are the other members, without the one that the pod replaces.
    pub(super) fn new(rules: &Rules<'_>, staying: &[Spot<'_>], offer: &'a Offer) -> Self {
        let spot = Spot::from(offer);
        let others = rules.others;
        let needs = &rules.target.needs;
        let disk = disk_for(rules.target, offer);
        let disk_wasted = match (&rules.target.disk, &disk) {
            (DiskRequirement::Mount { .. }, Some(disk)) => disk.size.0 - needs.volume.0,
            _ => 0,
        };
        let score = Score {
            will_be_away: offer.unavailable_from.is_some(),
            was_drained: rules.was_drained(offer),
            was_left: rules.state.left_volumes().iter().any(|abandoned| {
                abandoned.pod().slot() == rules.pod
                    && abandoned.placement().agent_id == offer.agent_id
            }),
            in_group: members_in_groups(rules, staying, spot),
            in_zone: spot.domain.map_or(0, |domain| {
                let same = |other: &&Spot<'_>| other.domain == Some(domain);
                staying.iter().filter(same).count()
            }),
            on_host: others
                .iter()
                .filter(|other| other.hostname == spot.hostname)
                .count(),
            disk_wasted: Megabytes(disk_wasted),
            mem_left: Reverse(Megabytes(
                offer.free.mem.0.saturating_sub(needs.total_mem().0),
            )),
            agent_id: &offer.agent_id,
            offer_id: &offer.id,
        };
        Choice { offer, disk, score }
    }
}

fn members_in_groups(rules: &Rules<'_>, staying: &[Spot<'_>], spot: Spot<'_>) -> usize {
    rules
        .target
        .placement
        .constraints()
        .iter()
        .filter(|constraint| matches!(constraint.rule, Rule::GroupBy(_)))
        .map(|constraint| {
            let counts = constraints::members_by_value(&constraint.field, staying);
            let here = spot.values(&constraint.field);
            let in_group = |value: &str| counts.get(value).copied().unwrap_or(0);
            here.into_iter().map(in_group).sum::<usize>()
        })
        .sum()
}

/// Why the offer was chosen, as text for operators.
impl fmt::Display for Score<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the best: {} members in its zone, {} on its host, {} of memory left",
            self.in_zone, self.on_host, self.mem_left.0
        )?;
        if self.will_be_away {
            f.write_str("; maintenance is planned there")?;
        }
        if self.was_drained {
            f.write_str("; it was drained lately, or a member failed there")?;
        }
        if self.was_left {
            f.write_str("; the pod was given up there once")?;
        }
        Ok(())
    }
}
