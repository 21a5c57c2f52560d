//! The errors of commands about backups, in words for operators.

use std::io;
use std::path::PathBuf;

use etcd_api::backup_id::LATEST;
use etcd_backup::StoreError;
use etcd_backup::catalog::ResolveError;

/// Another scheduler may be active.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the scheduler cannot confirm its lock in ZooKeeper")]
pub struct LockNotHeld;

/// Why a backup cannot be taken, read, restored or deleted.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Two at once would only disturb each other.
    #[error("backup {0} is in progress")]
    Busy(String),
    /// No member can give a snapshot.
    #[error("{0}")]
    NoSource(String),
    /// The store does not work.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Only the holder of the lock writes.
    #[error(transparent)]
    Lock(#[from] LockNotHeld),
    /// The settings of the store are wrong.
    #[error("{from}: {why}")]
    Settings {
        /// Where they are.
        from: String,
        /// What is wrong.
        why: String,
    },
    /// A part of ours or of a library has a defect.
    #[error("an internal error. The log of the scheduler has it")]
    Crashed,
    /// The list of backups is long, or the network slow.
    #[error(
        "the scheduler still reads the list of backups in {0}. Try again in a minute"
    )]
    StillReading(String),
    /// The segments of an earlier sandbox have not arrived yet.
    #[error(
        "the scheduler still fetches the continuous backup from its previous sandbox. Try again in a minute"
    )]
    StillFetching,
    /// The disk is nearly full.
    #[error(
        "{} has {free} MB free, but a backup needs {needed} MB: {database} MB for the database, \
         and {stays} MB that stay free",
        .directory.display()
    )]
    NoSpace {
        /// The directory.
        directory: PathBuf,
        /// In megabytes, as all others.
        free: u64,
        /// What has to be free.
        needed: u64,
        /// The largest database.
        database: u64,
        /// What the scheduler needs.
        stays: u64,
    },
    /// The state directory would exceed `scheduler.disk`.
    #[error(
        "the scheduler needs {needed} MB of disk space for this, and scheduler.disk is {limit} MB. Raise it"
    )]
    DiskLimit {
        /// In megabytes.
        needed: u64,
        /// In megabytes.
        limit: u64,
    },
    /// The store is too full for the safety backup of a restore, and deleting backups would help.
    #[error(
        "the backup store has no space for a safety backup of the current data, so nothing has changed. {advice}. \
         Or give the store more space: {cause}"
    )]
    NoSpaceForSafetyBackup {
        /// How much space is missing.
        cause: String,
        /// Which backups to delete.
        advice: String,
    },
    /// The disk cannot be looked at.
    #[error("{}: {source}", .directory.display())]
    Disk {
        /// The directory.
        directory: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The backup cannot be restored.
    #[error("backup {id} cannot be restored: {why}")]
    Damaged {
        /// Its id.
        id: String,
        /// Why not.
        why: String,
    },
    /// Members would delete data that the store does not take.
    #[error(
        "the current data cannot be saved, so it must not be deleted: {}. Nothing has changed. Set a \
         backup.store that takes writes, or raise node.disk and restore without --delete-old-data",
        .0.join("; ")
    )]
    NotSaved(Vec<String>),
    /// The users, passwords and permissions that only the backup has.
    #[error(
        "the backup would give access that the cluster does not give now: {0}. Restore with --users=current to keep \
         the cluster's users and roles, or with --users=backup to take the backup's"
    )]
    GivesAccess(String),
    /// Whose users cannot be read, and why.
    #[error(
        "cannot read the users of {0}: {1}. To take the backup's users and roles, restore with --users=backup"
    )]
    UsersUnknown(&'static str, String),
    /// The backup has keys that their live leases no longer have. Their names are left out where a `read:` token can see them.
    #[error(
        "the backup would bring back released keys, such as locks, whose leases are still alive, so they would not expire{}. \
         Restore with --drop-leased-keys to leave out all leased keys, or with --with-leased to keep them",
        .0.as_ref().map_or(". `restore --dry-run` names them".to_owned(), |names| format!(": {names}"))
    )]
    ReleasedKeys(Option<String>),
    /// Why the leased keys of the backup cannot be compared with those of the cluster.
    #[error(
        "cannot check whether the backup would bring back released locks: {0}. Restore with --drop-leased-keys to leave out \
         all leased keys, or with --with-leased to keep them"
    )]
    LeasesUnknown(String),
    /// The store does not take the users that a restore is to keep.
    #[error("--users=current needs a backup store that takes writes: {0}")]
    UsersNotSaved(StoreError),
    /// Two at once would take twice the resources.
    #[error("backup {0} is being verified. Wait until it has finished")]
    BeingVerified(String),
    /// Members need it.
    #[error("backup {0} is being restored or verified")]
    InUse(String),
    /// A snapshot from elsewhere cannot be used.
    #[error("cannot import the snapshot: {0}")]
    NotImported(String),
    /// The data did not come to its end.
    #[error("the copy was interrupted: {0}")]
    Interrupted(String),
    /// An operator has deleted it.
    #[error("it was canceled")]
    Canceled,
    /// The continuous backup does not have a time or revision.
    #[error("{0}")]
    NotCovered(String),
    /// A part of the continuous backup cannot be read.
    #[error("segment {name} is missing or damaged: {why}")]
    DamagedSegment {
        /// The name of its file.
        name: String,
        /// What is wrong.
        why: String,
    },
    /// There is no backup with this id.
    #[error("there is no complete backup {0}. `backup list` shows all")]
    Unknown(String),
}

impl From<ResolveError> for BackupError {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::Empty => BackupError::Unknown(LATEST.to_owned()),
            error => BackupError::NotCovered(error.to_string()),
        }
    }
}
