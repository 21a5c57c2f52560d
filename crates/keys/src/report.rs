//! The types in which keys are reported to operators, both for a local file and through the API.
//! Keys and values are escaped as described in [`crate::text`].

// The doc comments of this module become part of the OpenAPI document.
#![warn(missing_docs)]

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One line of a streamed response about keys. Counts come before keys. The last line is `end` or
/// `failed`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyLine {
    /// What the response is waiting for. Sent each second while there is nothing else to send.
    Waiting(String),
    /// A summary of a database's contents.
    Contents(KeyCounts),
    /// One key of the database.
    Key(ShownKey),
    /// How many keys differ.
    Differences(Differences),
    /// A key that only the second database has.
    Added(ShownKey),
    /// A key with another value or lease: in the first database, and in the second.
    Changed([ShownKey; 2]),
    /// A key that only the first database has.
    Deleted(ShownKey),
    /// The database's size by prefix.
    Usage(Usage),
    /// What the restore of a prefix would do.
    Preview(PrefixPreview),
    /// A put or deletion in the continuous backup.
    History(KeyChange),
    /// A gap in the recorded history at this point.
    Gap(String),
    /// The error that ended the response early.
    Failed(String),
    /// The response is complete.
    End {},
}

/// A summary of a database's contents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyCounts {
    /// The database's newest revision.
    pub revision: i64,
    /// The number of keys with the prefix.
    pub keys: u64,
    /// The number of all leases.
    pub leases: usize,
    /// How many of the keys are attached to a lease.
    #[serde(default)]
    pub leased_keys: u64,
    /// The first ten keys that are attached to a lease.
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
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of the key's last put.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// The ID of the key's lease, in hexadecimal.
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
    /// When the scheduler saw the change, in milliseconds since 1970.
    pub at_ms: u64,
    /// Set if the change was seen late: it happened between this time and `at_ms`.
    pub after_ms: Option<u64>,
    /// The new value, if it was asked for.
    pub value: Option<String>,
}

/// How many keys differ between two databases.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Differences {
    /// The revision of the first database.
    pub from_revision: i64,
    /// The revision of the second database.
    pub to_revision: i64,
    /// Keys that only the second database has.
    pub added: u64,
    /// Keys with another value or lease.
    pub changed: u64,
    /// Keys that only the first database has.
    pub deleted: u64,
    /// Keys that are the same in both databases.
    pub same: u64,
}

/// A database's size, broken down by key prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// The database's newest revision.
    pub revision: i64,
    /// The size of the database file, which counts toward the quota.
    pub file_bytes: u64,
    /// The size of the free pages. A defragmentation releases them.
    pub free_bytes: u64,
    /// All keys with the prefix that was asked for.
    pub total: PrefixUsage,
    /// The largest prefixes, largest first. No key counts for two of them.
    pub prefixes: Vec<PrefixUsage>,
    /// All smaller prefixes together.
    pub others: Option<PrefixUsage>,
}

/// The space that the keys with one prefix take up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixUsage {
    /// The prefix, or a single key.
    pub prefix: String,
    /// The number of keys.
    pub keys: u64,
    /// The bytes of the keys' newest revisions.
    pub bytes: u64,
    /// The bytes of older revisions and deleted keys. A compaction frees them.
    pub old_bytes: u64,
    /// The share of `bytes` plus `old_bytes` in the total, from 0 to 1.
    pub share: f64,
}

/// The parameters of a prefix restore, as fixed by its preview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixOrder {
    /// The id of the backup.
    pub backup: String,
    /// Only keys with this prefix are written.
    pub prefix: String,
    /// Whether keys that the backup does not have are deleted.
    pub delete_new: bool,
    /// Whether keys whose lease has expired are written without a lease instead of being skipped.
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
    /// The parameters with which to start this restore.
    pub order: PrefixOrder,
    /// What would become of the keys.
    pub keys: Tally,
}

/// The outcome of a prefix restore, as counts and lists of keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tally {
    /// Missing keys that are restored.
    pub added: u64,
    /// Keys that get the value of the backup.
    pub overwritten: u64,
    /// Keys that the backup does not have, and that are deleted.
    pub deleted: u64,
    /// Keys that the backup does not have, and that stay.
    pub kept: u64,
    /// Keys that already matched the backup.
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
    /// The number of such keys.
    pub count: u64,
    /// The names of the keys, up to 24 kB.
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
    /// A client changed the key after the preview.
    #[error("left alone, because a client changed them after the preview")]
    Changed,
    /// The key's lease has expired, so the key is not written.
    #[error(
        "left out, because their lease has expired (--drop-ended-leases writes them)"
    )]
    LeaseEnded,
    /// The key's lease has expired, so the key is written without one.
    #[error("without a lease from now on, because their lease has expired")]
    LeaseDropped,
    /// A compaction hides whether a client deleted the key after the preview.
    #[error(
        "missing, because a compaction hides whether a client deleted them after the preview"
    )]
    Compacted,
    /// The key is too large for an etcd request.
    #[error("missing, because they need a higher etcd.max_request_bytes")]
    TooLarge,
    /// Another lease holds the key now, as with a lock that has a new owner.
    #[error(
        "left alone, because another lease holds them now (--overwrite-leased takes them from their owners)"
    )]
    HeldByOtherLease,
    /// The key is taken from the lease that holds it now.
    #[error("taken from the lease that holds them now")]
    TakenFromLease,
    /// The key is written with its lease from the backup, which still exists.
    #[error("attached to their lease again; they may be released locks")]
    Leased,
    /// The key had a lease in the backup, and is not written.
    #[error("left out, because they had a lease (--with-leased restores them)")]
    LeaseSkipped,
    /// The key differs from the backup, but only missing keys are restored.
    #[error("left alone, because they exist")]
    Exists,
    /// The key is missing, and is written.
    #[error("added")]
    Added,
    /// The key gets its value from the backup.
    #[error("overwritten")]
    Overwritten,
    /// The key is not in the backup, and is deleted.
    #[error("deleted")]
    Deleted,
}
