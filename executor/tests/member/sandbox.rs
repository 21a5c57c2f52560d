//! A sandbox such as an agent makes it: etcd fetched, a volume, an address.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU8, Ordering};

use etcd_admin::DataDir;
use etcd_launch::guard::GUARD_FILE;
use etcd_launch::{
    ClusterStart, ClusterToken, DATA_DIRECTORY, DataHistory, EtcdProgram, FORMAT, Guard,
    Identity, InitialMember, LaunchSpec, MemberId, PodGeneration, SlotName,
    SupersededIdentity, TlsStage, Tuning,
};

use crate::etcd_program::etcd_directory;

/// etcd's usual ports: every test has an address of its own.
pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;

/// Where a member lives. Removed when dropped; whoever runs in it must have
/// ended before.
pub(crate) struct Sandbox {
    directory: tempfile::TempDir,
    host: Ipv4Addr,
}

impl Sandbox {
    /// A new one, with etcd in it and an empty volume.
    pub(crate) fn new() -> Self {
        Sandbox::with_etcd(etcd_directory())
    }

    /// A new one with the etcd from the directory `binaries`.
    pub(crate) fn with_etcd(binaries: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for program in ["etcd", "etcdctl", "etcdutl"] {
            let (program, link) =
                (binaries.join(program), directory.path().join(program));
            // Before 3.5, there is no etcdutl.
            if program.exists() {
                std::os::unix::fs::symlink(program, link).unwrap();
            }
        }
        fs::create_dir(directory.path().join(DATA_DIRECTORY)).unwrap();
        Sandbox {
            directory,
            host: free_address(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn host(&self) -> Ipv4Addr {
        self.host
    }

    /// The volume, which also is etcd's data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.path().join(DATA_DIRECTORY)
    }

    /// The launch spec of the only initial member of a cluster with this token.
    pub(crate) fn spec(&self, token: &str) -> LaunchSpec {
        self.spec_among(token, &[])
    }

    /// The same for the first of three initial members; the others do not exist.
    pub(crate) fn spec_of_three(&self, token: &str) -> LaunchSpec {
        self.spec_among(token, &[1, 2])
    }

    fn spec_among(&self, token: &str, absent: &[u16]) -> LaunchSpec {
        let pod = SlotName::of(0);
        let mut peers = vec![self.initial_member(pod, PEER_PORT)];
        peers.extend(absent.iter().map(|number| {
            self.initial_member(SlotName::of(*number), PEER_PORT + number)
        }));
        self.spec_of(token, pod, peers)
    }

    fn initial_member(&self, pod: SlotName, port: u16) -> InitialMember {
        InitialMember {
            name: pod.task_name(),
            peer_url: format!("http://{}:{port}", self.host),
        }
    }

    /// The launch spec of one of these initial members.
    fn spec_of(
        &self,
        token: &str,
        pod: SlotName,
        peers: Vec<InitialMember>,
    ) -> LaunchSpec {
        let token = ClusterToken(token.into());
        let (cluster_id, member_ids) = etcd_admin::static_birth(&token, &peers);
        LaunchSpec {
            format: FORMAT,
            pod,
            generation: PodGeneration(7),
            etcd: EtcdProgram {
                directory: ".".into(),
                checksums: BTreeMap::new(),
            },
            identity: Identity {
                token,
                cluster_id,
                member_id: member_ids[usize::from(pod.pod().0)],
            },
            start: ClusterStart::New,
            restore_from: None,
            snapshot_url: None,
            reseed_from: None,
            new_revisions: 0,
            first_raft_index: None,
            restored_bytes: 0,
            history: DataHistory {
                was_started: false,
                superseded: vec![],
                superseded_can_go: false,
                volume_bytes: 0,
                reached: None,
            },
            peers,
            tls: TlsStage::Off,
            service: String::new(),
            certificate_directory: None,
            advertise_host: self.host.to_string(),
            listen_host: None,
            client_port: CLIENT_PORT,
            peer_port: PEER_PORT,
            metrics_port: None,
            tuning: Tuning {
                quota_backend_bytes: 64 << 20,
                ..Tuning::default()
            },
            stop_grace_ms: 10_000,
            paused: false,
            starts_with_peers: false,
        }
    }

    /// Adds a second member to the cluster of this sandbox's one member, as the
    /// scheduler or an operator does: to live in `other`, without a vote if it
    /// is to be a learner. Gives its launch spec.
    pub(crate) fn add_member(
        &self,
        spec: &LaunchSpec,
        other: &Sandbox,
        learner: bool,
    ) -> LaunchSpec {
        let added = other.initial_member(SlotName::of(1), PEER_PORT);
        let peer_urls = format!("--peer-urls={}", added.peer_url);
        let mut command = vec!["member", "add", &added.name, &peer_urls];
        command.extend(learner.then_some("--learner"));
        let answer = self.etcdctl(&command);
        let member_id = answer.split_whitespace().nth(1).unwrap();
        let mut peers = spec.peers.clone();
        peers.push(added);
        let mut added = other.spec_of(&spec.identity.token.0, SlotName::of(1), peers);
        added.identity = Identity {
            member_id: member_id.parse().unwrap(),
            ..spec.identity.clone()
        };
        added.start = ClusterStart::Existing;
        added
    }

    /// Gives a learner its vote, if it has caught up.
    pub(crate) fn promote(&self, learner: MemberId) -> bool {
        let output = self.run_etcdctl(&["member", "promote", &learner.to_string()]);
        output.status.success()
    }

    pub(crate) fn guard(&self) -> Option<Guard> {
        let text = fs::read(self.data().join(GUARD_FILE)).ok()?;
        Some(serde_json::from_slice(&text).unwrap())
    }

    pub(crate) fn write_guard(&self, guard: &Guard) {
        let text = serde_json::to_vec(guard).unwrap();
        fs::write(self.data().join(GUARD_FILE), text).unwrap();
    }

    /// Puts a file in the place of the link to a program.
    pub(crate) fn replace_program(&self, name: &str, contents: &[u8]) -> PathBuf {
        let path = self.path().join(name);
        fs::remove_file(&path).unwrap();
        etcd_launch::write_executable(&path, contents).unwrap();
        path
    }

    pub(crate) fn put(&self, key: &str, value: &str) {
        assert_eq!(self.etcdctl(&["put", key, value]), "OK");
    }

    /// Reads a key, linearizably; nothing if there is no such key.
    pub(crate) fn get(&self, key: &str) -> String {
        self.etcdctl(&["get", "--print-value-only", key])
    }

    pub(crate) fn revision(&self) -> u64 {
        let answer: serde_json::Value =
            serde_json::from_str(&self.etcdctl(&["get", "any", "--write-out=json"]))
                .unwrap();
        answer["header"]["revision"].as_u64().unwrap()
    }

    pub(crate) fn save_snapshot(&self, file: &Path) {
        self.etcdctl(&["snapshot", "save", file.to_str().unwrap()]);
    }

    /// Whether its etcd is the leader.
    pub(crate) fn leads(&self) -> bool {
        let status = self.etcdctl(&["endpoint", "status", "--write-out=fields"]);
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split(" : ").nth(1).unwrap().to_owned()
        };
        field("\"MemberID\"") == field("\"Leader\"")
    }

    /// How many reads of keys its etcd has answered since its start.
    pub(crate) fn reads(&self) -> f64 {
        let mut connection = TcpStream::connect((self.host, CLIENT_PORT)).unwrap();
        write!(connection, "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut metrics = String::new();
        connection.read_to_string(&mut metrics).unwrap();
        let is_read = |line: &&str| {
            line.starts_with("grpc_server_handled_total{grpc_code=\"OK\"")
                && line.contains("grpc_method=\"Range\"")
        };
        let line = metrics.lines().find(is_read);
        line.and_then(|line| line.split_whitespace().last()?.parse().ok())
            .unwrap_or_default()
    }

    fn etcdctl(&self, arguments: &[&str]) -> String {
        let output = self.run_etcdctl(arguments);
        assert!(
            output.status.success(),
            "etcdctl {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn run_etcdctl(&self, arguments: &[&str]) -> Output {
        Command::new(etcd_directory().join("etcdctl"))
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints=http://{}:{CLIENT_PORT}", self.host))
            .arg("--command-timeout=20s")
            .args(arguments)
            .output()
            .unwrap()
    }
}

/// The launch specs of the three initial members of one cluster.
pub(crate) fn three_members(sandboxes: &[Sandbox; 3], token: &str) -> [LaunchSpec; 3] {
    let peers: Vec<InitialMember> = (0..)
        .zip(sandboxes)
        .map(|(pod, sandbox)| sandbox.initial_member(SlotName::of(pod), PEER_PORT))
        .collect();
    [0, 1, 2].map(|pod: u16| {
        sandboxes[usize::from(pod)].spec_of(token, SlotName::of(pod), peers.clone())
    })
}

/// What a later launch spec says of a member that will never run again.
pub(crate) fn superseded(identity: &Identity) -> SupersededIdentity {
    SupersededIdentity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    }
}

/// The name under which data of this member is set aside first.
pub(crate) fn aside_name(identity: &Identity) -> String {
    format!("aside-{}-{}-1", identity.cluster_id, identity.member_id)
}

/// A loopback address on which nobody uses etcd's ports: one for each test of
/// each test process. The one-machine mode leases addresses below 127.250.
fn free_address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let process = std::process::id();
    let high = 250 + u8::try_from(process / 250 % 5).unwrap();
    let middle = 1 + u8::try_from(process % 250).unwrap();
    loop {
        let low = NEXT.fetch_add(1, Ordering::Relaxed);
        assert!(low < 255, "no free loopback address is left");
        let host = Ipv4Addr::new(127, high, middle, low);
        let is_free = [CLIENT_PORT, PEER_PORT]
            .iter()
            .all(|port| TcpListener::bind((host, *port)).is_ok());
        if is_free {
            return host;
        }
    }
}

/// The member whose log is in a data directory.
pub(crate) fn owner_of_log(data: &Path) -> Option<MemberId> {
    match etcd_admin::data_dir::inspect(data) {
        Ok(DataDir::Wal(log)) => Some(MemberId(log.member_id)),
        _ => None,
    }
}
