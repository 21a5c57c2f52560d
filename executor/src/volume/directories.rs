//! The paths of a task's sandbox and volume.

use std::path::{Path, PathBuf};

use etcd_launch::DATA_DIRECTORY;

/// Where a task has its files. They are resolved once, when the task starts.
///
/// With Mesos' `filesystem/posix` isolator, the sandbox has only a symbolic link to the volume. A job that cleans up
/// sandboxes deletes that link, and an etcd that used it would exit at its next snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Directories {
    pub(crate) sandbox: PathBuf,
    /// etcd's data directory, which is the root of the volume.
    pub(crate) data: PathBuf,
}

impl Directories {
    /// A link that cannot be resolved is kept, so that the data gate reports what is wrong with it.
    pub(crate) fn resolve(sandbox: &Path) -> Self {
        let link = sandbox.join(DATA_DIRECTORY);
        let data = match link.canonicalize() {
            // etcd's arguments are strings.
            Ok(volume) if volume.to_str().is_some() => volume,
            _ => link,
        };
        Directories {
            sandbox: sandbox.to_owned(),
            data,
        }
    }
}
