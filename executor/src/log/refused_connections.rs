//! etcd logs each connection that it refuses. A client with a wrong certificate tries again and
//! again, so only the first line of each client and reason goes on.

use std::collections::HashSet;

use super::entry::Entry;
use super::messages::Finding::{PeerRejected, Rejected};

/// Clients are few, unless somebody plays with us.
const REMEMBERED: usize = 1000;

/// Remembers who was refused, and why.
#[derive(Debug, Default)]
pub(crate) struct RefusedConnections(HashSet<(String, String)>);

impl RefusedConnections {
    /// Whether an earlier line has told the same.
    pub(super) fn is_repeat(&mut self, entry: &Entry) -> bool {
        let (Some(Rejected | PeerRejected), Some(address)) =
            (entry.finding, &entry.client)
        else {
            return false;
        };
        // Reasons can have ports and times, too.
        let why = entry.error.replace(|it: char| it.is_ascii_digit(), "");
        if self.0.len() >= REMEMBERED {
            self.0.clear();
        }
        !self.0.insert((address.to_owned(), why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_and_reason_once() {
        let mut known = RefusedConnections::default();
        let mut check = |client: &str, why: &str, expected: bool| {
            let line = serde_json::json!({
                "msg": "rejected connection on client endpoint", "remote-addr": client,
                "error": why,
            });
            let repeats = known.is_repeat(&Entry::parse(&line.to_string()));
            assert_eq!(repeats, expected, "{client} {why}");
        };
        check("10.0.0.1:50000", "tls: bad certificate", false);
        check("10.0.0.1:50001", "tls: bad certificate", true);
        check("10.0.0.1:50002", "EOF", false);
        check("10.0.0.2:50000", "tls: bad certificate", false);
        let reset = "read tcp 10.0.0.9:2380->10.0.0.2:50001: connection reset by peer";
        check("10.0.0.2:50001", reset, false);
        check("10.0.0.2:50002", &reset.replace("50001", "50002"), true);
        assert!(!known.is_repeat(&Entry::parse("rejected connection, in words")));
        assert!(!known.is_repeat(&Entry::parse("{\"msg\": \"serving client traffic\"}")));
    }
}
