//! The verification of a backup: an executor restores it into an etcd that nobody else uses.

use serde::{Deserialize, Serialize};

use crate::EtcdProgram;

/// What to verify. It is JSON in `TaskInfo.data`, where members have a [`crate::LaunchSpec`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyBackup {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The id of the backup.
    pub backup: String,
    /// Where its snapshot is.
    pub snapshot_url: String,
    /// The etcd that restores it.
    pub etcd: EtcdProgram,
    /// The revision at which the data is looked at.
    pub revision: i64,
}

/// What came of it. It is JSON in `TaskStatus.data` of a task that has finished. A task that ends in
/// another way says nothing about the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verified {
    /// etcd has restored it, and serves this data.
    Restored(DataSeen),
    /// It cannot be restored.
    Damaged {
        /// Why not.
        why: String,
    },
}

/// The data of the last status of a verification that has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationFailure {
    /// Whose fault that is.
    pub fault: crate::fault::Fault,
}

/// The data of a restored backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSeen {
    /// The newest revision.
    pub revision: i64,
    /// The keys and their hash at the revision that was asked for. `None` if etcd's own users are
    /// on, and only they may look.
    pub content: Option<Content>,
}

/// All keys at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// How many keys there are.
    pub keys: u64,
    /// etcd's hash of them.
    pub hash: u32,
    /// Hashes can be compared only if this is equal: the revision of the last compaction.
    pub compact_revision: i64,
}

impl Content {
    /// A `compact_revision` that etcd never reports. Stored manifests have it too.
    const NOT_HASHED: i64 = -2;

    /// Keys that were only counted.
    pub const fn without_hash(keys: u64) -> Self {
        Content {
            keys,
            hash: 0,
            compact_revision: Self::NOT_HASHED,
        }
    }

    /// `None` if the keys were only counted.
    pub fn known_hash(self) -> Option<u32> {
        (self.compact_revision != Self::NOT_HASHED).then_some(self.hash)
    }
}
