//! The rules that an offer must meet to hold a pod. Each broken rule is a refusal.

use std::time::Duration;

use etcd_launch::SlotName;

use super::elsewhere::{destination, obstacle};
use crate::model::offer::{Bundle, Disk, Offer};
use crate::model::refusal::OfferRefusal;
use crate::model::state::{PersistedState, Replacement};
use crate::model::target::{DiskRequirement, Target};
use crate::model::time::Timestamp;
use crate::model::{Model, address};
use crate::placement::constraints::Spot;
use crate::placement::{constraints, offers_refused};
use crate::reconcile::draft::Draft;

/// How long an agent's failures are remembered, and that an operator has drained it.
pub(crate) const AVOIDED_IS_FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// For so long a member that is replaced waits for other agents than those that were drained lately. Their
/// hosts may be deleted at any moment.
const PREFERS_OTHERS_FOR: Duration = Duration::from_secs(30);

/// The agent that the last member has left is released and offered again within this time.
const AWAITS_ZONE_FOR: Duration = Duration::from_secs(15);

/// The rules for one pod's offers.
pub(super) struct Rules<'a> {
    pub(super) target: &'a Target,
    pub(super) others: &'a [Spot<'a>],
    pub(super) state: &'a PersistedState,
    pub(super) pod: SlotName,
    model: &'a Model,
    now: Timestamp,
    /// The refusals of the constraints. They are created once, since there may be
    /// thousands of offers.
    constraint_refusals: Vec<OfferRefusal>,
}

impl<'a> Rules<'a> {
    pub(super) fn of(
        draft: &'a Draft<'_>,
        target: &'a Target,
        pod: SlotName,
        others: &'a [Spot<'a>],
    ) -> Self {
        let constraints = target.placement.constraints();
        Rules {
            target,
            others,
            state: &draft.state,
            pod,
            model: draft.model,
            now: draft.now(),
            constraint_refusals: constraints
                .iter()
                .map(|constraint| OfferRefusal::Constraint {
                    rule: constraint.to_string(),
                })
                .collect(),
        }
    }

    /// Whether an operator has drained the agent lately. No place has failed there then.
    pub(super) fn was_drained(&self, offer: &Offer) -> bool {
        let avoided = self.state.avoided_agents().get(&offer.agent_id);
        avoided.is_some_and(|it| {
            it.failures == 0 && self.now.since(it.until) < AVOIDED_IS_FORGOTTEN_AFTER
        })
    }

    /// Whether another agent, which nobody has drained, may soon make an offer.
    fn awaits_another(&self) -> bool {
        let slots = self.state.slots();
        let mut names = [self.pod, self.pod.leaving()].into_iter();
        let since = names.find_map(|name| {
            Some(slots.get(name)?.replacement().request().as_ref()?.since)
        });
        let is_new = |since| self.now.since(since) < PREFERS_OTHERS_FOR;
        since.is_some_and(is_new) && self.has_free_agent(|_| true)
    }

    /// Whether a healthy member that moves waits for an agent in a zone with fewer members than this offer's.
    pub(super) fn awaits_emptier_zone(
        &self,
        staying: &[Spot<'_>],
        offer: &Offer,
    ) -> bool {
        let Some(Replacement::HandingOver(_, since)) = self
            .state
            .slots()
            .get(self.pod.leaving())
            .map(|slot| slot.replacement())
        else {
            return false;
        };
        let members = |spot: Spot<'_>| {
            staying
                .iter()
                .filter(|other| other.domain == spot.domain)
                .count()
        };
        self.now.since(*since) < AWAITS_ZONE_FOR
            && self.has_free_agent(|spot| members(spot) < members(offer.into()))
    }

    /// Whether the master lists such an agent, without a member and allowed for this pod.
    fn has_free_agent(&self, is_wanted: impl Fn(Spot<'_>) -> bool) -> bool {
        let Some(agents) = self.model.observed.agents.as_ref() else {
            return false;
        };
        agents.values().any(|agent| {
            is_wanted(Spot::from(agent))
                && !self.state.avoided_agents().contains_key(&agent.id)
                && obstacle(self.model, self.state, agent, self.others, self.now)
                    .is_none()
        })
    }

    /// The first rule that the offer breaks, if any.
    pub(super) fn first_refusal(&self, offer: &Offer) -> Option<OfferRefusal> {
        self.refusals(offer).next()
    }

    /// Every rule that the offer breaks, as text.
    pub(super) fn all_refusals(&self, offer: &Offer) -> Vec<String> {
        self.refusals(offer)
            .map(|refusal| match self.detail(&refusal, offer) {
                Some(detail) => format!("{refusal}: {detail}"),
                None => refusal.to_string(),
            })
            .collect()
    }

    /// All broken rules. Rules about the agent come first: if an agent could never hold
    /// the pod, its free memory does not matter.
    fn refusals(&self, offer: &Offer) -> impl Iterator<Item = OfferRefusal> {
        let spot = Spot::from(offer);
        let in_region = is_in_region(self.model, spot);
        let region = (!in_region).then(|| OfferRefusal::Region {
            wanted: self.target.region.clone(),
        });
        let avoided = self.state.avoided_agents().get(&offer.agent_id);
        let has_failed = avoided.is_some_and(|avoided| avoided.until > self.now);
        let is_avoided = has_failed || self.was_drained(offer) && self.awaits_another();
        let avoided = is_avoided.then_some(OfferRefusal::Avoided);
        let constraints = self.target.placement.constraints();
        let broken = constraints
            .iter()
            .zip(&self.constraint_refusals)
            .filter(move |(constraint, _)| {
                constraints::judge(constraint, spot, self.others).is_err()
            })
            .map(|(_, refusal)| refusal.clone());
        let other_host = destination(self.state, self.pod, self.now)
            .filter(|host| **host != offer.hostname);
        other_host
            .map(|host| OfferRefusal::NotChosen { host: host.clone() })
            .into_iter()
            .chain(region)
            .chain(broken)
            .chain(avoided)
            .chain(self.address_refusal(offer))
            .chain(self.lacking_resources(offer).into_iter().flatten())
    }

    fn address_refusal(&self, offer: &Offer) -> Option<OfferRefusal> {
        if let Some(Err(_)) = address::configured_address(&offer.attributes) {
            return Some(OfferRefusal::InvalidAddress);
        }
        let mut places = self
            .state
            .slots()
            .values()
            .filter_map(|slot| slot.placement());
        let is_shared = places.any(|place| {
            place.address == offer.address
                && place.agent_id != offer.agent_id
                && place.needs.peer_port == self.target.needs.peer_port
        });
        is_shared.then_some(OfferRefusal::SharedAddress)
    }

    fn lacking_resources(&self, offer: &Offer) -> [Option<OfferRefusal>; 7] {
        let (needs, free) = (&self.target.needs, &offer.free);
        let port = |port: u16| {
            (self.target.reserves_ports() && !free.has_port(port))
                .then_some(OfferRefusal::Port { port })
        };
        let [cpus, mem, root_disk] = lacking_amounts(self.target, free);
        let lacks_disk = self.target.disk != DiskRequirement::Root
            && disk_for(self.target, offer).is_none();
        [
            port(needs.client_port),
            port(needs.peer_port),
            needs.metrics_port.and_then(port),
            cpus,
            mem,
            root_disk,
            lacks_disk.then(|| OfferRefusal::NoSuchDisk {
                kind: self.target.disk.to_string(),
                wanted: needs.volume,
            }),
        ]
    }

    /// Details that the rule itself does not name.
    fn detail(&self, refusal: &OfferRefusal, offer: &Offer) -> Option<String> {
        let spot = Spot::from(offer);
        let free = &offer.free;
        match refusal {
            OfferRefusal::Constraint { rule } => {
                let constraints = self.target.placement.constraints();
                let constraint = constraints
                    .iter()
                    .find(|constraint| constraint.to_string() == *rule)?;
                let broken = constraints::judge(constraint, spot, self.others).err()?;
                Some(broken.words(&constraint.field, spot))
            }
            OfferRefusal::Region { .. } => spot
                .domain
                .map(|domain| format!("it is in {}", domain.region)),
            OfferRefusal::Avoided => {
                let avoided = self.state.avoided_agents().get(&offer.agent_id)?;
                Some(avoided.why.clone())
            }
            OfferRefusal::Cpus { .. } => Some(format!("{} offered", free.cpus)),
            OfferRefusal::Mem { .. } => Some(format!("{} offered", free.mem)),
            OfferRefusal::Disk { .. } => Some(format!("{} offered", free.disk)),
            OfferRefusal::NoSuchDisk { .. } => {
                Some(format!("{} other disks offered", offer.disks.len()))
            }
            OfferRefusal::Port { port } => {
                let (model, state) = (self.model, self.state);
                let cause =
                    offers_refused::why_no_port(model, state, &offer.agent_id, *port)?;
                Some(cause.to_string())
            }
            OfferRefusal::SharedAddress => Some(offer.address.clone()),
            OfferRefusal::InvalidAddress => Some(
                address::configured_address(&offer.attributes)?
                    .err()?
                    .to_owned(),
            ),
            OfferRefusal::Taken | OfferRefusal::NotChosen { .. } => None,
        }
    }
}

/// The refusals for CPUs, memory and the ROOT disk, if an agent has only these resources for a member.
pub(super) fn lacking_amounts(
    target: &Target,
    available: &Bundle,
) -> [Option<OfferRefusal>; 3] {
    let needs = &target.needs;
    let (cpus, mem) = (needs.total_cpus(), needs.total_mem());
    let disk = match target.disk {
        DiskRequirement::Root => needs.total_disk(),
        DiskRequirement::Path | DiskRequirement::Mount { .. } => needs.executor_disk,
    };
    [
        (available.cpus < cpus).then_some(OfferRefusal::Cpus { wanted: cpus }),
        (available.mem < mem).then_some(OfferRefusal::Mem { wanted: mem }),
        (available.disk < disk).then_some(OfferRefusal::Disk { wanted: disk }),
    ]
}

/// Whether an agent is in the wanted region. That is the masters' region, unless the
/// options name another one or a constraint is about regions. Agents and masters without
/// a region count as being in the same region.
pub(super) fn is_in_region(model: &Model, spot: Spot<'_>) -> bool {
    let target = &model.target;
    if target.placement.names_region() {
        return true;
    }
    let of_masters = || model.session()?.master_region.clone();
    match (target.region.clone(), spot.domain) {
        (Some(wanted), Some(domain)) => domain.region == wanted,
        // The operator named a region, and this agent has none.
        (Some(_), None) => false,
        (None, Some(domain)) => of_masters().is_none_or(|region| domain.region == region),
        (None, None) => true,
    }
}

/// The disk for the volume, and how much of it to use. `None` for the ROOT disk, or if no
/// disk is suitable.
///
/// Of whole disks, the smallest suitable one is used. Of shared disks, the one with the
/// most free space.
pub(super) fn disk_for(target: &Target, offer: &Offer) -> Option<Disk> {
    let wanted = target.needs.volume;
    let fits =
        |disk: &&Disk| disk.size >= wanted && target.disk.is_met_by(Some(&disk.source));
    let candidates = offer.disks.iter().filter(fits);
    match target.disk {
        DiskRequirement::Root => None,
        DiskRequirement::Path => {
            let disk = candidates.max_by_key(|disk| disk.size)?;
            Some(Disk {
                source: disk.source.clone(),
                size: wanted,
            })
        }
        DiskRequirement::Mount { .. } => candidates.min_by_key(|disk| disk.size).cloned(),
    }
}
