//! The volume: the guard file, the marker, and data that was set aside. Only data that
//! was set aside or staged is ever deleted.

pub(crate) mod aside_removal;
pub(crate) mod data_gate;
pub(crate) mod directories;
pub(crate) mod files;
pub(crate) mod incoming_snapshot;
pub(crate) mod kept_data;
pub(crate) mod wal_reserve;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use etcd_launch::guard::GUARD_FILE;
use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{
    ClusterId, FORMAT, Guard, INITIALIZED_MARKER, Identity, MemberId, Phase, PodIndex,
    SlotName, SupersededIdentity,
};

use self::files::{PathContext, sync_directory};

/// The directory that etcd creates in its data directory.
const MEMBER_DIRECTORY: &str = "member";
/// Its database, in the data directory.
pub(crate) const DATABASE: &str = "member/snap/db";
/// The directory on the volume for restored data that is not finished.
pub(crate) const UNFINISHED: &str = "restoring";
/// The downloaded snapshot, until it is the database in [`UNFINISHED`].
pub(crate) const DOWNLOAD: &str = "restoring.db";
/// The input of `etcdutl` in a restore in place.
pub(crate) const SKELETON: &str = "restoring-skeleton.db";
const STAGED_PREFIX: &str = "staged-";

/// Reads the guard file. A guard that cannot be read is an error, and does not count as
/// missing.
pub(crate) fn read_guard(data: &Path) -> io::Result<Option<Guard>> {
    let path = data.join(GUARD_FILE);
    let text = match files::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let guard: Guard = serde_json::from_slice(&text)
        .map_err(|error| {
            // Valid JSON may be the guard of a later release, which must stay.
            let why = if error.is_data() {
                error.to_string()
            } else {
                format!("{error}. Delete this damaged file, and the data is identified by its WAL")
            };
            io::Error::new(io::ErrorKind::InvalidData, why)
        })
        .with_path("parse", &path)?;
    if guard.format > FORMAT {
        let why = format!(
            "{GUARD_FILE} has format {}, newer than this executor",
            guard.format
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(Some(guard))
}

/// Whose data is in place on a volume that a reader lists.
pub(crate) fn held(data: &Path, guard: &Guard) -> io::Result<Phase> {
    // The guard file is written at each start of etcd.
    let started = files::metadata(&data.join(GUARD_FILE))?.modified()?;
    let started = started.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Phase::Holds {
        cluster_id: guard.identity.cluster_id,
        member_id: guard.identity.member_id,
        started_ms: u64::try_from(started.as_millis()).unwrap_or(u64::MAX),
        members: guard.members,
        last_pod: read_last_pod(data).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the members from the database");
            None
        }),
    })
}

/// The highest pod among the members in etcd's database. A member that has never started has no name, and does not count.
fn read_last_pod(data: &Path) -> io::Result<Option<PodIndex>> {
    let database = files::open(&data.join(DATABASE))?;
    let mut last = None;
    for json in etcd_admin::pages::read_members(&database)? {
        let member: serde_json::Value = serde_json::from_slice(&json)?;
        let name = member["name"].as_str().and_then(SlotName::of_task_name);
        last = last.max(name.map(SlotName::pod));
    }
    Ok(last)
}

/// Writes the guard file. When this returns, it is complete and on disk. The directory
/// must exist, since it is a volume from the agent.
pub(crate) fn write_guard(data: &Path, guard: &Guard) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(guard)?;
    let new = data.join(format!("{GUARD_FILE}.new"));
    files::write_synced(&new, &text)?;
    files::rename(&new, &data.join(GUARD_FILE))?;
    sync_directory(data)
}

/// Moves the data of a former member, guard file included, into a separate directory on
/// the same volume. `kept` marks data that may have to be kept.
pub(crate) fn set_aside(
    data: &Path,
    owner: &SupersededIdentity,
    kept: Option<KeptData>,
) -> io::Result<PathBuf> {
    let mut number = directories_of(data, owner)?
        .last()
        .map_or(1, |(last, _)| last + 1);
    let aside = loop {
        let name = aside_name(owner.cluster_id, owner.member_id, number);
        match files::create_dir(&data.join(&name)) {
            Ok(()) => break data.join(name),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    };
    if let Some(kept) = kept {
        kept_data::write_marker(&aside, &kept)?;
    }
    for name in [INITIALIZED_MARKER, MEMBER_DIRECTORY] {
        rename_if_there(&data.join(name), &aside.join(name))?;
    }
    sync_directory(&aside)?;
    sync_directory(data)?;
    // The guard file is moved last, when the rest is safely there. After a crash before
    // that, it is still in its place, and the move is repeated.
    rename_if_there(&data.join(GUARD_FILE), &aside.join(GUARD_FILE))?;
    sync_directory(&aside)?;
    sync_directory(data)?;
    Ok(aside)
}

/// Makes restored data the data of the member. Until then, etcd does not see it.
pub(crate) fn put_in_place(data: &Path, restored: &Path) -> io::Result<()> {
    files::rename(
        &restored.join(MEMBER_DIRECTORY),
        &data.join(MEMBER_DIRECTORY),
    )?;
    sync_directory(data)?;
    files::remove_dir_all(restored)
}

/// Where the finished data directory of a future member is.
pub(crate) fn staged(data: &Path, member: &Identity) -> PathBuf {
    data.join(format!(
        "{STAGED_PREFIX}{}-{}",
        member.cluster_id, member.member_id
    ))
}

/// Declares the restored data complete.
pub(crate) fn finish_staging(data: &Path, member: &Identity) -> io::Result<()> {
    files::rename(&data.join(UNFINISHED), &staged(data, member))?;
    sync_directory(data)
}

/// Starts from staged data. Returns false if there is none for this member.
pub(crate) fn use_staged(data: &Path, member: &Identity) -> io::Result<bool> {
    let staged = staged(data, member);
    if !staged.join(DATABASE).is_file() {
        return Ok(false);
    }
    put_in_place(data, &staged).map(|()| true)
}

/// Deletes all staged data, finished or not.
pub(crate) fn remove_staged(data: &Path) -> io::Result<()> {
    for entry in files::read_dir(data)? {
        let name = entry.file_name();
        if name
            .to_str()
            .is_some_and(|it| it.starts_with(STAGED_PREFIX))
        {
            // A crash must not leave a part of it under this name.
            let _ = fs::remove_dir_all(data.join(UNFINISHED));
            files::rename(&entry.path(), &data.join(UNFINISHED))?;
        }
    }
    let is_left = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
    let removed = [
        files::remove_file(&data.join(DOWNLOAD)),
        files::remove_file(&data.join(SKELETON)),
        files::remove_dir_all(&data.join(UNFINISHED)),
    ];
    removed
        .into_iter()
        .filter_map(Result::err)
        .find(is_left)
        .map_or(Ok(()), Err)
}

fn aside_name(cluster_id: ClusterId, member_id: MemberId, number: u32) -> String {
    format!("aside-{cluster_id}-{member_id}-{number}")
}

/// Whether [`set_aside`] could have given a directory this name.
fn is_aside_name(name: &str) -> bool {
    let parse = || {
        let mut parts = name.strip_prefix("aside-")?.split('-');
        let cluster_id = parts.next()?.parse().ok()?;
        let member_id = parts.next()?.parse().ok()?;
        let number = parts.next()?.parse().ok()?;
        Some(aside_name(cluster_id, member_id, number))
    };
    // The name is built again and compared, so that a merely similar name does not match.
    parse().is_some_and(|again| again == name)
}

/// The newest data of a former member that was set aside.
pub(crate) fn data_of(data: &Path, owner: &SupersededIdentity) -> Option<PathBuf> {
    if *owner == SupersededIdentity::ANY {
        let all = directories_set_aside(data).ok()?.into_iter();
        let written = |it: &PathBuf| fs::metadata(it.join(DATABASE))?.modified();
        let all = all.filter_map(|it| Some((written(&it).ok()?, it)));
        return all.max().map(|(_, directory)| directory);
    }
    let mut directories = directories_of(data, owner)
        .ok()?
        .into_iter()
        .map(|(_, path)| path);
    directories.rfind(|directory| directory.join(DATABASE).is_file())
}

/// Whether a reseed without space has made the database of a directory that was set aside the present member's.
pub(crate) fn shares_live_database(data: &Path, aside: &Path) -> bool {
    let inode =
        |directory: &Path| Some(fs::metadata(directory.join(DATABASE)).ok()?.ino());
    inode(data).is_some_and(|live| inode(aside) == Some(live))
}

/// The directories of one former member with their numbers, oldest first. Deletions leave gaps.
fn directories_of(
    data: &Path,
    owner: &SupersededIdentity,
) -> io::Result<Vec<(u32, PathBuf)>> {
    let numbered = directories_set_aside(data)?.into_iter().filter_map(|path| {
        let name = path.file_name()?.to_str()?;
        let number = name.rsplit('-').next()?.parse().ok()?;
        (name == aside_name(owner.cluster_id, owner.member_id, number))
            .then_some((number, path))
    });
    let mut numbered: Vec<(u32, PathBuf)> = numbered.collect();
    numbered.sort_unstable();
    Ok(numbered)
}

/// The directories that [`set_aside`] has created on this volume, in order. Symbolic
/// links do not count, whatever their name.
pub(crate) fn directories_set_aside(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in files::read_dir(data)? {
        let is_one = entry.file_name().to_str().is_some_and(is_aside_name);
        if is_one && entry.file_type().with_path("stat", &entry.path())?.is_dir() {
            found.push(entry.path());
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Deletes one of [`directories_set_aside`]. Links in it are deleted and not followed. If
/// a crash leaves a part of it, the next call finds that.
pub(crate) fn delete_set_aside(aside: &Path) -> io::Result<()> {
    files::remove_dir_all(aside)
}

/// Deletes data that was set aside if the volume has no room for as much new data, or for what is
/// needed. `limit` is the size of the volume in bytes, or 0 if only its disk limits it. The disk has
/// to hold so many `copies`.
pub(crate) fn make_room(
    data: &Path,
    limit: u64,
    needed: u64,
    copies: u64,
) -> io::Result<()> {
    for aside in directories_set_aside(data)? {
        let free = free_space(data, limit, copies)?;
        if !kept_data::has_marker(&aside) && free < size_of(&aside)?.max(needed) {
            tracing::warn!(aside = %aside.display(), free, "deleting data that was set aside: the volume has no space for a second copy");
            delete_set_aside(&aside)?;
        }
    }
    Ok(())
}

/// How many bytes the volume can still take. `limit` and `copies` are as in [`make_room`].
pub(crate) fn free_space(data: &Path, limit: u64, copies: u64) -> io::Result<u64> {
    let free = files::available_bytes(data)? / copies;
    Ok(match limit {
        0 => free,
        _ => free.min(limit.saturating_sub(size_of(data)?)),
    })
}

/// The size of etcd's files, in bytes.
pub(crate) fn size_of_member(data: &Path) -> io::Result<u64> {
    size_of(&data.join(MEMBER_DIRECTORY))
}

/// The size of all data that was set aside, in bytes.
pub(crate) fn size_set_aside(data: &Path) -> io::Result<u64> {
    directories_set_aside(data)?
        .iter()
        .map(|aside| size_of(aside))
        .sum()
}

/// The size of all files below a directory, in bytes.
///
/// Two kinds of entries count as empty: those that are deleted meanwhile, and those that this user may not read. The
/// latter are not ours, like the `lost+found` that ext4 has at the top of a MOUNT disk.
fn size_of(directory: &Path) -> io::Result<u64> {
    let mut size = 0;
    for entry in files::read_dir(directory)? {
        match size_of_entry(&entry) {
            Ok(bytes) => size += bytes,
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {}
                _ => return Err(error),
            },
        }
    }
    Ok(size)
}

fn size_of_entry(entry: &fs::DirEntry) -> io::Result<u64> {
    let path = entry.path();
    let metadata = entry.metadata().with_path("stat", &path)?;
    if metadata.is_dir() {
        size_of(&path)
    } else {
        Ok(metadata.len())
    }
}

fn rename_if_there(from: &Path, to: &Path) -> io::Result<()> {
    match files::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Marks the data as ready, for operators and their scripts.
pub(crate) fn mark_initialized(data: &Path) -> io::Result<()> {
    let marker = data.join(INITIALIZED_MARKER);
    File::options()
        .create(true)
        .append(true)
        .open(&marker)
        .with_path("create", &marker)
        .map(drop)
}

/// Whether etcd has answered clients with this data.
pub(crate) fn is_marked_initialized(data: &Path) -> bool {
    data.join(INITIALIZED_MARKER).exists()
}

/// Deletes etcd's files.
pub(crate) fn remove_member(data: &Path) -> io::Result<()> {
    files::remove_dir_all(&data.join(MEMBER_DIRECTORY))?;
    sync_directory(data)
}

#[cfg(test)]
mod tests {
    use etcd_launch::{ClusterId, ClusterToken, Identity, MemberId};

    use super::*;

    #[test]
    fn a_database_is_live_only_while_the_present_member_has_the_same_file() {
        let volume = tempfile::tempdir().unwrap();
        let (data, aside) = (volume.path(), &volume.path().join("aside"));
        for directory in [data, aside] {
            fs::create_dir_all(directory.join("member/snap")).unwrap();
        }
        fs::write(aside.join(DATABASE), "db").unwrap();
        assert!(!shares_live_database(data, aside));
        fs::hard_link(aside.join(DATABASE), data.join(DATABASE)).unwrap();
        assert!(shares_live_database(data, aside));
        fs::remove_file(data.join(DATABASE)).unwrap();
        fs::write(data.join(DATABASE), "db").unwrap();
        assert!(!shares_live_database(data, aside));
    }

    #[test]
    fn data_is_found_after_a_crash_has_left_an_empty_directory() {
        let volume = tempfile::tempdir().unwrap();
        let data = volume.path();
        let owner = SupersededIdentity {
            cluster_id: ClusterId(1),
            member_id: MemberId(2),
        };
        let set_aside_database = || {
            fs::create_dir_all(data.join("member/snap")).unwrap();
            fs::write(data.join(DATABASE), "db").unwrap();
            set_aside(data, &owner, None).unwrap()
        };
        let empty = data.join(aside_name(owner.cluster_id, owner.member_id, 1));
        fs::create_dir(&empty).unwrap();
        let first = set_aside_database();
        delete_set_aside(&empty).unwrap();
        assert_eq!(data_of(data, &owner), Some(first));
        let second = set_aside_database();
        assert_eq!(data_of(data, &owner), Some(second));
    }

    fn sample() -> Guard {
        Guard {
            format: FORMAT,
            identity: Identity {
                token: ClusterToken("t".into()),
                cluster_id: ClusterId(1),
                member_id: MemberId(2),
            },
            wal_seen: false,
            members: None,
        }
    }

    #[test]
    fn guard_round_trip() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        assert_eq!(read_guard(data).unwrap(), None);
        write_guard(data, &sample()).unwrap();
        assert_eq!(read_guard(data).unwrap(), Some(sample()));
        // If the volume is missing, it is not created.
        assert!(write_guard(&data.join("absent"), &sample()).is_err());
    }

    #[test]
    fn an_unreadable_guard_is_not_no_guard() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(GUARD_FILE), "{").unwrap();
        assert!(read_guard(directory.path()).is_err());
        let newer = Guard {
            format: FORMAT + 1,
            ..sample()
        };
        write_guard(directory.path(), &newer).unwrap();
        assert!(read_guard(directory.path()).is_err());
    }

    /// A sparse file stands for a database that fills its disk.
    #[test]
    fn data_goes_where_the_disk_cannot_hold_both() {
        let directory = tempfile::tempdir().unwrap();
        let (data, aside) = (directory.path(), directory.path().join("aside-1-2-1"));
        fs::create_dir_all(aside.join("member")).unwrap();
        let database = File::create(aside.join("member/db")).unwrap();
        database.set_len(1 << 20).unwrap();
        make_room(data, 3 << 20, 0, 1).unwrap();
        assert!(aside.exists());
        // The disk has room, and the volume has not.
        make_room(data, (2 << 20) - 1, 0, 1).unwrap();
        assert!(!aside.exists());
        fs::create_dir_all(aside.join("member")).unwrap();
        let database = File::create(aside.join("member/db")).unwrap();
        let disk = rustix::fs::statvfs(data).unwrap();
        let free = disk.f_bavail * disk.f_frsize;
        database.set_len(free + (1 << 30)).unwrap();
        make_room(data, 0, 0, 1).unwrap();
        assert!(!aside.exists());
        // What is restored needs more room than what was there.
        fs::create_dir_all(aside.join("member")).unwrap();
        make_room(data, 1 << 20, 1 << 20, 1).unwrap();
        assert!(aside.exists());
        make_room(data, 1 << 20, (1 << 20) + 1, 1).unwrap();
        assert!(!aside.exists());
    }

    #[test]
    fn setting_aside_keeps_everything() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let owner = SupersededIdentity {
            cluster_id: ClusterId(1),
            member_id: MemberId(2),
        };
        for round in 1..3 {
            fs::create_dir(data.join("member")).unwrap();
            fs::write(data.join("member/x"), "data").unwrap();
            write_guard(data, &sample()).unwrap();
            let aside = set_aside(data, &owner, None).unwrap();
            assert_eq!(aside, data.join(format!("aside-1-2-{round}")));
            assert_eq!(fs::read_to_string(aside.join("member/x")).unwrap(), "data");
            assert_eq!(read_guard(&aside).unwrap(), Some(sample()));
            assert_eq!(read_guard(data).unwrap(), None);
        }
        let found = directories_set_aside(data).unwrap();
        assert_eq!(
            found,
            ["aside-1-2-1", "aside-1-2-2"].map(|name| data.join(name))
        );
        for aside in found {
            delete_set_aside(&aside).unwrap();
        }
        assert_eq!(fs::read_dir(data).unwrap().count(), 0);
    }

    #[test]
    fn only_our_own_names_are_taken() {
        #[track_caller]
        fn check(name: &str, expected: bool) {
            assert_eq!(is_aside_name(name), expected, "{name}");
        }
        check("aside-c1-b1-1", true);
        check("aside-ffffffffffffffff-0-4294967295", true);
        for other in [
            "member",
            "aside",
            "aside-c1-b1",
            "aside-c1-b1-",
            "aside-c1-b1-1-2",
            "aside-c1-b1-01",
            "aside-c1-b1-+1",
            "aside-C1-b1-1",
            "aside-0c1-b1-1",
            "aside-c1-b1-1 ",
            "aside-c1-xyz-1",
            "my-aside-c1-b1-1",
            "aside-10000000000000000-b1-1",
        ] {
            check(other, false);
        }
    }

    #[test]
    fn what_only_looks_like_it_stays() {
        let directory = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        fs::write(elsewhere.path().join("kept"), "").unwrap();
        let data = directory.path();
        let link =
            |at: PathBuf| std::os::unix::fs::symlink(elsewhere.path(), at).unwrap();
        link(data.join("aside-c1-b1-1"));
        fs::write(data.join("aside-c1-b1-2"), "a file").unwrap();
        fs::create_dir_all(data.join("aside-c1-b1-3/member")).unwrap();
        link(data.join("aside-c1-b1-3/member/wal"));
        fs::create_dir(data.join("aside-by-hand")).unwrap();

        let found = directories_set_aside(data).unwrap();
        assert_eq!(found, [data.join("aside-c1-b1-3")]);
        delete_set_aside(&found[0]).unwrap();
        assert!(elsewhere.path().join("kept").exists());
        assert_eq!(fs::read_dir(data).unwrap().count(), 3);

        // The path of the volume may itself be a link, as with some containerizers.
        fs::create_dir(data.join("aside-c1-b1-4")).unwrap();
        let mounted = elsewhere.path().join("mounted");
        std::os::unix::fs::symlink(data, &mounted).unwrap();
        let found = directories_set_aside(&mounted).unwrap();
        assert_eq!(found, [mounted.join("aside-c1-b1-4")]);
        assert!(directories_set_aside(&data.join("absent")).is_err());
    }
}
