//! Finds the followers that no longer answer this member's heartbeats.
//!
//! The kernel of a frozen host keeps its Raft streams open, and etcd 3.5 neither times them out nor logs anything. But each
//! follower answers the leader's heartbeats, and etcd counts the bytes that it receives from each peer
//! (`streamReader.decodeLoop` in rafthttp).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_admin::member::TlsFiles;
use etcd_admin::trust;
use etcd_launch::MemberId;
use tokio::time::sleep;

/// `etcd.heartbeat_interval` is at most a fifth of the election timeout, which etcd limits to 50 s.
const READ_EVERY: Duration = Duration::from_secs(10);
const READ_WITHIN: Duration = Duration::from_secs(5);

/// A follower is silent after so many intervals in a row without a byte from it.
const SILENT_AFTER_INTERVALS: u32 = 2;

/// Reads the metrics of the member at `client_url` for as long as it is polled, and publishes the result of each reading.
pub(super) async fn follow(
    client_url: &str,
    tls: Option<&TlsFiles>,
    publish: impl Fn(BTreeSet<MemberId>),
) -> ! {
    let mut followers = Followers::default();
    loop {
        sleep(READ_EVERY).await;
        let page = read_metrics(client_url, tls).await.unwrap_or_default();
        followers = followers.next(&page);
        publish(followers.silent());
    }
}

/// Each reading has a client of its own, so that renewed certificates are used.
async fn read_metrics(client_url: &str, tls: Option<&TlsFiles>) -> Option<String> {
    let client = etcd_resolver::http_client().no_proxy().timeout(READ_WITHIN);
    let client = match tls {
        Some(files) if client_url.starts_with("https:") => {
            client.tls_backend_preconfigured(trust::child_client_config(files).await?)
        }
        _ => client.tls_certs_only([]),
    };
    let request = client.build().ok()?.get(format!("{client_url}/metrics"));
    request.send().await.ok()?.text().await.ok()
}

/// The peers to which the leader has sent anything. Empty on other members, since followers exchange no messages.
#[derive(Default)]
struct Followers(BTreeMap<MemberId, Follower>);

struct Follower {
    received_bytes: u64,
    silent_intervals: u32,
}

impl Followers {
    fn next(&self, page: &str) -> Self {
        if !page.lines().any(|line| line == "etcd_server_is_leader 1") {
            return Followers::default();
        }
        let sent = by_peer(page, "etcd_network_peer_sent_bytes_total{To=\"");
        let received = by_peer(page, "etcd_network_peer_received_bytes_total{From=\"");
        let followers = sent.into_keys().map(|peer| {
            let received_bytes = received.get(&peer).copied().unwrap_or_default();
            let silent_intervals = match self.0.get(&peer) {
                Some(before) if before.received_bytes == received_bytes => {
                    before.silent_intervals.saturating_add(1)
                }
                _ => 0,
            };
            (
                peer,
                Follower {
                    received_bytes,
                    silent_intervals,
                },
            )
        });
        Followers(followers.collect())
    }

    fn silent(&self) -> BTreeSet<MemberId> {
        let followers = self.0.iter();
        followers
            .filter(|(_, follower)| follower.silent_intervals >= SILENT_AFTER_INTERVALS)
            .map(|(peer, _)| *peer)
            .collect()
    }
}

/// The samples of a counter whose only label is a member ID. `prefix` ends where that ID begins.
fn by_peer(page: &str, prefix: &str) -> BTreeMap<MemberId, u64> {
    let parse = |line: &str| {
        let (peer, value) = line.strip_prefix(prefix)?.split_once("\"} ")?;
        Some((peer.parse().ok()?, value.parse::<f64>().ok()? as u64))
    };
    page.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The peer `c3` has never sent anything.
    fn page(is_leader: u8, from_a1: &str, from_b2: &str) -> String {
        format!(
            "etcd_network_peer_received_bytes_total{{From=\"a1\"}} {from_a1}\n\
             etcd_network_peer_received_bytes_total{{From=\"b2\"}} {from_b2}\n\
             etcd_network_peer_sent_bytes_total{{To=\"a1\"}} 1\n\
             etcd_network_peer_sent_bytes_total{{To=\"b2\"}} 1\n\
             etcd_network_peer_sent_bytes_total{{To=\"c3\"}} 1\n\
             etcd_server_is_leader {is_leader}\n"
        )
    }

    #[test]
    fn a_follower_is_silent_while_the_leader_receives_nothing_from_it() {
        let mut followers = Followers::default();
        for (page, silent) in [
            (page(1, "1.000001e+06", "7"), &[][..]),
            (page(1, "1.000002e+06", "7"), &[]),
            (page(1, "1.000003e+06", "7"), &[0xb2, 0xc3]),
            (page(1, "1.000004e+06", "8"), &[0xc3]),
            (page(0, "1.000004e+06", "8"), &[]),
            (page(1, "1.000004e+06", "8"), &[]),
            (String::new(), &[]),
        ] {
            followers = followers.next(&page);
            let expected = silent.iter().copied().map(MemberId).collect();
            assert_eq!(followers.silent(), expected, "{page}");
        }
    }
}
