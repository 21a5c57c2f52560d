//! Why an offer was not used for a pod.

use std::collections::BTreeMap;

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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum OfferRefusal {
    /// The agent is in another region.
    #[error("not in {}", region(.wanted.as_deref()))]
    Region {
        /// The wanted region. `None` for the region of the masters.
        wanted: Option<String>,
    },
    /// A placement constraint forbids it.
    #[error("{rule}")]
    Constraint {
        /// The constraint, as operators wrote it.
        rule: String,
    },
    /// A reservation failed there recently.
    #[error("a reservation failed there recently")]
    Avoided,
    /// The offer was just used for another pod.
    #[error("just taken for another pod")]
    Taken,
    /// Another agent with a member advertises the same address, as behind one NAT.
    #[error("another member's agent advertises the same address")]
    SharedAddress,
    /// The agent's attribute `etcd_address` cannot be used.
    #[error("attribute etcd_address is not a routable IP address")]
    InvalidAddress,
    /// Not enough CPUs.
    #[error("fewer than {wanted} cpus")]
    Cpus {
        /// The wanted amount.
        wanted: MilliCpus,
    },
    /// Not enough memory.
    #[error("less than {wanted} of memory")]
    Mem {
        /// The wanted amount.
        wanted: Megabytes,
    },
    /// Not enough disk.
    #[error("less than {wanted} of disk")]
    Disk {
        /// The wanted amount.
        wanted: Megabytes,
    },
    /// The offer lacks a port that the pod needs.
    #[error("port {port} not offered")]
    Port {
        /// The port.
        port: u16,
    },
    /// No disk of the wanted kind is large enough.
    #[error("no {kind} disk of {wanted}")]
    NoSuchDisk {
        /// The kind.
        kind: String,
        /// The wanted size.
        wanted: Megabytes,
    },
    /// `pod replace --to` names another host.
    #[error("not {host}, which --to names")]
    NotChosen {
        /// That host.
        host: Hostname,
    },
}

fn region(wanted: Option<&str>) -> String {
    match wanted {
        Some(region) => format!("region {region}"),
        None => "the masters' region".to_owned(),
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
