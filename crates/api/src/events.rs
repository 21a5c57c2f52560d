//! `/v1/events`: what happened, to which pod, why, and who asked for it.
//!
//! Events are for people and for programs that want to be told. Only the newest
//! are kept: what must be known for good is in `/v1/status` and `/v1/plans`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    /// Oldest first.
    pub events: Vec<Event>,
    /// The sequence of the oldest event that is still kept, of any pod.
    pub oldest: Option<u64>,
    /// The sequence of the newest event, of any pod.
    pub newest: Option<u64>,
    /// Whether events after `?since=` were dropped, or lost with a scheduler that
    /// was killed.
    pub missed: bool,
}

/// The data of the server-sent event `missed`: the reader was too slow, or away
/// for too long, and events between the two are gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Missed {
    /// The sequence up to which the reader had been told.
    pub after: u64,
    /// The sequence of the next event that it will be told.
    pub next: Option<u64>,
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// One more than that of the event before. A restart of the scheduler makes
    /// it leap forwards, unless it has lost its state and the clock was set back.
    pub sequence: u64,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The pod, if it is about one.
    pub pod: Option<String>,
    /// What happened.
    pub what: What,
    /// The same in one sentence for people.
    pub text: String,
    /// Why, as far as it is known, in the words of whoever knows it: Mesos, the
    /// executor, etcd, the scheduler.
    pub why: Option<String>,
    /// Who asked for it: the name of a token, `anonymous` where the API asks
    /// for none, or null if nobody did.
    pub asked_by: Option<String>,
    /// The sequence of the request, or of the start of the scheduler, that has led to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<u64>,
}

/// What can happen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum What {
    /// The scheduler started.
    SchedulerStarted {
        /// The scheduler's version.
        version: String,
    },
    /// The scheduler had no state, and has taken over the running service.
    ServiceAdopted {
        /// The pods that it found.
        pods: Vec<String>,
    },
    /// A Mesos master has taken the scheduler (back).
    SubscriptionGained {
        /// Who the service is to Mesos.
        framework_id: Option<String>,
    },
    /// The subscription ended.
    SubscriptionLost,
    /// Somebody asked for something through the API.
    OperatorRequest {
        /// What was asked for.
        request: String,
        /// Whether it was taken on; if not, nothing was changed.
        taken: bool,
    },
    /// The pod was placed on an agent; its resources are being reserved.
    PlacementChosen {
        /// The agent.
        agent_id: String,
        /// Its host name.
        host: String,
    },
    /// The reservation failed.
    ReservationFailed {
        /// The agent.
        agent_id: String,
        /// Its host name.
        host: String,
    },
    /// The pod's reservation was lost or released.
    PlacementLost {
        /// The agent.
        agent_id: String,
        /// Its host name.
        host: String,
    },
    /// A task was launched for the pod.
    Launched {
        /// The task.
        task_id: String,
        /// The host name of its agent.
        host: String,
    },
    /// The pod's task is to stop.
    StopAsked {
        /// The task.
        task_id: String,
    },
    /// Mesos told a new state of a task, or the executor another phase.
    TaskStatus {
        /// The task.
        task_id: String,
        /// Mesos' state, such as `TASK_RUNNING`.
        state: String,
        /// What the executor reported with it.
        reported: Option<String>,
    },
    /// The cluster has a new member. An initial member votes at once, others join
    /// as learners.
    MemberAdded {
        /// Its member id.
        member_id: String,
    },
    /// A learner was given a vote.
    MemberPromoted {
        /// Its member id.
        member_id: String,
    },
    /// The pod gets a new member. The current one continues under a name of
    /// its own, and leaves once its successor has joined.
    MemberLeaves {
        /// That name.
        goes_on_as: String,
    },
    /// The member's data is permanently gone; it will be removed.
    MemberLost {
        /// Its member id.
        member_id: String,
    },
    /// The cluster has one member less.
    MemberRemoved {
        /// Its member id.
        member_id: String,
    },
    /// Members name another leader. That they name none is no event of its own:
    /// the pods wait then, and say so.
    LeaderMoved {
        /// The pod (or member id, if it is none of ours) that led before, as far
        /// as this scheduler saw one.
        from: Option<String>,
        /// The one that leads now.
        to: String,
    },
    /// The pod (or, without one, the service) waits for something else. What
    /// comes and goes while nothing else happens is told once.
    WaitingChanged {
        /// See the codes of `/v1/status`; null if it waits no more.
        code: Option<String>,
    },
    /// The pod's database was defragmented.
    Defragmented {
        /// Size of its file before.
        bytes_before: u64,
        /// The same after.
        bytes_after: u64,
    },
    /// The scheduler has compacted the older part of the history, for `etcd.reclaim_history`.
    HistoryCompacted {
        /// This revision and all later ones are kept.
        revision: i64,
    },
    /// Such a compaction has failed, and is retried. Further failures in a row are no events.
    CompactionFailed,
    /// The scheduler has started `defragment --free-space` against NOSPACE, for `etcd.reclaim_history`.
    FreeSpaceStarted,
    /// Authentication was enabled or disabled.
    UsersSwitched {
        /// On or off.
        on: bool,
    },
    /// A backup is in the store.
    BackupComplete {
        /// Its id.
        id: String,
    },
    /// A backup failed.
    BackupFailed {
        /// The id that it would have had.
        id: String,
    },
    /// A backup was restored into a temporary etcd, and has all data.
    BackupVerified {
        /// Its id.
        id: String,
    },
    /// A backup cannot be restored.
    BackupNotVerified {
        /// Its id.
        id: String,
    },
    /// A backup was checked, and members are restored from it.
    RestoreBegins {
        /// The id of the backup.
        id: String,
    },
    /// A restored cluster gets the users of its backup.
    UsersRestored {
        /// The names of the first 50.
        users: Vec<String>,
        /// How many there are.
        count: usize,
    },
    /// The restore of a prefix is complete, has failed or was stopped.
    PartialRestoreEnded {
        /// The id of the backup.
        id: String,
    },
    /// The executor restarts etcd to stay within the memory limit.
    EtcdRestarted,
    /// A backup was deleted from the store.
    BackupDeleted {
        /// The id of the backup.
        id: String,
    },
    /// Backups in an earlier scheduler's sandbox could not be fetched, and are given up.
    BackupsLost {
        /// Their IDs. At most the newest 50 of one sandbox.
        ids: Vec<String>,
    },
    /// The continuous backup has missed changes, and continues with the current ones.
    BackupGap,
    /// The continuous backup takes a full backup.
    BackupDue {
        /// `uncovered`, `auth_changed` or `old`.
        code: String,
    },
    /// Options were changed, by a request or by a start of the scheduler.
    OptionsChanged {
        /// Their names.
        options: Vec<String>,
    },
    /// Something is newly wrong with the backups, and `/v1/status` warns of it.
    BackupTrouble {
        /// `unreadable`, `late`, `ahead`, `not_deleted`, `worse`, `store_changed`,
        /// `earlier_unreadable`, `missing`, `not_fetched`, `continuous_behind` or `continuous_not_verified`.
        code: String,
    },
    /// A certificate of the pod was not renewed in time.
    CertificateExpires {
        /// The port that uses it: `clients` or `peers`.
        port: String,
        /// Whole days until it expires.
        days: u64,
    },
    /// The ids of a new cluster's initial members are fixed.
    ClusterForming {
        /// The cluster's id.
        cluster_id: String,
    },
    /// The cluster had quorum for the first time.
    ClusterFormed {
        /// The cluster's id.
        cluster_id: String,
    },
    /// A new cluster replaces this one, after a failed bootstrap or for a restore.
    BirthAbandoned {
        /// The id of the cluster that ends.
        cluster_id: String,
    },
    /// A fault of the pod or the service has begun.
    FaultBegan {
        /// The code of its condition.
        code: String,
        /// The severity of its condition.
        severity: etcd_conditions::Severity,
    },
    /// The fault has ended, and the pod or the service works again.
    FaultEnded {
        /// The code of its condition.
        code: String,
    },
    /// A credential file of the active scheduler has other secrets.
    SecretChanged {
        /// The option that names the file.
        option: String,
    },
    /// Something that a newer scheduler knows of and this reader does not.
    #[serde(other, skip_serializing)]
    #[schemars(skip)]
    Unknown,
}
