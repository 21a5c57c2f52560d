//! Decides where a command may write a file, and ends such a command cleanly on a signal.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::commands::snapshot::cannot_write;
use crate::failure::Failure;

/// Linux follows no more links in one path.
const MAX_LINKS: usize = 40;

/// The path to rename a finished file to: `path`, or the end of its symbolic links.
///
/// # Errors
///
/// If something other than a regular file is there, which the rename would destroy.
pub(crate) fn resolve_target(path: &Path) -> Result<PathBuf, Failure> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {}
        Ok(_) => {
            return Err(Failure::Usage(format!(
                "{} is not a regular file. {ONLY_FILES}",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(cannot_write(path, error)),
    }
    // `canonicalize` fails for a link whose file does not exist yet.
    let mut target = path.to_owned();
    for _ in 0..=MAX_LINKS {
        match fs::read_link(&target) {
            Ok(next) => target = target.parent().unwrap_or(Path::new("")).join(next),
            Err(_) => return Ok(target),
        }
    }
    let error = io::Error::other("too many levels of symbolic links");
    Err(cannot_write(path, error))
}

/// Why stdout, pipes and devices are refused.
pub(crate) const ONLY_FILES: &str = "This command creates its file only once the data is complete, so name a regular \
    file. To stream a snapshot, use GET /v1/snapshot";

/// Runs a command until SIGINT or SIGTERM. It is then dropped, which deletes its unfinished file.
///
/// # Errors
///
/// If the command fails, or a signal interrupts it. `what` names the unsaved file in that message.
pub(crate) async fn interruptible(
    what: &str,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        // The handlers are installed by the first poll, which must come before the file exists.
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {}
        Some(()) = sigterm() => {}
        result = command => return result,
    }
    Err(Failure::GaveUp(format!("interrupted: no {what} was saved")))
}

#[cfg(unix)]
async fn sigterm() -> Option<()> {
    use tokio::signal::unix::{SignalKind, signal};

    signal(SignalKind::terminate()).ok()?.recv().await
}

#[cfg(not(unix))]
async fn sigterm() -> Option<()> {
    std::future::pending().await
}
