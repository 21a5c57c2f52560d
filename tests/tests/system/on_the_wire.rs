//! Captures all traffic between the scheduler, agents, members and clients, to check that with TLS
//! no client data is sent in plaintext.

use std::fs::{self, File};
use std::io::Write;
use std::net::UdpSocket;
use std::num::NonZeroU32;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Instant;

use etcd_api::backups::Backup;
use etcd_api::status::ServiceStatus;
use etcd_tests::Service;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::witness::client_urls;
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType, recv, socket_with,
    sockopt,
};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::backups::wait_for_backup;
use crate::tls::etcdctl;

/// The marker that the client writes. Each value repeats it many times, so that a leak is detected
/// even if the capture drops packets.
const CLIENT_MARKER: &str = "this-is-what-a-client-has-written.";
const MARKERS_PER_VALUE: usize = 2_000;
const KEYS: usize = 20;
/// A marker that the test itself sends in plaintext, to prove that the capture works.
const CONTROL_MARKER: &str = "this-is-said-in-the-clear.";

/// `ETH_P_ALL` of Linux.
const ALL_PROTOCOLS: u16 = 3;
/// The size of the socket's receive buffer, which holds the packets that arrive while the capturing
/// thread gets no CPU time.
const BUFFER_BYTES: usize = 64 << 20;
/// An upper bound for the size of a packet on the loopback interface.
const PACKET_BYTES: usize = 1 << 17;

/// Captures all packets of this machine, and pipes them to a `grep` that searches for the two
/// markers.
struct PacketCapture {
    grep_matches: Lines<BufReader<ChildStdout>>,
    _grep: Child,
}

impl PacketCapture {
    /// Starts the capture, which needs root.
    fn start() -> Self {
        let protocol = NonZeroU32::new(ALL_PROTOCOLS.to_be().into());
        let socket = socket_with(
            AddressFamily::PACKET,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            protocol.map(Protocol::from_raw),
        );
        let socket = socket.expect("only root may listen to the network");
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).unwrap();
        let mut grep = Command::new("grep")
            .env("LC_ALL", "C")
            .args(["--text", "--only-matching", "--line-buffered"])
            .args(["-e", CLIENT_MARKER, "-e", CONTROL_MARKER])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let grep_stdin = grep.stdin.take().unwrap().into_owned_fd().unwrap();
        let found = BufReader::new(grep.stdout.take().unwrap()).lines();
        std::thread::spawn(move || copy_packets(&socket, grep_stdin.into()));
        PacketCapture {
            grep_matches: found,
            _grep: grep,
        }
    }

    /// Sends `CONTROL_MARKER` until the capture sees it, and returns all matches of `CLIENT_MARKER` that were
    /// captured before it.
    async fn captured_values(mut self) -> Vec<String> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = socket.local_addr().unwrap();
        let (started, mut leaks) = (Instant::now(), Vec::new());
        loop {
            assert!(started.elapsed() < PATIENCE, "nobody listens");
            socket.send_to(CONTROL_MARKER.as_bytes(), to).unwrap();
            let line =
                tokio::time::timeout(LOOK_AGAIN, self.grep_matches.next_line()).await;
            match line.map(|line| line.unwrap().expect("grep has ended")) {
                Ok(line) if line == CONTROL_MARKER => return leaks,
                Ok(line) => leaks.push(line),
                Err(_) => {}
            }
        }
    }
}

/// Copies packets from `socket` to grep's stdin until grep exits.
fn copy_packets(socket: &OwnedFd, mut grep: File) {
    let mut packet = vec![0; PACKET_BYTES];
    while let Ok((length, _)) = recv(socket, &mut packet[..], RecvFlags::empty()) {
        let written = grep.write_all(&packet[..length]);
        if written.and_then(|()| grep.write_all(b"\n")).is_err() {
            return;
        }
    }
}

/// The capture covers a service with TLS from its first start through a backup, a replacement and a
/// restore.
#[tokio::test]
async fn nobody_hears_what_clients_write() {
    let mut service = Service::on_agents(4).await.unwrap();
    let capture = PacketCapture::start();
    service.set_option("etcd", "tls_enabled", json!(true));
    service.start_scheduler(None).unwrap();
    let deployed = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    let ca_file = service.root().join("authority.crt");
    fs::write(&ca_file, operator.succeed("tls authority").await.unwrap()).unwrap();
    let ca_flags = [format!("--cacert={}", ca_file.display())];
    let value = CLIENT_MARKER.repeat(MARKERS_PER_VALUE);
    for number in 0..KEYS {
        let words = ["put", &format!("key-{number}"), &value];
        let written = etcdctl(&client_urls(&deployed), &ca_flags, &words).await;
        assert!(written.status.success(), "{written:?}");
    }

    let backup = operator.succeed("backup create --json").await.unwrap();
    let backup: Backup = serde_json::from_str(&backup).unwrap();
    let is_verified = |it: &Backup| it.verified.is_some();
    let backup = wait_for_backup(&service, &backup.id, is_verified).await;
    assert_eq!(backup.verified.unwrap().error, None);

    operator.succeed("pod replace etcd-2").await.unwrap();
    let is_replaced = |status: &ServiceStatus| {
        is_healthy(status) && member_ids(status)[2] != member_ids(&deployed)[2]
    };
    let replaced = service.wait_for("etcd-2 is another member", is_replaced);
    replaced.await.unwrap();

    let restore = format!("restore {} --yes", backup.id);
    operator.succeed(&restore).await.unwrap();
    let is_restored = |status: &ServiceStatus| {
        let mut plans = status.plans.iter().filter(|plan| plan.name == "restore");
        is_healthy(status) && plans.any(|plan| plan.status == "COMPLETE")
    };
    let restored = service.wait_for("the backup is restored", is_restored);
    let urls = client_urls(&restored.await.unwrap());
    let read = etcdctl(&urls, &ca_flags, &["get", "key-7", "--print-value-only"]).await;
    assert_eq!(String::from_utf8(read.stdout).unwrap().trim(), value);

    let leaks = capture.captured_values().await;
    assert!(
        leaks.is_empty(),
        "heard {} times: {CLIENT_MARKER}",
        leaks.len()
    );
}
