//! Events: what Mesos, executors, operators and finished effects tell the model. What the scheduler sees by itself is an
//! observation.

use etcd_launch::health::HealthReport;
use etcd_launch::volume_jobs::VolumeReport;
use etcd_launch::{Report, RoomReport, SlotName, TrialAnswer};

use super::state::VolumeBackup;
use crate::model::adoption::AdoptionRefusal;
use crate::model::command::Command;
use crate::model::effect::{EffectId, Outcome};
use crate::model::observed::{CertificatesSeen, TaskEnd, TaskState, Verification};
use crate::model::offer::{
    AgentFacts, AgentId, ExecutorId, FrameworkId, Offer, OfferId, OperationId, TaskId,
};
use crate::model::programs::Programs;
use crate::model::state::{PersistedState, RestoreSource, SnapshotTaken};
use crate::model::time::Timestamp;

/// One event.
#[derive(Clone, Debug)]
pub enum Event {
    /// A subscription to the Mesos master began.
    Subscribed {
        /// Its number.
        epoch: u64,
        /// The framework's id in Mesos.
        framework_id: FrameworkId,
        /// The region of the masters, if they have one.
        master_region: Option<String>,
    },
    /// The subscription ended or failed.
    Disconnected {
        /// Why.
        why: String,
    },
    /// A running service was found whose record is lost. This is its new state.
    Adopted(Box<PersistedState>),
    /// Such a service was found, and cannot be taken over yet.
    NotAdopted(AdoptionRefusal),
    /// The master sent offers.
    Offers(Vec<Offer>),
    /// The master withdrew an offer.
    OfferRescinded(OfferId),
    /// Mesos reported the result of an operation of an ACCEPT.
    OperationStatus(OperationStatus),
    /// The master listed its agents.
    Agents(Vec<AgentFacts>),
    /// A task has a new status, or Mesos repeated an old one.
    TaskStatus(TaskStatus),
    /// Mesos reported the end of an agent or executor. Its tasks get statuses of their
    /// own.
    Failure {
        /// The agent.
        agent_id: AgentId,
        /// The executor. `None` if the whole agent is gone.
        executor_id: Option<ExecutorId>,
    },
    /// An executor reported whether etcd accepts the new options.
    Tried(TrialAnswer),
    /// An executor reported the free disk space of its member's volume.
    RoomTold(RoomReport),
    /// An executor reported its member's peer links and files.
    HealthReported(HealthReport),
    /// An executor reported the jobs on its volume.
    VolumeTold(Box<VolumeReport>),
    /// The upload of a copy of the data has ended.
    UploadEnded {
        /// The secret of the upload.
        secret: String,
        /// The backup that it has become, or why there is none.
        result: Result<VolumeBackup, String>,
    },
    /// A member's ports were asked for their certificates.
    CertificatesSeen {
        /// The pod.
        pod: SlotName,
        /// The certificates.
        seen: CertificatesSeen,
    },
    /// The scheduler refused certificates to the executor of a pod, or gave them.
    CertificatesAnswered {
        /// The pod.
        pod: SlotName,
        /// Why they were refused.
        refused: Option<String>,
    },
    /// The scheduler cannot sign certificates for this reason, or can again.
    CannotSign(Option<String>),
    /// The place of the password of etcd's user `root` has a new text.
    RootPasswordRead,
    /// The CAs come from a copy of a lost state, with these numbers. It counts only before the service has begun.
    AuthorityRestored(crate::model::state::Authority),
    /// An effect has a result.
    EffectDone {
        /// The effect.
        id: EffectId,
        /// The result.
        outcome: Outcome,
    },
    /// An operator's command, which [`Command::judge`] has accepted.
    Command {
        /// The command.
        command: Command,
        /// The operator.
        by: String,
    },
    /// Mesos has removed the framework.
    FrameworkRemoved,
    /// A complete, checked snapshot is on the scheduler's disk.
    SnapshotTaken(SnapshotTaken),
    /// A backup is to be verified.
    VerificationAsked(Verification),
    /// Nobody waits for the verification with this task any more.
    VerificationEnded(TaskId),
    /// The backup can be restored now.
    RestorePrepared {
        /// The restore, named by the time of its request.
        since: Timestamp,
        /// What the cluster will begin with.
        from: RestoreSource,
    },
    /// Agents cannot download the programs of a launch configuration.
    NotAtHand {
        /// The programs.
        programs: Box<Programs>,
        /// The reason.
        why: String,
    },
    /// Time has passed.
    Tick,
    /// The scheduler has begun to check this backup for a restore. It can be staged meanwhile.
    RestoreCheckBegan(RestoreSource),
    /// The master has sent an event, at least a heartbeat.
    MasterHeard,
}

/// The state of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationStatus {
    /// The operation.
    pub id: OperationId,
    /// Its result.
    pub verdict: OperationVerdict,
    /// Mesos' state and message as one sentence for operators.
    pub words: String,
}

/// The result of an operation, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationVerdict {
    /// FINISHED: the agent has carried it out.
    Done,
    /// FAILED, ERROR, DROPPED, GONE_BY_OPERATOR: the agent will never carry it out.
    Failed,
    /// PENDING, UNREACHABLE, RECOVERING, UNKNOWN: the result is not known yet.
    Open,
}

/// A task status, translated from Mesos.
#[derive(Clone, Debug)]
pub struct TaskStatus {
    /// The task.
    pub task_id: TaskId,
    /// The agent, if the status names it.
    pub agent_id: Option<AgentId>,
    /// Whether the task is alive, or how it ended.
    pub verdict: TaskVerdict,
    /// Mesos' state, reason and message as one sentence for operators.
    pub words: String,
    /// The executor's report, if the status has a readable one.
    pub report: Option<Report>,
}

/// Whether a task is alive, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskVerdict {
    /// The task is alive, in this state.
    Alive(TaskState),
    /// The task has ended in this way.
    Over(TaskEnd),
}
