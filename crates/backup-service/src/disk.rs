//! Checks for free space on the scheduler's disks.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use etcd_keys::Scratch;

use crate::error::BackupError;

/// The disk space that a backup must leave free, because the scheduler still has to write its state
/// store and its copies of the binaries.
const RESERVED_BYTES: u64 = 128 << 20;

/// The scheduler's state directory and its size limit.
#[derive(Clone)]
pub(crate) struct Disk {
    /// Creates temporary files in the state directory.
    pub(crate) scratch: Scratch,
    /// `scheduler.disk` in bytes, or `None` if there is no limit.
    limit: Option<u64>,
}

impl Disk {
    pub(crate) fn new(state_dir: PathBuf, limit: Option<u64>) -> Self {
        let scratch = Scratch {
            directory: state_dir,
            min_free_bytes: RESERVED_BYTES,
        };
        Disk { scratch, limit }
    }

    pub(crate) fn state_dir(&self) -> &Path {
        &self.scratch.directory
    }

    /// Runs [`Self::check_space`] on another thread, since a store may be a network mount that hangs.
    pub(crate) async fn check_space_off_thread(
        &self,
        directory: &Path,
        bytes: u64,
    ) -> Result<(), BackupError> {
        let (disk, directory) = (self.clone(), directory.to_owned());
        let checked =
            tokio::task::spawn_blocking(move || disk.check_space(&directory, bytes));
        checked.await.unwrap_or(Err(BackupError::Crashed))
    }

    /// Checks that `bytes` more fit into `directory`. Within the state directory, this also checks
    /// the limit `scheduler.disk`, because the scheduler is killed if it exceeds that limit.
    pub(crate) fn check_space(
        &self,
        directory: &Path,
        bytes: u64,
    ) -> Result<(), BackupError> {
        if let Some(limit) = self.limit
            && directory.starts_with(self.state_dir())
        {
            let needed = directory_bytes(self.state_dir()) + bytes + RESERVED_BYTES;
            if needed > limit {
                return Err(BackupError::DiskLimit {
                    needed: megabytes(needed),
                    limit: limit >> 20,
                });
            }
        }
        validate_free_space(directory, free_bytes(directory)?, bytes)
    }
}

/// Converts bytes to MB. Rounds up, so that a message never understates the space that is needed.
pub(crate) fn megabytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

/// Returns the disk usage of a directory tree, counting allocated blocks as `du` does.
fn directory_bytes(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Returns the free space of the file system that holds `directory`. Creates the directory if it is
/// missing.
fn free_bytes(directory: &Path) -> Result<u64, BackupError> {
    let disk_error = |source| BackupError::Disk {
        directory: directory.to_owned(),
        source,
    };
    // A backup contains all of etcd's data, so only the scheduler's user may read the directory.
    // The parent directory is expected to exist on the intended disk, and is not created here.
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(disk_error(error));
        }
        _ => {}
    }
    let statistics =
        rustix::fs::statvfs(directory).map_err(|error| disk_error(error.into()))?;
    Ok(statistics.f_bavail.saturating_mul(statistics.f_frsize))
}

/// Fails unless `free` bytes are enough for the database plus `RESERVED_BYTES`. This is checked
/// before any data is read, because a full disk would also break the scheduler's state store.
fn validate_free_space(
    directory: &Path,
    free: u64,
    database: u64,
) -> Result<(), BackupError> {
    let needed = database.saturating_add(RESERVED_BYTES);
    if free >= needed {
        return Ok(());
    }
    Err(BackupError::NoSpace {
        directory: directory.to_owned(),
        free: free >> 20,
        needed: megabytes(needed),
        database: megabytes(database),
        stays: megabytes(RESERVED_BYTES),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_limit_applies_only_to_the_state_directory() {
        let [state, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let disk = Disk::new(state.path().to_owned(), Some(130 << 20));
        let default_store = state.path().join("backups");
        disk.check_space(&default_store, 2 << 20).unwrap();
        std::fs::write(default_store.join("archive"), vec![7; 100_000]).unwrap();
        let error = disk.check_space(&default_store, 2 << 20).unwrap_err();
        assert!(
            matches!(
                error,
                BackupError::DiskLimit {
                    needed: 131,
                    limit: 130
                }
            ),
            "{error}"
        );
        disk.check_space(elsewhere.path(), 3 << 20).unwrap();
    }

    #[test]
    fn a_lack_of_space_is_reported_in_numbers() {
        let validate = |free_mib: u64, database_mib: u64| {
            let directory = Path::new("/state/backups");
            validate_free_space(directory, free_mib << 20, database_mib << 20)
                .map_err(|error| error.to_string())
        };
        assert_eq!(validate(628, 500), Ok(()));
        assert_eq!(validate(128, 0), Ok(()));
        assert_eq!(
            validate(627, 500).unwrap_err(),
            "/state/backups has 627 MB free, but a backup needs 628 MB: 500 MB for the database, and 128 MB that stay free"
        );
    }
}
