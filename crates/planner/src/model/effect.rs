//! Effects: the calls that the event loop sends for the planner. Each one is a single
//! attempt without retries, and its result comes back as an event.

use std::fmt;
use std::time::Duration;

use etcd_launch::volume_jobs::VolumeRequest;
use etcd_launch::{LaunchSpec, MemberId, PodGeneration, SlotName, Tuning};

use crate::model::alarm::Alarm;
use crate::model::observed::Verification;
use crate::model::offer::{
    AgentId, Bundle, ExecutorId, Megabytes, OfferId, OperationId, TaskId,
};
use crate::model::programs::{EtcdVersion, Programs};
use crate::model::state::{Placement, TargetId};
use crate::model::time::Timestamp;

/// The number of an issued effect. Its result has the same number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EffectId(pub u64);

/// One call to Mesos, etcd or an executor.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a decision has few effects")]
pub enum Effect {
    /// ACCEPT an offer with operations for one pod.
    Accept {
        /// The pod.
        pod: SlotName,
        /// The pod's generation.
        generation: PodGeneration,
        /// The offer. It leaves the model when the effect is issued.
        offer_id: OfferId,
        /// The agent that made the offer.
        agent_id: AgentId,
        /// The operations, in order.
        operations: Vec<OfferOperation>,
    },
    /// ACCEPT an offer to give back a place: DESTROY its volume, if it has one, and
    /// UNRESERVE its resources.
    Release {
        /// The offer that shows the place.
        offer_id: OfferId,
        /// The pod that had the place.
        pod: SlotName,
        /// The place.
        placement: Box<Placement>,
        /// Whether the volume was created.
        has_volume: bool,
        /// The resources of the place in the offer, without the volume.
        shown: Bundle,
    },
    /// DECLINE offers.
    Decline {
        /// The offers.
        offers: Vec<OfferId>,
        /// How long Mesos must not offer the same resources again.
        refuse: Duration,
    },
    /// SUPPRESS: Mesos makes no more offers.
    Suppress,
    /// REVIVE: Mesos makes offers again, and forgets filters from declined ones.
    Revive,
    /// RECONCILE these tasks.
    Reconcile {
        /// The tasks.
        tasks: Vec<(TaskId, AgentId)>,
    },
    /// RECONCILE all tasks that the master knows of this framework.
    ReconcileAll,
    /// KILL a task.
    Kill {
        /// The pod, unless the task is a stray.
        pod: Option<SlotName>,
        /// The task.
        task_id: TaskId,
        /// Its agent.
        agent_id: AgentId,
        /// Whether etcd gets only a moment. If all members stop, their leader finds no successor, and
        /// looks for one for seven seconds.
        is_short: bool,
    },
    /// Add a learner to the cluster.
    AddLearner {
        /// The pod.
        pod: SlotName,
        /// Its peer URL.
        peer_url: String,
    },
    /// Make a learner a voter.
    Promote {
        /// The pod.
        pod: SlotName,
        /// Its member id.
        member_id: MemberId,
    },
    /// Remove a member from the cluster.
    RemoveMember {
        /// The pod that had the member.
        pod: SlotName,
        /// Its member id.
        member_id: MemberId,
    },
    /// Change the peer URL of a member.
    ChangePeerUrl {
        /// The pod.
        pod: SlotName,
        /// Its member id.
        member_id: MemberId,
        /// The new URL.
        peer_url: String,
    },
    /// Have an executor get new certificates for its member.
    RenewCertificates {
        /// The pod.
        pod: SlotName,
        /// The pod's agent.
        agent_id: AgentId,
        /// The pod's executor.
        executor_id: ExecutorId,
    },
    /// Tell an executor which jobs to do on its volume.
    AskVolume {
        /// The pod.
        pod: SlotName,
        /// The pod's agent.
        agent_id: AgentId,
        /// The pod's executor.
        executor_id: ExecutorId,
        /// The jobs. Their URLs lack the scheduler's address.
        request: Box<VolumeRequest>,
    },
    /// Tell an executor to take its member out of load balancers.
    Drain {
        /// The pod.
        pod: SlotName,
        /// The pod's agent.
        agent_id: AgentId,
        /// The pod's executor.
        executor_id: ExecutorId,
    },
    /// Tell an executor to put its drained member back into load balancers.
    EndDrain {
        /// The pod.
        pod: SlotName,
        /// The pod's agent.
        agent_id: AgentId,
        /// The pod's executor.
        executor_id: ExecutorId,
    },
    /// Clear an alarm.
    Disarm {
        /// The alarm.
        alarm: Alarm,
    },
    /// Ask the executor of a running member to check whether another etcd, or other
    /// options, would start.
    RunTrial {
        /// The pod.
        pod: SlotName,
        /// The pod's agent.
        agent_id: AgentId,
        /// The pod's executor.
        executor_id: ExecutorId,
        /// The id of the check.
        id: String,
        /// The etcd to check. `None` for the one that runs.
        program: Option<Programs>,
        /// The options to check.
        tuning: Tuning,
        /// Another user to check.
        user: Option<String>,
    },
    /// Defragment a member's database, which returns free room to the disk. The member
    /// does not serve meanwhile.
    Defragment {
        /// The pod.
        pod: SlotName,
        /// Its member id.
        member_id: MemberId,
        /// The round, named by the time of its request.
        round: Timestamp,
        /// The time limit.
        limit: Duration,
    },
    /// Compact old revisions in the whole cluster.
    Compact {
        /// How far, and for whom.
        scope: CompactionScope,
    },
    /// Write a snapshot to the scheduler's disk.
    TakeSnapshot {
        /// The target of the update that the snapshot precedes.
        target: TargetId,
    },
    /// Take a backup, and let the continuous backup catch up, before all members stop.
    BackUpBeforeStop {
        /// When the stop was asked for. A later stop needs a backup of its own.
        since: Timestamp,
    },
    /// Check a backup before it is restored.
    PrepareRestore {
        /// The id of the backup.
        backup: String,
        /// Whether the store has to take writes, because members may delete their data.
        must_save: bool,
        /// Whether the restore goes on if the present data cannot be saved.
        without_saving: bool,
        /// The restore, named by the time of its request.
        since: Timestamp,
    },
    /// ACCEPT an offer to launch the task that verifies a backup.
    VerifyBackup {
        /// The offer.
        offer_id: OfferId,
        /// The agent that made the offer.
        agent_id: AgentId,
        /// The role that got the offer.
        role: String,
        /// What to verify.
        verification: Box<Verification>,
        /// The resources of the task.
        task: Bundle,
        /// The resources of its executor.
        executor: Bundle,
        /// The programs that the agent downloads.
        programs: Box<Programs>,
    },
    /// Ask etcd to downgrade by one minor version. It works as that version from then on,
    /// and its members convert their data.
    EnableDowngrade {
        /// The version. Only its minor version matters.
        to: EtcdVersion,
    },
    /// Switch etcd's own users on or off.
    SwitchAuthentication {
        /// On or off.
        on: bool,
        /// Where the password of the user `root` is, if it gets one.
        password: Option<String>,
        /// Whether `root` has an earlier password that must not work any more.
        revokes: bool,
    },
    /// Ask etcd to cancel a downgrade.
    CancelDowngrade,
    /// TEARDOWN: Mesos removes the framework.
    TearDown,
    /// Ask the leader to hand over the leadership.
    MoveLeader {
        /// The pod that leads.
        from: SlotName,
        /// The member that is to lead.
        to: MemberId,
    },
}

/// One operation of an ACCEPT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OfferOperation {
    /// RESERVE the resources of the place, with its labels.
    Reserve(Placement),
    /// CREATE the volume of the place.
    CreateVolume(Placement),
    /// RESERVE more resources for the place, with its labels.
    ReserveMore {
        /// The operation's id.
        id: OperationId,
        /// The place.
        placement: Box<Placement>,
        /// The additional resources.
        amount: Bundle,
    },
    /// UNRESERVE resources of the place that its member does not use.
    UnreserveSurplus {
        /// The operation's id.
        id: OperationId,
        /// The place.
        placement: Box<Placement>,
        /// The resources to unreserve.
        amount: Bundle,
    },
    /// Resize the volume of the place. Additional disk must be reserved already.
    ResizeVolume {
        /// The operation's id.
        id: OperationId,
        /// The place, with the present size of the volume.
        placement: Box<Placement>,
        /// The wanted size.
        to: Megabytes,
    },
    /// LAUNCH the pod's task in its place.
    Launch(Box<LaunchOrder>),
}

/// Everything that a LAUNCH needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchOrder {
    /// The task's id.
    pub task_id: TaskId,
    /// Its executor's id.
    pub executor_id: ExecutorId,
    /// The place.
    pub placement: Placement,
    /// The launch spec for the executor.
    pub spec: LaunchSpec,
    /// The programs that the agent downloads.
    pub programs: Programs,
}

/// What a compaction deletes. It keeps a few revisions more if the boundary is not safe from etcd#22376.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionScope {
    /// The first step of a round that frees space.
    Round {
        /// The round, named by the time of its request.
        since: Timestamp,
        /// How many of the newest revisions to keep.
        keep_revisions: u64,
        /// Whether the scheduler has begun the round by itself.
        is_automatic: bool,
    },
    /// The older part of the history, before the database is full.
    Before {
        /// The oldest revision to keep.
        revision: i64,
    },
}

impl Effect {
    /// The order, if this launches a reader task and no member.
    pub(crate) fn reader_launch(&self) -> Option<&LaunchOrder> {
        let Effect::Accept { operations, .. } = self else {
            return None;
        };
        match operations.as_slice() {
            [OfferOperation::Launch(order)] if order.spec.generation.is_reader() => {
                Some(order)
            }
            _ => None,
        }
    }

    /// Whether the planner must wait for the result before it issues the same effect
    /// again. The other effects have no result. If one is lost, a later turn issues it
    /// again.
    pub fn awaits_result(&self) -> bool {
        match self {
            Effect::Accept { .. }
            | Effect::Release { .. }
            | Effect::Decline { .. }
            | Effect::Kill { .. }
            | Effect::AddLearner { .. }
            | Effect::Promote { .. }
            | Effect::RemoveMember { .. }
            | Effect::ChangePeerUrl { .. }
            | Effect::Disarm { .. }
            | Effect::Defragment { .. }
            | Effect::Compact { .. }
            | Effect::TakeSnapshot { .. }
            | Effect::BackUpBeforeStop { .. }
            | Effect::PrepareRestore { .. }
            | Effect::VerifyBackup { .. }
            | Effect::EnableDowngrade { .. }
            | Effect::CancelDowngrade
            | Effect::SwitchAuthentication { .. }
            | Effect::TearDown
            | Effect::MoveLeader { .. } => true,
            Effect::Suppress
            | Effect::Revive
            | Effect::Reconcile { .. }
            | Effect::RunTrial { .. }
            | Effect::Drain { .. }
            | Effect::EndDrain { .. }
            | Effect::RenewCertificates { .. }
            | Effect::AskVolume { .. }
            | Effect::ReconcileAll => false,
        }
    }

    /// Whether the effect changes etcd's member list.
    pub fn changes_members(&self) -> bool {
        matches!(
            self,
            Effect::AddLearner { .. }
                | Effect::Promote { .. }
                | Effect::RemoveMember { .. }
                | Effect::ChangePeerUrl { .. }
        )
    }

    /// Whether the effect changes members' answers. Answers from before it are then no
    /// reason to issue more such effects.
    pub fn changes_what_members_say(&self) -> bool {
        self.changes_members()
            || matches!(
                self,
                Effect::Disarm { .. }
                    | Effect::EnableDowngrade { .. }
                    | Effect::CancelDowngrade
            )
    }

    /// A short fixed name, for failpoints, metrics and logs.
    pub fn name(&self) -> &'static str {
        self.kind().as_str()
    }

    /// The kind of the effect.
    pub fn kind(&self) -> EffectKind {
        match self {
            Effect::Accept { operations, .. } => {
                let launches = operations
                    .iter()
                    .any(|operation| matches!(operation, OfferOperation::Launch(_)));
                let reserves = operations
                    .iter()
                    .any(|operation| matches!(operation, OfferOperation::Reserve(_)));
                match operations.as_slice() {
                    [OfferOperation::ReserveMore { .. }] => EffectKind::Grow,
                    [OfferOperation::UnreserveSurplus { .. }] => EffectKind::Shrink,
                    [OfferOperation::ResizeVolume { .. }] => EffectKind::ResizeVolume,
                    _ if reserves && launches => EffectKind::ReserveAndLaunch,
                    _ if reserves => EffectKind::Reserve,
                    _ => EffectKind::Launch,
                }
            }
            Effect::Release { .. } => EffectKind::Release,
            Effect::Decline { .. } => EffectKind::Decline,
            Effect::Suppress => EffectKind::Suppress,
            Effect::Revive => EffectKind::Revive,
            Effect::Reconcile { .. } => EffectKind::Reconcile,
            Effect::ReconcileAll => EffectKind::ReconcileAll,
            Effect::Kill { .. } => EffectKind::Kill,
            Effect::AddLearner { .. } => EffectKind::AddLearner,
            Effect::Promote { .. } => EffectKind::Promote,
            Effect::RemoveMember { .. } => EffectKind::RemoveMember,
            Effect::ChangePeerUrl { .. } => EffectKind::ChangePeerUrl,
            Effect::RenewCertificates { .. } => EffectKind::RenewCertificates,
            Effect::AskVolume { .. } => EffectKind::AskVolume,
            Effect::Disarm { .. } => EffectKind::Disarm,
            Effect::RunTrial { .. } => EffectKind::RunTrial,
            Effect::Drain { .. } => EffectKind::Drain,
            Effect::EndDrain { .. } => EffectKind::EndDrain,
            Effect::Defragment { .. } => EffectKind::Defragment,
            Effect::Compact { .. } => EffectKind::Compact,
            Effect::TakeSnapshot { .. } => EffectKind::TakeSnapshot,
            Effect::BackUpBeforeStop { .. } => EffectKind::BackUpBeforeStop,
            Effect::PrepareRestore { .. } => EffectKind::PrepareRestore,
            Effect::VerifyBackup { .. } => EffectKind::VerifyBackup,
            Effect::EnableDowngrade { .. } => EffectKind::EnableDowngrade,
            Effect::CancelDowngrade => EffectKind::CancelDowngrade,
            Effect::SwitchAuthentication { .. } => EffectKind::SwitchAuthentication,
            Effect::TearDown => EffectKind::TearDown,
            Effect::MoveLeader { .. } => EffectKind::MoveLeader,
        }
    }
}

named! {
    /// The kind of an effect.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub EffectKind {
        /// ACCEPT that reserves and launches.
        ReserveAndLaunch = "reserve-and-launch",
        /// ACCEPT that reserves.
        Reserve = "reserve",
        /// ACCEPT that launches.
        Launch = "launch",
        /// ACCEPT that reserves more resources for a member.
        Grow = "grow",
        /// ACCEPT that unreserves resources that a member does not use.
        Shrink = "shrink",
        /// ACCEPT that resizes a member's volume.
        ResizeVolume = "resize-volume",
        /// ACCEPT that gives back a place.
        Release = "release",
        /// DECLINE.
        Decline = "decline",
        /// SUPPRESS.
        Suppress = "suppress",
        /// REVIVE.
        Revive = "revive",
        /// RECONCILE of named tasks.
        Reconcile = "reconcile",
        /// RECONCILE of all tasks.
        ReconcileAll = "reconcile-all",
        /// KILL.
        Kill = "kill",
        /// A learner is added.
        AddLearner = "add-learner",
        /// A learner becomes a voter.
        Promote = "promote",
        /// A member is removed.
        RemoveMember = "remove-member",
        /// The peer URL of a member is changed.
        ChangePeerUrl = "change-peer-url",
        /// An executor is told to get new certificates.
        RenewCertificates = "renew-certificates",
        /// An executor is told the jobs on its volume.
        AskVolume = "ask-volume",
        /// An alarm is cleared.
        Disarm = "disarm",
        /// An executor checks new options.
        RunTrial = "try-recipe",
        /// A member leaves load balancers before its stop.
        Drain = "drain",
        /// A drained member returns to load balancers.
        EndDrain = "end-drain",
        /// A database is defragmented.
        Defragment = "defragment",
        /// Old revisions are compacted.
        Compact = "compact",
        /// A backup is taken before an update.
        TakeSnapshot = "take-snapshot",
        /// A backup is taken before all members stop.
        BackUpBeforeStop = "back-up-before-stop",
        /// A backup is checked before it is restored.
        PrepareRestore = "prepare-restore",
        /// ACCEPT that launches the verification of a backup.
        VerifyBackup = "verify-backup",
        /// etcd is asked to downgrade by one minor version.
        EnableDowngrade = "enable-downgrade",
        /// etcd is asked to cancel a downgrade.
        CancelDowngrade = "cancel-downgrade",
        /// etcd's own users are switched on or off.
        SwitchAuthentication = "switch-authentication",
        /// TEARDOWN.
        TearDown = "tear-down",
        /// The leadership is moved to another member.
        MoveLeader = "move-leader",
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Effect::Accept {
                pod,
                agent_id,
                operations,
                ..
            } => {
                write!(f, "accept {agent_id} for {pod}:")?;
                for (place, operation) in operations.iter().enumerate() {
                    write!(f, "{} {operation}", if place == 0 { "" } else { "," })?;
                }
                Ok(())
            }
            Effect::Release { pod, placement, .. } => {
                write!(
                    f,
                    "release {pod}'s former reservation on {}",
                    placement.hostname
                )
            }
            Effect::Decline { offers, refuse } => {
                write!(f, "decline {} for {} s", offers.len(), refuse.as_secs_f64())
            }
            Effect::TearDown => f.write_str("remove the framework"),
            Effect::Suppress => f.write_str("suppress offers"),
            Effect::Revive => f.write_str("revive offers"),
            Effect::Reconcile { tasks } => write!(f, "reconcile {} tasks", tasks.len()),
            Effect::ReconcileAll => f.write_str("reconcile all tasks"),
            Effect::Kill { pod: Some(pod), .. } => write!(f, "kill {pod}"),
            Effect::Kill {
                pod: None, task_id, ..
            } => write!(f, "kill stray {task_id}"),
            Effect::AddLearner { pod, peer_url } => {
                write!(f, "add {pod} as learner at {peer_url}")
            }
            Effect::Promote { pod, member_id } => {
                write!(f, "promote {pod} ({member_id})")
            }
            Effect::RemoveMember { pod, member_id } => {
                write!(f, "remove {pod} ({member_id})")
            }
            Effect::ChangePeerUrl { pod, peer_url, .. } => {
                write!(f, "change the peer URL of {pod} to {peer_url}")
            }
            Effect::RenewCertificates { pod, .. } => {
                write!(f, "renew the certificates of {pod}")
            }
            Effect::Drain { pod, .. } => write!(f, "drain {pod}"),
            Effect::EndDrain { pod, .. } => write!(f, "end the drain of {pod}"),
            Effect::AskVolume { pod, .. } => write!(f, "send the volume jobs of {pod}"),
            Effect::Disarm { alarm } => {
                let (kind, member_id) = (alarm.kind.as_str(), alarm.member_id);
                write!(f, "disarm {kind} of member {member_id}")
            }
            Effect::Defragment { pod, member_id, .. } => {
                write!(f, "defragment {pod} ({member_id})")
            }
            Effect::Compact { scope } => match scope {
                CompactionScope::Round { keep_revisions, .. } => {
                    write!(f, "compact, keeping {keep_revisions} revisions")
                }
                CompactionScope::Before { revision } => {
                    write!(f, "compact the history before revision {revision}")
                }
            },
            Effect::RunTrial { pod, .. } => write!(f, "try options beside {pod}"),
            Effect::TakeSnapshot { .. } => f.write_str("take a snapshot"),
            Effect::BackUpBeforeStop { .. } => {
                f.write_str("take a backup before the stop")
            }
            Effect::PrepareRestore { backup, .. } => {
                write!(f, "prepare the restore of backup {backup}")
            }
            Effect::VerifyBackup {
                agent_id,
                verification,
                ..
            } => {
                write!(
                    f,
                    "accept {agent_id} to verify backup {}",
                    verification.backup
                )
            }
            Effect::EnableDowngrade { to } => {
                write!(f, "enable the downgrade to {}", to.minor_version())
            }
            Effect::CancelDowngrade => f.write_str("cancel the downgrade"),
            Effect::SwitchAuthentication { on, .. } => {
                write!(
                    f,
                    "switch authentication {}",
                    if *on { "on" } else { "off" }
                )
            }
            Effect::MoveLeader { from, to } => {
                write!(f, "move leader from {from} to {to}")
            }
        }
    }
}

impl fmt::Display for OfferOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfferOperation::Reserve(_) => f.write_str("reserve"),
            OfferOperation::CreateVolume(_) => f.write_str("create volume"),
            OfferOperation::ReserveMore { amount, .. } => {
                write!(f, "reserve {amount} more")
            }
            OfferOperation::UnreserveSurplus { amount, .. } => {
                write!(f, "release {amount}")
            }
            OfferOperation::ResizeVolume { placement, to, .. } => {
                write!(
                    f,
                    "resize the volume from {} to {to}",
                    placement.needs.volume
                )
            }
            OfferOperation::Launch(order) if order.spec.generation.is_reader() => {
                f.write_str("launch a reader")
            }
            OfferOperation::Launch(order) => match order.spec.start {
                etcd_launch::ClusterStart::New => f.write_str("launch as new"),
                etcd_launch::ClusterStart::Existing => f.write_str("launch as existing"),
            },
        }
    }
}

/// An issued effect without a result.
#[derive(Clone, Debug)]
pub struct InFlight {
    /// The effect.
    pub effect: Effect,
    /// When it was issued.
    pub since: Timestamp,
}

/// The result of an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Mesos or etcd accepted the call. For Mesos that means that the master has it, not
    /// that it is carried out.
    Done,
    /// The call was refused, or may not have arrived.
    Failed {
        /// The error message.
        why: String,
    },
}
