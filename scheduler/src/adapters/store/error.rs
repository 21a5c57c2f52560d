//! What can go wrong with the state store.

use std::io;
use std::path::{Path, PathBuf};

/// What can go wrong with the state store. No variant is ever answered by
/// starting anew.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// Another process holds the state directory.
    #[error(
        "another scheduler{} uses the state directory {}. Stop that scheduler first, or \
         set another scheduler.state_dir",
        match .holder { Some(pid) => format!(" (process {pid})"), None => String::new() },
        .directory.display()
    )]
    InUse {
        /// The directory.
        directory: PathBuf,
        /// Who holds it, if it said so.
        holder: Option<u32>,
    },
    /// Another scheduler holds the store in ZooKeeper.
    #[error("{holder} uses the state store {}. Stop that scheduler first", .place.display())]
    Held {
        /// The store.
        place: PathBuf,
        /// Who, as it wrote there.
        holder: String,
    },
    /// A standby may have taken over.
    #[error("this scheduler does not hold the lock of the state store {}", .place.display())]
    NoLock {
        /// The store.
        place: PathBuf,
    },
    /// ZooKeeper does not answer, or refuses.
    #[error("cannot reach the state store {}: {why}", .place.display())]
    Unreachable {
        /// The store.
        place: PathBuf,
        /// What ZooKeeper or the client said.
        why: String,
    },
    /// The file is damaged.
    #[error(
        "the state store {} is damaged: {why}. The members keep running, and their data is safe. \
         Check the disk, then restore a copy of the file. Do not start without the file while \
         members are left: the scheduler would bootstrap a new cluster",
        .path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A newer release wrote it.
    #[error(
        "a newer release wrote the state store {}: {what} has format {found}, and this \
         release reads up to {newest}. Start the newer release",
        .path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Which part of it.
        what: String,
        /// Its format.
        found: u64,
        /// The newest that we read.
        newest: u64,
    },
    /// Another scheduler saved the state.
    #[error(
        "another scheduler wrote to this state store: the persisted state has version {stored}, \
         expected {expected}"
    )]
    Conflict {
        /// What the caller had loaded.
        expected: u64,
        /// What is stored.
        stored: u64,
    },
    /// A value is over its limit.
    #[error("{what} is too large to store: {bytes} bytes, at most {limit}")]
    TooLarge {
        /// Which value.
        what: String,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Targets are immutable.
    #[error("another target is already stored as {id}")]
    TargetExists {
        /// The id.
        id: String,
    },
    /// Without a password, everyone could read the state store.
    #[error(
        "cannot use ZooKeeper's credentials in {} (scheduler.zookeeper_credentials): {why}. Write \
         USER:PASSWORD",
        .path.display()
    )]
    Credentials {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: &'static str,
    },
    /// The URL or the secret with ZooKeeper's credentials cannot be read, or has none.
    #[error("cannot fetch scheduler.zookeeper_credentials: {why}")]
    CredentialsNotFetched {
        /// What is wrong. It has neither the URL nor the content.
        why: String,
    },
    /// The system refused.
    #[error("cannot {action} {}", .path.display())]
    System {
        /// What was tried.
        action: &'static str,
        /// On which file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
}

impl StoreError {
    pub(super) fn damaged(path: &Path, why: impl Into<String>) -> Self {
        StoreError::Damaged {
            path: path.to_owned(),
            why: why.into(),
        }
    }

    /// From what the system says to an action on a file or directory.
    pub(super) fn system(
        action: &'static str,
        path: &Path,
    ) -> impl Fn(io::Error) -> Self {
        move |source| StoreError::System {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Whether a scheduler that runs can wait for its end.
    #[must_use]
    pub(crate) fn passes_by(&self) -> bool {
        matches!(self, StoreError::Unreachable { .. })
    }
}

/// Does something with redb's file.
pub(super) fn attempt<T>(
    action: &'static str,
    path: &Path,
    work: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, StoreError> {
    work().map_err(|error| from_redb(error, action, path))
}

fn from_redb(error: redb::Error, action: &'static str, path: &Path) -> StoreError {
    match error {
        redb::Error::Io(source) if !says_damaged(&source) => {
            StoreError::system(action, path)(source)
        }
        redb::Error::PreviousIo => {
            StoreError::system(action, path)(io::Error::other("an earlier write failed"))
        }
        redb::Error::DatabaseAlreadyOpen => StoreError::InUse {
            directory: path.parent().unwrap_or(path).to_owned(),
            holder: None,
        },
        // Everything else says that the file's content is not what we wrote:
        // corrupted pages, tables of another type, a missing table.
        other => StoreError::damaged(path, other.to_string()),
    }
}

/// redb reports a file without its magic number, and one that ends too early,
/// as plain input errors.
fn says_damaged(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}
