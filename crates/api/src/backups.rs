//! Backups in a store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The backups in a store: `GET /v1/backups` without the pins of [`BackupOverview`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The URL of the store.
    pub store: String,
    /// Whether the store is the scheduler's own disk, because no other was set.
    pub is_own_disk: bool,
    /// When the next backup is due, in milliseconds since 1970.
    pub next_at_ms: Option<u64>,
    /// When the two after that are due.
    #[serde(default)]
    pub later_at_ms: Vec<u64>,
    /// Which backups stay, in words.
    #[serde(default)]
    pub kept: Option<String>,
    /// The ids of those that are deleted after the next good backup of their kind, scheduled or requested.
    #[serde(default)]
    pub deleted_next: Vec<String>,
    /// What the continuous backup covers, the oldest range first.
    #[serde(default)]
    pub recoverable: Vec<RecoveryRange>,
    /// Why this list may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The oldest one comes first. The newest one can be in progress or have failed.
    pub backups: Vec<Backup>,
}

/// `GET /v1/backups`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BackupList")]
pub struct BackupOverview {
    /// What every release answers.
    #[serde(flatten)]
    pub list: BackupList,
    /// The backups that retention must not delete yet. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<BackupPin>,
    /// The IDs of the backups that `backup delete` refuses now, since they are being restored or verified. Absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_use: Vec<String>,
}

impl BackupOverview {
    /// Adds the pins to a list.
    #[must_use]
    pub fn new(list: BackupList, pins: Vec<BackupPin>) -> Self {
        BackupOverview {
            list,
            pins,
            in_use: Vec::new(),
        }
    }

    /// One sentence for each pin. Those that end together after a state loss share one, since there may be hundreds.
    /// `format_time` gets milliseconds since 1970.
    pub fn describe_pins(&self, format_time: impl Fn(u64) -> String) -> Vec<String> {
        let (shared, single): (Vec<_>, Vec<_>) = self.pins.iter().partition(|pin| {
            pin.reason == PinReason::StateLoss && pin.ends_at_ms.is_some()
        });
        let mut sentences: Vec<String> = single
            .iter()
            .map(|pin| pin.describe(&format_time))
            .collect();
        match shared[..] {
            [] => {}
            [pin] => sentences.push(pin.describe(&format_time)),
            [first, .., last] => sentences.push(format!(
                "{} backups from {} to {} are pinned until {}: they are from before the scheduler lost its state.",
                shared.len(),
                first.backup,
                last.backup,
                format_time(last.ends_at_ms.unwrap_or_default())
            )),
        }
        sentences
    }
}

/// Protects a backup from retention for a time. `backup delete` still deletes it.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub struct BackupPin {
    /// The ID of the full backup.
    pub backup: String,
    /// Why it is kept.
    pub reason: PinReason,
    /// When the pin ends, in milliseconds since 1970. Absent for the backup of a retained volume, and after
    /// `backup pin` without a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_at_ms: Option<u64>,
    /// For a recovery point: the segments from the backup up to this revision are pinned too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Before an upgrade: the etcd version that wrote the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_version: Option<String>,
    /// Before an upgrade: the target configuration of that update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_id: Option<String>,
}

/// Why a backup is pinned.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PinReason {
    /// A restore has read it, and the operator may need more of it.
    RestoreSource,
    /// The backup was taken before a change of the etcd version.
    BeforeUpgrade,
    /// The backup has keys that a later one lacks.
    BeforeKeyLoss,
    /// The backup is of a volume that is still retained.
    RetainedVolume,
    /// The backup is from before an adoption, and its release kept the pins in the state that was lost.
    StateLoss,
    /// The backup has the data that a restore, reseed or migration has replaced.
    SafetyBackup,
    /// `backup pin` was run.
    Operator,
    /// A reason of a later release.
    #[serde(other)]
    Unknown,
}

impl BackupPin {
    /// A pin of a full backup alone.
    #[must_use]
    pub fn new(backup: &str, reason: PinReason, ends_at_ms: Option<u64>) -> Self {
        BackupPin {
            backup: backup.to_owned(),
            reason,
            ends_at_ms,
            revision: None,
            etcd_version: None,
            target_id: None,
        }
    }

    /// A sentence for operators. `format_time` gets milliseconds since 1970.
    pub fn describe(&self, format_time: impl FnOnce(u64) -> String) -> String {
        let end = match self.ends_at_ms {
            Some(ends_at_ms) => format!("until {}", format_time(ends_at_ms)),
            None if self.reason == PinReason::RetainedVolume => {
                "until the volume is deleted".to_owned()
            }
            None => "until you unpin or delete it".to_owned(),
        };
        let reason = match (self.reason, &self.etcd_version) {
            (PinReason::RestoreSource, _) => "a restore has read it".to_owned(),
            (PinReason::BeforeUpgrade, Some(version)) => {
                format!("it is from etcd {version}, before a version change")
            }
            (PinReason::BeforeUpgrade, None) => "it is from before a version change".to_owned(),
            (PinReason::SafetyBackup, _) => "it has the data that a restore has replaced".to_owned(),
            (PinReason::Operator, _) => "`backup pin` was run".to_owned(),
            (PinReason::BeforeKeyLoss, _) => {
                "it is from before keys were lost".to_owned()
            }
            (PinReason::RetainedVolume, _) => {
                "it has the data of a retained volume".to_owned()
            }
            (PinReason::StateLoss, _) if self.ends_at_ms.is_none() => {
                "it has the data of a retained volume, from before the scheduler lost its state".to_owned()
            }
            (PinReason::StateLoss, _) => "it is from before the scheduler lost its state".to_owned(),
            (PinReason::Unknown, _) => "the scheduler needs it".to_owned(),
        };
        let segments = match self.revision {
            Some(revision) => format!(", with the changes up to revision {revision},"),
            None => String::new(),
        };
        format!("{}{segments} is pinned {end}: {reason}.", self.backup)
    }
}

/// Consecutive revisions of one cluster, each of which can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryRange {
    /// The id of the cluster. A restore or reseed changes it.
    pub cluster_id: String,
    /// The first revision.
    pub first_revision: i64,
    /// The last revision.
    pub last_revision: i64,
    /// The first time, in milliseconds since 1970.
    pub from_ms: u64,
    /// The last time, in milliseconds since 1970.
    pub until_ms: u64,
    /// What is missing after it, in words.
    pub gap: Option<String>,
    /// Whether another installation recorded it, so that it is used only with one of its backups' IDs.
    #[serde(default)]
    pub is_foreign: bool,
}

/// A moment of the continuous backup was built, and compared with the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerifiedMoment {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The revision that was compared, if it came to that.
    pub revision: Option<i64>,
    /// Why it failed, if it did.
    pub error: Option<String>,
}

/// A backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// The name of the backup, from the time when it was started.
    pub id: String,
    /// Whether it can be used.
    pub state: BackupState,
    /// Who asked for it.
    pub by: String,
    /// The text of `backup create --label`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Whether the scheduler took it by itself. Retention counts those apart from the backups that somebody asked for.
    #[serde(default)]
    pub is_scheduled: bool,
    /// What keeps retention from deleting it. Not set in lists, which have all pins in one field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<BackupPin>,
    /// When it was started, in milliseconds since 1970.
    pub begun_at_ms: u64,
    /// How much of the database was copied, in bytes.
    pub copied_bytes: u64,
    /// The size of the database, in bytes.
    pub database_bytes: u64,
    /// Why it failed.
    pub error: Option<String>,
    /// What a complete backup contains.
    pub content: Option<BackupContent>,
    /// Whether a task restores it now to see whether that is possible.
    #[serde(default)]
    pub is_being_verified: bool,
    /// The newest verification. `None` if it was never verified.
    #[serde(default)]
    pub verified: Option<BackupVerified>,
    /// Why the last attempt to verify it has failed or had no result. Not set in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification_failure: Option<String>,
    /// The part of the newest verification that checked the continuous backup.
    #[serde(default)]
    pub verified_moment: Option<VerifiedMoment>,
    /// What it lacks compared to an older backup. The older backup is kept until an operator deletes
    /// it.
    #[serde(default)]
    pub doubt: Option<String>,
    /// The URL of the store that has it, if `backup.store` was changed since.
    #[serde(default)]
    pub earlier_store: Option<String>,
    /// Whether it is a snapshot from elsewhere, whose age is unknown.
    #[serde(default)]
    pub is_import: bool,
    /// Why it cannot be restored now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unrestorable: Option<String>,
    /// The recovery points that deleting it would cost. Not set in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_cost: Option<String>,
    /// For `latest`, a time or a revision: what was skipped, is newer, or is unknown. After `backup pin`: that the store has refused the pin's file. In a dry run: what would be done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Whether `latest` has skipped newer data that may be recoverable. A restore then needs the ID.
    #[serde(default)]
    pub skips_recoverable_data: bool,
}

/// `POST /v1/backups/check`: the data that a restore would accept.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreCheck {
    /// The etcd version that wrote it. Empty if unknown.
    pub etcd_version: String,
    /// The size of the database.
    pub database_bytes: u64,
    /// Only for an uploaded snapshot.
    pub contents: Option<crate::keys::KeyCounts>,
    /// What becomes of the current data, and which options are unproven. Absent if the restore is routine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remarks: Option<String>,
    /// What it would mean for each operation that runs. Absent if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<String>,
    /// The users that the cluster gets from the backup. Absent without authentication, and with `users=current`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
}

/// How many users or roles a message names.
pub const NAMED_USERS: usize = 50;

/// Lists the first [`NAMED_USERS`] of `count` users, or facts about them.
#[must_use]
pub fn name_some(items: &[impl ToString], count: usize) -> String {
    let mut named: Vec<String> = items
        .iter()
        .take(NAMED_USERS)
        .map(ToString::to_string)
        .collect();
    if count > named.len() {
        named.push(format!("and {} more", count - named.len()));
    }
    named.join(", ")
}

/// A backup was restored into a temporary etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupVerified {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// Why it cannot be restored, if it cannot.
    pub error: Option<String>,
}

/// Whether a backup can be used.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// It is being written.
    #[default]
    Running,
    /// It can be used.
    Complete,
    /// The backup was not finished, or its manifest cannot be read.
    Failed,
}

/// What a complete backup contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupContent {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The pod whose data it is.
    pub pod: String,
    /// The etcd version of that member.
    pub etcd_version: String,
    /// The backup holds this revision, and perhaps newer ones.
    pub revision: i64,
    /// The number of keys at that revision, if it is known.
    #[serde(default)]
    pub keys: Option<u64>,
    /// etcd's hash of these keys, if it is known.
    #[serde(default)]
    pub hash: Option<u32>,
    /// Of a moment that has been built: how many keys have a lease whose TTL was not recorded, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_with_unknown_ttl: Option<u64>,
    /// Where the archive is: a path, or a URL.
    #[serde(default)]
    pub location: String,
    /// When it was complete, in milliseconds since 1970.
    pub ended_at_ms: u64,
    /// The size of the archive, in bytes.
    pub archive_bytes: u64,
    /// The SHA-256 checksum of the archive. Empty for a moment that has not been built yet.
    pub archive_sha256: String,
}

/// What clients notice of a restore or reseed.
pub const RESTORE_IMPACT: &str = "Clients are disconnected, and their watches fail as compacted. Restart clients that \
    cache data, such as kube-apiserver.";

/// Whether a restore can be staged while the members serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Staging {
    /// The volumes have space for a database of this size.
    UpToBytes(u64),
    /// Why not.
    NotPossible(String),
}

impl Staging {
    /// How long clients wait for the restore of a database, whose size may not be known yet.
    pub fn outage(&self, database_bytes: Option<u64>) -> String {
        let staged = "The backup is staged while the members serve, so clients wait for one restart";
        let slow = "Members stop before they download the backup, so clients wait longer";
        match (self, database_bytes) {
            (Staging::NotPossible(why), _) => format!("{slow}: {why}."),
            (Staging::UpToBytes(most), None) => {
                format!("{staged}, unless it exceeds {} MB.", most >> 20)
            }
            (Staging::UpToBytes(most), Some(bytes)) if bytes > *most => {
                format!("{slow}: the volumes can stage only {} MB.", most >> 20)
            }
            (Staging::UpToBytes(_), Some(_)) => format!("{staged}."),
        }
    }
}

/// `POST /v1/v2-keys`: a key or directory of etcd's v2 API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct V2Node {
    /// Its path, which starts with a slash.
    pub key: String,
    /// `None` for a directory.
    pub value: Option<String>,
    /// The seconds until it expires.
    pub ttl: Option<i64>,
}
