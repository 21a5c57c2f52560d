//! What Mesos and etcd report about an existing service whose persisted state is lost, so that a
//! new scheduler can adopt it.

use etcd_launch::PodIndex;

use crate::model::observed::MemberAnswer;
use crate::model::offer::{
    AgentId, Bundle, ExecutorId, FrameworkId, Megabytes, MilliCpus, ReservationId, TaskId,
};
use crate::model::programs::EtcdVersion;
use crate::model::state::Placement;
use crate::model::target::Needs;
use crate::model::time::Timestamp;

/// An existing service that a scheduler without persisted state has found on Mesos.
#[derive(Clone, Debug)]
pub struct FoundService {
    /// The service's framework, to which no scheduler is connected. If Mesos has removed that
    /// framework, this is the new scheduler's own.
    pub framework_id: FrameworkId,
    /// The framework ID in the labels of the service's reservations.
    pub reservation_framework_id: Option<FrameworkId>,
    pub framework_user: String,
    pub reservations: Vec<FoundReservation>,
    /// The service's tasks that have not ended.
    pub tasks: Vec<FoundTask>,
    /// The probe responses of the service's members.
    pub answers: Vec<MemberAnswer>,
}

/// A reservation that was found on an agent with this service's labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundReservation {
    /// The pod for which the reservation was made.
    pub pod: PodIndex,
    /// The reservation and its volume. If Mesos cannot reach the agent, the address, host name and
    /// volume are empty.
    pub placement: Placement,
}

/// Reconstructs the resource needs of a reservation that was found during an adoption, from the
/// `reserved` resources and the size of the `volume`.
///
/// Mesos does not show how the reservation is split between etcd and the executor, so the
/// executor's share is taken from `target_needs`.
pub fn needs_of_found_reservation(
    reserved: &Bundle,
    volume: Megabytes,
    target_needs: &Needs,
) -> Needs {
    let executor_cpus = MilliCpus(target_needs.executor_cpus.0.min(reserved.cpus.0));
    let executor_mem = Megabytes(target_needs.executor_mem.0.min(reserved.mem.0));
    let has_ports = [target_needs.client_port, target_needs.peer_port]
        .iter()
        .all(|port| reserved.has_port(*port));
    let port_range_ends = reserved.ports.first().zip(reserved.ports.last());
    let (client_port, peer_port) = match port_range_ends {
        Some((first, last)) if !has_ports => (first.begin, last.end),
        _ => (target_needs.client_port, target_needs.peer_port),
    };
    Needs {
        cpus: MilliCpus(reserved.cpus.0 - executor_cpus.0),
        mem: Megabytes(reserved.mem.0 - executor_mem.0),
        volume,
        executor_cpus,
        executor_mem,
        executor_disk: reserved.disk,
        client_port,
        peer_port,
        metrics_port: target_needs
            .metrics_port
            .filter(|port| has_ports && reserved.has_port(*port)),
    }
}

/// A task of the service that was found during an adoption, and has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundTask {
    pub reservation_id: ReservationId,
    pub task_id: TaskId,
    pub executor_id: ExecutorId,
    pub agent_id: AgentId,
    /// Since when Mesos has known the task.
    pub since: Timestamp,
    /// Whether the task's etcd has answered since its launch.
    pub has_answered: bool,
}

/// Why the scheduler does not adopt an existing service that it has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdoptionRefusal {
    /// A scheduler is still connected to this framework.
    HasScheduler(FrameworkId),
    SeveralFrameworks(String),
    AgentsNotRegistered(String),
    VolumesMissing {
        volumes: String,
        /// The service's framework, if some of its members are still running.
        running: Option<FrameworkId>,
    },
    Hidden {
        /// What the Mesos master hides from the principal, for example "frameworks".
        what: &'static str,
        principal: String,
    },
    /// A member responds, but the volume and the task that belong to it were not found.
    MemberVolumesUnknown,
    SeveralClusters,
    CasMissing(FrameworkId),
    /// The cluster has more members than `node.count` allows. The value is the count that keeps
    /// them all.
    MoreMembers(u16),
    /// The running members have a different minor version of etcd than the target (`ours`).
    OtherEtcd {
        running: EtcdVersion,
        ours: EtcdVersion,
    },
    /// The backup store has a copy of the lost persisted state.
    StateCopyFound,
    /// The copies of the persisted state in the backup store cannot be read, for this reason.
    StateCopiesUnreadable(String),
}

impl AdoptionRefusal {
    /// Whether the adoption is blocked because the backup store has, or may have, a copy of the
    /// lost persisted state.
    #[must_use]
    pub fn is_about_state_copy(&self) -> bool {
        matches!(
            self,
            AdoptionRefusal::StateCopyFound | AdoptionRefusal::StateCopiesUnreadable(_)
        )
    }
}
