//! Extracts from the Mesos master's state the task information that dcos-net and Mesos-DNS use. The
//! local DNS and VIP emulations share it.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

const STATE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_LABEL_LENGTH: usize = 63;

/// A VIP's DNS name and port.
pub(crate) type VipKey = (String, u16);

/// A task in `TASK_RUNNING` or `TASK_KILLING`. Service discovery ignores all others.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) name: String,
    pub(crate) framework: String,
    pub(crate) is_running: bool,
    pub(crate) is_healthy: bool,
    pub(crate) container_ip: Ipv4Addr,
    /// The agent's address if any port is a host port, otherwise the container's.
    pub(crate) auto_ip: Ipv4Addr,
    /// Each VIP of the task, with the backend address.
    pub(crate) vips: Vec<(VipKey, SocketAddrV4)>,
}

/// Polls the master until the receiver is dropped, and publishes each result after `delay`. While
/// the master is unavailable, the last result stays published.
pub(crate) fn poll(
    master: SocketAddrV4,
    period: Duration,
    delay: Duration,
) -> io::Result<watch::Receiver<Vec<Task>>> {
    let client = reqwest::Client::builder().timeout(STATE_TIMEOUT).no_proxy();
    let client = client
        .tls_certs_only([])
        .build()
        .map_err(io::Error::other)?;
    let (sender, receiver) = watch::channel(Vec::new());
    tokio::spawn(async move {
        while !sender.is_closed() {
            let state = fetch_state(&client, master).await;
            sleep(delay).await;
            if let Ok(state) = state {
                sender.send_replace(tasks(&state));
            }
            sleep(period.saturating_sub(delay)).await;
        }
    });
    Ok(receiver)
}

async fn fetch_state(
    client: &reqwest::Client,
    master: SocketAddrV4,
) -> anyhow::Result<Value> {
    let response = client.get(format!("http://{master}/state")).send().await?;
    Ok(serde_json::from_slice(&response.bytes().await?)?)
}

/// Extracts the tasks of all frameworks from the master's `/state` response.
pub(crate) fn tasks(state: &Value) -> Vec<Task> {
    let mut found = Vec::new();
    for framework in json_items(&state["frameworks"]) {
        let name = json_str(&framework["name"]);
        found.extend(
            json_items(&framework["tasks"]).filter_map(|it| parse_task(state, name, it)),
        );
    }
    found
}

fn parse_task(state: &Value, framework: &str, task: &Value) -> Option<Task> {
    let is_running = match json_str(&task["state"]) {
        "TASK_RUNNING" => true,
        "TASK_KILLING" => false,
        _ => return None,
    };
    let agent =
        json_items(&state["slaves"]).find(|agent| agent["id"] == task["slave_id"])?;
    let agent: SocketAddrV4 = json_str(&agent["pid"]).split_once('@')?.1.parse().ok()?;
    let agent_ip = *agent.ip();
    let time = |status: &Value| status["timestamp"].as_f64().unwrap_or_default();
    let status =
        json_items(&task["statuses"]).max_by(|a, b| time(a).total_cmp(&time(b)))?;
    let network = &status["container_status"]["network_infos"][0];
    let container_ip: Ipv4Addr = json_str(&network["ip_addresses"][0]["ip_address"])
        .parse()
        .ok()?;

    let mappings = &task["container"]["network_infos"][0]["port_mappings"];
    let mut has_host_port = json_items(mappings).next().is_some();
    let mut vips = Vec::new();
    for port in json_items(&task["discovery"]["ports"]["ports"]) {
        let (number, labels) = (&port["number"], &port["labels"]["labels"]);
        let has_host_scope = json_items(labels)
            .any(|it| it["key"] == "network-scope" && it["value"] == "host");
        has_host_port |= has_host_scope;
        let mapping = json_items(mappings).find(|it| it["container_port"] == *number);
        let (ip, number) = match (has_host_scope, mapping) {
            (true, _) => (agent_ip, number),
            (false, Some(mapping)) => (agent_ip, &mapping["host_port"]),
            (false, None) => (container_ip, number),
        };
        let backend = SocketAddrV4::new(ip, u16::try_from(number.as_u64()?).ok()?);
        if json_str(&port["protocol"]).eq_ignore_ascii_case("tcp") {
            let keys = json_items(labels).filter_map(|it| vip_key(framework, it));
            vips.extend(keys.map(|key| (key, backend)));
        }
    }
    let name = task["discovery"].get("name").unwrap_or(&task["name"]);
    Some(Task {
        name: json_str(name).to_owned(),
        framework: framework.to_owned(),
        is_running,
        is_healthy: status["healthy"]
            .as_bool()
            .unwrap_or(task["health_check"].is_null()),
        container_ip,
        auto_ip: if has_host_port {
            agent_ip
        } else {
            container_ip
        },
        vips,
    })
}

fn vip_key(framework: &str, label: &Value) -> Option<VipKey> {
    let is_vip = matches!(json_str(&label["key"]).get(..3), Some("VIP" | "vip"));
    if !is_vip {
        return None;
    }
    let (name, port) = json_str(&label["value"]).rsplit_once(':')?;
    let name = dns_name(&format!("{name}.{framework}.l4lb.thisdcos.directory"));
    Some((name, port.parse().ok()?))
}

/// Converts a name to one DNS label: dots and underscores become dashes, and other punctuation is
/// dropped.
pub(crate) fn dns_label(name: &str) -> String {
    let mut label = name.to_ascii_lowercase().replace(['.', '_'], "-");
    label.retain(|it| it.is_ascii_alphanumeric() || it == '-');
    let label = label.trim_start_matches('-');
    let label = label.get(..MAX_LABEL_LENGTH).unwrap_or(label);
    label.trim_end_matches('-').to_owned()
}

/// Like [`dns_label`], but keeps dots.
pub(crate) fn dns_name(name: &str) -> String {
    let labels = name.split('.').map(dns_label).filter(|it| !it.is_empty());
    labels.collect::<Vec<_>>().join(".")
}

fn json_items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().map(|it| it.iter()).unwrap_or_default()
}

fn json_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The state of a master with one running task, after `change` was applied to the task.
#[cfg(test)]
pub(crate) fn sample_state(change: impl FnOnce(&mut Value)) -> Value {
    use serde_json::json;

    let status = |timestamp: u8, ip: &str| {
        let networks = json!([{"ip_addresses": [{"ip_address": ip}]}]);
        json!({"timestamp": timestamp, "container_status": {"network_infos": networks}})
    };
    let labels = json!({"labels": [{"key": "VIP_1", "value": "api:2379"}]});
    let port = json!({"number": 31000, "protocol": "tcp", "labels": labels});
    let mut task = json!({
        "name": "other", "state": "TASK_RUNNING", "slave_id": "S0",
        "statuses": [status(2, "127.0.0.1"), status(1, "127.0.0.9")],
        "discovery": {"name": "etcd-0-server", "ports": {"ports": [port]}},
    });
    change(&mut task);
    json!({
        "slaves": [{"id": "S0", "pid": "slave(1)@127.0.0.2:5051"}],
        "frameworks": [{"name": "/team.a/etcd", "tasks": [task]}],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mapped_ports_use_the_agent_address() {
        let mapped = tasks(&sample_state(|task| {
            let mappings = json!([{"container_port": 31000, "host_port": 4000}]);
            task["container"] = json!({"network_infos": [{"port_mappings": mappings}]});
        }));
        assert_eq!(mapped[0].auto_ip.to_string(), "127.0.0.2");
        assert_eq!(mapped[0].vips[0].1.to_string(), "127.0.0.2:4000");
    }
}
