//! The types in which keys are reported to operators, both for a local file and through the API.
//! Keys and values are escaped as described in [`crate::text`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One line of an answer about keys. Counts come before keys. The last line is `end` or `failed`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyLine {
    /// What the answer waits for. Comes each second while there is nothing else.
    Waiting(String),
    /// What a database has.
    Contents(KeyCounts),
    /// One of its keys.
    Key(ShownKey),
    /// How many keys differ.
    Differences(Differences),
    /// A key that only the second database has.
    Added(ShownKey),
    /// A key with another value or lease: in the first database, and in the second.
    Changed([ShownKey; 2]),
    /// A key that only the first database has.
    Deleted(ShownKey),
    /// What fills the database.
    Usage(Usage),
    /// What the restore of a prefix would do.
    Preview(PrefixPreview),
    /// A put or deletion in the continuous backup.
    History(KeyChange),
    /// Changes that the history lacks at this point.
    Gap(String),
    /// Why the answer is incomplete.
    Failed(String),
    /// The answer is complete.
    End {},
}

/// What a database has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyCounts {
    /// Its newest revision.
    pub revision: i64,
    /// The number of keys with the prefix.
    pub keys: u64,
    /// The number of all leases.
    pub leases: usize,
    /// How many of the keys are attached to a lease.
    #[serde(default)]
    pub leased_keys: u64,
    /// The first ten of them.
    #[serde(default)]
    pub first_leased: Vec<String>,
    /// etcd's users.
    pub users: Vec<User>,
}

/// One of etcd's users.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    /// The name.
    pub name: String,
    /// The roles.
    pub roles: Vec<String>,
}

/// A key. In its name and value, `\xNN` stands for one byte.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShownKey {
    /// The name.
    pub key: String,
    /// The revision that created it.
    pub create_revision: i64,
    /// The revision of its last put.
    pub mod_revision: i64,
    /// The number of its puts.
    pub version: i64,
    /// The id of its lease, in hexadecimal digits.
    pub lease: Option<String>,
    /// For how many seconds the lease was granted.
    pub lease_seconds: Option<i64>,
    /// The length of the value.
    pub value_bytes: u64,
    /// The value, if it was asked for.
    pub value: Option<String>,
}

/// A put or deletion of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyChange {
    /// The name.
    pub key: String,
    /// The revision of the change.
    pub revision: i64,
    /// The number of puts since the key was created. 0 for a deletion.
    pub version: i64,
    /// When the scheduler saw it, in milliseconds since 1970.
    pub at_ms: u64,
    /// Set if it was seen late: it happened between this time and `at_ms`.
    pub after_ms: Option<u64>,
    /// The new value, if it was asked for.
    pub value: Option<String>,
}

/// How many keys differ between two databases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Differences {
    /// The revision of the first database.
    pub from_revision: i64,
    /// The revision of the second one.
    pub to_revision: i64,
    /// Keys that only the second one has.
    pub added: u64,
    /// Keys with another value or lease.
    pub changed: u64,
    /// Keys that only the first one has.
    pub deleted: u64,
    /// All other keys.
    pub same: u64,
}

/// What fills a database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// Its newest revision.
    pub revision: i64,
    /// The length of its file, which counts for the quota.
    pub file_bytes: u64,
    /// The length of its free pages. A defragmentation releases them.
    pub free_bytes: u64,
    /// All keys with the prefix that was asked for.
    pub total: PrefixUsage,
    /// The largest prefixes, largest first. No key counts for two of them.
    pub prefixes: Vec<PrefixUsage>,
    /// All smaller prefixes together.
    pub others: Option<PrefixUsage>,
}

/// What the keys with a prefix take.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixUsage {
    /// The prefix, or a single key.
    pub prefix: String,
    /// The number of keys.
    pub keys: u64,
    /// The bytes of their newest revisions.
    pub bytes: u64,
    /// The bytes of older revisions and deleted keys. A compaction frees them.
    pub old_bytes: u64,
    /// The share of both in the total, from 0 to 1.
    pub share: f64,
}

/// The restore of a prefix, as its preview has fixed it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixOrder {
    /// The id of the backup.
    pub backup: String,
    /// Only keys with this prefix are written.
    pub prefix: String,
    /// Whether keys that the backup does not have are deleted.
    pub delete_new: bool,
    /// Whether keys whose lease has expired are written without a lease. Else they are left out.
    pub drop_ended_leases: bool,
    /// Further prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_prefixes: Vec<String>,
    /// Whether existing keys are left alone.
    #[serde(default)]
    pub only_missing: bool,
    /// Whether keys that had a lease in the backup are restored.
    #[serde(default)]
    pub with_leased: bool,
    /// Whether the request had `skip_leased`, which asks for the default.
    #[serde(default)]
    pub skip_leased: bool,
    /// Whether keys that another lease holds now are overwritten or deleted.
    #[serde(default)]
    pub overwrite_leased: bool,
    /// The cluster that the preview has seen.
    pub cluster_id: String,
    /// The revision that the preview has seen. Keys that change after it are left alone.
    pub revision: i64,
}

/// What the restore of a prefix would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixPreview {
    /// What starts this restore.
    pub order: PrefixOrder,
    /// What would become of the keys.
    pub keys: Tally,
}

/// What becomes of the keys of a prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    /// Keys that come back.
    pub added: u64,
    /// Keys that get the value of the backup.
    pub overwritten: u64,
    /// Keys that the backup does not have, and that are deleted.
    pub deleted: u64,
    /// Keys that the backup does not have, and that stay.
    pub kept: u64,
    /// Keys that were as in the backup already.
    pub same: u64,
    /// Keys that need attention, by reason.
    pub named: Vec<NamedKeys>,
    /// Keys that need attention, for the reasons that `named` does not have.
    #[serde(default)]
    pub listed: Vec<NamedKeys>,
}

/// Keys that need attention for one reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NamedKeys {
    /// The reason.
    pub why: KeyRemark,
    /// How many there are.
    pub count: u64,
    /// Their names, up to 24 kB.
    pub keys: Vec<String>,
}

/// Why a key needs attention.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    JsonSchema,
    thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub enum KeyRemark {
    /// A client has changed it after the preview.
    #[error("left alone, because a client changed them after the preview")]
    Changed,
    /// Its lease has expired, and it is not written.
    #[error(
        "left out, because their lease has expired (--drop-ended-leases writes them)"
    )]
    LeaseEnded,
    /// Its lease has expired, and it is written without one.
    #[error("without a lease from now on, because their lease has expired")]
    LeaseDropped,
    /// A compaction hides whether a client has deleted it after the preview.
    #[error(
        "missing, because a compaction hides whether a client deleted them after the preview"
    )]
    Compacted,
    /// etcd refuses its size.
    #[error("missing, because they need a higher etcd.max_request_bytes")]
    TooLarge,
    /// Another lease holds it now, as with a lock that has a new owner.
    #[error(
        "left alone, because another lease holds them now (--overwrite-leased takes them from their owners)"
    )]
    HeldByOtherLease,
    /// It is taken from the lease that holds it now.
    #[error("taken from the lease that holds them now")]
    TakenFromLease,
    /// It is written with its lease from the backup, which still exists.
    #[error("attached to their lease again; they may be released locks")]
    Leased,
    /// It had a lease in the backup, and is not written.
    #[error("left out, because they had a lease (--with-leased restores them)")]
    LeaseSkipped,
    /// It differs from the backup, and only missing keys are restored.
    #[error("left alone, because they exist")]
    Exists,
    /// It is missing, and is written.
    #[error("added")]
    Added,
    /// It gets the value of the backup.
    #[error("overwritten")]
    Overwritten,
    /// The backup does not have it.
    #[error("deleted")]
    Deleted,
}
