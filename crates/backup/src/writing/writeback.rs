//! Flushes an archive to a local disk while it is being written, so that the final fsync has little
//! left to wait for.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tokio::task::{JoinHandle, spawn_blocking};

const FLUSH_INTERVAL_BYTES: u64 = 32 << 20;

pub(super) struct Writeback {
    /// The directory of the backup. All files in it are flushed, because `object_store` chooses the
    /// name of the unfinished file.
    pub(super) directory: PathBuf,
    flushed_bytes: u64,
    flush: Option<JoinHandle<io::Result<()>>>,
}

impl Writeback {
    pub(super) fn new(directory: PathBuf) -> Self {
        Writeback {
            directory,
            flushed_bytes: 0,
            flush: None,
        }
    }

    /// Starts a flush in the background if enough bytes were written since the previous flush, and
    /// that flush has finished. This never waits for the disk.
    pub(super) async fn flush_if_due(&mut self, stored_bytes: u64) -> io::Result<()> {
        let is_due = stored_bytes >= self.flushed_bytes + FLUSH_INTERVAL_BYTES;
        if is_due && self.flush.as_ref().is_none_or(JoinHandle::is_finished) {
            self.finish().await?;
            self.flushed_bytes = stored_bytes;
            let directory = self.directory.clone();
            self.flush = Some(spawn_blocking(move || flush_files(&directory)));
        }
        Ok(())
    }

    /// Waits for the flush in progress, if any. An error from it must fail the backup, because
    /// before Linux 4.13 only the first fsync of a file reports a failed write.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        match self.flush.take() {
            Some(flush) => flush.await?,
            None => Ok(()),
        }
    }
}

/// Syncs the data of all files in `directory`. A file that cannot be opened is skipped, and left to
/// the final fsync.
fn flush_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Ok(file) = File::options().write(true).open(entry.path()) {
            file.sync_data()?;
        }
    }
    Ok(())
}
