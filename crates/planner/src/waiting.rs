//! Why something waits. Nothing waits without one of these.
//!
//! A procedure states a fact, and this module has its sentence. The scheduler's `sentences.txt` lists them all.

mod adoption;
mod advice;
mod cause;
mod codes;
mod details;
mod offers_refused;
mod quorum_cost;
mod retained_volume;
mod service_fault;

use std::collections::BTreeMap;

pub(crate) use adoption::restored_cas_cause_and_remedies;
pub(crate) use advice::group_by_error;
pub use cause::Cause;
pub use details::{
    ClockSkew, LaunchStep, LinkFailure, MemoryShortage, RestoreStep, SaveProgress,
    StagingProgress,
};
use etcd_launch::{ClusterId, MemberId, SlotName};
pub use offers_refused::{OffersRefused, PortCause};
pub use quorum_cost::{StopWouldCostQuorum, WouldLoseQuorum};
pub use retained_volume::{
    ReleaseChoice, RetainedState, RetainedVolume, SaveChoice, SaveResult,
};
pub use service_fault::ServiceFault;
use thiserror::Error;

use crate::model::adoption::AdoptionRefusal;
use crate::model::offer::{Hostname, Megabytes, TaskId};
use crate::model::overrides::{Interruption, PlanName, PlanPart};
use crate::model::refusal::{self, OfferRefusal};
use crate::model::state::Initiator;
use crate::model::target::MissingProtection;
use crate::model::time::Timestamp;

/// Why a pod, or the whole service, does not go on, in the words that operators read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WaitingReason {
    // Mesos and its offers.
    #[error("{why}. The members keep running, and nothing is started or stopped")]
    NoStore { why: String },
    #[error("waiting for Mesos to report the task's status")]
    Reconciling,
    #[error("{}", self.explanation())]
    NotAdopted { why: AdoptionRefusal },
    #[error("waiting for an offer: no agent has offered resources yet")]
    NoOffer { since: Timestamp },
    #[error("{}", self.explanation())]
    AgentsNotListed,
    #[error("{} received; waiting briefly for more", counted(.offers, "offer"))]
    CollectingOffers { offers: usize },
    #[error("{}", self.explanation())]
    Uninstalling {
        hosts: Vec<Hostname>,
        lost: Vec<Hostname>,
    },
    #[error("{}", self.explanation())]
    Uninstalled { left_behind: Vec<Hostname> },
    #[error("taking a backup before all members stop")]
    BackingUpBeforeStop,
    #[error("the cluster is stopping: waiting for {} to stop", listed(.pods))]
    StoppingCluster { pods: Vec<SlotName> },
    #[error("{}", self.explanation())]
    ClusterStopped { by: String },
    /// The agents of the Mesos cluster can never hold all members.
    #[error("cannot be placed: {why}{}", refusal::after("; ", .refusals))]
    CannotBePlaced {
        why: String,
        refusals: BTreeMap<OfferRefusal, usize>,
    },
    #[error("{}", self.explanation())]
    OffersRefused(OffersRefused),
    #[error("waiting for agent {hostname} to offer the pod's reserved resources")]
    OwnResourcesNotOffered { hostname: Hostname },
    #[error("agent {hostname} is unreachable. Its etcd may still run")]
    AgentUnreachable { hostname: Hostname },
    #[error(
        "agent {hostname} is deactivated in Mesos, and makes no offers. A member can start there when \
         it is active again"
    )]
    AgentDeactivated { hostname: Hostname },
    #[error("not connected to a Mesos master: {why}")]
    NotConnected { why: String },
    #[error("waiting for Mesos to list the service's tasks")]
    AwaitingTaskList,
    #[error(
        "Mesos has drained agent {hostname}. The member starts there again when the agent is active again"
    )]
    AgentDrained { hostname: Hostname },
    #[error("Mesos does not list agent {hostname}, which has the pod's reservation")]
    AgentNotListed { hostname: Hostname },
    #[error("waiting for agent {hostname} to confirm the reservation")]
    ReservationUnconfirmed { hostname: Hostname },
    #[error("waiting to repeat a Mesos operation: {why}")]
    RetryingOperation { why: String },
    #[error("{}", self.explanation())]
    EarlierService { hosts: Vec<Hostname> },

    // What operators have told plans and pods.
    #[error("{}", self.explanation())]
    Interrupted { part: PlanPart, by: String },
    #[error("{}", self.explanation())]
    Paused {
        pod: SlotName,
        by: Initiator,
        /// The task that runs without etcd, once there is one.
        task: Option<TaskId>,
    },
    #[error("{}", self.explanation())]
    NotStarted { plan: PlanName },
    #[error("waiting for the step of {pod}, which comes first")]
    EarlierStep { pod: SlotName },
    #[error("{}", self.explanation())]
    AwaitsApproval { part: PlanPart },
    #[error("{}", self.explanation())]
    ClientsSwitch { scheme: &'static str },
    #[error("{}", self.explanation())]
    ClientsRenew,
    #[error("{}", self.explanation())]
    RetainedVolume(Box<RetainedVolume>),

    #[error("the member gets no certificates: {why}")]
    NoCertificates { why: String },
    #[error(
        "the member would get no certificates, since the scheduler's clock is {skew} that of its host"
    )]
    ClockSkew { skew: ClockSkew },
    #[error("the member's binaries cannot be fetched: {why}")]
    BinariesMissing { why: String },

    // Other members.
    #[error("waiting for {busy}: one member at a time")]
    OneAtATime { busy: SlotName },
    /// Only `status` gives this, so no decision depends on operations.
    #[error("{}", self.explanation())]
    BehindOperation {
        reason: Box<WaitingReason>,
        operation: String,
    },
    #[error("{why}")]
    WaitingForOthers { why: Cause },
    #[error(
        "a stop would leave {healthy_without} of {voters} voters healthy, and {} are needed",
        .voters / 2 + 1
    )]
    StopWouldCostQuorum {
        healthy_without: usize,
        voters: usize,
    },
    #[error("waiting for an agent for {}: all initial members start together", listed(.pods))]
    OtherInitialMembers { pods: Vec<SlotName> },
    #[error("moving leadership to member {to}")]
    MovingLeader { to: MemberId },

    // New options.
    #[error("{}", self.explanation())]
    TryingOptions { not_had: Option<String> },
    #[error("{}", self.explanation())]
    UpdateFailed { why: String, is_rolled_back: bool },
    #[error("before the upgrade: {why}")]
    BeforeAnotherEtcd { why: Cause },
    #[error("the update stopped at {pod}: {why}")]
    UpdateStopped { pod: SlotName, why: String },
    #[error("the new options need another agent, and the member cannot move: {refusal}")]
    CannotMove { refusal: String },
    #[error("the member cannot get the wanted etcd: {why}")]
    EtcdRefused { why: String },
    #[error(
        "waiting for etcd's authentication to match the options, which needs all voters"
    )]
    SwitchingAuthentication,

    // Other sizes.
    #[error("{}", self.explanation())]
    NoRoomToGrow {
        pod: SlotName,
        hostname: Hostname,
        wanted: String,
        lacking: String,
    },
    #[error(
        "agent {hostname} lacks capacity: {wanted} more needed, {lacking} missing. \
         No other agent is suitable{}",
        .refusals.after(": ")
    )]
    NoPlaceToMove {
        hostname: Hostname,
        wanted: String,
        lacking: String,
        refusals: Box<OffersRefused>,
    },
    #[error("waiting for an offer from agent {hostname}, to see whether it has capacity")]
    RoomUnknown { hostname: Hostname },
    #[error("reserving {wanted} more on agent {hostname}")]
    Growing { hostname: Hostname, wanted: String },
    #[error(
        "agent {hostname} lacks capacity: {wanted} more needed, {lacking} missing. The member cannot move now: \
         {why}"
    )]
    CannotGrowOrMove {
        hostname: Hostname,
        wanted: String,
        lacking: String,
        why: String,
    },
    #[error("agent {hostname} did not reserve more resources, and is asked again: {why}")]
    GrowthRefused { hostname: Hostname, why: String },
    #[error("waiting for agent {hostname} to resize the volume to {size}")]
    ResizingVolume { hostname: Hostname, size: Megabytes },

    // Another member in its place.
    #[error(
        "waiting up to {seconds} s for an agent with capacity for the new member{}",
        .refusals.after(": ")
    )]
    LookingElsewhere {
        seconds: u64,
        refusals: OffersRefused,
    },
    #[error("{}", self.explanation())]
    NoAgentLeft { hostname: Option<Hostname> },
    #[error("{why}")]
    MembershipUnsettled { why: Cause },
    #[error("the member cannot be removed yet: {why}")]
    RemovalBlocked { why: Cause },
    #[error("learner, {behind} log entries behind the leader")]
    LearnerCatchingUp { behind: u64 },
    #[error("removing the member from the cluster: {why}")]
    RemovingMember { why: String },

    // Its own task.
    #[error("starting: {phase}")]
    Launching { phase: LaunchStep },
    #[error("etcd is stopping")]
    Stopping,
    #[error("etcd is not healthy: {why}")]
    NotHealthy { why: Cause },
    #[error("failed {}, and is tried again within 5 minutes: {last}", times(.failures))]
    BackOff {
        until: Timestamp,
        failures: u32,
        last: String,
    },
    #[error("data behind the cluster: reset or replace the pod (failed {}: {why})", times(.failures))]
    DataBehind { why: String, failures: u32 },
    #[error("data damaged: reset or replace the pod (failed {}: {why})", times(.failures))]
    DataDamaged { why: String, failures: u32 },
    #[error("launching again after a failure: {why}")]
    LaunchingAgain { why: String },
    #[error("the member is joining, and still answers as a learner")]
    StillLearner,
    #[error("the volume is checked again within 5 minutes: it has no data")]
    VolumeEmpty,
    #[error("the volume is checked again within 5 minutes: {why}")]
    DataMissing { why: String },
    #[error("stale data, and no quorum to copy it from: {why}")]
    DataBehindWithoutQuorum { why: String },
    #[error("data damaged, and no quorum to copy it from: {why}")]
    DataDamagedWithoutQuorum { why: String },
    #[error("the member could not start again, since its data files were deleted")]
    DataDeleted,
    #[error("not started, since cluster {cluster} may be newer")]
    LaterClusterRuns { cluster: ClusterId },
    #[error("{}", self.explanation())]
    TooLittleMemory(MemoryShortage),

    // A restore.
    #[error("checking the newest backup, for backup.restore_from")]
    CheckingNewestBackup,
    #[error("{step}. Nothing has stopped yet")]
    PreparingRestore { step: RestoreStep },
    #[error("waiting for the restore, whose data the members are staging")]
    RestoreIsStaging,
    #[error(
        "{pod} has just been started, and may bring the quorum back. The current data is not saved, so the \
         restore waits some seconds"
    )]
    QuorumMayReturn { pod: SlotName },
    #[error(
        "finding out which volumes have the newest data. The members with it start first"
    )]
    ComparingVolumes,
    #[error("saving the data from before the restore: {progress}")]
    SavingReplacedData { progress: SaveProgress },
    #[error("waiting for the backup to restore")]
    AwaitingBackup { has_check_failed: bool },

    // The whole cluster.
    #[error("all members stop, and the cluster is re-bootstrapped: {why}")]
    AbandoningBirth { why: String },
    #[error("{}", self.explanation())]
    NoBackupToRestore { why: String },
    #[error("{}", self.explanation())]
    Unprotected { missing: Vec<MissingProtection> },
    #[error("{}", self.explanation())]
    ShutOut {
        is_served: bool,
        /// The members that do not answer, each with the error of its probe.
        silent: Vec<(SlotName, String)>,
    },
    #[error("{what}")]
    Maintenance { what: Cause },
    #[error("{0}")]
    Fault(ServiceFault),
}

impl From<StopWouldCostQuorum> for WaitingReason {
    fn from(cost: StopWouldCostQuorum) -> Self {
        WaitingReason::StopWouldCostQuorum {
            healthy_without: cost.healthy_without,
            voters: cost.voters,
        }
    }
}

impl From<&Interruption> for WaitingReason {
    fn from(found: &Interruption) -> Self {
        WaitingReason::Interrupted {
            part: found.at.clone(),
            by: found.by.clone(),
        }
    }
}

/// For the preview of a change that stops the leader. A new leader does not know how much of a lease has passed
/// (<https://github.com/etcd-io/etcd/issues/20273>).
pub const RENEWS_LEASES: &str =
    "The leader changes, so every lease gets its full time again.";

/// etcd's default tokens are in each member's memory, and no snapshot has them (etcd#13134).
pub const ENDS_PASSWORD_SESSIONS: &str = "Clients that log in with a password must log in again at a new member, unless etcd issues JWTs.";

/// How rustls says that it does not know the CA of a certificate.
pub const UNKNOWN_ISSUER: &str = "UnknownIssuer";

fn counted(number: &usize, thing: &str) -> String {
    let plural = if *number == 1 { "" } else { "s" };
    format!("{number} {thing}{plural}")
}

fn times(failures: &u32) -> String {
    match failures {
        1 => "once".to_owned(),
        failures => format!("{failures} times in a row"),
    }
}

pub(crate) fn listed(items: &[impl ToString]) -> String {
    let names: Vec<String> = items.iter().map(ToString::to_string).collect();
    names.join(", ")
}
