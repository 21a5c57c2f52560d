//! What Mesos and etcd know of a service whose record is lost.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Precondition, Remedy};
use etcd_launch::PodIndex;
use thiserror::Error;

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
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}", self.explanation())]
#[expect(missing_docs, reason = "the sentence says it")]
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

    fn explanation(&self) -> String {
        let (cause, remedies) = self.cause_and_remedies();
        etcd_conditions::explanation(&cause, &remedies)
    }

    pub(crate) fn cause_and_remedies(&self) -> (String, Vec<Remedy>) {
        let (cause, mut remedies) = self.cause_and_steps();
        if remedies
            .iter()
            .flat_map(|remedy| &remedy.actions)
            .any(|action| matches!(action, Action::Shell { .. }))
        {
            remedies.push(Remedy::manual("On a secured Mesos, use https:// and add `--cacert CA_FILE -u PRINCIPAL`"));
        }
        (cause, remedies)
    }

    fn cause_and_steps(&self) -> (String, Vec<Remedy>) {
        let manual = |text: &str| vec![Remedy::manual(text)];
        match self {
            NotAdopted::HasScheduler(framework) => (
                format!("its scheduler is connected to Mesos as framework {framework}"),
                manual(
                    "To take the service over, stop that scheduler. If its host is dead, restart the leading Mesos master, which \
                     stops no task, or wait up to 20 minutes. A drill needs another Mesos",
                ),
            ),
            NotAdopted::SeveralFrameworks(frameworks) => (
                format!("several frameworks have its name and tasks: {frameworks}"),
                vec![Remedy::command("Stop the wrong one with", teardown("ID"))],
            ),
            NotAdopted::AgentsAway(agents) => (
                format!("agents {agents} are not connected to the new Mesos master yet"),
                manual(&format!(
                    "Bring back agents {agents}, or wait until the Mesos master marks them unreachable, by default 10 minutes \
                     after its election. Until then, `agent list` and `agent gone` know no host"
                )),
            ),
            NotAdopted::VolumesMissing { volumes, running } => {
                let stop = running.as_ref().map(|framework| teardown(&framework.0));
                let first = stop
                    .as_ref()
                    .map(|stop| format!("stop the last members with {stop}, and then "));
                let release = Action::ReleaseReservations;
                let read = Remedy::command(
                    "If they are permanently lost, have the remaining volumes compared with the backups, which starts no member:",
                    Action::plan(PlanCommand::Start, "recovery"),
                );
                let text = format!(
                    "To delete those volumes instead, with any writes that no backup has, {}run {release}",
                    first.unwrap_or_default()
                );
                (
                    format!(
                        "it has no quorum, and no agent shows the volume of {volumes}"
                    ),
                    vec![
                        Remedy::manual("Bring back the agents"),
                        read.only_if(Precondition::NothingElseHelps),
                        Remedy::new(text, stop.into_iter().chain([release]))
                            .only_if(Precondition::DataNotNeeded),
                    ],
                )
            }
            NotAdopted::Hidden { what, principal } => (
                format!(
                    "the Mesos master does not show all {what} to principal {principal}, so members may run unseen"
                ),
                manual(&format!(
                    "Give this principal the Mesos permission view_{what}{}",
                    if *what == "frameworks" {
                        " for service.user, or change that option and restart the scheduler"
                    } else {
                        ""
                    }
                )),
            ),
            NotAdopted::PlacesUnknown => (
                "the Mesos master does not show which volume each member uses".to_owned(),
                Vec::new(),
            ),
            NotAdopted::SeveralClusters => (
                "its members belong to several clusters".to_owned(),
                manual("Stop the wrong ones"),
            ),
            NotAdopted::NoAuthorities(framework) => {
                let stop = teardown(&framework.0);
                let text = format!(
                    "Or stop the members with {stop}. They start again with their data and this scheduler's CAs. Unless \
                     you have restored those, all clients are locked out until they have new certificates"
                );
                (
                    "its members use TLS, and the lost state store had the CAs"
                        .to_owned(),
                    vec![
                        restore_state_location(),
                        Remedy::command(
                            "If the backup store has a copy, start with the kept ca.key and backup options, and run",
                            Action::RestoreState,
                        ),
                        Remedy::new(text, [stop]).only_if(Precondition::NothingElseHelps),
                    ],
                )
            }
            NotAdopted::StateCopyFound => (
                "this scheduler has no state, and the backup store has the CAs and \
                 options of an earlier installation"
                    .to_owned(),
                vec![
                    restore_state_location(),
                    Remedy::command(
                        "To review and restore them, run",
                        Action::RestoreState,
                    ),
                    ignore_state(),
                ],
            ),
            NotAdopted::StateCopiesUnreadable(why) => (
                format!(
                    "this scheduler has no state, and cannot read the state's copies in the backup store: {why}"
                ),
                vec![
                    Remedy::manual("Correct that, and the scheduler continues by itself"),
                    ignore_state(),
                ],
            ),
            NotAdopted::MoreMembers(count) => (
                "it has more members than node.count".to_owned(),
                manual(&format!("Start with node.count = {count}")),
            ),
            NotAdopted::OtherEtcd { running, ours } => (
                format!("its members run etcd {running}, and this scheduler has {ours}"),
                manual(&format!("Start with etcd {}", running.minor_version())),
            ),
        }
    }
}

/// What [`NotAdopted::NoAuthorities`] means once `state restore` has succeeded.
pub(crate) fn silent_with_restored_cas(framework: &FrameworkId) -> Condition {
    let cause = "the CAs are restored, but no member answers, although Mesos lists most of them as running. They \
                 may have lost their quorum, or use a CA from after the restored copy";
    let stop = teardown(&framework.0);
    let text = format!(
        "Otherwise stop the members with {stop}. They start again with their data and the restored CAs, so only \
         clients of a later CA are locked out"
    );
    Condition::of_service(Code::NotAdopted, cause).with([
        Remedy::manual("If hosts are off, wait until Mesos has noticed that, and the scheduler continues by itself"),
        Remedy::new(text, [stop]).only_if(Precondition::NothingElseHelps),
    ])
}

/// A state that seems lost may only be at another path, and setting that back costs nothing.
fn restore_state_location() -> Remedy {
    Remedy::manual("If scheduler.zookeeper has changed, set it back")
}

/// The command that ends a framework with its tasks.
fn teardown(id: &str) -> Action {
    Action::Shell {
        command: format!("curl -d frameworkId={id} http://MASTER:5050/master/teardown"),
    }
}

fn ignore_state() -> Remedy {
    let text = "For a drill or a new installation, whose new CAs lock out all earlier clients, run";
    Remedy::command(text, Action::IgnoreState).only_if(Precondition::DataNotNeeded)
}
