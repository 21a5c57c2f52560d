//! Finds the directory above a sandbox that a user cannot enter.
//!
//! An agent creates those directories as root, with its own umask. With 027, no other user reaches a file by its
//! absolute path, and the error names only the file.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tokio::process::Command;

/// The exit code of `test` for "no". `chroot` has 125 and more for failures of its own.
const NOT_SEARCHABLE: i32 = 1;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClosedDirectory(PathBuf);

impl fmt::Display for ClosedDirectory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "service.user cannot enter {}. Start the Mesos agent with umask 022, and run `chmod o+x` on the \
             directories that it has created",
            self.0.display()
        )
    }
}

/// The directories above a path, from the root down.
fn above(path: &Path) -> Vec<&Path> {
    let mut directories: Vec<&Path> = path.ancestors().skip(1).collect();
    directories.reverse();
    directories
}

/// The first directory on the way to this path that is closed to the executor itself.
pub(crate) fn find(path: &Path) -> Option<ClosedDirectory> {
    let is_closed = |directory: &&Path| {
        let entered = std::fs::metadata(directory.join("."));
        entered.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    let closed = above(path).into_iter().find(is_closed)?;
    Some(ClosedDirectory(closed.to_owned()))
}

/// Finds a directory above `path` that `user` cannot enter. It tries as that user, since mode bits do not show ACLs.
/// Returns `None` if there is no such directory, or if the executor cannot become that user.
pub(crate) async fn for_user(user: &str, path: &Path) -> Option<ClosedDirectory> {
    let (group, groups) = (ids(user, "-g").await?, ids(user, "-G").await?);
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
    // Another `chroot` than that of coreutils may not know these flags.
    test(Path::new("/")).await.filter(|code| *code == 0)?;
    for directory in above(path) {
        if test(directory).await == Some(NOT_SEARCHABLE) {
            return Some(ClosedDirectory(directory.to_owned()));
        }
        // The next executor gets directories of its own below this one.
        if directory.ends_with("executors") {
            break;
        }
    }
    None
}

/// What `id` prints with this flag, separated by commas.
async fn ids(user: &str, flag: &str) -> Option<String> {
    let output = Command::new("id").args([flag, "--", user]).output().await;
    let output = output.ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().replace(' ', ","))
}
