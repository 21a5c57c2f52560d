//! Why keys cannot be read or written back, in words for operators. No sentence names a key.

use etcd_admin::EtcdError;
use etcd_backup::StoreError;
use etcd_keys::KeysError;

use super::BackupError;

/// Why keys cannot be read or written back.
#[derive(Debug, thiserror::Error)]
pub enum KeyspaceError {
    /// The backup or its store is the cause.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// No member begins a snapshot.
    #[error("no member can provide a snapshot now: {0}")]
    NoSnapshot(String),
    /// A member broke off.
    #[error(transparent)]
    Member(#[from] EtcdError),
    /// Which data, and what is wrong with it.
    #[error("cannot read {0}: {1}")]
    Unreadable(String, KeysError),
    /// A temporary file failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The values that would be overwritten are in no backup.
    #[error("the current data cannot be saved: {0}")]
    NotSaved(BackupError),
    /// The state store does not work.
    #[error("the state store does not take the partial restore: {0}")]
    NotStored(String),
    /// Nobody has asked for one.
    #[error("there was no partial restore. `restore ID --prefix PREFIX` begins one")]
    NoRestore,
    /// One at a time.
    #[error("another partial restore is in progress. See `partial-restore status`")]
    Busy,
    /// Revisions of another cluster say nothing of this one.
    #[error("the preview is of another cluster, or all data is being replaced")]
    OtherCluster,
    /// The revision of the order, and that of the cluster.
    #[error("revision {0} is in the future: the cluster is at revision {1}")]
    Ahead(i64, i64),
    /// The size and the quota in megabytes.
    #[error(
        "the database would grow to about {0} MB, and etcd.quota is {1} MB. Raise etcd.quota, or run \
         `defragment --free-space`"
    )]
    OverQuota(u64, u64),
    /// A prefix of the request.
    #[error(
        "no key starts with {0:?}, in the backup or in the cluster. A prefix has no wildcards; `backup keys` lists the keys"
    )]
    NoMatch(String),
    /// So many keys are not back.
    #[error("{0} keys are missing")]
    Missing(u64),
}

impl KeyspaceError {
    /// Whether another try may succeed without an operator.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            KeyspaceError::Backup(why) | KeyspaceError::NotSaved(why) => matches!(
                why,
                BackupError::NoSource(_)
                    | BackupError::Interrupted(_)
                    | BackupError::Lock(_)
                    | BackupError::StillReading(_)
                    | BackupError::Store(StoreError::Store(_) | StoreError::Silent(..))
            ),
            KeyspaceError::NoSnapshot(_)
            | KeyspaceError::Member(_)
            | KeyspaceError::NotStored(_) => true,
            _ => false,
        }
    }
}
