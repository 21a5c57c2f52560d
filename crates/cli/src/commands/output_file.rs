//! Validates the path of a command's output file, and removes the unfinished file if a signal
//! interrupts the command.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::commands::snapshot::cannot_write;
use crate::failure::Failure;

/// The most symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// Returns the path to rename a finished file to: `path` itself, or its final target if it is a
/// symbolic link.
///
/// # Errors
///
/// If the path exists and is not a regular file, because the rename would destroy it.
pub(crate) fn resolve_target(path: &Path) -> Result<PathBuf, Failure> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {}
        Ok(_) => {
            return Err(Failure::Usage(format!(
                "{} is not a regular file. {REGULAR_FILE_HINT}",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(cannot_write(path, error)),
    }
    // Follow the links by hand, because `canonicalize` fails for a link whose target does not exist
    // yet.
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

/// The part of an error message that explains why stdout, pipes and devices are refused as an
/// output file.
pub(crate) const REGULAR_FILE_HINT: &str = "This command creates its file only once the data is complete, so name a regular \
    file. To stream a snapshot, use GET /v1/snapshot";

/// Runs `command` until it finishes or SIGINT or SIGTERM arrives. On a signal the future is
/// dropped, which deletes its unfinished file.
///
/// # Errors
///
/// If the command fails, or a signal interrupts it. `file_description` names the unsaved file in
/// the message about the interruption.
pub(crate) async fn interruptible(
    file_description: &str,
    command: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        // Poll the signals first: their first poll installs the handlers, which must happen before
        // the command creates its file.
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {}
        Some(()) = sigterm() => {}
        result = command => return result,
    }
    Err(Failure::GaveUp(format!(
        "interrupted: no {file_description} was saved"
    )))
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
