//! `GET /v1/diagnostic`: how all members are at this moment.
//!
//! `health`, `status`, `members` and `hashes` have the fields that `etcdctl --write-out=json` prints
//! for `endpoint health`, `endpoint status`, `member list` and `endpoint hashkv`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backups::{Backup, Staging};
use crate::tls::Certificate;

/// The status of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnostic {
    /// When they were asked, in milliseconds since 1970.
    pub at_ms: u64,
    /// Whether members can read with a quorum.
    pub health: Vec<EndpointHealth>,
    /// What members say about themselves. Who does not answer is not in it.
    pub status: Vec<EndpointStatus>,
    /// Voters that do not answer, and what their executors see of their data.
    #[serde(default)]
    pub silent: Vec<SilentMember>,
    /// The member list, as the member with the newest raft log knows it.
    pub members: MemberList,
    /// Hashes of all keys at one revision, from the last comparison.
    pub hashes: Vec<EndpointHash>,
    /// How fast the disks under members are.
    pub disks: Vec<DiskLatency>,
    /// The certificates of members.
    pub certificates: Vec<Certificate>,
    /// What `restore latest` would restore, if the store answers.
    pub newest_backup: Option<Backup>,
    /// Whether a restore could be staged while the members serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staging: Option<Staging>,
}

/// Whether a member can read with a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointHealth {
    /// The URL of the member.
    pub endpoint: String,
    /// Whether it can.
    pub health: bool,
    /// How long that took, for example `1.5ms`.
    pub took: String,
    /// Why it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What a member says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointStatus {
    /// The URL of the member.
    pub endpoint: String,
    /// The pod. `etcdctl` does not know it.
    pub pod: String,
    /// What it says.
    pub status: MemberStatus,
    /// The last entry of its WAL, if nothing is written to it.
    #[serde(default)]
    pub last_entry: Option<LogEntry>,
}

/// A voter that does not answer the scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SilentMember {
    /// The pod.
    pub pod: String,
    /// Whether it serves clients. Null if that is not known.
    pub serves: Option<bool>,
    /// The last entry of its WAL, if nothing is written to it.
    pub last_entry: Option<LogEntry>,
}

/// A raft log entry. One with a higher term is newer.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub struct LogEntry {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
}

/// The status of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Who answers, and how far its keys are.
    pub header: Header,
    /// The version of etcd.
    pub version: String,
    /// The size of the database, in bytes.
    pub db_size: u64,
    /// The part of it that has data, in bytes.
    pub db_size_in_use: u64,
    /// The id of the leader. 0 without a quorum.
    pub leader: u64,
    /// The last committed entry that it knows.
    pub raft_index: u64,
    /// The last entry that it has applied.
    pub raft_applied_index: u64,
    /// The term.
    pub raft_term: u64,
    /// Whether it has no vote yet.
    pub is_learner: bool,
    /// Alarms, and other problems.
    pub errors: Vec<String>,
}

/// Who answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Header {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of the member.
    pub member_id: u64,
    /// The newest revision of its keys.
    pub revision: i64,
    /// The term.
    pub raft_term: u64,
}

/// The member list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberList {
    /// Who answers.
    pub header: Header,
    /// The members.
    pub members: Vec<ListedMember>,
}

/// A member in the member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedMember {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: u64,
    /// Its name. Empty until it has started.
    pub name: String,
    /// For other members.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// For clients. Empty until it has started.
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    /// Whether it has no vote yet.
    #[serde(rename = "isLearner", default)]
    pub is_learner: bool,
}

/// A hash of all keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointHash {
    /// The pod.
    pub pod: String,
    /// The hash.
    #[serde(rename = "HashKV")]
    pub hash_kv: KeysHash,
}

/// Only hashes with equal revisions can be compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeysHash {
    /// The hash.
    pub hash: u32,
    /// The revision of the last compaction.
    pub compact_revision: i64,
    /// The revision of the keys.
    pub hash_revision: i64,
}

/// How fast the disk under a member is. etcd needs less than 10 ms for its WAL, and less than 25 ms
/// for its database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskLatency {
    /// The pod.
    pub pod: String,
    /// The 99th percentile of the WAL fsync duration, in microseconds.
    pub log_p99_us: Option<u64>,
    /// The 99th percentile of the backend commit duration, in microseconds.
    pub database_p99_us: Option<u64>,
}
