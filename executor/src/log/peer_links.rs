//! Follows etcd's links to its peers in its log.
//!
//! The metric `etcd_network_active_peers` would not do: it mixes both directions, names no cause, and is
//! not served by a member that was started without a quorum.

use etcd_launch::MemberId;
use etcd_launch::health::{LinkState, PeerLinks};
use serde_json::Value;

use crate::log::log_findings::without_source_port;

const MAX_ERROR_CHARS: usize = 200;

/// Applies one line of etcd's log. Returns whether a link has gone up or down.
pub(crate) fn apply_log_line(links: &mut PeerLinks, line: &[u8]) -> bool {
    if !str::from_utf8(line).is_ok_and(|line| line.contains("remote-")) {
        return false;
    }
    let entry: Value = serde_json::from_slice(line).unwrap_or_default();
    let field = |name: &str| entry[name].as_str().unwrap_or_default();
    let error: String = without_source_port(field("error"))
        .chars()
        .take(MAX_ERROR_CHARS)
        .collect();
    if field("msg") == "rejected connection on peer endpoint" {
        // A port scan or TCP health check closes without a handshake.
        if error != "EOF"
            && let Some((source, _port)) = field("remote-addr").rsplit_once(':')
        {
            links.rejected = Some(format!("{source}: {error}"));
        }
        return false;
    }
    if let Ok(removed) = field("removed-remote-peer-id").parse::<MemberId>() {
        return links.outgoing.remove(&removed).is_some();
    }
    let Ok(peer) = field("remote-peer-id").parse::<MemberId>() else {
        return false;
    };
    // The reader of a stream is the side that dials.
    let is_outgoing = field("stream-reader-type") == "stream Message";
    let was_up = links
        .outgoing
        .get(&peer)
        .map(|state| *state == LinkState::Up);
    let state = match field("msg") {
        "established TCP streaming connection with remote peer" if is_outgoing => {
            LinkState::Up
        }
        "lost TCP streaming connection with remote peer" if is_outgoing => {
            LinkState::Down(error)
        }
        // The prober lags some seconds behind the stream. It has no error until its first probe has ended.
        "prober detected unhealthy status"
            if was_up != Some(true) && !error.is_empty() =>
        {
            LinkState::Down(error)
        }
        _ => return false,
    };
    let is_up = state == LinkState::Up;
    links.outgoing.insert(peer, state);
    was_up != Some(is_up)
}

#[cfg(test)]
mod tests {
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
            (json!({"removed-remote-peer-id": "b1"}), true, None),
        ] {
            assert_eq!(
                apply_log_line(&mut links, line.to_string().as_bytes()),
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
            apply_log_line(&mut links, line.to_string().as_bytes());
        }
        assert_eq!(
            links.rejected.as_deref(),
            Some("10.0.0.9: tls: bad certificate")
        );
    }
}
