//! Errors of reading keys and of restoring a prefix, with messages for operators. No message
//! contains a stored key.

use etcd_admin::EtcdError;
use etcd_backup::StoreError;
use etcd_keys::KeysError;

use super::BackupError;

/// Why keys cannot be read, or cannot be written back by a prefix restore.
#[derive(Debug, thiserror::Error)]
pub enum KeyspaceError {
    /// The backup or its store has failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("no member can provide a snapshot now: {0}")]
    NoSnapshot(String),
    /// A request to a member has failed.
    #[error(transparent)]
    Member(#[from] EtcdError),
    /// A database cannot be read. The first field names the database for operators.
    #[error("cannot read {0}: {1}")]
    Unreadable(String, KeysError),
    /// I/O on a temporary file has failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The safety backup has failed, so the values that the restore would overwrite are not saved.
    #[error("the current data cannot be saved: {0}")]
    SafetyBackupFailed(BackupError),
    /// The prefix restore cannot be saved in the scheduler's state store.
    #[error("the state store does not take the partial restore: {0}")]
    NotPersisted(String),
    /// No prefix restore has been requested.
    #[error("there was no partial restore. `restore ID --prefix PREFIX` begins one")]
    NoRestore,
    /// Only one prefix restore can run at a time.
    #[error("another partial restore is in progress. See `partial-restore status`")]
    Busy,
    /// The revision of the preview is meaningless, because it belongs to another cluster or a full
    /// restore is replacing the data.
    #[error("the preview is of another cluster, or all data is being replaced")]
    OtherCluster,
    /// The requested revision (first field) is ahead of the cluster's revision (second field).
    #[error("revision {0} is in the future: the cluster is at revision {1}")]
    FutureRevision(i64, i64),
    /// The restore would exceed the quota. The fields are the expected database size and the quota,
    /// in MB.
    #[error(
        "the database would grow to about {0} MB, and etcd.quota is {1} MB. Raise etcd.quota, or run \
         `defragment --free-space`"
    )]
    OverQuota(u64, u64),
    /// No key matches this prefix of the request.
    #[error(
        "no key starts with {0:?}, in the backup or in the cluster. A prefix has no wildcards; `backup keys` lists the keys"
    )]
    NoMatch(String),
    /// The given number of keys could not be restored.
    #[error("{0} keys are missing")]
    KeysNotRestored(u64),
}

impl KeyspaceError {
    /// Whether a retry may succeed without an operator's help.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            KeyspaceError::Backup(why) | KeyspaceError::SafetyBackupFailed(why) => {
                matches!(
                    why,
                    BackupError::NoSource(_)
                        | BackupError::Interrupted(_)
                        | BackupError::Lock(_)
                        | BackupError::StillReading(_)
                        | BackupError::Store(
                            StoreError::Store(_) | StoreError::Silent(..)
                        )
                )
            }
            KeyspaceError::NoSnapshot(_)
            | KeyspaceError::Member(_)
            | KeyspaceError::NotPersisted(_) => true,
            _ => false,
        }
    }
}
