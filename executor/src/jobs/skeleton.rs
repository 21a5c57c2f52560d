//! Restores a database in place. `etcdutl` copies its input, so it gets only a skeleton: the database with just the
//! newest revision of its keys. What it makes of that is merged into the database.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use etcd_admin::pages::in_place;
use tokio::task::spawn_blocking;

use crate::volume::SKELETON;
use crate::volume::files::{self, PathContext, TemporaryFile};

/// The skeleton of a database. Its file is deleted when this is dropped.
///
/// A cancelled job cannot stop a blocking thread. The threads therefore get only open files, so that they cannot touch
/// those of the next attempt, which have the same names.
pub(super) struct Skeleton {
    file: TemporaryFile,
    database: File,
    database_path: PathBuf,
}

impl Skeleton {
    /// Writes the skeleton of `database` to the volume `data`. The database does not change.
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

    /// Merges `restored`, which `etcdutl` has made of the skeleton, into the database, and syncs that.
    pub(super) async fn merge(self, restored: &Path) -> io::Result<()> {
        let (database, changes) = (self.database, files::open(restored)?);
        // Without its database, the directory cannot be taken for a finished one that has lost its keys.
        files::remove_file(restored)?;
        spawn_blocking(move || in_place::merge_skeleton(&database, &changes))
            .await?
            .with_path("merge the new cluster's metadata into", &self.database_path)
    }
}
