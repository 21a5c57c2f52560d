//! What the master tells of agents, as the planner sees it.

use std::collections::BTreeMap;

use etcd_planner::Timestamp;
use etcd_planner::changes::rollout::AgentTotals;
use etcd_planner::model::offer::{
    AgentFacts, AgentId, Attributes, Domain, Hostname, ReservedFor, ReservedPorts,
};
use mesos_v1::v1::agent_info::capability::Type as Capability;
use mesos_v1::{maintenance, master, v1};

use super::offers;

/// Every agent that the master knows. Of those that have not come back since
/// its election it knows nothing but how they were registered.
pub(crate) fn agents(
    answer: &master::response::GetAgents,
    service: &str,
) -> Vec<AgentFacts> {
    let present = answer.agents.iter().filter_map(|agent| {
        let facts = facts(&agent.agent_info)?;
        Some(AgentFacts {
            address: address(agent).unwrap_or_default().to_owned(),
            tells_of_operations: tells_of_operations(&agent.capabilities),
            resizes_volumes: has(&agent.capabilities, Capability::ResizeVolume),
            reservations: reservations(agent, service),
            is_drained: agent.drain_info.is_some(),
            is_deactivated: agent.deactivated(),
            ..facts
        })
    });
    let expected = answer.recovered_agents.iter();
    let expected = expected.filter_map(facts);
    present.chain(expected).collect()
}

/// The total resources of the agents for which the answer has amounts. The master's page `/slaves` has none.
pub(crate) fn totals(answer: &master::response::GetAgents) -> AgentTotals {
    let mut totals = AgentTotals::new();
    for agent in &answer.agents {
        let total = offers::total(&agent.total_resources);
        if let Some(id) = &agent.agent_info.id
            && total.mem.0 > 0
        {
            totals.insert(AgentId(id.value.clone()), total);
        }
    }
    totals
}

/// Whether an agent of [`agents`] has registered with this master. Of the others, it knows no address.
pub(crate) fn is_registered(agent: &AgentFacts) -> bool {
    !agent.address.is_empty()
}

/// `10.0.0.3:5051` of `slave(1)@10.0.0.3:5051`.
pub(super) fn address(agent: &master::response::get_agents::Agent) -> Option<&str> {
    let (_, address) = agent.pid.as_deref()?.split_once('@')?;
    Some(address)
}

/// For whom the agent's resources are set aside, and which ports are among them.
fn reservations(
    agent: &master::response::get_agents::Agent,
    service: &str,
) -> BTreeMap<ReservedFor, ReservedPorts> {
    let mut found: BTreeMap<ReservedFor, ReservedPorts> = BTreeMap::new();
    for resource in &agent.total_resources {
        let part = found.entry(offers::reserved_for(resource, service));
        part.or_default().all.extend(offers::ports(resource));
    }
    for resource in &agent.allocated_resources {
        if let Some(part) = found.get_mut(&offers::reserved_for(resource, service)) {
            part.in_use.extend(offers::ports(resource));
        }
    }
    found
}

fn facts(agent: &v1::AgentInfo) -> Option<AgentFacts> {
    Some(AgentFacts {
        id: AgentId(agent.id.as_ref()?.value.clone()),
        hostname: Hostname(agent.hostname.clone()),
        address: String::new(),
        attributes: attributes(&agent.attributes),
        domain: domain(agent.domain.as_ref()),
        tells_of_operations: false,
        // Not known of an agent that has not registered again after a failover.
        resizes_volumes: true,
        reservations: BTreeMap::new(),
        unavailable_from: None,
        is_drained: false,
        is_deactivated: false,
    })
}

/// Adds what the maintenance schedule says of agents.
pub(crate) fn note_maintenance(
    agents: &mut [AgentFacts],
    schedule: &maintenance::Schedule,
    now: Timestamp,
) {
    for window in &schedule.windows {
        let Some(from) = offers::absence(&window.unavailability, now) else {
            continue;
        };
        let is_meant = |agent: &AgentFacts| {
            let mut machines = window.machine_ids.iter();
            machines.any(|machine| is_machine(agent, machine))
        };
        for agent in agents.iter_mut().filter(|agent| is_meant(agent)) {
            agent.unavailable_from = Some(from);
        }
    }
}

/// Mesos compares names in lower case. A machine can have a name, an address, or both.
fn is_machine(agent: &AgentFacts, machine: &v1::MachineId) -> bool {
    let (name, ip) = (machine.hostname.as_deref(), machine.ip.as_deref());
    let own = agent.address.rsplit_once(':').map(|(ip, _)| ip);
    (name.is_some() || ip.is_some())
        && name.is_none_or(|name| name.eq_ignore_ascii_case(&agent.hostname.0))
        // The master does not know the address of an agent that has not come back.
        && ip.is_none_or(|ip| own.map_or(name.is_some(), |own| own == ip))
}

/// Mesos 1.11, `Master::accept`: operations with an id need both capabilities,
/// else they are dropped.
fn tells_of_operations(capabilities: &[v1::agent_info::Capability]) -> bool {
    has(capabilities, Capability::AgentOperationFeedback)
        && has(capabilities, Capability::ResourceProvider)
}

fn has(capabilities: &[v1::agent_info::Capability], wanted: Capability) -> bool {
    capabilities.iter().any(|one| one.r#type() == wanted)
}

/// Attributes as text. One that is a set has each of its items for a value,
/// and so has a name that was given more than once.
pub(super) fn attributes(attributes: &[v1::Attribute]) -> Attributes {
    let mut all = Attributes::new();
    for attribute in attributes {
        let values = all.entry(attribute.name.clone()).or_default();
        match attribute.r#type() {
            v1::value::Type::Text => {
                values.extend(attribute.text.iter().map(|text| text.value.clone()));
            }
            v1::value::Type::Scalar => {
                values.extend(attribute.scalar.iter().map(scalar));
            }
            v1::value::Type::Ranges => {
                values.extend(attribute.ranges.iter().map(ranges));
            }
            v1::value::Type::Set => {
                let items = attribute.set.iter().flat_map(|set| &set.item);
                values.extend(items.cloned());
            }
        }
    }
    all
}

/// `4`, `2.5`: Mesos keeps three digits after the point.
fn scalar(scalar: &v1::value::Scalar) -> String {
    let text = format!("{:.3}", scalar.value);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// `[1-5,7-7]`, as Marathon writes it.
fn ranges(ranges: &v1::value::Ranges) -> String {
    let ranges: Vec<String> = ranges
        .range
        .iter()
        .map(|range| format!("{}-{}", range.begin, range.end))
        .collect();
    format!("[{}]", ranges.join(","))
}

/// Region and zone.
pub(super) fn domain(domain: Option<&v1::DomainInfo>) -> Option<Domain> {
    let fault_domain = domain?.fault_domain.as_ref()?;
    Some(Domain {
        region: fault_domain.region.name.clone(),
        zone: fault_domain.zone.name.clone(),
    })
}

/// The region in which a master says it is.
pub(crate) fn region(master: &v1::MasterInfo) -> Option<String> {
    domain(master.domain.as_ref()).map(|domain| domain.region)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::mesos::translate::resources;

    #[test]
    fn attributes_as_text() {
        let plain = |kind: v1::value::Type| v1::Attribute {
            name: "a".into(),
            r#type: kind.into(),
            ..Default::default()
        };
        let scalar = |value: f64| v1::Attribute {
            scalar: Some(v1::value::Scalar { value }),
            ..plain(v1::value::Type::Scalar)
        };
        let range = |begin, end| v1::value::Range { begin, end };
        let check = |given: &[v1::Attribute], expected: &[&str]| {
            let found = attributes(given);
            let found: Vec<&str> = found["a"].iter().map(String::as_str).collect();
            assert_eq!(found, expected);
        };
        check(&[resources::text_attribute("a", "rack 1")], &["rack 1"]);
        check(&[scalar(4.0)], &["4"]);
        check(&[scalar(100.0)], &["100"]);
        check(&[scalar(2.5)], &["2.5"]);
        check(&[scalar(0.1 + 0.2)], &["0.3"]);
        let ranges = v1::Attribute {
            ranges: Some(v1::value::Ranges {
                range: vec![range(1, 5), range(7, 7)],
            }),
            ..plain(v1::value::Type::Ranges)
        };
        check(&[ranges], &["[1-5,7-7]"]);
        let set = v1::Attribute {
            set: Some(v1::value::Set {
                item: vec!["y".into(), "x".into()],
            }),
            ..plain(v1::value::Type::Set)
        };
        check(&[set], &["x", "y"]);
        let twice = ["2", "1"].map(|value| resources::text_attribute("a", value));
        check(&twice, &["1", "2"]);
    }

    #[test]
    fn totals_include_reserved_resources_and_volumes() {
        let scalar = |name: &str, value: f64| v1::Resource {
            name: name.into(),
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        };
        let reserved = v1::Resource {
            reservations: vec![v1::resource::ReservationInfo::default()],
            ..scalar("mem", 1024.0)
        };
        let volume = v1::Resource {
            disk: Some(v1::resource::DiskInfo {
                persistence: Some(v1::resource::disk_info::Persistence::default()),
                ..Default::default()
            }),
            ..scalar("disk", 500.0)
        };
        let agent = |id: &str, total_resources| master::response::get_agents::Agent {
            agent_info: v1::AgentInfo {
                id: Some(v1::AgentId { value: id.into() }),
                ..Default::default()
            },
            total_resources,
            ..Default::default()
        };
        let resources = vec![
            scalar("cpus", 2.0),
            scalar("mem", 3072.0),
            reserved,
            scalar("disk", 100.0),
            volume,
        ];
        let answer = master::response::GetAgents {
            agents: vec![agent("known", resources), agent("unknown", Vec::new())],
            recovered_agents: Vec::new(),
        };
        let found: Vec<String> = totals(&answer)
            .iter()
            .map(|(id, total)| format!("{id}: {total}"))
            .collect();
        assert_eq!(found, ["known: 2 cpus, 4096 MB of memory, 600 MB of disk"]);
    }

    #[test]
    fn maintenance_is_that_of_a_host() {
        let window = |host: &str, ip: &str, start: i64| maintenance::Window {
            machine_ids: vec![v1::MachineId {
                hostname: (!host.is_empty()).then(|| host.into()),
                ip: (!ip.is_empty()).then(|| ip.into()),
            }],
            unavailability: v1::Unavailability {
                start: v1::TimeInfo {
                    nanoseconds: start * 1_000_000,
                },
                duration: None,
            },
        };
        let info = |host: &str| v1::AgentInfo {
            id: Some(v1::AgentId { value: host.into() }),
            hostname: host.into(),
            ..Default::default()
        };
        let present = |host: &str, ip: &str| master::response::get_agents::Agent {
            agent_info: info(host),
            pid: Some(format!("slave(1)@{ip}:5051")),
            ..Default::default()
        };
        let answer = master::response::GetAgents {
            agents: vec![present("d", "10.0.0.4"), present("e", "10.0.0.5")],
            recovered_agents: vec![info("a"), info("b.example")],
        };
        let mut found = agents(&answer, "etcd");
        let schedule = maintenance::Schedule {
            windows: vec![
                window("B.Example", "", 7),
                window("c", "", 8),
                window("", "10.0.0.4", 9),
                window("e", "10.0.0.6", 10),
            ],
        };
        note_maintenance(&mut found, &schedule, Timestamp(1));
        let from = found.iter().map(|agent| agent.unavailable_from);
        let expected = [Some(Timestamp(9)), None, None, Some(Timestamp(7))];
        assert_eq!(from.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn agents_and_what_they_can() {
        use Capability as C;
        let info = |id: &str| v1::AgentInfo {
            id: Some(v1::AgentId { value: id.into() }),
            hostname: format!("{id}.example"),
            domain: Some(resources::domain("north", "n1")),
            ..Default::default()
        };
        let agent = |id: &str, can: &[C]| master::response::get_agents::Agent {
            agent_info: info(id),
            pid: Some(format!("slave(1)@{id}:5051")),
            capabilities: can
                .iter()
                .map(|can| v1::agent_info::Capability {
                    r#type: Some((*can).into()),
                })
                .collect(),
            ..Default::default()
        };
        let answer = master::response::GetAgents {
            agents: vec![
                agent("new", &[C::ResourceProvider, C::AgentOperationFeedback]),
                agent("half", &[C::AgentOperationFeedback]),
                agent("old", &[]),
            ],
            recovered_agents: vec![info("expected")],
        };
        let told: Vec<String> = agents(&answer, "etcd")
            .iter()
            .map(|it| {
                format!("{} {} {}", it.hostname, it.address, it.tells_of_operations)
            })
            .collect();
        assert_eq!(
            told,
            [
                "new.example new:5051 true",
                "half.example half:5051 false",
                "old.example old:5051 false",
                "expected.example  false"
            ]
        );
    }
}
