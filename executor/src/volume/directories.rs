//! The paths of a task's sandbox and volume.

use std::path::{Path, PathBuf};

use etcd_launch::DATA_DIRECTORY;

/// The paths of a task's sandbox and volume. They are resolved once, when the task starts.
///
/// With Mesos' `filesystem/posix` isolator, the sandbox has only a symbolic link to the volume. A
/// job that cleans up sandboxes can delete that link, and an etcd that used the link would exit at
/// its next snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Directories {
    pub(crate) sandbox: PathBuf,
    /// etcd's data directory, which is the root of the volume.
    pub(crate) data: PathBuf,
}

impl Directories {
    /// Resolves the sandbox's link to the volume. A link that cannot be resolved is used as it is,
    /// so that the data directory check before etcd's start reports the problem.
    pub(crate) fn resolve(sandbox: &Path) -> Self {
        let link = sandbox.join(DATA_DIRECTORY);
        let data = match link.canonicalize() {
            // The path must be valid UTF-8, because etcd's arguments are built as strings.
            Ok(volume) if volume.to_str().is_some() => volume,
            _ => link,
        };
        Directories {
            sandbox: sandbox.to_owned(),
            data,
        }
    }
}
