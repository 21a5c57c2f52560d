//! What a procedure is waiting for, or why it has given up. These texts complete many waiting
//! reasons, and describe the failures that the persisted state records.

use etcd_conditions::Action;
use etcd_launch::{EtcdVersion, MemberId, SlotName};
use thiserror::Error;

use super::LinkFailure;
use crate::model::alarm::Alarm;
use crate::model::member_status::{MemberStatus, Symptom};
use crate::model::offer::Megabytes;

/// The cause of a wait or a failure. If an operator can help, its message names the command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Cause {
    // A member has to reach a certain state first.
    #[error("waiting for {0} to be healthy")]
    NotHealthy(SlotName),
    #[error("waiting until {0} has been healthy for 10 s without a break")]
    NotHealthyLongEnough(SlotName),
    #[error("waiting for {0} to become a voter")]
    NotVoter(SlotName),
    #[error("waiting for the first answer of {0}")]
    NotProbedYet(SlotName),
    /// The member does not respond. The text is the error of its probe.
    #[error("{0}")]
    Silent(String),
    #[error("{0} is paused. Resume it: `debug pod resume {0}`")]
    Paused(SlotName),
    #[error("waiting to see whether the old member returns: it {status}")]
    OldMemberMayReturn { status: MemberStatus },
    #[error("the old member may still serve: it {status}, but nobody else misses it")]
    OldMemberMayServe { status: MemberStatus },
    #[error("waiting until load balancers have {other} again")]
    NotInLoadBalancers { other: SlotName },
    #[error("only {others} of {voters} voters are healthy")]
    TooFewHealthyVoters { others: usize, voters: usize },
    #[error("{missing} has to vote first, or fewer than node.count voters would be left")]
    TooFewVotersLeft { missing: SlotName },
    #[error("waiting for {from} to connect to the peer port of {to}")]
    PeerNotConnected { from: SlotName, to: SlotName },
    #[error("waiting until {voter} has been healthy for 5 s")]
    JustHealthy { voter: SlotName },
    #[error("waiting for {pod} to catch up ({entries} log entries behind)")]
    CatchingUp { pod: SlotName, entries: u64 },
    #[error(
        "etcd has all {limit} files open that it may have, and accepts no more clients. Close connections, or \
         raise LimitNOFILE of the Mesos agent and restart the pod"
    )]
    OutOfFiles { limit: u64 },
    #[error(
        "etcd serves clients, and refuses the scheduler, because authentication is enabled"
    )]
    RejectsScheduler,
    #[error("the member {symptom}")]
    Symptom { symptom: Symptom },
    #[error("{0}")]
    LinkFails(Box<LinkFailure>),

    // Another procedure is in progress.
    #[error("waiting until {0} has been restarted or replaced")]
    Restarting(SlotName),
    #[error(
        "waiting until the restart of {0} has ended, so that its replacement begins with a member that serves"
    )]
    RestartEndsFirst(SlotName),
    #[error("waiting until {0} has joined or left the cluster")]
    JoiningOrLeaving(SlotName),
    #[error("waiting until {0} has left the cluster")]
    Leaving(SlotName),
    #[error(
        "waiting until the last replacement is finished, and its old volume may be deleted. See `volume list`"
    )]
    LastReplacement,
    #[error("waiting until {busy} has been updated or restarted")]
    UpdatedOrRestarted { busy: SlotName },
    #[error("the old member runs until the new member of {successor} votes")]
    SuccessorNotVoter { successor: SlotName },
    #[error("waiting for the new member to join on another agent")]
    SuccessorJoinsElsewhere,
    #[error("waiting until {busy} has been defragmented")]
    BeingDefragmented { busy: SlotName },

    // Membership changes and the member list.
    #[error("waiting for the member list to show the last change")]
    MembershipChangeNotListed,
    #[error("waiting for the current member list")]
    NoMemberList,
    #[error("waiting for the other members to form the cluster")]
    ClusterIsForming,
    #[error("waiting until the current membership change is finished")]
    MembershipChangeRuns,
    #[error("the ids of the initial members cannot be computed: {why}")]
    InitialIdsUnknown { why: String },
    #[error("waiting for other members to confirm that {pod} is a learner")]
    LearnerUnconfirmed { pod: SlotName },
    #[error("member {member_id} at {} was added manually, and blocks other additions. Start it, or run `etcdctl \
         member remove {member_id}`", .peer_urls.join(", "))]
    ManualMemberBlocks {
        member_id: MemberId,
        peer_urls: Vec<String>,
    },
    #[error("etcd refused the last membership change, which is tried again: {why}")]
    MembershipChangeRefused { why: String },
    #[error(
        "{third} needs an agent first, because two voters are less available than one"
    )]
    ThirdMemberNeedsAgent { third: SlotName },
    #[error("adding the member as a learner")]
    AddingLearner,
    #[error("changing the member's peer URL to {peer_url}")]
    ChangingPeerUrl { peer_url: String },
    #[error("the member is removed as soon as load balancers have dropped it")]
    LeavingLoadBalancers,

    // An update fails, or may not continue.
    #[error("the new member was refused {count} times in a row: {last}")]
    SuccessorRefused { count: u32, last: String },
    #[error("the new member has received no data for 5 minutes")]
    SuccessorGetsNoData,
    #[error("the member was not healthy within {seconds} s")]
    NotHealthyInTime { seconds: u64 },
    #[error("waiting until authentication is disabled")]
    AuthenticationStillEnabled,
    #[error("the trial refused the new options before the member was changed: {why}")]
    TrialRefused { why: String },
    #[error("waiting until {busy} has served for 5 s with the new options")]
    NewOptionsUnproved { busy: SlotName },
    #[error(
        "waiting until {pod} has deleted the data from before the last restore, which may not fit into the new \
         node.disk. That needs a listing of the backup store"
    )]
    SpareCopyMayNotFit { pod: SlotName },
    #[error(
        "the database of {pod} has {megabytes} MB, more than the new etcd.quota of {quota_megabytes} MB. \
         Defragment it, or set a larger quota"
    )]
    DatabaseExceedsNewQuota {
        pod: SlotName,
        megabytes: u64,
        quota_megabytes: u64,
    },
    #[error("etcd exited {crashes} times in a row: {exit}{}", fatal_line_suffix(.fatal_line.as_deref()))]
    EtcdKeepsExiting {
        crashes: u32,
        exit: String,
        fatal_line: Option<String>,
    },
    #[error("{count} launches failed in a row: {last}")]
    LaunchesKeepFailing { count: u32, last: String },

    // Upgrades and downgrades of etcd.
    #[error("taking a snapshot of all data")]
    TakingSnapshot,
    #[error("asking etcd to {0}")]
    AskingEtcd(String),
    #[error("waiting for {voter} to report the version of its data")]
    StorageVersionUnknown { voter: SlotName },
    #[error("waiting for {pod} to convert its data for etcd {}", .to.minor_version())]
    DataNotConverted { pod: SlotName, to: EtcdVersion },
    #[error(
        "the next step begins once all members are healthy with the etcd of this one"
    )]
    StepUnfinished,
    #[error("the data of {pod} is for etcd {}, and not yet for {}", .data.minor_version(), .to.minor_version())]
    DataIsNewer {
        pod: SlotName,
        data: EtcdVersion,
        to: EtcdVersion,
    },
    #[error("etcd did not {request}, and is asked again: {why}")]
    EtcdRequestFailed { request: String, why: String },
    #[error("the cluster has to form with etcd {} first, whose data etcd {} cannot read", .own.minor_version(), .to.minor_version())]
    FormsWithNewerEtcd { own: EtcdVersion, to: EtcdVersion },
    #[error("waiting until alarm {} of member {} is cleared", .alarm.kind.as_str(), .alarm.member_id)]
    AlarmRaised { alarm: Alarm },
    #[error("waiting until learner {member_id} votes or is removed")]
    LearnerExists { member_id: MemberId },
    #[error("the members run different versions: {}", .versions.join(" and "))]
    VersionsDiffer { versions: Vec<String> },
    #[error("the snapshot of all data failed, and is tried again: {why}")]
    SnapshotFailed { why: String },

    // Database maintenance and corruption.
    #[error("compacting old revisions")]
    Compacting,
    #[error(
        "etcd reports corrupt data. The member is rebuilt once the others' data agrees"
    )]
    CorruptUntilOthersAgree,
    #[error("etcd reports corrupt data, and the member cannot be rebuilt: {refusal}")]
    CorruptAndNotRebuilt { refusal: String },
    #[error("old revisions could not be compacted: {why}")]
    CompactionFailed { why: String },
    #[error("{pod} could not be defragmented: {why}")]
    DefragmentationFailed { pod: SlotName, why: String },
    #[error(
        "defragmenting a database of {megabytes} MB. The member serves no requests meanwhile"
    )]
    Defragmenting { megabytes: u64 },
    #[error(
        "the agent's disk has {free_megabytes} MB free, and a defragmentation needs {needed_megabytes} MB. Free \
         up disk space there"
    )]
    NoDiskForDefragmentation {
        free_megabytes: u64,
        needed_megabytes: u64,
    },
    #[error("checking the size of the database before alarms are cleared")]
    CheckingDatabaseSize,
    #[error(
        "{fullness}. The compaction freed too little: keep fewer revisions, delete keys or raise etcd.quota, then \
         try again"
    )]
    CompactionFreedTooLittle { fullness: String },
    #[error("the {request} has failed (attempt {attempt} of {attempts}), and is retried within {seconds} s: {error}. \
         If it fails again, check the scheduler's connection to the member, and read {}", Action::logs(*.pod))]
    MaintenanceRetried {
        request: String,
        pod: SlotName,
        attempt: u32,
        attempts: u32,
        seconds: u64,
        error: String,
    },
    #[error("waiting for {pod} to serve again after its defragmentation")]
    NotBackFromDefragmentation { pod: SlotName },
    #[error("waiting 5 s after the defragmentation of {pod}")]
    JustDefragmented { pod: SlotName },
    #[error("etcd reports corrupt data of member {member_id}")]
    CorruptMember { member_id: MemberId },

    // A reservation was lost or given up.
    #[error("the pod's reservation is gone")]
    ReservationGone,
    #[error("the pod keeps its old member")]
    OldMemberStays,
    #[error("found without a member")]
    FoundWithoutMember,
    #[error("a host has another address than before")]
    AddressChanged,
    #[error("a reseed has chosen another volume")]
    ReseedChoseOtherVolume,
    #[error("an operator marked the agent as gone")]
    AgentMarkedGone,
    #[error("the agent is gone: {why}")]
    AgentGone { why: String },
    #[error("the reservation was lost while the member was being added")]
    ReservationLostWhileAdding,
    #[error("the reservation was not granted")]
    ReservationNotGranted,
    #[error("the agent offers resources without the volume")]
    VolumeNotOffered,
    #[error("the agent is silent, and nothing was started there yet")]
    AgentSilent,
    #[error("the resources that were reserved for it are gone")]
    ReservedResourcesGone,
    #[error("the agent did not reserve the resources")]
    ResourcesNotReserved,
    #[error("the agent has not offered the reserved resources")]
    ResourcesNotOffered,
    #[error("the volume could not be resized to {size}{}", missing_permission_suffix(.refusal.as_deref()))]
    VolumeNotResized {
        size: Megabytes,
        refusal: Option<String>,
    },
}

impl Cause {
    /// Returns the pod that this cause is waiting for, if any.
    pub(crate) fn awaited_pod(&self) -> Option<SlotName> {
        match *self {
            Cause::NotHealthy(pod)
            | Cause::NotHealthyLongEnough(pod)
            | Cause::NotVoter(pod)
            | Cause::Restarting(pod)
            | Cause::RestartEndsFirst(pod)
            | Cause::JoiningOrLeaving(pod)
            | Cause::Leaving(pod)
            | Cause::UpdatedOrRestarted { busy: pod }
            | Cause::BeingDefragmented { busy: pod }
            | Cause::NewOptionsUnproved { busy: pod } => Some(pod),
            _ => None,
        }
    }
}

impl From<Cause> for String {
    fn from(cause: Cause) -> Self {
        cause.to_string()
    }
}

fn fatal_line_suffix(line: Option<&str>) -> String {
    line.map(|line| format!(", after \"{line}\""))
        .unwrap_or_default()
}

fn missing_permission_suffix(refusal: Option<&str>) -> String {
    refusal
        .map(|why| format!(", which needs the Mesos permission resize_volumes: {why}"))
        .unwrap_or_default()
}
