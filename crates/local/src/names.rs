//! Stands in for the DNS of DC/OS: knows the containers of tasks by `TASK.SERVICE.DOMAIN`. It answers
//! for addresses of IPv4 and for nothing else.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;
use tokio::net::UdpSocket;

use crate::error::OrCannot;

/// The usual value of `service.virtual_network_domain`.
const DOMAIN: &str = "autoip.dcos.thisdcos.directory";
const PORT: u16 = 53;
/// Longer ones use TCP, and no name here is so long.
const LONGEST_MESSAGE: usize = 512;
const HEADER: usize = 12;
/// In seconds: a member that starts anew has another address.
const VALID_FOR: u32 = 1;
const LIMIT: Duration = Duration::from_secs(1);
const KNOWN_FOR: Duration = Duration::from_millis(200);
/// Of a question: the address of a host, in the internet.
const ADDRESS: [u8; 4] = [0, 1, 0, 1];

/// Answers until the socket fails.
pub async fn serve(listen: Ipv4Addr, master: SocketAddrV4) -> io::Result<Infallible> {
    let socket = UdpSocket::bind((listen, PORT)).await?;
    let client = reqwest::Client::builder().timeout(LIMIT).no_proxy();
    let client = client.build().map_err(io::Error::other)?;
    let mut question = [0; LONGEST_MESSAGE];
    let (mut known, mut asked) = (BTreeMap::new(), None::<Instant>);
    loop {
        let (length, asker) = socket.recv_from(&mut question).await?;
        if asked.is_none_or(|asked| asked.elapsed() > KNOWN_FOR) {
            // If the master does not answer, the last known names are used.
            known = of_tasks(&client, master).await.unwrap_or(known);
            asked = Some(Instant::now());
        }
        if let Some(answer) = answer(&question[..length], &known) {
            // Who hears nothing asks again, too.
            let _ = socket.send_to(&answer, asker).await;
        }
    }
}

async fn of_tasks(
    client: &reqwest::Client,
    master: SocketAddrV4,
) -> Result<BTreeMap<String, Ipv4Addr>> {
    let state = client.get(format!("http://{master}/state")).send().await?;
    Ok(names(&serde_json::from_slice(&state.bytes().await?)?))
}

fn names(state: &Value) -> BTreeMap<String, Ipv4Addr> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut found = BTreeMap::new();
    for framework in list(&state["frameworks"]) {
        let service = framework["name"].as_str().unwrap_or_default();
        let service = service.replace('/', "");
        for task in list(&framework["tasks"]) {
            let status = list(&task["statuses"]).pop().unwrap_or_default();
            let networks = &status["container_status"]["network_infos"];
            let address = &networks[0]["ip_addresses"][0]["ip_address"];
            if let (Some(name), Some(Ok(address))) =
                (task["name"].as_str(), address.as_str().map(str::parse))
            {
                found.insert(format!("{name}.{service}.{DOMAIN}"), address);
            }
        }
    }
    found
}

/// RFC 1035: a header, then the question, which the answer repeats.
fn answer(message: &[u8], known: &BTreeMap<String, Ipv4Addr>) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut at = HEADER;
    loop {
        let length = usize::from(*message.get(at)?);
        at += 1;
        if length == 0 {
            break;
        }
        let label = message.get(at..at + length)?;
        labels.push(std::str::from_utf8(label).ok()?.to_ascii_lowercase());
        at += length;
    }
    let kind = message.get(at..at + ADDRESS.len())?;
    let found = known.get(&labels.join("."));
    let address = found.filter(|_| kind == ADDRESS);

    const ANSWER_WITH_AUTHORITY: u8 = 0x85;
    const NO_SUCH_NAME: u8 = 3;
    let error = if found.is_some() { 0 } else { NO_SUCH_NAME };
    let answers = u8::from(address.is_some());
    let mut answer = message.get(..2)?.to_vec();
    answer.extend([ANSWER_WITH_AUTHORITY, error, 0, 1, 0, answers, 0, 0, 0, 0]);
    answer.extend(&message[HEADER..at + ADDRESS.len()]);
    if let Some(address) = address {
        // A pointer to the name in the question.
        answer.extend([0xC0, u8::try_from(HEADER).ok()?]);
        answer.extend(ADDRESS);
        answer.extend(VALID_FOR.to_be_bytes());
        answer.extend([0, 4]);
        answer.extend(address.octets());
    }
    Some(answer)
}

/// The words before a command that is to ask this name server and no other. The file is written for it.
pub fn asked_by(server: Ipv4Addr, file: &Path) -> Result<Vec<OsString>> {
    fs::write(file, format!("nameserver {server}\n")).or_cannot("write", file)?;
    let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
    let words = ["unshare", "--mount", "sh", "-c", script].map(OsString::from);
    Ok(words.into_iter().chain([file.into()]).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn question(name: &str, kind: u8) -> Vec<u8> {
        let mut message = vec![7, 8, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            message.push(u8::try_from(label.len()).unwrap());
            message.extend(label.as_bytes());
        }
        message.extend([0, 0, kind, 0, 1]);
        message
    }

    #[test]
    fn the_newest_address_of_a_task_is_told() {
        let status = |address: &str| {
            let networks = json!([{"ip_addresses": [{"ip_address": address}]}]);
            json!({"container_status": {"network_infos": networks}})
        };
        let task = json!({
            "name": "etcd-0-server",
            "statuses": [status("198.19.7.2"), status("198.19.7.3")],
        });
        let state = json!({"frameworks": [{"name": "/dev/etcd", "tasks": [task]}]});
        let known = names(&state);

        let name = format!("Etcd-0-server.devetcd.{DOMAIN}");
        let found = answer(&question(&name, 1), &known).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 0, 0, 1, 0, 1]);
        assert_eq!(found[found.len() - 4..], [198, 19, 7, 3]);

        // It has no address of IPv6, but it is known.
        let found = answer(&question(&name, 28), &known).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 0, 0, 1, 0, 0]);
        let found = answer(&question("example.org", 1), &known).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 3, 0, 1, 0, 0]);
        assert_eq!(answer(&[1, 2, 3], &known), None);
    }
}
