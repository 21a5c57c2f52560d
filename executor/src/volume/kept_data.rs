//! Protects the set-aside data of a replaced cluster until it is in a backup.
//!
//! A marker file in the data's directory prevents its deletion, whatever later launch specs say.
//! The protection therefore also survives the loss of the scheduler's state.

use std::io;
use std::path::{Path, PathBuf};

use etcd_admin::data_dir::{self, DataDir};
use etcd_admin::pages::Pages;
use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LaunchSpec, LogPosition, MemberId, SupersededIdentity};

use crate::volume;
use crate::volume::files::{self, PathContext};

const MARKER_FILE: &str = "kept.json";

/// Returns the marker with which the volume's current data must be protected when it is set aside,
/// or `None` if it needs no protection. Data is protected if it belongs to another cluster than the
/// launch's, and that cluster has had a leader.
pub(crate) fn required_marker(
    spec: &LaunchSpec,
    data: &Path,
    owner: SupersededIdentity,
) -> io::Result<Option<KeptData>> {
    if owner.cluster_id == spec.identity.cluster_id {
        return Ok(None);
    }
    // Record the end of the WAL now, because an export or a rollback appends to the WAL later.
    let wal = etcd_admin::log_end(data).map_err(io::Error::other)?;
    let mut log_end = LogPosition {
        term: wal.term,
        index: wal.index,
    };
    let lacks_wal = wal.damage.is_some() || wal.index == 0;
    let database = data.join(volume::DATABASE);
    if lacks_wal && files::exists(&database)? {
        // A database that cannot be parsed counts as empty, since it could not be saved anyway.
        let contents = Pages::read(files::open(&database)?)
            .with_path("read", &database)?
            .finish()
            .unwrap_or_default();
        if contents.applied_index > wal.index {
            log_end = LogPosition {
                term: contents.applied_term,
                index: contents.applied_index,
            };
        }
    }
    // Entries of term 1 come from the bootstrap, before any election. Term 0 does count, because a
    // database of etcd 3.4 records no term.
    let had_leader = log_end.term != 1 && log_end.index > 0;
    Ok(had_leader.then_some(KeptData {
        owner,
        log_end,
        lacks_wal,
    }))
}

/// Describes the volume's current data for the report of a reader task, with the marker that the
/// data would get if it were set aside now. Data that needs no saving is reported too, without a
/// log position, so that the scheduler knows that the volume was inspected.
pub(crate) fn describe_current_data(
    spec: &LaunchSpec,
    data: &Path,
) -> io::Result<Option<KeptData>> {
    let Some(owner) = owner_of_current_data(data)? else {
        return Ok(None);
    };
    let empty = KeptData {
        owner,
        log_end: LogPosition::default(),
        lacks_wal: false,
    };
    Ok(Some(required_marker(spec, data, owner)?.unwrap_or(empty)))
}

/// Returns the member whose data is in the volume's data directory, or `None` if the volume is
/// empty. Without a guard file, the owner is read from the WAL, so that a volume with data is never
/// reported as empty.
pub(crate) fn owner_of_current_data(
    data: &Path,
) -> io::Result<Option<SupersededIdentity>> {
    if let Some(guard) = volume::read_guard(data)? {
        return Ok(Some(SupersededIdentity {
            cluster_id: guard.identity.cluster_id,
            member_id: guard.identity.member_id,
        }));
    }
    match data_dir::inspect(data).map_err(io::Error::other)? {
        DataDir::Wal(wal) => Ok(Some(SupersededIdentity {
            cluster_id: ClusterId(wal.cluster_id),
            member_id: MemberId(wal.member_id),
        })),
        DataDir::Empty | DataDir::NoWal
            if !files::exists(&data.join(volume::DATABASE))? =>
        {
            Ok(None)
        }
        _ => Err(io::Error::other(
            "the volume has files of etcd, and neither a guard file nor a readable WAL says whose they are",
        )),
    }
}

/// Moves the volume's current data aside if it is the `copy` to be exported. An export applies the
/// WAL by running etcd as a one-member cluster, so no regular member may ever start on that data
/// again.
pub(crate) fn set_aside_for_export(
    spec: &LaunchSpec,
    data: &Path,
    copy: &KeptData,
) -> io::Result<()> {
    if describe_current_data(spec, data)? == Some(*copy) {
        volume::set_aside(data, &copy.owner, Some(*copy))?;
    }
    Ok(())
}

/// Returns the set-aside directory whose marker equals `copy` and that has a database.
pub(crate) fn find(data: &Path, copy: &KeptData) -> Option<PathBuf> {
    let mut directories = volume::directories_set_aside(data).ok()?.into_iter();
    directories.rfind(|set_aside_dir| {
        read_marker(set_aside_dir).is_ok_and(|kept| kept == Some(*copy))
            && set_aside_dir.join(volume::DATABASE).is_file()
    })
}

/// Whether the database in a set-aside directory must be exported without its WAL, because the WAL
/// is missing, or its readable part ends before the database's last applied entry.
pub(crate) fn is_database_only(set_aside_dir: &Path) -> bool {
    let kept = read_marker(set_aside_dir)
        .ok()
        .flatten()
        .filter(|kept| kept.lacks_wal);
    lacks_wal(set_aside_dir).unwrap_or(false)
        || kept.is_some_and(|kept| {
            etcd_admin::log_end(set_aside_dir)
                .is_ok_and(|wal| wal.index < kept.log_end.index)
        })
}

pub(crate) fn lacks_wal(data: &Path) -> io::Result<bool> {
    Ok(data_dir::inspect(data).map_err(io::Error::other)? == DataDir::NoWal)
}

/// Writes the marker file that protects a set-aside directory from deletion. Call this before
/// moving the data there.
pub(crate) fn write_marker(set_aside_dir: &Path, kept: &KeptData) -> io::Result<()> {
    let new = set_aside_dir.join(format!("{MARKER_FILE}.new"));
    files::write_synced(&new, &serde_json::to_vec(kept)?)?;
    files::rename(&new, &set_aside_dir.join(MARKER_FILE))?;
    files::sync_directory(set_aside_dir)
}

/// Whether a set-aside directory has a marker, and so must not be deleted. Also returns `true` if
/// that cannot be determined.
pub(crate) fn has_marker(set_aside_dir: &Path) -> bool {
    set_aside_dir.join(MARKER_FILE).try_exists().unwrap_or(true)
}

/// Reads the marker of a set-aside directory, or returns `None` if there is no marker.
pub(crate) fn read_marker(set_aside_dir: &Path) -> io::Result<Option<KeptData>> {
    let marker = set_aside_dir.join(MARKER_FILE);
    match files::read(&marker) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(
            serde_json::from_slice(&text?).with_path("parse", &marker)?,
        )),
    }
}

/// Removes the marker, so that the directory is cleaned up like any other set-aside data.
pub(crate) fn release(set_aside_dir: &Path) -> io::Result<()> {
    files::remove_file(&set_aside_dir.join(MARKER_FILE))
}
