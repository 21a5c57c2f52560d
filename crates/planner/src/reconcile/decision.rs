//! The result of `plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use etcd_launch::SlotName;

use crate::model::effect::Effect;
use crate::model::observed::VolumeSeen;
use crate::model::offer::{AgentId, Hostname, ReservationId};
use crate::model::refusal::OfferRefusal;
use crate::model::state::PersistedState;
use crate::model::time::Timestamp;
use crate::waiting::WaitingReason;

/// The next safe effects, and why other things wait.
#[must_use = "a decision that nobody carries out or shows is lost"]
#[derive(Clone, Debug)]
pub struct Decision {
    /// The new state. It must be stored BEFORE any of the effects is issued.
    pub state: PersistedState,
    /// The effects, in order.
    pub effects: Vec<Effect>,
    /// Why pods wait.
    pub waiting: BTreeMap<SlotName, WaitingReason>,
    /// Why the service as a whole waits.
    pub service_waiting: Option<WaitingReason>,
    /// New refusals of offers. They are kept until the agent offers again.
    pub refusals: BTreeMap<SlotName, BTreeMap<AgentId, OfferRefusal>>,
    /// What this turn's offers show of the pods' volumes.
    pub volumes_seen: BTreeMap<ReservationId, VolumeSeen>,
    /// Reservations with the service's labels that the state does not know.
    pub unknown_reservations: BTreeSet<String>,
    /// The results for offers that were considered for a place.
    pub judged: Judged,
    /// When to plan again, even if no event comes.
    pub wake_at: Option<Timestamp>,
}

/// The results for offers that were considered for a place in one turn.
#[derive(Clone, Debug, Default)]
pub struct Judged {
    /// The number of refusals for each reason. An offer counts once for each pod that it
    /// was considered for.
    pub reasons: BTreeMap<OfferRefusal, usize>,
    /// The same for each agent.
    pub refused_agents: BTreeMap<AgentId, usize>,
    /// The used offers, and a limited number of refused ones.
    pub outcomes: Vec<OfferOutcome>,
}

/// The result for one offer and one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferOutcome {
    /// The pod.
    pub pod: SlotName,
    /// The agent.
    pub agent_id: AgentId,
    /// The agent's host.
    pub hostname: Hostname,
    /// Whether the offer was used.
    pub taken: bool,
    /// Why it was used, or every reason against it.
    pub why: Vec<String>,
}

/// One line for each effect, then one for each waiting pod. Tests compare this text.
impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for effect in &self.effects {
            writeln!(f, "{effect}")?;
        }
        if let Some(reason) = &self.service_waiting {
            writeln!(f, "service waits: {reason}")?;
        }
        for (pod, reason) in &self.waiting {
            writeln!(f, "{pod} waits: {reason}")?;
        }
        Ok(())
    }
}
