//! The agents as the master's page `/slaves` shows them.
//!
//! Masters can demand a credential for the operator API alone
//! (`--authenticate_http_readwrite`). They still show this page to everyone.

use mesos_v1::master::response::{GetAgents, get_agents};
use mesos_v1::v1;
use mesos_v1::v1::agent_info::{Capability, capability};
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
struct Page {
    slaves: Vec<Value>,
    /// Those that have not come back since the master's election.
    #[serde(default)]
    recovered_slaves: Vec<Value>,
}

/// What the page says of agents, as the operator API would: amounts other than ports are
/// left out.
///
/// # Errors
///
/// When it is another page.
pub(crate) fn read(page: &[u8]) -> serde_json::Result<GetAgents> {
    let page: Page = serde_json::from_slice(page)?;
    Ok(GetAgents {
        agents: page.slaves.iter().map(agent).collect(),
        recovered_agents: page.recovered_slaves.iter().map(info).collect(),
    })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// None if there is no list.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn agent(agent: &Value) -> get_agents::Agent {
    let capabilities = items(&agent["capabilities"]).filter_map(Value::as_str);
    let capabilities = capabilities
        .filter_map(capability::Type::from_str_name)
        .map(|kind| Capability {
            r#type: Some(kind.into()),
        });
    let by_role = agent["reserved_resources_full"].as_object();
    let reserved = by_role.into_iter().flat_map(|by_role| by_role.values());
    let total = reserved.chain([&agent["unreserved_resources_full"]]);
    let allocated = items(&agent["used_resources_full"]);
    get_agents::Agent {
        agent_info: info(agent),
        pid: agent["pid"].as_str().map(str::to_owned),
        capabilities: capabilities.collect(),
        total_resources: total.flat_map(items).map(resource).collect(),
        allocated_resources: allocated.map(resource).collect(),
        ..Default::default()
    }
}

fn info(agent: &Value) -> v1::AgentInfo {
    let domain = &agent["domain"]["fault_domain"];
    let name = |of: &Value| of["name"].as_str().map(str::to_owned);
    let fault_domain = name(&domain["region"]).zip(name(&domain["zone"]));
    let attributes = agent["attributes"].as_object().into_iter().flatten();
    v1::AgentInfo {
        id: Some(v1::AgentId {
            value: text(&agent["id"]),
        }),
        hostname: text(&agent["hostname"]),
        attributes: attributes.map(attribute).collect(),
        domain: fault_domain.map(|(region, zone)| v1::DomainInfo {
            fault_domain: Some(v1::domain_info::FaultDomain {
                region: v1::domain_info::fault_domain::RegionInfo { name: region },
                zone: v1::domain_info::fault_domain::ZoneInfo { name: zone },
            }),
        }),
        ..Default::default()
    }
}

fn attribute((name, value): (&String, &Value)) -> v1::Attribute {
    let name = name.clone();
    match value.as_f64() {
        Some(value) => v1::Attribute {
            name,
            r#type: v1::value::Type::Scalar.into(),
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        },
        None => v1::Attribute {
            name,
            r#type: v1::value::Type::Text.into(),
            text: Some(v1::value::Text { value: text(value) }),
            ..Default::default()
        },
    }
}

fn resource(resource: &Value) -> v1::Resource {
    let range = |range: &Value| {
        let (begin, end) = (range["begin"].as_u64()?, range["end"].as_u64()?);
        Some(v1::value::Range { begin, end })
    };
    let label = |label: &Value| v1::Label {
        key: text(&label["key"]),
        value: label["value"].as_str().map(str::to_owned),
    };
    let reservation = |reservation: &Value| v1::resource::ReservationInfo {
        role: Some(text(&reservation["role"])),
        labels: Some(v1::Labels {
            labels: items(&reservation["labels"]["labels"]).map(label).collect(),
        }),
        ..Default::default()
    };
    v1::Resource {
        name: text(&resource["name"]),
        ranges: Some(v1::value::Ranges {
            range: items(&resource["ranges"]["range"])
                .filter_map(range)
                .collect(),
        }),
        reservations: items(&resource["reservations"]).map(reservation).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::adapters::mesos::translate::agents::agents;

    /// The form is that of Mesos 1.11.
    #[test]
    fn the_page_says_what_the_operator_api_says() {
        let ports = |begin: u16, end: u16, reservations: Value| {
            json!({"name": "ports", "type": "RANGES", "role": "*",
                "ranges": {"range": [{"begin": begin, "end": end}]},
                "reservations": reservations})
        };
        let labels = json!([{"key": "resource_id", "value": "r1"},
            {"key": "service", "value": "etcd"}]);
        let ours = json!([{"type": "DYNAMIC", "role": "etcd-role",
            "labels": {"labels": labels}}]);
        let page = json!({"slaves": [{
            "id": "S0", "hostname": "10.0.0.2", "port": 5051,
            "attributes": {"rack": "r1", "n": 4},
            "domain": {"fault_domain": {"region": {"name": "north"}, "zone": {"name": "n1"}}},
            "capabilities": ["RESOURCE_PROVIDER", "AGENT_OPERATION_FEEDBACK", "NEW_ONE"],
            "reserved_resources_full": {"etcd-role": [ports(2379, 2380, ours.clone())]},
            "unreserved_resources_full": [
                {"name": "cpus", "type": "SCALAR", "scalar": {"value": 4}, "role": "*"},
                ports(31000, 32000, json!([])),
            ],
            "used_resources_full": [ports(2379, 2379, ours)],
        }], "recovered_slaves": [{"id": "S1", "hostname": "10.0.0.3"}]});
        let found = agents(&read(page.to_string().as_bytes()).unwrap(), "etcd");
        assert_eq!(
            format!("{:?} {:?}", found[0].attributes, found[0].domain),
            r#"{"n": {"4"}, "rack": {"r1"}} Some(Domain { region: "north", zone: "n1" })"#
        );
        assert!(found[0].tells_of_operations);
        assert!(!found[0].resizes_volumes);
        let parts = found[0].reservations.iter().map(|(of, ports)| {
            let id = of.id.as_ref().map_or("-", |id| id.0.as_str());
            let all = &ports.all[0];
            format!("{} {id} {}-{}", of.role, all.begin, all.end)
        });
        assert_eq!(
            parts.collect::<Vec<String>>(),
            ["* - 31000-32000", "etcd-role r1 2379-2380"]
        );
        let used = found[0].reservations.values().map(|it| it.in_use.len());
        assert_eq!(used.collect::<Vec<usize>>(), [0, 1]);
        assert_eq!(found[1].hostname.0, "10.0.0.3");
        assert!(read(b"<html>").is_err());
    }
}
