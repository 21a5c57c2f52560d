//! A TCP proxy in front of a member's peer port, which refuses or slows down the leader's snapshots.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::sandbox::PEER_PORT;

/// How the request begins with which a leader sends a snapshot (`rafthttp` in etcd).
const SNAPSHOT_REQUEST: &[u8] = b"POST /raft/snapshot";

/// With these two, a slow transfer has about 80 kB per second.
const CHUNK_BYTES: usize = 8 << 10;
const PAUSE_BETWEEN_SLOW_CHUNKS: Duration = Duration::from_millis(100);

/// It runs until its runtime is dropped.
pub(crate) struct SnapshotProxy {
    /// Snapshots are refused until this is set.
    permission: Arc<OnceLock<SnapshotPermission>>,
}

struct SnapshotPermission {
    /// The leader may have cut a snapshot that arrives before this time too early.
    valid_from: Instant,
    slow_for: Duration,
}

impl SnapshotProxy {
    pub(crate) fn start(
        runtime: &Runtime,
        listen_address: Ipv4Addr,
        member: Ipv4Addr,
    ) -> Self {
        let listener = runtime
            .block_on(TcpListener::bind((listen_address, PEER_PORT)))
            .unwrap();
        let permission = Arc::new(OnceLock::new());
        let shared = Arc::clone(&permission);
        runtime.spawn(async move {
            while let Ok((leader, _)) = listener.accept().await {
                tokio::spawn(forward(leader, member, Arc::clone(&shared)));
            }
        });
        SnapshotProxy { permission }
    }

    /// Lets snapshots through that the leader cuts from now on. Each takes at least `slow_for`, if it is large enough.
    pub(crate) fn allow_snapshots(&self, slow_for: Duration) {
        let from = Instant::now() + Duration::from_millis(300);
        assert!(
            self.permission
                .set(SnapshotPermission {
                    valid_from: from,
                    slow_for
                })
                .is_ok()
        );
    }
}

async fn forward(
    leader: TcpStream,
    member: Ipv4Addr,
    permission: Arc<OnceLock<SnapshotPermission>>,
) -> io::Result<()> {
    let (mut from_member, to_member) =
        TcpStream::connect((member, PEER_PORT)).await?.into_split();
    let (from_leader, mut to_leader) = leader.into_split();
    tokio::select! {
        ended = forward_requests(from_leader, to_member, &permission) => ended,
        ended = tokio::io::copy(&mut from_member, &mut to_leader) => ended.map(drop),
    }
}

async fn forward_requests(
    mut leader: OwnedReadHalf,
    mut member: OwnedWriteHalf,
    permission: &OnceLock<SnapshotPermission>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut slow_until = Instant::now();
    while let length @ 1.. = leader.read(&mut buffer).await? {
        if buffer[..length].starts_with(SNAPSHOT_REQUEST) {
            match permission.get() {
                Some(permission) if permission.valid_from <= Instant::now() => {
                    slow_until = Instant::now() + permission.slow_for;
                }
                _ => return Ok(()),
            }
        }
        member.write_all(&buffer[..length]).await?;
        if Instant::now() < slow_until {
            tokio::time::sleep(PAUSE_BETWEEN_SLOW_CHUNKS).await;
        }
    }
    Ok(())
}
