//! Emulates the DNS of DC/OS, which resolves `TASK.SERVICE.DOMAIN` to a task's address. It serves
//! only A records.
//!
//! Like dcos-net and Mesos-DNS, it publishes a task only in `TASK_RUNNING`, healthy or not, and
//! only after a delay. It also caches NXDOMAIN, as a resolver in front of them may.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::net::UdpSocket;

use crate::discovery::{self, Task, VipKey, dns_label, dns_name};
use crate::error::OrCannot;
use crate::vip::Vip;

/// The usual value of `service.virtual_network_domain`.
const DOMAIN: &str = "autoip.dcos.thisdcos.directory";
const PORT: u16 = 53;
/// The maximum size of a DNS message over UDP. Longer messages need TCP, but no name here is that
/// long.
const MAX_UDP_MESSAGE_BYTES: usize = 512;
const HEADER_BYTES: usize = 12;
/// The TTL of dcos-net, in seconds.
const TTL_SECONDS: u32 = 5;
/// How long a change of a task is held back before it is published. This is also the polling
/// period, so a change takes 1 to 2 s.
///
/// dcos-net pushes its zone once a second and then gossips it. For Mesos-DNS this is scaled down
/// from 60 s.
const PUBLICATION_DELAY: Duration = Duration::from_secs(1);
/// How long NXDOMAIN is cached. This is scaled down from the 60 s of Mesos-DNS. dcos-net uses 1 s.
const SCALED_NEGATIVE_TTL: Duration = Duration::from_secs(2);
/// The DNS record type A and class IN, in wire format.
const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];

/// Serves DNS queries until the socket fails.
pub async fn serve(listen: Ipv4Addr, master: SocketAddrV4) -> io::Result<!> {
    let socket = UdpSocket::bind((listen, PORT)).await?;
    let mut tasks = discovery::poll(master, PUBLICATION_DELAY, PUBLICATION_DELAY)?;
    let mut question = [0; MAX_UDP_MESSAGE_BYTES];
    let mut zone = Zone::default();
    let mut vips: Vec<(VipKey, Vip)> = Vec::new();
    loop {
        tokio::select! {
            received = socket.recv_from(&mut question) => {
                let (length, client) = received?;
                if let Some(answer) = build_response(&question[..length], &mut zone) {
                    // Ignore send errors: a client that gets no response retries.
                    let _ = socket.send_to(&answer, client).await;
                }
                continue;
            }
            changed = tasks.changed() => changed.map_err(io::Error::other)?,
        }
        zone.records = address_records(&tasks.borrow());
        let current_vip_keys = vip_keys(&tasks.borrow());
        vips.retain(|(key, _)| current_vip_keys.contains(key));
        for key in current_vip_keys {
            // All VIPs share one address, so a second VIP on the same port gets no name.
            let address = SocketAddrV4::new(listen, key.1);
            let is_started = vips.iter().any(|it| it.0 == key);
            if !is_started
                && let Ok(vip) = Vip::start(master, &key.0, key.1, address).await
            {
                vips.push((key, vip));
            }
        }
        for ((name, _), _) in &vips {
            zone.records.insert(name.clone(), listen);
        }
    }
}

#[derive(Default)]
struct Zone {
    records: BTreeMap<String, Ipv4Addr>,
    /// When each cached NXDOMAIN expires.
    negative_cache: BTreeMap<String, Instant>,
}

impl Zone {
    fn resolve(&mut self, name: &str, now: Instant) -> Option<Ipv4Addr> {
        self.negative_cache.retain(|_, expiry| now < *expiry);
        if self.negative_cache.contains_key(name) {
            return None;
        }
        let found = self.records.get(name).copied();
        if found.is_none() {
            self.negative_cache
                .insert(name.to_owned(), now + SCALED_NEGATIVE_TTL);
        }
        found
    }
}

fn address_records(tasks: &[Task]) -> BTreeMap<String, Ipv4Addr> {
    let mut found = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.is_running) {
        let name = dns_label(&task.name);
        let (dashed, dotted) = (dns_label(&task.framework), dns_name(&task.framework));
        found.insert(format!("{name}.{dashed}.{DOMAIN}"), task.auto_ip);
        // The name that Mesos-DNS serves with its default `IPSources`.
        found.insert(format!("{name}.{dotted}.mesos"), task.container_ip);
    }
    found
}

fn vip_keys(tasks: &[Task]) -> Vec<VipKey> {
    let vips = tasks.iter().flat_map(|task| &task.vips);
    vips.map(|(key, _)| key.clone()).collect()
}

/// Builds the response to a DNS query (RFC 1035), or returns `None` if the query is malformed. A
/// query has a header and a question, and the response repeats the question.
fn build_response(message: &[u8], zone: &mut Zone) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut offset = HEADER_BYTES;
    loop {
        let length = usize::from(*message.get(offset)?);
        offset += 1;
        if length == 0 {
            break;
        }
        let label = message.get(offset..offset + length)?;
        labels.push(std::str::from_utf8(label).ok()?.to_ascii_lowercase());
        offset += length;
    }
    let type_and_class = message.get(offset..offset + TYPE_A_CLASS_IN.len())?;
    let found = zone.resolve(&labels.join("."), Instant::now());
    let address = if type_and_class == TYPE_A_CLASS_IN {
        found
    } else {
        None
    };

    const AUTHORITATIVE_RESPONSE: u8 = 0x85;
    const NXDOMAIN: u8 = 3;
    let error = if found.is_some() { 0 } else { NXDOMAIN };
    let answers = u8::from(address.is_some());
    let mut answer = message.get(..2)?.to_vec();
    answer.extend([AUTHORITATIVE_RESPONSE, error, 0, 1, 0, answers, 0, 0, 0, 0]);
    answer.extend(&message[HEADER_BYTES..offset + TYPE_A_CLASS_IN.len()]);
    if let Some(address) = address {
        // A pointer to the name in the question.
        answer.extend([0xC0, u8::try_from(HEADER_BYTES).ok()?]);
        answer.extend(TYPE_A_CLASS_IN);
        answer.extend(TTL_SECONDS.to_be_bytes());
        answer.extend([0, 4]);
        answer.extend(address.octets());
    }
    Some(answer)
}

/// Returns the command prefix that makes a command use only this name server. Writes `file`, which
/// is mounted over the command's `/etc/resolv.conf`.
pub fn resolver_command_prefix(server: Ipv4Addr, file: &Path) -> Result<Vec<OsString>> {
    fs::write(file, format!("nameserver {server}\n")).or_cannot("write", file)?;
    let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
    let words = ["unshare", "--mount", "sh", "-c", script].map(OsString::from);
    Ok(words.into_iter().chain([file.into()]).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::discovery::{sample_state, tasks};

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
        let mut zone = Zone {
            records: address_records(&tasks(&sample_state(|_| {}))),
            ..Zone::default()
        };
        assert!(zone.records.contains_key("etcd-0-server.team.aetcd.mesos"));

        let name = format!("Etcd-0-server.team-aetcd.{DOMAIN}");
        let found = build_response(&question(&name, 1), &mut zone).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 0, 0, 1, 0, 1]);
        assert_eq!(found[found.len() - 4..], [127, 0, 0, 1]);

        // An AAAA query for a known name gets an empty answer, not NXDOMAIN.
        let found = build_response(&question(&name, 28), &mut zone).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 0, 0, 1, 0, 0]);
        let found = build_response(&question("example.org", 1), &mut zone).unwrap();
        assert_eq!(found[..8], [7, 8, 0x85, 3, 0, 1, 0, 0]);
        assert_eq!(build_response(&[1, 2, 3], &mut zone), None);
    }

    #[test]
    fn only_running_tasks_are_published_even_if_unhealthy() {
        for state in ["STAGING", "STARTING", "RUNNING", "KILLING", "UNREACHABLE"] {
            let found = address_records(&tasks(&sample_state(|task| {
                task["state"] = json!(format!("TASK_{state}"));
                task["statuses"][0]["healthy"] = json!(false);
            })));
            assert_eq!(found.is_empty(), state != "RUNNING", "{state}");
        }
    }

    #[test]
    fn nxdomain_is_cached_and_queries_do_not_extend_it() {
        let (mut zone, start) = (Zone::default(), Instant::now());
        assert_eq!(zone.resolve("a", start), None);
        zone.records.insert("a".to_owned(), Ipv4Addr::LOCALHOST);
        assert_eq!(zone.resolve("a", start + SCALED_NEGATIVE_TTL / 2), None);
        assert!(zone.resolve("a", start + SCALED_NEGATIVE_TTL).is_some());
    }
}
