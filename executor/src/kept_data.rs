//! Data of a replaced cluster that is in no backup yet. A marker file in its directory keeps it from being
//! deleted, whatever later launch specs say, so it also outlives the loss of the scheduler's state.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use etcd_admin::data_dir::{self, DataDir};
use etcd_admin::pages::Pages;
use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LaunchSpec, LogPosition, SupersededIdentity};

use crate::volume;

const MARKER: &str = "kept.json";

/// What to mark the data in place with, if it has to be kept: because the launch spec says so, or because
/// the scheduler cannot know of it. That is so after the loss of its state, and if the data has appeared
/// after this member `was_started`, as on a disk that is mounted late.
pub(crate) fn wanted(
    spec: &LaunchSpec,
    data: &Path,
    owner: SupersededIdentity,
    was_started: bool,
) -> io::Result<Option<KeptData>> {
    let is_wanted = [owner.cluster_id, ClusterId(0)]
        .iter()
        .any(|it| spec.kept_clusters.contains(it));
    let is_unexpected = was_started || !spec.history.superseded.contains(&owner);
    if owner.cluster_id == spec.identity.cluster_id || !(is_wanted || is_unexpected) {
        return Ok(None);
    }
    // An export or a rollback appends to the WAL later.
    let log_end = last_entry(data)?;
    // Entries of term 1 come from the bootstrap. Only an elected leader acknowledges writes.
    Ok((log_end.term > 1).then_some(KeptData { owner, log_end }))
}

/// The end of the WAL. If only the WAL is lost, the last entry that the database has applied.
fn last_entry(data: &Path) -> io::Result<LogPosition> {
    let database = data.join(volume::DATABASE);
    if lacks_wal(data)? && database.try_exists()? {
        // A database that cannot be parsed cannot be saved either.
        let contents = Pages::read(File::open(database)?)?
            .finish()
            .unwrap_or_default();
        return Ok(LogPosition {
            term: contents.applied_term,
            index: contents.applied_index,
        });
    }
    let end = etcd_admin::log_end(data).map_err(io::Error::other)?;
    Ok(LogPosition {
        term: end.term,
        index: end.index,
    })
}

pub(crate) fn lacks_wal(data: &Path) -> io::Result<bool> {
    Ok(data_dir::inspect(data).map_err(io::Error::other)? == DataDir::NoWal)
}

/// Marks a directory before the data is moved there.
pub(crate) fn mark(aside: &Path, kept: &KeptData) -> io::Result<()> {
    let new = aside.join(format!("{MARKER}.new"));
    let mut file = File::create(&new)?;
    file.write_all(&serde_json::to_vec(kept)?)?;
    file.sync_all()?;
    fs::rename(new, aside.join(MARKER))?;
    File::open(aside)?.sync_all()
}

/// Whether a directory must not be deleted. In doubt it stays.
pub(crate) fn is_kept(aside: &Path) -> bool {
    aside.join(MARKER).try_exists().unwrap_or(true)
}

/// The marker of a directory, if it has one.
pub(crate) fn read(aside: &Path) -> io::Result<Option<KeptData>> {
    match fs::read(aside.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(serde_json::from_slice(&text?)?)),
    }
}

/// From now on the directory is deleted like any other that was set aside.
pub(crate) fn release(aside: &Path) -> io::Result<()> {
    fs::remove_file(aside.join(MARKER))
}
