//! Places on agents: reservations and volumes.

use etcd_launch::ClusterId;
use serde::{Deserialize, Serialize};

use crate::model::offer::{
    AgentId, Attributes, BaseReservation, Bundle, Disk, DiskKind, Domain, Hostname,
    Megabytes, Offer, OperationId, ReservationId, TaskId, VolumeId,
};
use crate::model::target::{Needs, Network};
use crate::model::time::Timestamp;
/// A place: an agent with the pod's reservation and its volume there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The agent.
    pub agent_id: AgentId,
    /// Its host name.
    pub hostname: Hostname,
    /// The address at which the member is reached. It is part of the peer URL.
    pub address: String,
    /// The label on the reserved resources.
    pub reservation_id: ReservationId,
    /// The key of that label. It never changes, because Mesos compares resources with their labels.
    #[serde(default)]
    pub id_label: IdLabel,
    /// The persistent volume.
    pub volume_id: VolumeId,
    /// The reserved amounts.
    pub needs: Needs,
    /// The volume's disk, and how much of it the volume uses. `None` for the agent's ROOT
    /// disk.
    #[serde(default)]
    pub disk: Option<Disk>,
    /// The role of the reservation. `None` for the service's own role, as in older
    /// records.
    #[serde(default)]
    pub role: Option<String>,
    /// The reservations beneath the service's own, the outermost first.
    #[serde(default)]
    pub base: Vec<BaseReservation>,
    /// The user that the place was made for, who owns the data there. `None` in records
    /// of older releases, until the scheduler has filled it in.
    #[serde(default)]
    pub user: Option<String>,
    /// The network that the place was made for. `None` as above.
    #[serde(default)]
    pub network: Option<Network>,
    /// The agent's region and zone when the place was chosen.
    #[serde(default)]
    pub domain: Option<Domain>,
    /// The agent's attributes when the place was chosen.
    #[serde(default)]
    pub attributes: Attributes,
    /// Whether Mesos has confirmed the reservation.
    pub stage: PlacementStage,
    /// The change to other amounts, if one is under way.
    #[serde(default)]
    pub resize: Option<Resize>,
    /// Since when more than `needs` may be reserved. The surplus must be given back.
    #[serde(default)]
    pub over_since: Option<Timestamp>,
    /// What has happened there.
    pub notes: PlaceNotes,
}

/// The key of the label that has a reservation's ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdLabel {
    /// The DC/OS SDK's key, which releases up to 2.0.0 used. A service on SDK 0.57.0 to 0.57.2 takes any idle
    /// reservation of its role with this key for its own leftover, and destroys it.
    #[default]
    ResourceId,
    /// The key of new reservations, which no other framework knows.
    EtcdReservationId,
}

impl IdLabel {
    /// All keys that a reservation may have.
    pub const ALL: [IdLabel; 2] = [IdLabel::EtcdReservationId, IdLabel::ResourceId];

    /// The key as Mesos has it.
    pub fn key(self) -> &'static str {
        match self {
            IdLabel::ResourceId => "resource_id",
            IdLabel::EtcdReservationId => "etcd_reservation_id",
        }
    }
}

/// What is known of a place as long as a slot has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlaceNotes {
    /// Whether etcd may have been started there as a voter, with any member id. Then the
    /// volume may have important data even if the present member has never started.
    pub was_used: bool,
    /// An operator has said that the host is gone for good.
    pub host_gone: bool,
    /// The begin of the planned maintenance for which the member was moved or stopped.
    pub left_for: Option<Timestamp>,
    /// What is on the volume, while the service is being adopted. A retained volume has this note too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds: Option<Holds>,
}

/// What an executor tells of the data on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// When etcd was last started with the data, by the clock of the host.
    pub started_ms: u64,
    /// How many members the cluster had then, if that is known.
    pub members: Option<usize>,
}

/// A change to other amounts of resources for a place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    /// The new amounts.
    pub to: Needs,
    /// The progress.
    pub stage: ResizeStage,
    /// Since when offers lack what was reserved and should be there.
    pub missing_since: Option<Timestamp>,
}

impl Resize {
    pub(crate) fn new(to: Needs, stage: ResizeStage) -> Self {
        Resize {
            to,
            stage,
            missing_since: None,
        }
    }
}

/// The stages of a change to other amounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResizeStage {
    /// RESERVE for the additional resources was sent at this time. The member runs as
    /// before.
    Asked(Timestamp),
    /// An offer has shown the additional resources as reserved.
    Reserved,
    /// The next launch uses the new amounts.
    AtNextLaunch,
    /// The change failed.
    Refused {
        /// When the next attempt begins.
        until: Timestamp,
        /// The reason.
        why: String,
    },
}

/// Whether a place is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementStage {
    /// RESERVE and CREATE were sent at this time.
    Requested(Timestamp),
    /// An offer or a running task has shown the reservation and the volume.
    Confirmed,
    /// An operator marked the agent as gone, with everything on it.
    GivenUp,
}

impl Placement {
    /// A former volume has no notes, so its stage has to say that an operator has declared its host gone.
    pub(crate) fn keep_host_gone(&mut self) {
        if self.notes.host_gone {
            self.stage = PlacementStage::GivenUp;
        }
    }

    /// The size of the volume. A whole disk may be larger than requested.
    pub fn volume_size(&self) -> Megabytes {
        let whole = self.disk.as_ref();
        let whole = whole.filter(|disk| disk.source.kind == DiskKind::Mount);
        whole.map_or(self.needs.volume, |disk| disk.size)
    }

    /// This amount of the disk that the volume is on.
    pub fn of_volumes_disk(&self, size: Megabytes) -> Bundle {
        let mut bundle = Bundle::default();
        match self.disk {
            Some(_) => bundle.volume_disk = size,
            None => bundle.disk = size,
        }
        bundle
    }

    /// The resources that the state expects beside the volume.
    pub fn amounts(&self) -> Bundle {
        self.needs.beside_volume(self.takes_ports())
    }

    /// The stage of the resize in progress, if it leads to these amounts.
    pub(crate) fn resize_stage(&self, to: Needs) -> Option<&ResizeStage> {
        let resize = self.resize.as_ref()?;
        (resize.to == to).then_some(&resize.stage)
    }

    /// Whether the next launch uses other amounts.
    pub(crate) fn next_launch_resizes(&self) -> bool {
        let resize = self.resize.as_ref();
        resize.is_some_and(|resize| resize.stage == ResizeStage::AtNextLaunch)
    }

    /// The amounts for the next launch.
    pub(crate) fn needs_of_next_launch(&self) -> Needs {
        match &self.resize {
            Some(resize) if resize.stage == ResizeStage::AtNextLaunch => resize.to,
            _ => self.needs,
        }
    }

    /// Whether exactly `needs` is reserved, as far as is known.
    pub(crate) fn is_as_recorded(&self) -> bool {
        self.resize.is_none() && self.over_since.is_none()
    }

    /// The id of the operation that reserves more, sent at this time.
    pub fn grow_operation(&self, asked: Timestamp) -> OperationId {
        OperationId(format!("grow__{}__{}", self.reservation_id, asked.0))
    }

    /// The id of the operation that unreserves a surplus, sent at this time.
    pub fn shrink_operation(&self, asked: Timestamp) -> OperationId {
        OperationId(format!("shrink__{}__{}", self.reservation_id, asked.0))
    }

    /// The id of the operation that resizes the volume, sent at this time.
    pub fn resize_operation(&self, asked: Timestamp) -> OperationId {
        OperationId(format!("resize__{}__{}", self.volume_id, asked.0))
    }

    /// Whether members there use fixed ports of the agent.
    pub fn takes_ports(&self) -> bool {
        self.network.as_ref().is_none_or(Network::takes_ports)
    }

    /// Whether an offer could show the place. An agent's offer to one role does not show
    /// reservations for another role.
    pub fn would_be_in(&self, offer: &Offer) -> bool {
        let to_its_role = self.role.as_ref().is_none_or(|role| *role == offer.role);
        offer.agent_id == self.agent_id && to_its_role
    }

    /// Whether an offer shows the volume, whichever id its agent has.
    pub(crate) fn is_in(&self, offer: &Offer) -> bool {
        let reserved = offer.reserved.get(&self.reservation_id);
        reserved.is_some_and(|it| it.volumes.contains_key(&self.volume_id))
    }

    /// The id of the operation that reserves the place.
    pub fn reserve_operation(&self) -> OperationId {
        OperationId(format!("reserve__{}", self.reservation_id))
    }

    /// The id of the operation that unreserves the place.
    pub fn unreserve_operation(&self) -> OperationId {
        OperationId(format!("unreserve__{}", self.reservation_id))
    }

    /// The id of the operation that deletes the volume.
    pub fn destroy_operation(&self) -> OperationId {
        OperationId(format!("destroy__{}", self.volume_id))
    }

    /// The id of the operation that creates the volume.
    pub fn create_operation(&self) -> OperationId {
        OperationId(format!("create__{}", self.volume_id))
    }

    /// A task id that is never launched. When asked about it, the master reports whether
    /// the agent was marked as gone. Without the question, the master reports that only
    /// for agents with a task.
    pub fn inquiry(&self) -> TaskId {
        TaskId(format!("inquiry__{}", self.reservation_id))
    }
}

/// An agent on which a reservation or a volume failed, or that made no offers after one
/// was requested. The planner avoids it for some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvoidedAgent {
    /// Failures in a row.
    pub failures: u32,
    /// Until when to avoid it.
    pub until: Timestamp,
    /// The newest reason.
    pub why: String,
}

#[cfg(test)]
impl Placement {
    /// A confirmed reservation with this ID.
    pub(crate) fn sample(reservation: &str) -> Self {
        use crate::model::offer::MilliCpus;

        Placement {
            agent_id: AgentId("a".into()),
            hostname: Hostname("h".into()),
            address: "10.0.0.1".into(),
            reservation_id: ReservationId(reservation.into()),
            id_label: IdLabel::EtcdReservationId,
            volume_id: VolumeId("v".into()),
            needs: Needs {
                cpus: MilliCpus(1),
                mem: Megabytes(1),
                volume: Megabytes(1),
                executor_cpus: MilliCpus(1),
                executor_mem: Megabytes(1),
                executor_disk: Megabytes(1),
                client_port: 1,
                peer_port: 2,
                metrics_port: None,
            },
            disk: None,
            role: None,
            base: Vec::new(),
            user: None,
            network: None,
            domain: None,
            attributes: Default::default(),
            stage: PlacementStage::Confirmed,
            resize: None,
            over_since: None,
            notes: Default::default(),
        }
    }
}
