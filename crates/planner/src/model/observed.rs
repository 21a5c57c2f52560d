//! What was last seen of the world, and when.
//!
//! After a restart of the scheduler all of it is unknown, and nothing is
//! assumed: a pod whose task has not been heard of is left alone.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{
    ClusterId, EtcdSigns, LogPosition, MemberId, Report, SlotName, TrialVerdict,
};

use crate::model::adoption::AdoptionRefusal;
use crate::model::evidence::{AuthenticationObservations, HostHistory, ObservedRevision};
use crate::model::offer::{
    AgentFacts, AgentId, Bundle, Megabytes, Offer, OfferId, ReservationId,
    ReservedBundle, TaskId,
};
use crate::model::programs::{EtcdVersion, Programs};
use crate::model::refusal::OfferRefusal;
use crate::model::revisions::RevisionLog;
use crate::model::seen::SlotObservations;
use crate::model::state::Placement;
use crate::model::time::Timestamp;

/// What was last seen.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Why the target that this scheduler was started with is not the one that
    /// it goes on under, one sentence for each reason; empty when it is.
    pub target_errors: Vec<String>,
    /// What was set by requests since the last start, and is otherwise in the file of this one.
    pub set_since: Vec<String>,
    /// The connection to the master.
    pub mesos: MesosLink,
    /// When the last event of the subscription came.
    pub(crate) master_heard_at: Option<Timestamp>,
    /// Why a running service was not taken over yet.
    pub not_adopted: Option<AdoptionRefusal>,
    /// Offers that we hold.
    pub offers: BTreeMap<OfferId, Offer>,
    /// Offers of which we do not know whether the master took them back: the
    /// call that accepted or declined them failed. Without another DECLINE
    /// their resources could stay with us for ever.
    pub offers_in_doubt: BTreeSet<OfferId>,
    /// All agents that the master has, by id, as it last told; none if it was
    /// not asked yet or does not tell.
    pub agents: Option<BTreeMap<AgentId, AgentFacts>>,
    /// When the master was last asked for its agents, and those that it only remembers.
    pub(crate) recovered_agents: Option<(Timestamp, BTreeSet<AgentId>)>,
    /// What was seen of each slot. [`Model::seen`](super::Model::seen) finds it by name.
    pub slots: BTreeMap<ReservationId, SlotObservations>,
    /// Pods that have not served since a fault. By name, since a successor has another reservation.
    pub(crate) failed_pods: BTreeSet<SlotName>,
    /// When the first pod last reported that it has lost its link to the member.
    pub(crate) links_lost: BTreeMap<(SlotName, MemberId), Timestamp>,
    /// Tasks whose agent or executor is no more, and which have not been heard of since.
    pub doubted_tasks: BTreeSet<TaskId>,
    /// Tasks of ours that no state knows.
    pub stray_tasks: BTreeMap<TaskId, AgentId>,
    /// Since when no member has answered a read that needs a quorum.
    pub without_quorum_since: Option<Timestamp>,
    /// Why agents were refused for a pod when they last made an offer.
    pub refusals: BTreeMap<SlotName, BTreeMap<AgentId, OfferRefusal>>,
    /// When a change of members was last asked for: what members said before
    /// does not tell what came of it.
    pub membership_asked: Option<Timestamp>,
    /// When a member was last seen to be added or removed.
    pub(crate) members_changed_at: Timestamp,
    /// When a leader was last told to hand over.
    pub(crate) leader_moved_at: Option<Timestamp>,
    /// Reservations with our labels that no state knows: shown, not touched.
    pub unknown_reservations: BTreeSet<String>,
    /// Whether offers show the pods' volumes.
    pub volumes_seen: BTreeMap<ReservationId, VolumeSeen>,
    /// What the newest offers of the agents of places had, by reservation.
    pub room: BTreeMap<ReservationId, RoomSeen>,
    /// When another target was last given.
    pub target_since: Timestamp,
    /// The newest comparison of what members have.
    pub hashes: Option<HashRound>,
    pub(crate) revision: Option<ObservedRevision>,
    pub(crate) revisions: RevisionLog,
    pub(crate) host: HostHistory,
    /// When the backup for `backup.restore_from=latest` has last failed its check, and why.
    pub rebuild_failure: Option<(Timestamp, String)>,
    /// etcd's users.
    pub authentication: AuthenticationObservations,
    /// Programs of launch configurations that agents cannot fetch, and why not.
    pub not_at_hand: Vec<(Programs, String)>,
    /// When each task was last told to stop.
    pub kills: BTreeMap<TaskId, Timestamp>,
    /// Why members that start would get no certificates.
    pub cannot_sign: Option<String>,
    /// A backup that is to be verified. Not recorded: a new scheduler begins again.
    pub verification: Option<Verification>,
}

/// A backup that is to be verified in a task of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// The task, and its executor.
    pub task_id: TaskId,
    /// The id of the backup.
    pub backup: String,
    /// The path of the archive at the scheduler.
    pub from: String,
    /// The revision that is looked at.
    pub revision: i64,
    /// The size of the database.
    pub database: Megabytes,
    /// The agent whose offer was accepted for it.
    pub launched_on: Option<AgentId>,
}

impl Observed {
    /// Why agents cannot fetch these programs, if they cannot.
    pub fn why_not_at_hand(&self, programs: &Programs) -> Option<&str> {
        let mut missing = self.not_at_hand.iter();
        let (_, why) = missing.find(|(missing, _)| missing == programs)?;
        Some(why)
    }

    /// Has the master asked about tasks at once.
    pub(crate) fn reconcile_again(&mut self) {
        if let MesosLink::Connected(session) = &mut self.mesos {
            session.reconciled = None;
        }
    }
}

/// The connection to the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MesosLink {
    /// Not subscribed.
    Disconnected {
        /// Why, as far as known.
        why: String,
    },
    /// Subscribed.
    Connected(Session),
}

impl Default for MesosLink {
    fn default() -> Self {
        MesosLink::Disconnected {
            why: "not subscribed yet".into(),
        }
    }
}

/// One subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Counts subscriptions; calls of an older one are not sent.
    pub epoch: u64,
    /// When it began.
    pub since: Timestamp,
    /// The region of the masters, if they say so.
    pub master_region: Option<String>,
    /// When tasks were last asked about, and how often in this session.
    pub reconciled: Option<(Timestamp, u32)>,
    /// When all tasks, known or not, were last asked about.
    pub reconciled_implicitly: Option<Timestamp>,
    /// Whether we told the master to send offers.
    pub offers: OfferStream,
}

/// Whether offers flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferStream {
    /// They flow, as after every subscription.
    Flowing {
        /// When they began to flow.
        begun: Timestamp,
        /// When we last asked for them anew (or subscribed).
        since: Timestamp,
    },
    /// We told the master to send none.
    Suppressed,
}

/// The newest status of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskSeen {
    /// Which task.
    pub task_id: TaskId,
    /// In which subscription the status came. One of an earlier subscription
    /// is shown, but not acted on.
    pub epoch: u64,
    /// Its state.
    pub state: TaskState,
    /// When the status reached us.
    pub at: Timestamp,
    /// Mesos' state, reason and message in one sentence.
    pub words: String,
    /// The executor's newest report, if the status carried one.
    pub report: Option<Report>,
}

/// Mesos' task states, sorted by what they mean to us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskState {
    /// Accepted by the master, not by the agent yet.
    Staging,
    /// The executor prepares etcd.
    Starting,
    /// etcd has answered.
    Running,
    /// It is being stopped.
    Killing,
    /// The agent cannot be reached; the task may well run.
    Unreachable,
    /// The agent is back but does not know (yet) what became of it.
    Unknown,
}

impl TaskState {
    /// Whether the task may run where Mesos cannot stop it.
    pub(crate) fn is_out_of_reach(self) -> bool {
        matches!(self, TaskState::Unreachable | TaskState::Unknown)
    }
}

/// How a status says that a task is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    /// FINISHED, FAILED, ERROR: it ended by itself.
    Failed,
    /// FAILED, because the container has reached its limit of memory.
    OutOfMemory,
    /// KILLED: as asked, or by the agent.
    Killed,
    /// GONE, LOST, DROPPED: Mesos knows that it runs no more, and nothing
    /// about the volume, which decides.
    Gone,
    /// GONE_BY_OPERATOR: the agent and everything on it is given up.
    GoneByOperator,
}

/// What a member's etcd last answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// When.
    pub at: Timestamp,
    /// The answer, or why there was none.
    pub answer: Result<MemberAnswer, NoAnswer>,
}

/// Why a member's etcd told the scheduler nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoAnswer {
    /// For operators.
    pub why: String,
    /// Whether it asked for a user that the scheduler is not. A quorum has confirmed before that it
    /// serves.
    pub wants_user: bool,
}

impl From<String> for NoAnswer {
    fn from(why: String) -> Self {
        NoAnswer {
            why,
            wants_user: false,
        }
    }
}

impl From<&str> for NoAnswer {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// The answers of one member's etcd to one round of questions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAnswer {
    /// What it says it is.
    pub cluster_id: ClusterId,
    /// What it says it is.
    pub member_id: MemberId,
    /// For example `3.5.30`.
    pub version: String,
    /// The oldest minor version that could read its data, where it tells (from 3.6 on).
    pub storage_version: Option<EtcdVersion>,
    /// To which minor version the cluster is going back, as far as this member knows;
    /// told from 3.6 on.
    pub downgrade_to: Option<EtcdVersion>,
    /// The leader, if it knows one.
    pub leader: Option<MemberId>,
    /// Raft term.
    pub raft_term: u64,
    /// Raft index.
    pub raft_index: u64,
    /// Applied index, where the version tells it.
    pub raft_applied_index: u64,
    /// Size of its database file, bytes.
    pub db_size_bytes: u64,
    /// Bytes of the file that hold data; the rest a defragmentation frees.
    pub db_size_in_use_bytes: u64,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// Alarms and the like.
    pub errors: Vec<String>,
    /// Whether a linearizable read succeeded: proof of quorum.
    pub linearizable: bool,
    /// The member list, as it knows it (linearizable where the version can).
    pub members: Vec<MemberSeen>,
}

/// One entry of etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSeen {
    /// Its id.
    pub member_id: MemberId,
    /// Empty until the member has started.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it is a learner.
    pub is_learner: bool,
}

/// What members have at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashRound {
    /// When they were asked.
    pub at: Timestamp,
    /// At which revision of the key space.
    pub revision: i64,
    /// What they said. Who did not answer is not in it.
    pub hashes: BTreeMap<SlotName, HashSeen>,
}

/// The certificates of a member's ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificatesSeen {
    /// The port for clients.
    pub clients: Option<CertificateSeen>,
    /// The port for peers.
    pub peers: Option<CertificateSeen>,
}

/// A certificate that a port was seen to use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSeen {
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// The number of its authority, if that is one of the scheduler's.
    pub authority: Option<u32>,
    /// When it expires.
    pub expires: Timestamp,
}

/// What an executor told of the disk under its member, and of its etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// When.
    pub at: Timestamp,
    /// What may still be written on the file system of its volume, bytes.
    pub free_bytes: u64,
    /// How large a snapshot can be that is restored there, bytes.
    pub snapshot_bytes: u64,
    /// The end of its log, if nothing is written to it.
    pub log_end: Option<LogPosition>,
    /// Whether etcd has not even begun a log.
    pub has_no_log: bool,
    /// Since when the log ends there.
    pub log_since: Timestamp,
    /// How large etcd's files are.
    pub data_bytes: u64,
    /// What the executor sees of etcd itself.
    pub etcd: Option<EtcdSigns>,
}

/// What a member has at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashSeen {
    /// Which member.
    pub member_id: MemberId,
    /// The hash; to be compared only between equal compactions.
    pub hash: u32,
    /// Everything below this revision is gone.
    pub compact_revision: i64,
}

/// How far a learner has come, as far as this scheduler knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnerProgress {
    /// Which member.
    pub member_id: MemberId,
    /// Its applied index.
    pub applied: u64,
    /// The size of its files. etcd applies nothing while it receives the database.
    pub received: u64,
    /// Since when both are that.
    pub since: Timestamp,
}

/// What offers of a placement's agent say about its volume while no task of
/// ours uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSeen {
    /// Whether the volume was in the newest offer.
    pub present: bool,
    /// Since when offers have said the same.
    pub since: Timestamp,
    /// How many offers have said the same.
    pub offers: u32,
    /// When the newest of them came. If none has: when the last task of ours ended.
    pub newest: Timestamp,
}

/// What an offer of a placement's agent had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomSeen {
    /// When it came.
    pub at: Timestamp,
    /// What could be reserved for the placement: under what it lies on.
    pub free: Bundle,
    /// What is reserved for it and was not in use, beside its volume.
    pub reserved: Bundle,
    /// Whether its volume was not in use.
    pub has_volume: bool,
}

impl RoomSeen {
    /// What an offer says of a placement; none if it could say nothing.
    pub(crate) fn of(offer: &Offer, placement: &Placement) -> Option<Self> {
        if !placement.would_be_in(offer) {
            return None;
        }
        let reserved = offer.reserved.get(&placement.reservation_id);
        let has_volume = |reserved: &ReservedBundle| {
            reserved.volumes.contains_key(&placement.volume_id)
        };
        Some(RoomSeen {
            at: offer.received,
            free: if offer.base == placement.base {
                let of = placement.disk.as_ref().map(|disk| &disk.source);
                let mut disks = offer.disks.iter();
                let disk = disks.find(|disk| Some(&disk.source) == of);
                Bundle {
                    volume_disk: disk.map_or(Megabytes(0), |disk| disk.size),
                    ..offer.free.clone()
                }
            } else {
                Bundle::default()
            },
            reserved: reserved
                .map_or_else(Bundle::default, |reserved| reserved.resources.clone()),
            has_volume: reserved.is_some_and(has_volume),
        })
    }
}

/// What is known of a trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// Of which target, in which life of the pod.
    pub id: String,
    /// When it was first asked for.
    pub first_asked: Timestamp,
    /// When it was last asked for.
    pub last_asked: Timestamp,
    /// The newest answer.
    pub verdict: Option<TrialVerdict>,
}
