//! Keeps the disk space of etcd's spare WAL file reserved while etcd is stopped.
//!
//! etcd preallocates its next WAL file as `wal/0.tmp` or `1.tmp`, and deletes it when it exits. A
//! hard link keeps other processes and failing restores from taking that space, so that a restart
//! or a rollback needs no new space.

use std::io;
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::volume::files;

const RESERVE_FILE: &str = "wal.reserve";

fn spare_files(data: &Path) -> [PathBuf; 2] {
    ["member/wal/0.tmp", "member/wal/1.tmp"].map(|name| data.join(name))
}

/// Reserves the space of etcd's spare WAL file with a hard link. Call this before stopping etcd.
pub(crate) fn reserve(data: &Path) {
    for spare in spare_files(data) {
        log_failure(files::hard_link(&spare, &data.join(RESERVE_FILE)));
    }
}

pub(crate) fn release(data: &Path) {
    log_failure(files::remove_file(&data.join(RESERVE_FILE)));
}

/// Deletes the spare WAL files in a data directory whose etcd has exited. etcd leaves such a file
/// behind if it is killed, or if it cannot allocate the whole file.
pub(crate) fn remove_spare_files(data: &Path) {
    for spare in spare_files(data) {
        log_failure(files::remove_file(&spare));
    }
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result
        && !matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists
        )
    {
        warn!(%error, "cannot reserve or free the space of a WAL file");
    }
}
