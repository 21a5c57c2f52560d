//! What is known of a backup. The manifest is written last: without it, there is no backup.

pub use etcd_launch::verification::Content;
use serde::{Deserialize, Serialize};

use crate::catalog::{BackupKind, KeyId, TimelineInfo, Trigger};
use crate::doubt::{DataSize, Doubt};

/// The present form of manifests. Readers ignore what they do not know.
pub const FORMAT: u32 = 1;

const UNKNOWN_REVISION: i64 = -1;

/// What is known of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The form of this text.
    pub format: u32,
    /// The name of the backup, from the time when it was begun.
    pub id: String,
    /// The service.
    pub service: String,
    /// The id of the cluster, in hexadecimal digits.
    pub cluster_id: String,
    /// The pod whose data it is.
    pub pod: String,
    /// The etcd version of that member.
    pub etcd_version: String,
    /// The backup holds this revision, and perhaps newer ones.
    pub revision: i64,
    /// Who asked for it.
    pub by: String,
    /// When it was begun, in milliseconds since 1970.
    pub begun_at_ms: u64,
    /// When it was complete, in milliseconds since 1970.
    pub ended_at_ms: u64,
    /// The size of the database, in bytes.
    pub database_bytes: u64,
    /// The size of the archive, in bytes.
    pub archive_bytes: u64,
    /// The checksum of the archive, in hexadecimal digits.
    pub archive_sha256: String,
    /// Whether the store has the archive encrypted. Size and checksum are of the one before.
    #[serde(default)]
    pub is_encrypted: bool,
    /// All keys at the revision, if the member was asked.
    #[serde(default)]
    pub content: Option<Content>,
    /// The newest verification.
    #[serde(default)]
    pub verified: Option<Verified>,
    /// Why it does not displace older backups. `None` also if the better one is gone.
    #[serde(default)]
    pub doubt: Option<Doubt>,
    /// The state of users and roles before the snapshot, if a continuous backup was on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// `None` before release 1.2.0, as are the next three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
    /// The key that encrypted the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_id: Option<KeyId>,
    /// The ancestry of its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<TimelineInfo>,
    /// The last revision before the deletions that caused `doubt`, if the segments showed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intact_revision: Option<i64>,
    /// `None` in the manifests of releases that kept their pins in the scheduler's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// The text of `backup create --label`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The most data that an earlier backup of its cluster had, among those that the store showed when this one was taken.
    /// `None` if that is unknown, or an operator has accepted this backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest_before: Option<DataSize>,
    /// The URL of the earlier store that has it. `None` if the present one has it.
    #[serde(skip)]
    pub earlier_store: Option<String>,
    /// `verified` comes from the listing of the store, and no restore or verification has failed yet.
    #[serde(skip)]
    pub is_archive_incomplete: bool,
    /// Of a snapshot that was built from segments: how many keys have a lease whose TTL was not recorded.
    #[serde(skip)]
    pub keys_with_unknown_ttl: u64,
}

impl Manifest {
    /// Stands in a listing for a manifest that cannot be used. It is never stored.
    pub(crate) fn placeholder(
        id: &str,
        cluster_id: &str,
        begun_at_ms: u64,
        why: String,
    ) -> Self {
        Manifest {
            id: id.to_owned(),
            cluster_id: cluster_id.to_owned(),
            revision: UNKNOWN_REVISION,
            begun_at_ms,
            ended_at_ms: begun_at_ms,
            verified: Some(Verified {
                at_ms: begun_at_ms,
                error: Some(why),
            }),
            is_archive_incomplete: true,
            ..Manifest::default()
        }
    }

    /// Whether only the backup's path is known.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.revision == UNKNOWN_REVISION
    }

    /// Whether it has yet to be fetched from an earlier scheduler's sandbox.
    #[must_use]
    pub fn is_in_sandbox(&self) -> bool {
        self.earlier_store
            .as_ref()
            .is_some_and(|url| url.starts_with(crate::sandbox::SANDBOX_SCHEME))
    }

    /// Whether the newest verification has succeeded.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.verified.is_some() && self.verification_error().is_none()
    }

    /// Why the newest verification failed, if it did.
    #[must_use]
    pub fn verification_error(&self) -> Option<&str> {
        self.verified.as_ref()?.error.as_deref()
    }
}

/// Changes whenever users, roles or passwords do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// etcd's auth revision.
    pub revision: u64,
}

/// How a backup was verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// Why the backup cannot be restored, if it cannot.
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the first release wrote it.
    const FIRST: &str = r#"{
        "format": 1, "id": "20261218-014000", "service": "etcd", "cluster_id": "c1",
        "pod": "etcd-1", "etcd_version": "3.6.17", "revision": 7, "by": "alice",
        "begun_at_ms": 1797558000000, "ended_at_ms": 1797558001000, "database_bytes": 20480,
        "archive_bytes": 900, "archive_sha256": "ab", "is_encrypted": true,
        "content": {"keys": 3, "hash": 9, "compact_revision": 1},
        "verified": {"at_ms": 1797558002000, "error": null}
    }"#;

    #[test]
    fn manifests_of_the_first_release_are_read() {
        let read: Manifest = serde_json::from_str(FIRST).unwrap();
        assert_eq!((read.revision, read.is_encrypted), (7, true));
        assert_eq!(read.content.unwrap().keys, 3);
        assert_eq!((read.doubt, read.earlier_store), (None, None));
    }
}
