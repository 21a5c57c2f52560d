//! Data of a replaced cluster that is in no backup yet. A marker file in its directory keeps it from being
//! deleted, whatever later launch specs say, so it also outlives the loss of the scheduler's state.

use std::io;
use std::path::{Path, PathBuf};

use etcd_admin::data_dir::{self, DataDir};
use etcd_admin::pages::Pages;
use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LaunchSpec, LogPosition, MemberId, SupersededIdentity};

use crate::volume;
use crate::volume::files::{self, PathContext};

const MARKER: &str = "kept.json";

/// What to mark the data in place with, if it has to be kept: all data of another cluster that has had a leader.
pub(crate) fn wanted(
    spec: &LaunchSpec,
    data: &Path,
    owner: SupersededIdentity,
) -> io::Result<Option<KeptData>> {
    if owner.cluster_id == spec.identity.cluster_id {
        return Ok(None);
    }
    // An export or a rollback appends to the WAL later.
    let wal = etcd_admin::log_end(data).map_err(io::Error::other)?;
    let mut log_end = LogPosition {
        term: wal.term,
        index: wal.index,
    };
    let lacks_wal = wal.damage.is_some() || wal.index == 0;
    let database = data.join(volume::DATABASE);
    if lacks_wal && files::exists(&database)? {
        // A database that cannot be parsed cannot be saved either.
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
    // Entries of term 1 come from the bootstrap. A database of etcd 3.4 has no term.
    let had_leader = log_end.term != 1 && log_end.index > 0;
    Ok(had_leader.then_some(KeptData {
        owner,
        log_end,
        lacks_wal,
    }))
}

/// The data in place as a reader task reports it: as it would be marked if it were set aside now. Data that needs no
/// saving is listed too, without a position, which tells the scheduler that this executor has looked.
pub(crate) fn in_place(spec: &LaunchSpec, data: &Path) -> io::Result<Option<KeptData>> {
    let Some(owner) = owner_in_place(data)? else {
        return Ok(None);
    };
    let empty = KeptData {
        owner,
        log_end: LogPosition::default(),
        lacks_wal: false,
    };
    Ok(Some(wanted(spec, data, owner)?.unwrap_or(empty)))
}

/// Whose data is in place. Without a guard file the WAL says it, so that such a volume never looks empty.
pub(crate) fn owner_in_place(data: &Path) -> io::Result<Option<SupersededIdentity>> {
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

/// Sets the data in place aside, if it is this copy. An export applies the WAL as a cluster of one member, so no member
/// may ever start on that directory again.
pub(crate) fn set_aside_for_export(
    spec: &LaunchSpec,
    data: &Path,
    copy: &KeptData,
) -> io::Result<()> {
    if in_place(spec, data)? == Some(*copy) {
        volume::set_aside(data, &copy.owner, Some(*copy))?;
    }
    Ok(())
}

/// The directory of this very copy.
pub(crate) fn find(data: &Path, copy: &KeptData) -> Option<PathBuf> {
    let mut directories = volume::directories_set_aside(data).ok()?.into_iter();
    directories.rfind(|aside| {
        read(aside).is_ok_and(|kept| kept == Some(*copy))
            && aside.join(volume::DATABASE).is_file()
    })
}

/// Whether the database has all that can still be read of the WAL.
pub(crate) fn is_database_only(aside: &Path) -> bool {
    let kept = read(aside).ok().flatten().filter(|kept| kept.lacks_wal);
    lacks_wal(aside).unwrap_or(false)
        || kept.is_some_and(|kept| {
            etcd_admin::log_end(aside).is_ok_and(|wal| wal.index < kept.log_end.index)
        })
}

pub(crate) fn lacks_wal(data: &Path) -> io::Result<bool> {
    Ok(data_dir::inspect(data).map_err(io::Error::other)? == DataDir::NoWal)
}

/// Marks a directory before the data is moved there.
pub(crate) fn mark(aside: &Path, kept: &KeptData) -> io::Result<()> {
    let new = aside.join(format!("{MARKER}.new"));
    files::write_synced(&new, &serde_json::to_vec(kept)?)?;
    files::rename(&new, &aside.join(MARKER))?;
    files::sync_directory(aside)
}

/// Whether a directory must not be deleted. In doubt it stays.
pub(crate) fn is_kept(aside: &Path) -> bool {
    aside.join(MARKER).try_exists().unwrap_or(true)
}

/// The marker of a directory, if it has one.
pub(crate) fn read(aside: &Path) -> io::Result<Option<KeptData>> {
    let marker = aside.join(MARKER);
    match files::read(&marker) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(
            serde_json::from_slice(&text?).with_path("parse", &marker)?,
        )),
    }
}

/// From now on the directory is deleted like any other that was set aside.
pub(crate) fn release(aside: &Path) -> io::Result<()> {
    files::remove_file(&aside.join(MARKER))
}
