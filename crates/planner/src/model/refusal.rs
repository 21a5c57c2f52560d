//! Why an offer was not used for a pod.

use std::collections::BTreeMap;
use std::fmt;

use crate::model::offer::{AgentId, Hostname, Megabytes, MilliCpus};

/// Several refusals as one line that begins with `before`. Empty if there are none.
pub(crate) fn after(before: &str, refusals: &BTreeMap<OfferRefusal, usize>) -> String {
    let all: Vec<String> = refusals
        .iter()
        .map(|(refusal, agents)| {
            let plural = if *agents == 1 { "agent" } else { "agents" };
            format!("{refusal} ({agents} {plural} refused)")
        })
        .collect();
    match all.is_empty() {
        true => String::new(),
        false => format!("{before}{}", all.join("; ")),
    }
}

/// Why an offer is not suitable for a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OfferRefusal {
    /// The agent is in another region.
    Region {
        /// The wanted region. `None` for the region of the masters.
        wanted: Option<String>,
    },
    /// A placement constraint forbids it.
    Constraint {
        /// The constraint, as operators wrote it.
        rule: String,
    },
    /// A reservation failed there recently.
    Avoided,
    /// The offer was just used for another pod.
    Taken,
    /// Another agent with a member advertises the same address, as behind one NAT.
    SharedAddress,
    /// The agent's attribute `etcd_address` cannot be used.
    InvalidAddress,
    /// Not enough CPUs.
    Cpus {
        /// The wanted amount.
        wanted: MilliCpus,
    },
    /// Not enough memory.
    Mem {
        /// The wanted amount.
        wanted: Megabytes,
    },
    /// Not enough disk.
    Disk {
        /// The wanted amount.
        wanted: Megabytes,
    },
    /// The offer lacks a port that the pod needs.
    Port {
        /// The port.
        port: u16,
    },
    /// No disk of the wanted kind is large enough.
    NoSuchDisk {
        /// The kind.
        kind: String,
        /// The wanted size.
        wanted: Megabytes,
    },
    /// `pod replace --to` names another host.
    NotChosen {
        /// That host.
        host: Hostname,
    },
}

impl fmt::Display for OfferRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfferRefusal::Region {
                wanted: Some(region),
            } => write!(f, "not in region {region}"),
            OfferRefusal::Region { wanted: None } => {
                f.write_str("not in the masters' region")
            }
            OfferRefusal::Constraint { rule } => f.write_str(rule),
            OfferRefusal::SharedAddress => {
                f.write_str("another member's agent advertises the same address")
            }
            OfferRefusal::InvalidAddress => {
                f.write_str("attribute etcd_address is not a routable IP address")
            }
            OfferRefusal::NotChosen { host } => write!(f, "not {host}, which --to names"),
            OfferRefusal::Taken => f.write_str("just taken for another pod"),
            OfferRefusal::Avoided => f.write_str("a reservation failed there recently"),
            OfferRefusal::Cpus { wanted } => write!(f, "fewer than {wanted} cpus"),
            OfferRefusal::Mem { wanted } => write!(f, "less than {wanted} of memory"),
            OfferRefusal::Disk { wanted } => write!(f, "less than {wanted} of disk"),
            OfferRefusal::Port { port } => write!(f, "port {port} not offered"),
            OfferRefusal::NoSuchDisk { kind, wanted } => {
                write!(f, "no {kind} disk of {wanted}")
            }
        }
    }
}

/// Counts the agents by the reason of their refusal.
pub(crate) fn count(
    by_agent: &BTreeMap<AgentId, OfferRefusal>,
) -> BTreeMap<OfferRefusal, usize> {
    let mut counts = BTreeMap::new();
    for refusal in by_agent.values() {
        *counts.entry(refusal.clone()).or_insert(0) += 1;
    }
    counts
}
