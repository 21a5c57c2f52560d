//! `/v1/status`: the whole service on one page, in clean JSON.
//!
//! Words are lower case, times are milliseconds since the Unix epoch and end in
//! `_ms`, sizes end in `_bytes`, ids are hexadecimal text as `etcdctl` prints
//! them. What is not known is `null`, never a zero.

use etcd_conditions::{Code, Condition, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    /// The service's name.
    pub service: String,
    /// The scheduler's version.
    pub version: String,
    /// When the scheduler last looked at everything.
    pub at_ms: u64,
    /// Who the service is to Mesos; none before the first subscription.
    pub framework_id: Option<String>,
    /// The connection to Mesos.
    pub mesos: MesosStatus,
    /// The lifecycle of the cluster.
    pub cluster: ClusterStatus,
    /// The leader, where a member knows one.
    pub leader: Option<Leader>,
    /// Every wanted or recorded pod, by number.
    pub pods: Vec<PodStatus>,
    /// Members of the etcd cluster that belong to no pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmanaged_members: Vec<UnmanagedMember>,
    /// How many more voters may fail, given the links between them.
    pub tolerated_failures: usize,
    /// The plans in short.
    pub plans: Vec<PlanSummary>,
    /// The newest snapshot that was taken before members got another etcd.
    #[serde(default)]
    pub update_snapshot: Option<SnapshotFile>,
    /// When the newest backup was started. Later writes are lost if all members fail.
    #[serde(default)]
    pub newest_backup_at_ms: Option<u64>,
    /// With a continuous backup, only writes after this time are lost if all members fail.
    #[serde(default)]
    pub recovery_point_ms: Option<u64>,
    /// The schedulers that wait to take over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<StandbyStatus>,
    /// Why the service as a whole is waiting.
    pub waiting: Option<Waiting>,
    /// What an operator should know although nothing is blocked: known data bugs of
    /// the etcd version, alarms, reservations that nobody knows.
    pub warnings: Vec<String>,
    /// All that holds now, the most urgent first.
    pub conditions: Vec<Condition>,
    /// What follows from `conditions`.
    pub verdict: Verdict,
}

/// A member that was added by hand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnmanagedMember {
    /// Its member ID.
    pub member_id: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Voter or learner.
    pub role: Role,
    /// Whether all healthy voters are connected to it.
    pub connected: bool,
}

/// A scheduler that waits for the lock in ZooKeeper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyStatus {
    /// Its host and process.
    pub name: String,
    /// The URL of its API.
    pub url: Option<String>,
    /// Its version. Null until it has validated its setup.
    pub version: Option<String>,
    /// What would fail after a takeover.
    pub problems: Vec<String>,
    /// The options and binaries that a takeover would change.
    pub differences: Vec<String>,
}

impl StandbyStatus {
    /// Whether it has validated its setup and found no problem.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.version.is_some() && self.problems.is_empty()
    }

    /// Its URL, or else its name.
    #[must_use]
    pub fn label(&self) -> &str {
        self.url.as_deref().unwrap_or(&self.name)
    }
}

/// A backup that was taken before members got another etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotFile {
    /// The file, or its URL.
    pub path: String,
    /// The revision of the key space that it holds at least.
    pub revision: i64,
    /// Its size.
    pub size_bytes: u64,
    /// When it was complete.
    pub taken_at_ms: u64,
    /// Before the change to which target.
    pub target_id: String,
}

/// The connection to Mesos.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MesosStatus {
    /// Whether there is a subscription.
    pub state: MesosState,
    /// Since when, if there is.
    pub since_ms: Option<u64>,
    /// Why not, if there is none.
    pub why: Option<String>,
    /// Whether the master was told to send no offers.
    pub offers_suppressed: Option<bool>,
}

/// Whether there is a subscription at a Mesos master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MesosState {
    /// There is.
    Connected,
    /// There is none.
    Disconnected,
}

/// The lifecycle of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// Its state.
    pub state: ClusterState,
    /// Its id, once it is fixed.
    pub cluster_id: Option<String>,
    /// When its ids were fixed.
    pub since_ms: Option<u64>,
    /// Why its bootstrap was abandoned, if it was.
    pub why: Option<String>,
    /// The operator's stop of the cluster. Absent unless the cluster is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Stopped>,
}

/// The code of a refusal that lasts until an operator starts the cluster.
pub const STOPPED: &str = "stopped";

/// An operator's stop of all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stopped {
    /// When the members were told to stop.
    pub since_ms: u64,
    /// The operator.
    pub by: String,
}

/// The lifecycle state of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClusterState {
    /// No member was ever launched.
    Unborn,
    /// The initial members are launched; there was no quorum yet.
    Forming,
    /// The bootstrap failed and is being cleaned up.
    Abandoning,
    /// It had quorum once.
    Formed,
}

/// The leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Leader {
    /// Its member id.
    pub member_id: String,
    /// Its pod, unless the member is none of ours.
    pub pod: Option<String>,
}

/// One pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PodStatus {
    /// For example `etcd-0`.
    pub name: String,
    /// The host name of its agent, once placed.
    pub host: Option<String>,
    /// The zone of its agent, if that has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The address at which the member is reached.
    pub address: Option<String>,
    /// The URL for clients.
    pub client_url: Option<String>,
    /// The id of the newest launch.
    pub task_id: Option<String>,
    /// Its latest Mesos state: `TASK_RUNNING`, or, once it has ended, how.
    pub task_state: Option<String>,
    /// What the executor last reported.
    pub executor: Option<String>,
    /// Its member id.
    pub member_id: Option<String>,
    /// Its part in the cluster.
    pub role: Role,
    /// Whether it is a voter that answers linearizable reads.
    pub healthy: bool,
    /// Whether a quorum was seen to confirm a read there, so that it serves clients: by the scheduler, or
    /// by the member's executor. Null if neither is known, as for a member that nobody reaches.
    #[serde(default)]
    pub serves: Option<bool>,
    /// Whether it leads.
    pub leader: bool,
    /// When its etcd was last asked. What follows is null if it did not answer.
    pub probed_at_ms: Option<u64>,
    /// For example `3.5.30`.
    pub etcd_version: Option<String>,
    /// Size of the database file.
    pub db_size_bytes: Option<u64>,
    /// How much of it holds data; defragmentation releases the rest.
    #[serde(default)]
    pub db_size_in_use_bytes: Option<u64>,
    /// The most that it may grow to before etcd refuses writes.
    #[serde(default)]
    pub db_quota_bytes: Option<u64>,
    /// What etcd may still write on the disk under it, as its executor last told; it
    /// tells twice a minute.
    #[serde(default)]
    pub disk_free_bytes: Option<u64>,
    /// How long a WAL fsync took recently, if the disk is slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_write_ms: Option<u64>,
    /// How much of a snapshot the pod has received or sent. An estimate for a learner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_percent: Option<u8>,
    /// Raft term.
    pub raft_term: Option<u64>,
    /// Raft index.
    pub raft_index: Option<u64>,
    /// Alarms of the cluster (`NOSPACE of member cbc9845a94fcc2dc`), and what else etcd
    /// complains of, in its own words.
    pub alarms: Vec<String>,
    /// Why there is no answer, when it was asked and did not answer.
    pub probe_error: Option<String>,
    /// Why the pod is waiting.
    pub waiting: Option<Waiting>,
    /// While the pod waits: repair commands that would be refused now, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused_commands: BTreeMap<String, String>,
    /// Failed launches.
    pub failures: PodFailures,
    /// Since when its member is down, as far as this is known.
    pub down_since_ms: Option<u64>,
    /// From when on another member takes its place by itself if it stays down
    /// (`service.replace_after`), and the others can do without it.
    pub replaced_from_ms: Option<u64>,
    /// The state of its member. Absent until the pod is placed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberHealth>,
}

/// Whether a member serves, and how well.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberHealth {
    /// Its state.
    pub state: MemberState,
    /// Since when it does not serve.
    pub since_ms: Option<u64>,
    /// Restarts of its etcd that no command has asked for: after a crash, or to stay within its memory.
    pub restarts: u32,
    /// When the last of them was.
    pub last_restart_ms: Option<u64>,
    /// How many Raft entries it is behind.
    pub lag_entries: Option<u64>,
    /// Who has cancelled a replacement of the pod. The next `pod replace` or `pod reset` clears it, and so does a restart
    /// of the scheduler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement_cancelled_by: Option<String>,
    /// What the pod's executor does for a restore or reseed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_phase: Option<RestorePhase>,
}

/// What a pod's executor does for a restore or reseed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestorePhase {
    /// It downloads and checks the backup, while the member serves.
    Downloading,
    /// `etcdutl` builds the new data directory, while the member serves.
    Building,
    /// The new data directory waits for the switch.
    Staged,
    /// Nothing was staged, so it gets the data and runs `etcdutl` while the member is down.
    Restoring,
    /// A temporary etcd applies the WAL of the replaced data, for the safety backup.
    ApplyingWal,
    /// It uploads the replaced data.
    Uploading,
    /// A phase of another release.
    #[serde(other)]
    Unknown,
}

/// Whether a member serves.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// It was recently seen to serve.
    Serving,
    /// Planned work has taken it out of service.
    OutOfService,
    /// It does not serve, and no planned work explains that.
    Failing,
    /// There is no recent observation. It may be serving.
    Unobserved,
    /// A state of another release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A pod's part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// None (yet).
    Absent,
    /// An initial member of a cluster that has not formed yet.
    Founder,
    /// Being added as a learner.
    Adding,
    /// Added, without a vote.
    Learner,
    /// With a vote.
    Voter,
    /// Its data is gone; it is to be removed.
    Lost,
}

/// Why something is waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Waiting {
    /// A stable code, for scripts and metrics: `no_suitable_offer`.
    pub code: String,
    /// For people.
    pub text: String,
}

impl Waiting {
    /// Its code in the table of conditions.
    #[must_use]
    pub fn condition_code(&self) -> Code {
        Code::named(&self.code)
    }
}

/// Failed launches of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PodFailures {
    /// In a row.
    pub in_a_row: u32,
    /// The newest reason.
    pub last: Option<String>,
    /// Before this moment no further launch is made.
    pub retry_at_ms: Option<u64>,
}

/// A plan in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanSummary {
    /// For example `deploy`.
    pub name: String,
    /// One of the SDK's statuses.
    pub status: String,
    /// Steps that are complete.
    pub complete_steps: usize,
    /// All steps.
    pub total_steps: usize,
    /// For `switch-tls`: how many of its three rounds are complete. Its steps complete only in the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_rounds: Option<usize>,
    /// Changes with each request that replaces the plan's work: the ID of the target for `update`, the number
    /// of requests so far for `restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Why it has the status `ERROR`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
    /// What the plan as a whole waits for, for example an operator.
    #[serde(default)]
    pub waiting: Option<Waiting>,
}
