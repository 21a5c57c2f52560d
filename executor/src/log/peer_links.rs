//! Tracks the state of etcd's connections to its peers, by reading etcd's log.
//!
//! The metric `etcd_network_active_peers` is no substitute: it mixes incoming and outgoing
//! connections, gives no cause, and is not served by a member that was started without a quorum.

use etcd_launch::health::{LinkState, PeerLinks};

use super::entry::{Entry, truncate};
use super::messages::Finding;

/// Updates `links` with a log entry. Returns whether a link to a peer has gone up or down.
pub(super) fn apply(links: &mut PeerLinks, entry: &Entry) -> bool {
    let error = truncate(&entry.error);
    // Ignore `EOF`, which comes from a port scan or TCP health check that disconnects without a
    // handshake.
    if entry.finding == Some(Finding::PeerRejected) && error != "EOF" {
        links.rejected = entry.client.as_ref().map(|from| format!("{from}: {error}"));
    }
    let Some((peer, finding)) = entry.peer.zip(entry.finding) else {
        return false;
    };
    let was_up = links.outgoing.get(&peer).map(|old| *old == LinkState::Up);
    let state = match finding {
        Finding::PeerRemoved => return links.outgoing.remove(&peer).is_some(),
        Finding::StreamUp if entry.is_outgoing => LinkState::Up,
        Finding::StreamLost if entry.is_outgoing => LinkState::Down(error),
        // A failed probe does not override a stream that is up, because etcd's prober lags some
        // seconds behind the stream. The error is empty until the first probe has finished.
        Finding::ProbeFailed if was_up != Some(true) && !error.is_empty() => {
            LinkState::Down(error)
        }
        _ => return false,
    };
    links.outgoing.insert(peer, state);
    was_up != Some(finding == Finding::StreamUp)
}

#[cfg(test)]
mod tests {
    use etcd_launch::MemberId;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_dialing_side_of_a_stream_proves_a_link() {
        let stream = |verb: &str, side: &str| {
            json!({
                "msg": format!("{verb} TCP streaming connection with remote peer"),
                format!("stream-{side}-type"): "stream Message", "remote-peer-id": "b1", "error": "EOF",
            })
        };
        let prober = json!({
            "msg": "prober detected unhealthy status", "remote-peer-id": "b1", "error": "refused",
        });
        let not_probed =
            json!({"msg": "prober detected unhealthy status", "remote-peer-id": "b1"});
        let down = |error: &str| Some(LinkState::Down(error.to_owned()));
        let mut links = PeerLinks::default();
        for (line, changes, expected) in [
            (stream("established", "writer"), false, None),
            (not_probed, false, None),
            (prober.clone(), true, down("refused")),
            (stream("established", "reader"), true, Some(LinkState::Up)),
            (prober.clone(), false, Some(LinkState::Up)),
            (stream("lost", "writer"), false, Some(LinkState::Up)),
            (stream("lost", "reader"), true, down("EOF")),
            (prober, false, down("refused")),
            (
                json!({"msg": "removed remote peer", "removed-remote-peer-id": "b1"}),
                true,
                None,
            ),
        ] {
            assert_eq!(
                apply(&mut links, &Entry::parse(&line.to_string())),
                changes,
                "{line}"
            );
            assert_eq!(
                links.outgoing.get(&MemberId(0xb1)),
                expected.as_ref(),
                "{line}"
            );
        }
    }

    #[test]
    fn a_rejection_names_the_source_address() {
        let mut links = PeerLinks::default();
        for error in ["tls: bad certificate", "EOF"] {
            let line = json!({
                "msg": "rejected connection on peer endpoint", "remote-addr": "10.0.0.9:4711", "error": error,
            });
            apply(&mut links, &Entry::parse(&line.to_string()));
        }
        assert_eq!(
            links.rejected.as_deref(),
            Some("10.0.0.9: tls: bad certificate")
        );
    }
}
