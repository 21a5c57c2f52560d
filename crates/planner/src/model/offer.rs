//! Mesos' offers in the planner's own types.
//!
//! The scheduler translates Protobuf into these types and back. Resources that the
//! planner does not use exist only there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

pub use etcd_config::Megabytes;
use etcd_launch::SlotName;
use serde::{Deserialize, Serialize};

use crate::model::time::{Timestamp, time_in};

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        pub struct $name(pub String);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

text_id!(
    /// Mesos' id of an offer.
    OfferId
);
text_id!(
    /// Mesos' id of an agent. It survives restarts and reboots of the agent.
    AgentId
);
text_id!(
    /// Mesos' id of this framework.
    FrameworkId
);
text_id!(
    /// The id of one launch of a task: `etcd__etcd-0-node__<uuid>`.
    TaskId
);
text_id!(
    /// The id of one executor run: `etcd__etcd__<uuid>`.
    ExecutorId
);
text_id!(
    /// The label on the reservations of one place. Each place has its own id.
    ReservationId
);
text_id!(
    /// The id of a persistent volume.
    VolumeId
);
text_id!(
    /// The name that the scheduler gives an operation of an ACCEPT. Mesos reports the
    /// result under this name.
    OperationId
);
text_id!(
    /// The name of a host in Mesos.
    Hostname
);

impl ReservationId {
    /// When the reservation was made. `None` for those of older releases.
    pub fn made_at(&self) -> Option<Timestamp> {
        time_in(&self.0)
    }
}

impl VolumeId {
    /// Whether this operation resizes the volume.
    pub(crate) fn is_resized_by(&self, operation: &OperationId) -> bool {
        operation.0.starts_with(&format!("resize__{self}__"))
    }
}

impl Hostname {
    /// The text for a host with an unknown name.
    pub(crate) fn unknown() -> Self {
        Hostname("an unknown host".to_owned())
    }
}

/// Thousandths of a CPU. Mesos also rounds to three digits.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct MilliCpus(pub u64);

/// An inclusive range of ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRange {
    /// First port.
    pub begin: u16,
    /// Last port.
    pub end: u16,
}

/// One offer: free and reserved resources of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The offer's id.
    pub id: OfferId,
    /// The agent.
    pub agent_id: AgentId,
    /// The agent's host name.
    pub hostname: Hostname,
    /// The address at which tasks on this agent are reached: the agent's IP address from
    /// the offer's URL. Without a URL, its host name.
    pub address: String,
    /// The agent's attributes. One name may have several values.
    pub attributes: Attributes,
    /// The agent's region and zone, if it has them.
    pub domain: Option<Domain>,
    /// The role that gets this offer, one of the framework's own.
    pub role: String,
    /// When planned maintenance of the agent begins.
    pub unavailable_from: Option<Timestamp>,
    /// Resources that can be reserved for a pod: unreserved ones or, if the service uses
    /// a pre-reserved role, those that are reserved for that role.
    pub free: Bundle,
    /// The reservations that `free` and `disks` already have, the outermost first. Empty
    /// for unreserved resources.
    pub base: Vec<BaseReservation>,
    /// Other disks than the agent's ROOT disk. Like `free`, they can be reserved.
    pub disks: Vec<Disk>,
    /// Resources with the service's reservation labels, by reservation.
    pub reserved: BTreeMap<ReservationId, ReservedBundle>,
    /// When the offer reached the scheduler.
    pub received: Timestamp,
}

/// An agent's attributes: names with their values.
pub type Attributes = BTreeMap<String, BTreeSet<String>>;

/// An agent's region and zone, which Mesos calls its fault domain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Domain {
    /// The region: its network is fast enough for a quorum, and members seldom use more
    /// than one.
    pub region: String,
    /// The zone within the region. Its agents may fail together.
    pub zone: String,
}

/// A reservation beneath the service's own. It is kept exactly as Mesos sent it, since
/// Mesos compares resources with all their reservations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BaseReservation {
    /// Whether the agent was started with the reservation. Otherwise it was made later.
    pub is_static: bool,
    /// The role.
    pub role: String,
    /// The principal that made it.
    pub principal: Option<String>,
    /// Its labels, in order.
    pub labels: Vec<(String, Option<String>)>,
}

/// A disk other than the agent's ROOT disk, or its free part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Disk {
    /// The disk.
    pub source: DiskSource,
    /// The size.
    pub size: Megabytes,
}

/// What the master knows of an agent, even if the agent makes no offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentFacts {
    /// The agent.
    pub id: AgentId,
    /// Its host name.
    pub hostname: Hostname,
    /// Where the agent itself answers, as `host:port`. Empty as long as the master does not
    /// know it.
    pub address: String,
    /// Its attributes.
    pub attributes: Attributes,
    /// Its region and zone, if it has them.
    pub domain: Option<Domain>,
    /// Whether the agent reports the results of operations. If not, the master drops
    /// every operation with an id.
    pub tells_of_operations: bool,
    /// Whether the agent can resize a persistent volume.
    pub resizes_volumes: bool,
    /// For whom its resources are set aside. Empty as long as the master does not know
    /// them.
    pub reservations: BTreeMap<ReservedFor, ReservedPorts>,
    /// When planned maintenance of the agent begins.
    pub unavailable_from: Option<Timestamp>,
    /// Whether an operator drains the agent in Mesos. Its tasks end, and it makes no offers.
    pub is_drained: bool,
    /// Whether an operator has deactivated it. Its tasks run on, and it makes no offers.
    pub is_deactivated: bool,
}

/// Members leave an agent so long before its maintenance begins.
const LEFT_BEFORE: Duration = Duration::from_secs(600);

/// If the agent is still there after this time, its maintenance was planned and not done.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3600);

/// Whether maintenance is about to begin, or has begun.
fn begins_soon(from: Option<Timestamp>, now: Timestamp) -> bool {
    from.is_some_and(|from| {
        now.plus(LEFT_BEFORE) >= from && now.since(from) < FORGOTTEN_AFTER
    })
}

impl AgentFacts {
    /// An agent is known by its host name or its address.
    pub(crate) fn is_named(&self, host: &Hostname) -> bool {
        let address = self.address.rsplit_once(':').map(|(address, _)| address);
        self.hostname == *host || address == Some(&host.0)
    }

    /// Whether Mesos wants the agent to be empty, now or soon.
    pub(crate) fn is_to_be_empty(&self, now: Timestamp) -> bool {
        self.is_drained || begins_soon(self.unavailable_from, now)
    }
}

impl Offer {
    /// The same for the agent of an offer.
    pub(crate) fn is_to_be_empty(&self, now: Timestamp) -> bool {
        begins_soon(self.unavailable_from, now)
    }
}

/// For whom a part of an agent's resources is set aside.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservedFor {
    /// The role, or [`ReservedFor::EVERY_ROLE`].
    pub role: String,
    /// The service that reserved it, if the labels name one.
    pub service: Option<String>,
    /// The reservation, if it was made for a service of this name.
    pub id: Option<ReservationId>,
}

impl ReservedFor {
    /// What Mesos calls the role of resources that are not reserved.
    pub const EVERY_ROLE: &str = "*";
}

/// The ports of a part of an agent's resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReservedPorts {
    /// All of them.
    pub all: Vec<PortRange>,
    /// Those that tasks use.
    pub in_use: Vec<PortRange>,
}

/// What Mesos calls the source of a disk, kept exactly as Mesos sent it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DiskSource {
    /// Whether the disk can be shared or is used whole.
    pub kind: DiskKind,
    /// Where the agent has mounted it.
    pub root: Option<String>,
    /// The resource provider's id of the volume, if a provider made it.
    pub id: Option<String>,
    /// The profile that it was made with.
    pub profile: Option<String>,
    /// The vendor.
    pub vendor: Option<String>,
    /// The resource provider.
    pub provider_id: Option<String>,
    /// The resource provider's metadata.
    pub metadata: Vec<(String, Option<String>)>,
}

/// Kinds of disks for volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskKind {
    /// A directory that several volumes can share.
    Path,
    /// A separate file system that one volume uses as a whole.
    Mount,
}

/// An amount of each kind of resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundle {
    /// CPUs.
    pub cpus: MilliCpus,
    /// Memory.
    pub mem: Megabytes,
    /// Disk on the agent's ROOT disk.
    pub disk: Megabytes,
    /// Disk space on the volume's own disk, if that is not the ROOT disk.
    pub volume_disk: Megabytes,
    /// Ports, as disjoint ranges in order.
    pub ports: Vec<PortRange>,
}

impl Bundle {
    /// Whether a port is in the bundle.
    pub fn has_port(&self, port: u16) -> bool {
        self.ports.iter().any(|range| range.has(port))
    }

    /// Whether the bundle is empty.
    pub fn is_empty(&self) -> bool {
        *self == Bundle::default()
    }

    /// Whether the bundle has at least what another one has.
    pub fn covers(&self, other: &Bundle) -> bool {
        other.without(self).is_empty()
    }

    /// The sum of both bundles. They must have no port in common.
    #[must_use]
    pub fn with(&self, other: &Bundle) -> Bundle {
        Bundle {
            cpus: MilliCpus(self.cpus.0 + other.cpus.0),
            mem: Megabytes(self.mem.0 + other.mem.0),
            disk: Megabytes(self.disk.0 + other.disk.0),
            volume_disk: Megabytes(self.volume_disk.0 + other.volume_disk.0),
            ports: [self.ports.as_slice(), &other.ports].concat(),
        }
    }

    /// What the bundle has beyond another one.
    #[must_use]
    pub fn without(&self, other: &Bundle) -> Bundle {
        Bundle {
            cpus: MilliCpus(self.cpus.0.saturating_sub(other.cpus.0)),
            mem: Megabytes(self.mem.0.saturating_sub(other.mem.0)),
            disk: Megabytes(self.disk.0.saturating_sub(other.disk.0)),
            volume_disk: Megabytes(
                self.volume_disk.0.saturating_sub(other.volume_disk.0),
            ),
            ports: other.ports.iter().fold(self.ports.clone(), |left, taken| {
                left.into_iter()
                    .flat_map(|range| range.without(taken))
                    .collect()
            }),
        }
    }
}

impl PortRange {
    /// Whether a port is in the range.
    pub fn has(&self, port: u16) -> bool {
        self.begin <= port && port <= self.end
    }

    /// The ports of the range that are below and above another range.
    fn without(self, taken: &PortRange) -> impl Iterator<Item = PortRange> {
        let below = (self.begin < taken.begin).then(|| PortRange {
            end: self.end.min(taken.begin - 1),
            ..self
        });
        let above = (self.end > taken.end).then(|| PortRange {
            begin: self.begin.max(taken.end + 1),
            ..self
        });
        below.into_iter().chain(above)
    }
}

/// `0.5 cpus, 256 MB of memory, port 2381`.
impl fmt::Display for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if self.cpus.0 > 0 {
            parts.push(format!("{} cpus", self.cpus));
        }
        if self.mem.0 > 0 {
            parts.push(format!("{} of memory", self.mem));
        }
        if self.disk.0 > 0 {
            parts.push(format!("{} of disk", self.disk));
        }
        if self.volume_disk.0 > 0 {
            parts.push(format!("{} of the volume's disk", self.volume_disk));
        }
        parts.extend(self.ports.iter().map(|range| {
            if range.begin == range.end {
                format!("port {}", range.begin)
            } else {
                format!("ports {} to {}", range.begin, range.end)
            }
        }));
        if parts.is_empty() {
            parts.push("nothing".to_owned());
        }
        f.write_str(&parts.join(", "))
    }
}

/// The resources of one of the service's reservations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedBundle {
    /// The pod in the labels, if it is a valid pod name.
    pub pod: Option<SlotName>,
    /// The framework in the labels.
    pub framework_id: Option<FrameworkId>,
    /// The resources. `disk` does not include the volumes.
    pub resources: Bundle,
    /// The persistent volumes of this reservation.
    pub volumes: BTreeMap<VolumeId, Megabytes>,
}

impl fmt::Display for MilliCpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, thousandths) = (self.0 / 1000, self.0 % 1000);
        let text = format!("{whole}.{thousandths:03}");
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}
