//! Detects followers that have stopped answering this member's heartbeats while it is the leader.
//!
//! The kernel of a frozen host keeps the Raft streams open, and etcd 3.5 neither times them out nor
//! logs anything. However, a live follower answers each heartbeat, and etcd's metrics count the
//! bytes received from each peer (`streamReader.decodeLoop` in rafthttp). A counter that stops
//! growing therefore reveals a silent follower.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_admin::member::TlsFiles;
use etcd_admin::trust;
use etcd_launch::MemberId;
use tokio::time::sleep;

/// How often etcd's metrics are read. This is at least one heartbeat interval, because
/// `etcd.heartbeat_interval` is at most a fifth of the election timeout, which etcd limits to 50 s.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A follower counts as silent when the leader has received nothing from it for this many poll
/// intervals in a row.
const SILENT_AFTER_INTERVALS: u32 = 2;

/// Periodically reads the metrics of the member at `client_url`, and calls `publish` with the
/// silent followers after each read. Runs until the future is dropped.
pub(super) async fn monitor_followers(
    client_url: &str,
    tls: Option<&TlsFiles>,
    publish: impl Fn(BTreeSet<MemberId>),
) -> ! {
    let mut followers = Followers::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let metrics = read_metrics(client_url, tls).await.unwrap_or_default();
        followers = followers.updated_with(&metrics);
        publish(followers.silent());
    }
}

/// Fetches the member's `/metrics`, or returns `None` on any error. Each call builds a new HTTP
/// client, so that renewed certificates are used.
async fn read_metrics(client_url: &str, tls: Option<&TlsFiles>) -> Option<String> {
    let client = etcd_resolver::http_client()
        .no_proxy()
        .timeout(REQUEST_TIMEOUT);
    let client = match tls {
        Some(files) if client_url.starts_with("https:") => {
            client.tls_backend_preconfigured(trust::child_client_config(files).await?)
        }
        _ => client.tls_certs_only([]),
    };
    let request = client.build().ok()?.get(format!("{client_url}/metrics"));
    request.send().await.ok()?.text().await.ok()
}

/// The peers to which this member has sent anything, if it is the leader. Empty on a follower,
/// because followers exchange no messages with each other.
#[derive(Default)]
struct Followers(BTreeMap<MemberId, Follower>);

struct Follower {
    received_bytes: u64,
    silent_intervals: u32,
}

impl Followers {
    fn updated_with(&self, metrics: &str) -> Self {
        if !metrics
            .lines()
            .any(|line| line == "etcd_server_is_leader 1")
        {
            return Followers::default();
        }
        let sent = counter_by_peer(metrics, "etcd_network_peer_sent_bytes_total{To=\"");
        let received =
            counter_by_peer(metrics, "etcd_network_peer_received_bytes_total{From=\"");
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

/// Parses the values of a Prometheus counter whose only label is a member ID. `prefix` is the text
/// of a metric line up to that ID.
fn counter_by_peer(metrics: &str, prefix: &str) -> BTreeMap<MemberId, u64> {
    let parse = |line: &str| {
        let (peer, value) = line.strip_prefix(prefix)?.split_once("\"} ")?;
        Some((peer.parse().ok()?, value.parse::<f64>().ok()? as u64))
    };
    metrics.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the metrics of a member that has received the given numbers of bytes from the peers
    /// `a1` and `b2`, and nothing from the peer `c3`.
    fn metrics(is_leader: u8, from_a1: &str, from_b2: &str) -> String {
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
        for (metrics, silent) in [
            (metrics(1, "1.000001e+06", "7"), &[][..]),
            (metrics(1, "1.000002e+06", "7"), &[]),
            (metrics(1, "1.000003e+06", "7"), &[0xb2, 0xc3]),
            (metrics(1, "1.000004e+06", "8"), &[0xc3]),
            (metrics(0, "1.000004e+06", "8"), &[]),
            (metrics(1, "1.000004e+06", "8"), &[]),
            (String::new(), &[]),
        ] {
            followers = followers.updated_with(&metrics);
            let expected = silent.iter().copied().map(MemberId).collect();
            assert_eq!(followers.silent(), expected, "{metrics}");
        }
    }
}
