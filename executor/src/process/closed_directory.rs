//! Finds an ancestor directory of a sandbox that a user is not permitted to enter.
//!
//! A Mesos agent creates these directories as root, with its own umask. With umask 027, no other
//! user can reach a file in the sandbox by its absolute path, and the resulting error names only
//! the file instead of the directory.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tokio::process::Command;

/// The exit code of `test -x` for a directory that cannot be entered. `chroot` uses codes from 125
/// up for its own failures.
const NOT_SEARCHABLE_EXIT_CODE: i32 = 1;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InaccessibleDirectory(PathBuf);

impl fmt::Display for InaccessibleDirectory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "service.user cannot enter {}. Start the Mesos agent with umask 022, and run `chmod o+x` on the \
             directories that it has created",
            self.0.display()
        )
    }
}

/// Returns the ancestors of `path`, from the root down.
fn ancestors_from_root(path: &Path) -> Vec<&Path> {
    let mut directories: Vec<&Path> = path.ancestors().skip(1).collect();
    directories.reverse();
    directories
}

/// Returns the topmost ancestor of `path` that the executor itself cannot enter, if any.
pub(crate) fn find(path: &Path) -> Option<InaccessibleDirectory> {
    let is_closed = |directory: &&Path| {
        let entered = std::fs::metadata(directory.join("."));
        entered.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let closed = ancestors_from_root(path).into_iter().find(is_closed)?;
    Some(InaccessibleDirectory(closed.to_owned()))
}

/// Finds an ancestor of `path` that `user` cannot enter. The test runs as that user, because mode
/// bits do not reflect ACLs. Returns `None` if there is no such directory, or if the executor
/// cannot switch to that user.
pub(crate) async fn find_for_user(
    user: &str,
    path: &Path,
) -> Option<InaccessibleDirectory> {
    let (group, groups) = (group_ids(user, "-g").await?, group_ids(user, "-G").await?);
    let test = async |directory: &Path| {
        let mut command = Command::new("chroot");
        command
            .arg(format!("--userspec={user}:{group}"))
            .arg(format!("--groups={groups}"))
            .args(["/", "test", "-x"])
            .arg(directory)
            .kill_on_drop(true);
        command.output().await.ok()?.status.code()
    };
    // Test with `/` first, because a `chroot` that is not from coreutils may not support these
    // flags.
    test(Path::new("/")).await.filter(|code| *code == 0)?;
    for directory in ancestors_from_root(path) {
        if test(directory).await == Some(NOT_SEARCHABLE_EXIT_CODE) {
            return Some(InaccessibleDirectory(directory.to_owned()));
        }
        // Stop here, since the agent creates new directories below `executors` for the next
        // executor.
        if directory.ends_with("executors") {
            break;
        }
    }
    None
}

/// Returns the IDs that `id` prints for `user` with this flag, separated by commas.
async fn group_ids(user: &str, flag: &str) -> Option<String> {
    let output = Command::new("id").args([flag, "--", user]).output().await;
    let output = output.ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().replace(' ', ","))
}
