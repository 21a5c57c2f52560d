//! The target: the options, reduced to what plans are made from.

use std::fmt;

use etcd_config::DeployStrategy;
use etcd_config::placement::PlacementConstraints;
use etcd_launch::{SlotName, TlsStage, Tuning};
use serde::{Deserialize, Serialize};

use crate::model::offer::{
    Bundle, DiskKind, DiskSource, Megabytes, MilliCpus, PortRange,
};
use crate::model::programs::Programs;
use crate::model::state::Slot;

/// The wanted state of the service. A stored target never changes. The state refers to
/// it by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The service's name, including slashes.
    pub service: String,
    /// Number of members.
    pub members: u16,
    /// The placement constraints.
    pub placement: PlacementConstraints,
    /// The region for members. `None` for the region of the masters.
    #[serde(default)]
    pub region: Option<String>,
    /// Resources of one pod.
    pub needs: Needs,
    /// The kind of disk for volumes.
    #[serde(default)]
    pub disk: DiskRequirement,
    /// How long offers are collected, from the first one on, before places are chosen. In
    /// milliseconds.
    #[serde(default)]
    pub offer_collection_ms: u64,
    /// The network for new places. A member can change its network only by moving, since
    /// its peer URL depends on it.
    #[serde(default)]
    pub network: Network,
    /// The user that members of new places run as. Empty in targets of older releases. A
    /// member can change its user only by moving, since the user owns the data.
    #[serde(default)]
    pub user: String,
    /// The first part of the cluster's token. A random part follows.
    pub token_prefix: String,
    /// etcd's options.
    pub tuning: Tuning,
    /// etcd and the executor.
    pub program: Programs,
    /// The steps of an upgrade that follow once all members run `program`. The last one has the etcd that the options name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_programs: Vec<Programs>,
    /// Whether members use TLS: `On` or `Off`.
    #[serde(rename = "scheme")]
    pub tls: TlsStage,
    /// How long etcd may take to stop, in milliseconds.
    pub stop_grace_ms: u64,
    /// The order in which an update goes through the members.
    #[serde(default)]
    pub update_strategy: DeployStrategy,
    /// The order in which members start for the first time. Older stored targets lack it
    /// and use `parallel`.
    #[serde(default)]
    pub deploy_strategy: DeployStrategy,
    /// How long a member may be down before it is replaced, in milliseconds. `None` for
    /// never.
    #[serde(default)]
    pub replace_after_ms: Option<u64>,
    /// How long the quorum may be lost before the cluster begins anew with the data that is left, in
    /// milliseconds. `None` for never.
    #[serde(default)]
    pub reseed_after_ms: Option<u64>,
    /// Whether a cluster is founded although agents have reservations of an earlier
    /// service of this name.
    #[serde(default)]
    pub new_cluster: bool,
    /// The snapshot that a new cluster begins with, or `latest`.
    #[serde(default)]
    pub restore_from: Option<String>,
    /// Whether the number of members may be reduced.
    #[serde(default)]
    pub allow_scale_in: bool,
    /// How long an updated member may take to become healthy before the update stops, in
    /// milliseconds.
    #[serde(default = "ten_minutes")]
    pub update_timeout_ms: u64,
    /// Whether a member that does not become healthy after its update returns to its old
    /// launch configuration.
    #[serde(default = "yes")]
    pub update_rollback: bool,
    /// Whether a member moves to another agent if its own lacks the resources that are
    /// now wanted.
    #[serde(default)]
    pub move_on_resize: bool,
    /// Whether etcd's own users are on.
    #[serde(default)]
    pub authentication: bool,
    /// Where the password of etcd's user `root` is.
    #[serde(default)]
    pub root_password: Option<String>,
    /// Whether members with TLS sign their own certificates.
    #[serde(default)]
    pub members_sign: bool,
    /// When databases are defragmented without a request. `None` for never.
    #[serde(default)]
    pub defragment: Option<DefragmentWhen>,
    /// A schedule that replaces its interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragment_schedule: Option<String>,
    /// Whether `etcd.reclaim_history` is off, so that the scheduler compacts only on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_history: bool,
    /// The protections without which no first cluster is bootstrapped. A cluster that exists or is adopted runs on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_protections: Vec<MissingProtection>,
}

/// A protection that the options neither have nor give up by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissingProtection {
    /// On plain Mesos, the options do not mention TLS. Members on loopback need none.
    Tls,
    /// On plain Mesos, the options have TLS, and do not mention client certificates. Members on loopback need none.
    ClientCertificates,
    /// On DC/OS, any task could switch client certificates off through the state in ZooKeeper.
    ZooKeeperCredentials,
    /// On DC/OS, the backups would lie unencrypted in the scheduler's sandbox, although clients need certificates.
    BackupEncryption,
}

impl Target {
    /// Whether a new cluster begins with the newest backup of the store.
    #[must_use]
    pub fn restores_latest(&self) -> bool {
        self.restore_from.as_deref() == Some(etcd_config::LATEST_BACKUP)
    }

    /// The URL or path of the snapshot that a new cluster's first agent fetches.
    #[must_use]
    pub fn snapshot_to_fetch(&self) -> Option<&String> {
        self.restore_from
            .as_ref()
            .filter(|_| !self.restores_latest())
    }
}

/// When databases are defragmented without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefragmentWhen {
    /// How often databases are checked, in milliseconds.
    pub every_ms: u64,
    /// Which share of the database file must be free, in percent.
    pub free_percent: u64,
    /// How large the database file must be, in bytes.
    pub from_bytes: u64,
}

fn ten_minutes() -> u64 {
    600_000
}

fn yes() -> bool {
    true
}

/// What a member is launched with: everything in a target that needs a restart to change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchConfig {
    /// etcd's options.
    pub tuning: Tuning,
    /// etcd and the executor.
    pub program: Programs,
    /// Which ports use TLS.
    #[serde(rename = "scheme")]
    pub tls: TlsStage,
    /// How long etcd may take to stop, in milliseconds.
    pub stop_grace_ms: u64,
}

impl Target {
    /// The launch configuration for members in this stage of TLS.
    pub fn launch_config(&self, tls: TlsStage) -> LaunchConfig {
        LaunchConfig {
            tuning: self.tuning.clone(),
            program: self.program.clone(),
            tls,
            stop_grace_ms: self.stop_grace_ms,
        }
    }

    /// The launch configuration for a pod. TLS stays as it is: `changes/switch_tls.rs` switches it in stages.
    pub fn launch_config_for(&self, slot: &Slot) -> LaunchConfig {
        self.launch_config(slot.launch_config().map_or(self.tls, |own| own.tls))
    }

    /// Whether a slot has that launch configuration already.
    pub fn is_launch_config_of(&self, slot: &Slot) -> bool {
        slot.launch_config().is_some_and(|own| {
            let LaunchConfig {
                tuning,
                program,
                tls: _,
                stop_grace_ms,
            } = own;
            (tuning, program, stop_grace_ms)
                == (&self.tuning, &self.program, &self.stop_grace_ms)
        })
    }

    /// Whether the target has this pod. For a leaving member, its successor's pod counts.
    pub fn wants(&self, pod: SlotName) -> bool {
        pod.pod().0 < self.members
    }

    /// Whether members use fixed ports of their agents. Then two members cannot share an
    /// agent.
    pub fn reserves_ports(&self) -> bool {
        self.network.takes_ports()
    }

    /// The address or name of a pod on an agent with this address. It is part of the peer
    /// URL for as long as the pod stays there.
    pub fn address_of(&self, pod: SlotName, agent_address: &str) -> String {
        match &self.network {
            Network::Host => agent_address.to_owned(),
            Network::Virtual(network) => {
                format!("{}.{}", pod.task_name(), network.dns_domain)
            }
        }
    }
}

/// The network of members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Network {
    /// The network of their agents.
    #[default]
    Host,
    /// A network in which each container has its own address. The address changes with
    /// every launch.
    Virtual(VirtualNetwork),
}

impl Network {
    /// Whether members in this network use fixed ports of their agents.
    pub fn takes_ports(&self) -> bool {
        match self {
            Network::Host => true,
            Network::Virtual(network) => network.maps_ports,
        }
    }

    /// The address on which a member listens. `None` for the address at which it is
    /// reached. The address of a container is not known before the launch, so a member
    /// there listens on all.
    pub fn listen_host(&self) -> Option<String> {
        match self {
            Network::Host => None,
            Network::Virtual(_) => Some("0.0.0.0".to_owned()),
        }
    }
}

/// A network that containers join by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualNetwork {
    /// The name on the agents.
    pub name: String,
    /// Labels for the network's plugin, in the operator's order.
    pub labels: Vec<(String, String)>,
    /// Whether ports of the agent lead to the same ports of the container, as on Mesos'
    /// bridge. If not, containers are reached at their own addresses, and use no ports of
    /// the agent.
    pub maps_ports: bool,
    /// What follows a task's name in its DNS name.
    pub dns_domain: String,
}

/// The kind of disk for a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskRequirement {
    /// The agent's own disk, which all its sandboxes use.
    #[default]
    Root,
    /// Another disk that volumes can share.
    Path,
    /// A whole disk.
    Mount {
        /// The profiles that the disk may have. Empty for a disk without a profile.
        profiles: Vec<String>,
    },
}

impl DiskRequirement {
    /// The kind of separate disk. `None` for the agent's ROOT disk.
    pub fn kind(&self) -> Option<DiskKind> {
        match self {
            DiskRequirement::Root => None,
            DiskRequirement::Path => Some(DiskKind::Path),
            DiskRequirement::Mount { .. } => Some(DiskKind::Mount),
        }
    }

    /// Whether a disk is suitable. `None` stands for the agent's ROOT disk.
    pub fn is_met_by(&self, source: Option<&DiskSource>) -> bool {
        match (self, source) {
            (DiskRequirement::Root, None) => true,
            (DiskRequirement::Path, Some(source)) => source.kind == DiskKind::Path,
            (DiskRequirement::Mount { profiles }, Some(source)) => {
                source.kind == DiskKind::Mount
                    && match &source.profile {
                        None => profiles.is_empty(),
                        Some(profile) => profiles.contains(profile),
                    }
            }
            (DiskRequirement::Root, Some(_)) | (_, None) => false,
        }
    }
}

impl fmt::Display for DiskRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DiskRequirement::Root => f.write_str("ROOT"),
            DiskRequirement::Path => f.write_str("PATH"),
            DiskRequirement::Mount { profiles } if profiles.is_empty() => {
                f.write_str("MOUNT")
            }
            DiskRequirement::Mount { profiles } => {
                write!(f, "MOUNT with profile {}", profiles.join(" or "))
            }
        }
    }
}

/// The resources of one pod, which are reserved together on one agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// For etcd.
    pub cpus: MilliCpus,
    /// For etcd.
    pub mem: Megabytes,
    /// Size of the persistent volume.
    pub volume: Megabytes,
    /// For the executor.
    pub executor_cpus: MilliCpus,
    /// For the executor.
    pub executor_mem: Megabytes,
    /// For the executor: disk for the sandbox, with programs and logs.
    pub executor_disk: Megabytes,
    /// The port for clients.
    pub client_port: u16,
    /// The port for peers.
    pub peer_port: u16,
    /// The port for metrics and health checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_port: Option<u16>,
}

impl Needs {
    /// All ports of the pod.
    pub fn ports(&self) -> Vec<u16> {
        [self.client_port, self.peer_port]
            .into_iter()
            .chain(self.metrics_port)
            .collect()
    }

    /// All CPUs of the pod.
    pub fn total_cpus(&self) -> MilliCpus {
        MilliCpus(self.cpus.0 + self.executor_cpus.0)
    }

    /// All memory of the pod.
    pub fn total_mem(&self) -> Megabytes {
        Megabytes(self.mem.0 + self.executor_mem.0)
    }

    /// Everything that is reserved for the pod beside its volume.
    pub fn beside_volume(&self, takes_ports: bool) -> Bundle {
        let mut ports = Vec::new();
        if takes_ports {
            let mut all = self.ports();
            all.sort_unstable();
            ports.extend(all.into_iter().map(|port| PortRange {
                begin: port,
                end: port,
            }));
        }
        Bundle {
            cpus: self.total_cpus(),
            mem: self.total_mem(),
            disk: self.executor_disk,
            ports,
            ..Bundle::default()
        }
    }

    /// All disk of the pod.
    pub fn total_disk(&self) -> Megabytes {
        Megabytes(self.volume.0 + self.executor_disk.0)
    }
}
