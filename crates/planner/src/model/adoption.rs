//! What Mesos and etcd know of a service whose record is lost.

use etcd_launch::PodIndex;

use crate::model::observed::MemberAnswer;
use crate::model::offer::{
    AgentId, Bundle, ExecutorId, FrameworkId, Megabytes, MilliCpus, ReservationId, TaskId,
};
use crate::model::programs::EtcdVersion;
use crate::model::state::Placement;
use crate::model::target::Needs;
use crate::model::time::Timestamp;

/// A service that was found.
#[derive(Clone, Debug)]
pub struct Found {
    /// Its framework, which has no scheduler. If that was removed, the one of this scheduler.
    pub framework_id: FrameworkId,
    /// The framework that its reservations name.
    pub reserved_as: Option<FrameworkId>,
    /// The framework's user.
    pub framework_user: String,
    /// Its reservations.
    pub places: Vec<PlaceFound>,
    /// Its tasks that have not ended.
    pub tasks: Vec<TaskFound>,
    /// What its members answer.
    pub answers: Vec<MemberAnswer>,
}

/// A reservation with the labels of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaceFound {
    /// The pod that it was made for.
    pub pod: PodIndex,
    /// The place. Of an agent that Mesos does not reach, address, host name and volume are
    /// empty.
    pub placement: Placement,
}

/// The amounts of a place of which this is reserved beside the volume. How much of it the executor
/// gets, only the options say.
pub fn needs_found(reserved: &Bundle, volume: Megabytes, wanted: &Needs) -> Needs {
    let executor_cpus = MilliCpus(wanted.executor_cpus.0.min(reserved.cpus.0));
    let executor_mem = Megabytes(wanted.executor_mem.0.min(reserved.mem.0));
    let has_ports = [wanted.client_port, wanted.peer_port]
        .iter()
        .all(|port| reserved.has_port(*port));
    let ends = reserved.ports.first().zip(reserved.ports.last());
    let (client_port, peer_port) = match ends {
        Some((first, last)) if !has_ports => (first.begin, last.end),
        _ => (wanted.client_port, wanted.peer_port),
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
        metrics_port: wanted
            .metrics_port
            .filter(|port| has_ports && reserved.has_port(*port)),
    }
}

/// A task that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskFound {
    /// The reservation that it uses.
    pub reservation_id: ReservationId,
    /// The task.
    pub task_id: TaskId,
    /// Its executor.
    pub executor_id: ExecutorId,
    /// Its agent.
    pub agent_id: AgentId,
    /// Since when Mesos knows it.
    pub since: Timestamp,
    /// Whether its etcd has answered since it was launched.
    pub has_answered: bool,
}

/// Why a service that was found is not taken over.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "`waiting/adoption.rs` has the sentence of each"
)]
pub enum NotAdopted {
    HasScheduler(FrameworkId),
    SeveralFrameworks(String),
    AgentsAway(String),
    VolumesMissing {
        volumes: String,
        /// The framework of members that still run.
        running: Option<FrameworkId>,
    },
    Hidden {
        /// Frameworks, for example.
        what: &'static str,
        principal: String,
    },
    PlacesUnknown,
    SeveralClusters,
    NoAuthorities(FrameworkId),
    MoreMembers(u16),
    OtherEtcd {
        running: EtcdVersion,
        ours: EtcdVersion,
    },
    /// The backup store has a copy of a lost state.
    StateCopyFound,
    /// With the reason.
    StateCopiesUnreadable(String),
}

impl NotAdopted {
    /// Whether the scheduler waits for a decision about a copy of the lost state.
    #[must_use]
    pub fn is_about_state_copy(&self) -> bool {
        matches!(
            self,
            NotAdopted::StateCopyFound | NotAdopted::StateCopiesUnreadable(_)
        )
    }
}
