//! Decides whether etcd compares its data with its peers' before it serves.
//!
//! etcd does that with `initial-corrupt-check`. It asks one peer after the other. For
//! each peer that accepts connections but does not serve yet, it waits five seconds and
//! two election timeouts. A peer that is comparing its own data is in exactly that state.
//! Three members that were killed at once waited 14 s for each other, and then had
//! compared nothing. So the executor first checks all peers in parallel.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use etcd_admin::maintenance::is_hashed_quickly;
use etcd_launch::LaunchSpec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::process::container_limits::ContainerLimits;

/// The time limit for the connection, and again for the answer, which etcd has in memory.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// The longest time from an executor's check until its etcd accepts connections.
const LISTENS_WITHIN: Duration = Duration::from_millis(500);

/// The state of a peer's etcd, as its port shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peer {
    /// It serves, so data can be compared.
    Serves,
    /// Its port is closed. etcd does not wait for it.
    Absent,
    /// It accepts connections and does not answer, so etcd would wait for it.
    Silent,
}

/// The states of the peers, by name.
type Peers = BTreeMap<String, Peer>;

/// Whether data can be compared with a peer, without waiting for another one or holding up its clients.
pub(crate) async fn is_possible(spec: &LaunchSpec, data: &Path) -> bool {
    // The peers have about the same database and the same limit.
    let database = data.join("member/snap/db").metadata().map(|it| it.len());
    let sizes = database.ok().zip(ContainerLimits::read().memory);
    if sizes.is_some_and(|(database, memory)| !is_hashed_quickly(database, memory)) {
        return false;
    }
    // With TLS, a peer accepts connections and does the handshake before it serves.
    if spec
        .peers
        .iter()
        .any(|peer| peer.peer_url.starts_with("https://"))
    {
        return true;
    }
    let own = spec.pod.task_name();
    let peers = look(spec, &own).await;
    // Two members that start at the same moment do not see each other, and would wait for
    // each other. So each member first waits for absent peers whose names come before its
    // own.
    let before = peers.range(..own.clone());
    let absent = before.filter(|(_, peer)| **peer == Peer::Absent).count();
    if absent == 0 || !decide(&peers) {
        return decide(&peers);
    }
    let absent = u32::try_from(absent).unwrap_or(u32::MAX);
    tokio::time::sleep(LISTENS_WITHIN.saturating_mul(absent)).await;
    decide(&look(spec, &own).await)
}

fn decide(peers: &Peers) -> bool {
    let any = |wanted| peers.values().any(|peer| *peer == wanted);
    // The first member of a cluster that grew gets no peers in its launch spec. etcd may
    // know some.
    (peers.is_empty() || any(Peer::Serves)) && !any(Peer::Silent)
}

async fn look(spec: &LaunchSpec, own: &str) -> Peers {
    let others = spec.peers.iter().filter(|peer| peer.name != own).cloned();
    let asked: JoinSet<(String, Peer)> = others
        .map(|peer| async move { (peer.name, ask(&peer.peer_url).await) })
        .collect();
    asked.join_all().await.into_iter().collect()
}

async fn ask(peer_url: &str) -> Peer {
    let address = peer_url.trim_start_matches("http://");
    let connect = async {
        TcpStream::connect(&*etcd_resolver::lookup_address(address).await?).await
    };
    let connected = timeout(ANSWERS_WITHIN, connect).await;
    let Ok(Ok(mut connection)) = connected else {
        return Peer::Absent;
    };
    let answer = async {
        let request = b"GET /version HTTP/1.0\r\n\r\n";
        connection.write_all(request).await?;
        connection.read_u8().await
    };
    match timeout(ANSWERS_WITHIN, answer).await {
        Ok(Ok(_)) => Peer::Serves,
        Ok(Err(_)) => Peer::Absent,
        Err(_) => Peer::Silent,
    }
}

#[cfg(test)]
mod tests {
    use super::Peer::{Absent, Serves, Silent};
    use super::*;

    #[test]
    fn peers_that_would_be_waited_for() {
        for (peers, expected) in [
            (&[][..], true),
            (&[Serves, Serves], true),
            (&[Serves, Absent], true),
            (&[Serves, Silent], false),
            (&[Absent, Absent], false),
            (&[Absent, Silent], false),
        ] {
            let names = ["a", "b"].map(str::to_owned).into_iter();
            let named: Peers = names.zip(peers.iter().copied()).collect();
            assert_eq!(decide(&named), expected, "{peers:?}");
        }
    }
}
