//! One scheduler for one state directory.

use std::fs::{self, File, TryLockError};
use std::io::{Read, Seek, Write};
use std::path::Path;

use rustix::fs::{Access, access};

use super::{Store, StoreError};

/// A file of its own and not the store's, so that the lock is held before the
/// store is made, and so that it can say who holds it.
const LOCK_FILE: &str = "scheduler.lock";

/// Held for as long as the process uses the directory. The kernel lets go when
/// the process ends, however it ends.
pub(super) struct DirectoryLock {
    file: File,
}

/// Makes the directory if need be, and locks it.
pub(super) fn acquire(directory: &Path) -> Result<DirectoryLock, StoreError> {
    let not_made = StoreError::system("create or use state directory", directory);
    make_private_directory(directory).map_err(not_made)?;
    let not_locked = StoreError::system("lock state directory", directory);
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(directory.join(LOCK_FILE))
        .map_err(&not_locked)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(StoreError::InUse {
                directory: directory.to_owned(),
                holder: holder(&mut file),
            });
        }
        Err(TryLockError::Error(source)) => {
            return Err(not_locked(source));
        }
    }
    write_holder(&mut file).map_err(not_locked)?;
    Ok(DirectoryLock { file })
}

impl Store {
    /// Creates the state directory, and checks that it is writable.
    pub(crate) fn check_directory(directory: &Path) -> Result<(), StoreError> {
        make_private_directory(directory)
            .and_then(|()| Ok(access(directory, Access::WRITE_OK)?))
            .map_err(StoreError::system(
                "create or use state directory",
                directory,
            ))
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child that is just being started has it, too.
        if let Err(error) = self.file.unlock() {
            tracing::warn!(%error, "cannot unlock the state directory");
        }
    }
}

/// The state names agents and volumes, so other users may not read it.
fn make_private_directory(directory: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

fn write_holder(file: &mut File) -> std::io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

fn holder(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}
