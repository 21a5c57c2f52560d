//! Why no offer suits a pod, and what helps, where more is known than the offers say.

use std::collections::BTreeMap;
use std::fmt;

use etcd_conditions::{Action, Precondition, Remedy};
use etcd_launch::SlotName;

use crate::model::offer::{Hostname, PortRange};
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::refusal::{self, OfferRefusal};

/// How many agents a sentence names. The others are counted.
const HOSTS_NAMED: usize = 3;

/// Why agents were refused for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffersRefused {
    /// The agents that do not offer a port, by port and cause.
    pub ports: BTreeMap<(u16, PortCause), Vec<Hostname>>,
    /// The agents where a pod failed recently, by the reason.
    pub failed: BTreeMap<String, Vec<Hostname>>,
    /// The ports that each member needs on its agent.
    pub needed: [u16; 2],
    /// Ports that all these agents offer. `None` if there are none, or if the members
    /// already have their ports.
    pub instead: Option<PortRange>,
    /// All other reasons.
    pub refusals: BTreeMap<OfferRefusal, usize>,
}

/// Why an agent does not offer a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortCause {
    /// The agent was started without it.
    NotThere,
    /// A task of somebody else uses it.
    InUse {
        /// The role that it is reserved for, if it is.
        role: Option<String>,
    },
    /// It is reserved for another role, or by another service.
    Reserved {
        /// The role.
        role: String,
        /// The service, if the reservation names one.
        service: Option<String>,
    },
    /// It is reserved for an earlier service of the same name.
    LeftOver,
    /// Another member is there.
    OfPod(SlotName),
    /// A pod has left its place there.
    Kept {
        /// The pod.
        pod: SlotName,
        /// Whether the place is kept until an operator gives it up, and needs no repair before that.
        awaits_approval: bool,
    },
}

impl fmt::Display for PortCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PortCause::NotThere => f.write_str("missing in `--resources`"),
            PortCause::InUse { role: None } => f.write_str("in use"),
            PortCause::InUse { role: Some(role) } => write!(f, "in use in role {role}"),
            PortCause::Reserved {
                role,
                service: None,
            } => write!(f, "reserved for role {role}"),
            PortCause::Reserved {
                role,
                service: Some(service),
            } => write!(f, "reserved for role {role} by service {service}"),
            PortCause::LeftOver => {
                f.write_str("still reserved by an earlier service of this name")
            }
            PortCause::OfPod(pod) => write!(f, "used by {pod}"),
            PortCause::Kept { pod, .. } => write!(f, "kept with the old volume of {pod}"),
        }
    }
}

impl PortCause {
    fn remedy(&self, port: u16, [first, second]: [u16; 2]) -> Option<Remedy> {
        let deleting = |text: String, action| {
            Remedy::command(text, action).only_if(Precondition::DataNotNeeded)
        };
        Some(match self {
            PortCause::NotThere if ![first, second].contains(&port) => {
                Remedy::manual(format!(
                    "Add port {port} to the agents' `--resources`, or change etcd.metrics_port"
                ))
            }
            PortCause::NotThere => Remedy::manual(format!(
                "Add ports {first} and {second} to the agents' `--resources`"
            )),
            PortCause::Reserved {
                role,
                service: None,
            } => Remedy::manual(format!(
                "If role {role} is meant for etcd, set service.pre_reserved_role"
            )),
            PortCause::Reserved {
                service: Some(service),
                ..
            } => deleting(
                format!(
                    "If service {service} is permanently gone, add the ID of its reservation to"
                ),
                Action::ReleaseReservations,
            ),
            PortCause::LeftOver => deleting(
                "To delete what it has left, run".to_owned(),
                Action::ReleaseReservations,
            ),
            PortCause::Kept {
                awaits_approval: true,
                pod,
            } => Remedy::command(
                format!(
                    "To save what only the retained volumes of {pod} have, delete them and free their ports, run"
                ),
                PlanPart::phase(
                    PlanName::Decommission,
                    PhaseName::of(PlanName::Decommission, *pod),
                )
                .resume_action(),
            ),
            PortCause::InUse { .. } | PortCause::OfPod(_) | PortCause::Kept { .. } => {
                return None;
            }
        })
    }
}

/// All causes, then what helps.
impl fmt::Display for OffersRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&etcd_conditions::explanation(
            &self.causes(),
            &self.remedies(),
        ))
    }
}

impl OffersRefused {
    pub(super) fn causes(&self) -> String {
        let ports = self.ports.iter().map(|((port, cause), hosts)| {
            format!("port {port} is {cause} on {}", some_of(hosts))
        });
        let failed = self
            .failed
            .iter()
            .map(|(why, hosts)| format!("{} failed recently ({why})", some_of(hosts)));
        let others = refusal::after("", &self.refusals);
        let others = (!others.is_empty()).then_some(others);
        let all = ports.chain(failed).chain(others).collect::<Vec<String>>();
        all.join("; ")
    }

    pub(super) fn remedies(&self) -> Vec<Remedy> {
        let causes = self.ports.keys();
        let mut remedies: Vec<Remedy> = causes
            .filter_map(|(port, cause)| cause.remedy(*port, self.needed))
            .collect();
        remedies.sort_by(|one, other| one.text.cmp(&other.text));
        remedies.dedup();
        if let Some(PortRange { begin, end }) = self.instead {
            let begins = if remedies.is_empty() { "Set" } else { "Or set" };
            remedies.push(Remedy::manual(format!(
                "{begins} etcd.client_port and etcd.peer_port to ports that these agents \
                 offer: {begin} to {end}"
            )));
        }
        remedies
    }

    /// Whether an agent may soon do: a port is in use there, or a start has failed there.
    pub(crate) fn may_pass(&self) -> bool {
        let passes = |cause: &PortCause| {
            matches!(
                cause,
                PortCause::InUse { .. }
                    | PortCause::Kept {
                        awaits_approval: false,
                        ..
                    }
            )
        };
        !self.failed.is_empty() || self.ports.keys().any(|(_, cause)| passes(cause))
    }
    /// The same behind these words. Empty if no agent was refused.
    pub(crate) fn after(&self, before: &str) -> String {
        let text = self.to_string();
        match text.is_empty() {
            true => text,
            false => format!("{before}{text}"),
        }
    }
}

fn some_of(hosts: &[Hostname]) -> String {
    let named = hosts.iter().take(HOSTS_NAMED).map(|host| host.0.as_str());
    let named = named.collect::<Vec<&str>>().join(", ");
    match hosts.len().saturating_sub(HOSTS_NAMED) {
        0 => named,
        1 => format!("{named} and 1 more agent"),
        more => format!("{named} and {more} more agents"),
    }
}
