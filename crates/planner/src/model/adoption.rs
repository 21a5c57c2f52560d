//! What Mesos and etcd know of a service whose record is lost.

use etcd_launch::PodIndex;
use thiserror::Error;

use crate::model::observed::MemberAnswer;
use crate::model::offer::{
    AgentId, Bundle, ExecutorId, FrameworkId, Megabytes, MilliCpus, ReservationId, TaskId,
};
use crate::model::programs::EtcdVersion;
use crate::model::record::Placement;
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
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the sentence says it")]
pub enum NotAdopted {
    #[error(
        "its scheduler is connected to Mesos as framework {0}. Stop that scheduler. If its host is \
         dead, Mesos notices it within 20 minutes"
    )]
    HasScheduler(FrameworkId),
    #[error(
        "several frameworks have its name and tasks: {0}. Stop the wrong one with {end}",
        end = teardown("ID")
    )]
    SeveralFrameworks(String),
    #[error(
        "agents {0} are not connected to the new Mesos master yet. Bring them back, or wait 10 \
         minutes"
    )]
    AgentsAway(String),
    #[error(
        "it has no quorum, and no agent shows the volume of {volumes}. Bring back the agents. To \
         delete the volumes that are left, {first}run `debug reservations --release`",
        first = running.as_ref().map_or(String::new(), stopping)
    )]
    VolumesMissing {
        volumes: String,
        /// The framework of members that still run.
        running: Option<FrameworkId>,
    },
    #[error(
        "the Mesos master does not show all {what} to principal {principal}, so members may run \
         unseen. Allow this principal to view frameworks, roles, tasks and executors"
    )]
    Hidden {
        /// Frameworks, for example.
        what: &'static str,
        principal: String,
    },
    #[error("the Mesos master does not show which volume each member uses")]
    PlacesUnknown,
    #[error("its members belong to several clusters. Stop the wrong ones")]
    SeveralClusters,
    #[error(
        "its members use TLS, and the lost state store had the CAs. Start \
         with a copy of that store. Or stop the members with {end}. They start again with their \
         data and new certificates",
        end = ending(.0)
    )]
    NoAuthorities(FrameworkId),
    #[error("it has more members than node.count. Start with node.count = {0}")]
    MoreMembers(u16),
    #[error(
        "its members run etcd {running}, and this scheduler has {ours}. Start with etcd {}",
        .running.minor_version()
    )]
    OtherEtcd {
        running: EtcdVersion,
        ours: EtcdVersion,
    },
}

/// The command that ends a framework with its tasks.
fn teardown(id: &str) -> String {
    format!("`curl -d frameworkId={id} http://MASTER:5050/master/teardown`")
}

fn ending(framework: &FrameworkId) -> String {
    teardown(&framework.0)
}

fn stopping(framework: &FrameworkId) -> String {
    format!(
        "stop the last members with {}, and then ",
        ending(framework)
    )
}
