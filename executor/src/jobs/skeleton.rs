//! Restores a database in place, without copying it.
//!
//! `etcdutl` always copies its input, so it gets only a skeleton: the database with just the single
//! newest revision in its key bucket. The output of `etcdutl` is then merged back into the full
//! database.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use etcd_admin::pages::in_place;
use tokio::task::spawn_blocking;

use crate::volume::SKELETON;
use crate::volume::files::{self, PathContext, TemporaryFile};

/// A small copy of a database with its metadata but almost none of its keys, as input for
/// `etcdutl`. The skeleton's file is deleted on drop.
///
/// Cancelling a job does not stop its blocking threads. The threads therefore get open files
/// instead of paths, so that they cannot touch the next attempt's files, which have the same names.
pub(super) struct Skeleton {
    file: TemporaryFile,
    database: File,
    database_path: PathBuf,
}

impl Skeleton {
    /// Writes the skeleton of `database` to a temporary file in the directory `data`, without
    /// modifying the database.
    pub(super) async fn write(database: &Path, data: &Path) -> io::Result<Self> {
        let skeleton = Skeleton {
            database: files::open_for_update(database)?,
            database_path: database.to_owned(),
            file: TemporaryFile(data.join(SKELETON)),
        };
        let target = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(skeleton.path())
            .with_path("create", skeleton.path())?;
        let source = skeleton.database.try_clone()?;
        spawn_blocking(move || in_place::write_skeleton(&source, target))
            .await?
            .with_path("copy the metadata of", database)?;
        Ok(skeleton)
    }

    pub(super) fn path(&self) -> &Path {
        &self.file.0
    }

    /// Merges `restored`, the database that `etcdutl` has produced from the skeleton, into the full
    /// database, and syncs the result.
    pub(super) async fn merge(self, restored: &Path) -> io::Result<()> {
        let (database, changes) = (self.database, files::open(restored)?);
        // Unlink the restored skeleton first. Otherwise, its directory could be mistaken for a
        // finished restore, although that database lacks the keys.
        files::remove_file(restored)?;
        spawn_blocking(move || in_place::merge_skeleton(&database, &changes))
            .await?
            .with_path("merge the new cluster's metadata into", &self.database_path)
    }
}
