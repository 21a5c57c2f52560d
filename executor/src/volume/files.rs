//! File operations whose errors include the path.
//!
//! Each error keeps its `ErrorKind`, and has the operating system's error as its source. The
//! executor uses both to classify the cause of a failed launch or job.

use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {source}", .path.display())]
struct PathError {
    action: String,
    path: PathBuf,
    source: io::Error,
}

/// Adds the path to the errors of operations that have no wrapper in this module, such as those on
/// an open file.
pub(crate) trait PathContext<T> {
    /// Turns an error into "cannot ACTION PATH: ERROR".
    fn with_path(self, action: &str, path: &Path) -> io::Result<T>;
}

impl<T, E: Into<io::Error>> PathContext<T> for Result<T, E> {
    fn with_path(self, action: &str, path: &Path) -> io::Result<T> {
        self.map_err(|error| {
            let error = PathError {
                action: action.to_owned(),
                path: path.to_owned(),
                source: error.into(),
            };
            io::Error::new(error.source.kind(), error)
        })
    }
}

/// A temporary file that contains clients' data. It is deleted on drop, so also after an error or
/// when its task is cancelled.
pub(crate) struct TemporaryFile(pub(crate) PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if self.0.exists()
            && let Err(error) = remove_file(&self.0)
        {
            tracing::warn!(%error, "cannot delete the snapshot");
        }
    }
}

pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::open(path).with_path("open", path)
}

pub(crate) fn open_for_update(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).open(path);
    file.with_path("open", path)
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).with_path("read", path)
}

pub(crate) fn metadata(path: &Path) -> io::Result<Metadata> {
    fs::metadata(path).with_path("stat", path)
}

pub(crate) fn exists(path: &Path) -> io::Result<bool> {
    path.try_exists().with_path("stat", path)
}

pub(crate) fn read_dir(directory: &Path) -> io::Result<Vec<DirEntry>> {
    fs::read_dir(directory)
        .and_then(Iterator::collect)
        .with_path("list", directory)
}

/// The free space of the file system for users other than root, in bytes.
pub(crate) fn available_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path).with_path("read the free space of", path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

pub(crate) fn create_dir(directory: &Path) -> io::Result<()> {
    fs::create_dir(directory).with_path("create", directory)
}

/// Writes a file and syncs its content, but not its directory.
pub(crate) fn write_synced(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path).with_path("create", path)?;
    file.write_all(content).with_path("write", path)?;
    file.sync_all().with_path("sync", path)
}

pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    open(directory)?.sync_all().with_path("sync", directory)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).with_path(&format!("rename {} to", from.display()), to)
}

pub(crate) fn hard_link(original: &Path, link: &Path) -> io::Result<()> {
    fs::hard_link(original, link)
        .with_path(&format!("link {} as", original.display()), link)
}

pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path).with_path("delete", path)
}

pub(crate) fn remove_dir_all(directory: &Path) -> io::Result<()> {
    fs::remove_dir_all(directory).with_path("delete", directory)
}

#[cfg(test)]
mod tests {
    use etcd_launch::fault::Fault;
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_path_changes_neither_the_kind_nor_the_fault() {
        for (errno, fault) in [
            (Errno::ROFS, Fault::UnwritableVolume),
            (Errno::NOSPC, Fault::Host),
            (Errno::NOENT, Fault::Unknown),
        ] {
            let plain = io::Error::from(errno);
            let error = Err::<(), _>(errno)
                .with_path("write", Path::new("/volume/db"))
                .unwrap_err();
            let why = error.to_string();
            assert_eq!(why, format!("cannot write /volume/db: {plain}"));
            assert_eq!(
                (error.kind(), Fault::of_error(&error)),
                (plain.kind(), fault)
            );
        }
    }
}
