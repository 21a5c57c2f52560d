//! Keeps the disk space of etcd's spare WAL file while etcd is stopped.
//!
//! etcd preallocates its next WAL file as `wal/0.tmp` or `1.tmp`, and deletes it when it exits. A hard link keeps that
//! space from other programs and from failing restores, so that a restart or a rollback needs no new space.

use std::io;
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::volume::files;

const RESERVE: &str = "wal.reserve";

fn spare_files(data: &Path) -> [PathBuf; 2] {
    ["member/wal/0.tmp", "member/wal/1.tmp"].map(|name| data.join(name))
}

/// To be called before etcd is told to stop.
pub(crate) fn hold(data: &Path) {
    for spare in spare_files(data) {
        report(files::hard_link(&spare, &data.join(RESERVE)));
    }
}

pub(crate) fn release(data: &Path) {
    report(files::remove_file(&data.join(RESERVE)));
}

/// For a data directory whose etcd has ended. One that is killed, or cannot allocate the whole file, leaves it behind.
pub(crate) fn remove_spare_files(data: &Path) {
    for spare in spare_files(data) {
        report(files::remove_file(&spare));
    }
}

fn report(result: io::Result<()>) {
    if let Err(error) = result
        && !matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists
        )
    {
        warn!(%error, "cannot reserve or free the space of a WAL file");
    }
}
