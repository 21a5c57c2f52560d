//! The launch spec: everything that an executor needs to run one member.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, ClusterToken, MemberId, PodGeneration, Sha256, SlotName};

/// The name of a snapshot in the sandbox, and in archives. The original package called it so.
pub const SNAPSHOT_FILE: &str = "etcd_snapshot.db";

/// How many revisions are left out when data is restored. No cluster writes more after its newest
/// backup, so clients never see a revision twice.
pub const NEW_REVISIONS: u64 = 1_000_000_000;

/// What to run, and as which member. It is JSON in `TaskInfo.data`.
///
/// It has no secrets, since everyone who can read the master's state sees `TaskInfo`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchSpec {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod.
    pub pod: SlotName,
    /// The pod's generation, which is repeated in every report.
    pub generation: PodGeneration,
    /// The program to run.
    pub etcd: EtcdProgram,
    /// The member that must own the data directory.
    pub identity: Identity,
    /// How etcd finds its cluster if it has no data yet.
    pub start: ClusterStart,
    /// The snapshot that an initial member begins with: see [`SNAPSHOT_FILE`].
    #[serde(default)]
    pub restore_from: Option<String>,
    /// Where the executor downloads the snapshot, unless Mesos' fetcher has got it.
    #[serde(default)]
    pub snapshot_url: Option<String>,
    /// An initial member begins with the data that this former member has left on the volume.
    #[serde(default)]
    pub reseed_from: Option<SupersededIdentity>,
    /// How many revisions the restored data leaves out. 0 for the usual number.
    #[serde(default)]
    pub new_revisions: u64,
    /// The raft index at which restored data begins, so that etcd rejects the auth tokens of earlier clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_raft_index: Option<u64>,
    /// The size of the database that is restored, if it is known.
    #[serde(default)]
    pub restored_bytes: u64,
    /// What is known about the volume's history.
    pub history: DataHistory,
    /// Members by name and peer URL, including this one, in the order of their pods. This
    /// is etcd's `initial-cluster`.
    pub peers: Vec<InitialMember>,
    /// Which ports use TLS.
    #[serde(rename = "scheme")]
    pub tls: TlsStage,
    /// The service. With TLS, a member lets in only peers whose certificates have this name.
    #[serde(default)]
    pub service: String,
    /// The directory in the sandbox with certificates that the scheduler signs. Without it, a
    /// member with TLS signs its own.
    pub certificate_directory: Option<String>,
    /// The address at which peers and clients reach this member: an IP address, or a name
    /// that DNS resolves.
    pub advertise_host: String,
    /// The address on which etcd listens, if it differs. In a container with its own
    /// network that is `0.0.0.0`, for all addresses of the container.
    #[serde(default)]
    pub listen_host: Option<String>,
    /// The port for clients.
    pub client_port: u16,
    /// The port for peers.
    pub peer_port: u16,
    /// The port for metrics and health checks without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_port: Option<u16>,
    /// etcd's options.
    pub tuning: Tuning,
    /// How long etcd may take to stop after SIGTERM, in milliseconds. Then it gets
    /// SIGKILL.
    pub stop_grace_ms: u64,
    /// Whether the pod is paused: the container and volume stay, and etcd does not run.
    pub paused: bool,
    /// Whether all members start together after an operator's stop, so that none has a peer to compare its data with.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_with_peers: bool,
}

impl LaunchSpec {
    /// The address on which etcd listens.
    pub fn bind_host(&self) -> &str {
        self.listen_host.as_deref().unwrap_or(&self.advertise_host)
    }

    /// The address at which the executor reaches etcd. Both share one network.
    pub fn local_host(&self) -> &str {
        match self.bind_host() {
            "0.0.0.0" => "127.0.0.1",
            host => host,
        }
    }
}

/// The host part of a URL as sockets and certificates need it: an IPv6 address without its brackets.
pub fn bare_host(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

/// The etcd program in the sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdProgram {
    /// The directory in the sandbox with `etcd`, `etcdctl` and, in some versions,
    /// `etcdutl`. `.` if the fetcher puts them at the top.
    pub directory: String,
    /// The expected checksum of each file, by name. Files without an entry are not
    /// checked. The scheduler lists all files that it serves.
    pub checksums: BTreeMap<String, Sha256>,
}

/// The cluster and member that own a data directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster's token.
    pub token: ClusterToken,
    /// The cluster id that etcd must report.
    pub cluster_id: ClusterId,
    /// The member id that etcd must report.
    pub member_id: MemberId,
}

impl Identity {
    /// Whether only the volume tells whose data it has. etcd uses no id 0.
    pub fn is_unknown(&self) -> bool {
        self.member_id == MemberId(0)
    }
}

/// etcd's `initial-cluster-state`, for a member without a write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStart {
    /// An initial member of a cluster that is still forming.
    New,
    /// A member that was added to a formed cluster.
    Existing,
}

/// What the scheduler knows about the volume's history. It decides what an empty or
/// foreign directory means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHistory {
    /// Whether etcd was ever reported as started with these ids. If so, an empty
    /// directory means lost data, and etcd must not start there.
    pub was_started: bool,
    /// Former members whose data may be set aside: removed members, and initial members from
    /// failed attempts to form the cluster.
    pub superseded: Vec<SupersededIdentity>,
    /// Whether their data may be deleted before the new member votes, if the disk cannot
    /// hold both. This needs at least two other voters, all healthy.
    #[serde(default)]
    pub superseded_can_go: bool,
    /// The size limit of the volume in bytes, which some agents enforce. 0 if it is not
    /// known.
    #[serde(default)]
    pub volume_bytes: u64,
    /// The last known position of the member's log. A log that ends earlier is an older
    /// copy, and must not be started. `None` if no position is known, as in specs of
    /// older releases.
    #[serde(default)]
    pub reached: Option<LogPosition>,
}

/// A position in a member's raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the entry. 0 if only the index is known.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

impl LogPosition {
    /// The higher term and the higher index of both positions. Terms and indexes only
    /// grow along a log. So a log that has reached both positions has also reached this
    /// one.
    #[must_use]
    pub fn or_later(self, other: Self) -> Self {
        LogPosition {
            term: self.term.max(other.term),
            index: self.index.max(other.index),
        }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.term {
            0 => write!(f, "index {}", self.index),
            term => write!(f, "term {term} index {}", self.index),
        }
    }
}

/// The ids of a former member, which are never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SupersededIdentity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The member.
    pub member_id: MemberId,
}

impl SupersededIdentity {
    /// Stands for all former members of a volume whose ids nobody knows. etcd uses no id 0.
    pub const ANY: Self = SupersededIdentity {
        cluster_id: ClusterId(0),
        member_id: MemberId(0),
    };
}

/// One entry of etcd's `initial-cluster`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InitialMember {
    /// The member's name, which is also its task's name.
    pub name: String,
    /// Its only peer URL.
    pub peer_url: String,
}

/// Which of a member's ports use TLS.
///
/// etcd's port for peers has one scheme only, so members cannot switch all at once. A running
/// cluster goes from `Off` to `On`, or back, one stage at a time. Members of neighbouring
/// stages can call each other.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize,
)]
pub enum TlsStage {
    /// No port uses TLS.
    #[default]
    #[serde(rename = "Http")]
    Off,
    /// The member has certificates, and can call peers with https. Its port for peers uses
    /// http. Its port for clients accepts both.
    Prepared,
    /// The port for peers uses https. The port for clients accepts http, too.
    Peers,
    /// Both ports use https only.
    #[serde(rename = "Https")]
    On,
}

impl TlsStage {
    /// All stages, in order.
    pub const ALL: [TlsStage; 4] = [
        TlsStage::Off,
        TlsStage::Prepared,
        TlsStage::Peers,
        TlsStage::On,
    ];

    /// Whether the member needs certificates.
    pub fn has_certificates(self) -> bool {
        self != TlsStage::Off
    }

    /// The scheme of the port for peers.
    pub fn peer_scheme(self) -> &'static str {
        match self {
            TlsStage::Off | TlsStage::Prepared => "http",
            TlsStage::Peers | TlsStage::On => "https",
        }
    }

    /// The schemes that clients can use. The last one is the best.
    pub fn client_schemes(self) -> &'static [&'static str] {
        match self {
            TlsStage::Off => &["http"],
            TlsStage::Prepared | TlsStage::Peers => &["http", "https"],
            TlsStage::On => &["https"],
        }
    }

    /// The best scheme for clients.
    pub fn client_scheme(self) -> &'static str {
        if self.has_certificates() {
            "https"
        } else {
            "http"
        }
    }

    /// The next stage on the way to another one.
    #[must_use]
    pub fn towards(self, goal: TlsStage) -> TlsStage {
        let next = match self.cmp(&goal) {
            Ordering::Less => Self::ALL.into_iter().find(|stage| *stage > self),
            Ordering::Greater => Self::ALL.into_iter().rfind(|stage| *stage < self),
            Ordering::Equal => None,
        };
        next.unwrap_or(self)
    }

    /// This stage, or the nearest one in which the port for peers has the scheme of this
    /// URL.
    #[must_use]
    pub fn at_peer_url(self, url: &str) -> TlsStage {
        match url.starts_with("https://") {
            true => self.max(TlsStage::Peers),
            false => self.min(TlsStage::Prepared),
        }
    }
}

/// How etcd compacts old revisions by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AutoCompaction {
    /// `periodic`: compacts revisions that are older than this number of seconds.
    Seconds(u64),
    /// `revision`: keeps this number of revisions.
    Revisions(u64),
}

/// etcd's options, in etcd's own units.
///
/// An option that becomes a flag has a field here, a default for specs and records of older
/// releases, and a line in [`Tuning::flags`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tuning {
    /// In milliseconds.
    pub heartbeat_interval_ms: u64,
    /// In milliseconds.
    pub election_timeout_ms: u64,
    /// In entries.
    pub snapshot_count: u64,
    /// The largest size of the database.
    pub quota_backend_bytes: u64,
    /// The largest request. `None` for etcd's own limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_request_bytes: Option<u64>,
    /// The most operations of a transaction. `None` for etcd's own limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_txn_ops: Option<u64>,
    /// How etcd compacts old revisions by itself. `None` if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_compaction: Option<AutoCompaction>,
    /// Also serve the v2 API. Removed in etcd 3.6.
    pub enable_v2: bool,
    /// Clients need a certificate. Only with TLS.
    pub client_cert_auth: bool,
    /// Paths on the agent of the operator's certificate for the port for clients, and of its
    /// key. `None` for a certificate that the scheduler signs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<[String; 2]>,
    /// Further names and addresses in the server certificate that the scheduler issues.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_names: Vec<String>,
    /// The operator's own flags, each as `--name=value`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_flags: Vec<String>,
}

impl Default for Tuning {
    /// What etcd 3.6 does without any flag.
    fn default() -> Self {
        Tuning {
            heartbeat_interval_ms: 100,
            election_timeout_ms: 1000,
            snapshot_count: 10_000,
            quota_backend_bytes: 2 << 30,
            max_request_bytes: None,
            max_txn_ops: None,
            auto_compaction: None,
            enable_v2: false,
            client_cert_auth: false,
            certificate: None,
            extra_names: Vec::new(),
            extra_flags: Vec::new(),
        }
    }
}

impl Tuning {
    /// The names of etcd's flags, and their values. Those for TLS also depend on where the
    /// certificates are, so the executor adds them.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        let mut flags = vec![
            ("heartbeat-interval", self.heartbeat_interval_ms.to_string()),
            ("election-timeout", self.election_timeout_ms.to_string()),
            ("snapshot-count", self.snapshot_count.to_string()),
            ("quota-backend-bytes", self.quota_backend_bytes.to_string()),
        ];
        let limits = [
            ("max-request-bytes", self.max_request_bytes),
            ("max-txn-ops", self.max_txn_ops),
        ];
        let limits = limits.into_iter();
        flags.extend(limits.filter_map(|(name, limit)| Some((name, limit?.to_string()))));
        if let Some(compaction) = self.auto_compaction {
            let (mode, retention) = match compaction {
                AutoCompaction::Seconds(seconds) => ("periodic", format!("{seconds}s")),
                AutoCompaction::Revisions(count) => ("revision", count.to_string()),
            };
            flags.push(("auto-compaction-mode", mode.to_owned()));
            flags.push(("auto-compaction-retention", retention));
        }
        if self.enable_v2 {
            flags.push(("enable-v2", true.to_string()));
        }
        flags
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn sample() -> LaunchSpec {
        LaunchSpec {
            format: crate::FORMAT,
            pod: SlotName::of(1),
            generation: PodGeneration(3),
            etcd: EtcdProgram {
                directory: ".".into(),
                checksums: BTreeMap::new(),
            },
            identity: Identity {
                token: ClusterToken("dcos-1".into()),
                cluster_id: ClusterId(0xc1),
                member_id: MemberId(0xb1),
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
            peers: vec![InitialMember {
                name: "etcd-1-node".into(),
                peer_url: "http://127.0.0.3:2380".into(),
            }],
            tls: TlsStage::Off,
            service: String::new(),
            certificate_directory: None,
            advertise_host: "127.0.0.3".into(),
            listen_host: None,
            client_port: 2379,
            peer_port: 2380,
            metrics_port: None,
            tuning: Tuning {
                snapshot_count: 100_000,
                ..Tuning::default()
            },
            stop_grace_ms: 30_000,
            paused: false,
            starts_with_peers: false,
        }
    }

    /// Specs with format 1 must stay readable as long as executors of that release may
    /// run. Never edit this text.
    #[test]
    fn format_1_stays_readable() {
        let frozen = r#"{"format":1,"pod":1,"generation":3,"etcd":{"directory":".",
            "checksums":{}},"identity":{"token":"dcos-1","cluster_id":"c1","member_id":"b1"},
            "start":"New","history":{"was_started":false,"superseded":[]},
            "peers":[{"name":"etcd-1-node","peer_url":"http://127.0.0.3:2380"}],
            "scheme":"Http","certificate_directory":null,"advertise_host":"127.0.0.3",
            "client_port":2379,"peer_port":2380,"tuning":{"heartbeat_interval_ms":100,
            "election_timeout_ms":1000,"snapshot_count":100000,
            "quota_backend_bytes":2147483648},"stop_grace_ms":30000,"paused":false}"#;
        assert_eq!(
            serde_json::from_str::<LaunchSpec>(frozen).unwrap(),
            sample()
        );
    }

    #[test]
    fn neighbouring_stages_of_tls() {
        use TlsStage::{Off, On, Peers, Prepared};
        assert_eq!(
            [Off, Prepared, Peers, On].map(|it| it.towards(On)),
            [Prepared, Peers, On, On]
        );
        assert_eq!(
            [Off, Prepared, Peers, On].map(|it| it.towards(Off)),
            [Off, Off, Prepared, Peers]
        );
        for stage in TlsStage::ALL {
            let url = format!("{}://10.0.0.1:2380", stage.peer_scheme());
            assert_eq!(stage.at_peer_url(&url), stage);
        }
        assert_eq!(On.at_peer_url("http://10.0.0.1:2380"), Prepared);
        assert_eq!(Off.at_peer_url("https://10.0.0.1:2380"), Peers);
    }

    #[test]
    fn round_trip() {
        let mut spec = sample();
        spec.history.reached = Some(LogPosition { term: 3, index: 7 });
        let json = serde_json::to_string(&spec).unwrap();
        assert_eq!(serde_json::from_str::<LaunchSpec>(&json).unwrap(), spec);
    }

    #[test]
    fn the_later_of_two_positions() {
        let at = |term, index| LogPosition { term, index };
        assert_eq!(at(2, 9).or_later(at(3, 8)), at(3, 9));
        assert_eq!(at(0, 0).or_later(at(1, 1)), at(1, 1));
        assert_eq!(at(3, 9).to_string(), "term 3 index 9");
        assert_eq!(at(0, 9).to_string(), "index 9");
    }

    /// A newer release may add fields. Older ones ignore them.
    #[test]
    fn unknown_fields_are_ignored() {
        let mut value = serde_json::to_value(sample()).unwrap();
        value["added_later"] = serde_json::json!({"x": 1});
        assert_eq!(
            serde_json::from_value::<LaunchSpec>(value).unwrap(),
            sample()
        );
    }
}
