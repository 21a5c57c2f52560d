//! Copies a snapshot from a member to the store.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use etcd_admin::MemberClient;
use etcd_api::backups::Backup;
use etcd_backup::manifest::{Auth, Content, FORMAT};
use etcd_backup::{Keep, Manifest, Store, Writing};
use etcd_planner::alarms::megabytes;
use tracing::warn;

use super::continuous::auth_of;
use super::{BEFORE_RESTORE, Backups, NoBackup};
use crate::adapters::members;
use crate::adapters::members::breaker::Request;
use crate::adapters::members::snapshots::{self, Begun, Donors, Source};
use crate::controllers::certificates;
use crate::state::clock;
use crate::state::published::Published;

/// Disk space that a backup leaves free, because the scheduler still writes its state store and
/// program copies.
pub(super) const STAYS_FREE_BYTES: u64 = 128 << 20;

/// Takes a backup.
pub(super) async fn take(
    backups: &Backups,
    store: &Store,
    backup: &Backup,
) -> Result<Manifest, NoBackup> {
    // A store that cannot be read is found out before a member is asked for all its data.
    if !backups.state().is_read {
        backups.look().await?;
    }
    let published = backups.published.borrow().clone();
    let donors = match backup.by.starts_with(BEFORE_RESTORE) {
        true => Donors::Left,
        false => Donors::Healthy,
    };
    // Asked first: a change after it must cause another backup.
    let auth = match backups.config().options.continuous {
        true => auth(&published).await,
        false => None,
    };
    let begun = snapshots::begin_any(&published, &backups.readers, donors).await;
    let (source, begun, _reading) = begun.map_err(NoBackup::NoSource)?;
    if let Some(directory) = store.directory()
        && let Err(full) = backups.check_space(directory, begun.length)
    {
        if !backups.config().is_own_disk {
            return Err(full);
        }
        // There the oldest backup makes room.
        let last = backups.config().keep.last - 1;
        backups
            .delete_old(Keep {
                last,
                ..backups.config().keep
            })
            .await;
        backups.check_space(directory, begun.length)?;
    }
    let cluster_id = source.cluster_id.to_string();
    let manifest = Manifest {
        format: FORMAT,
        id: backup.id.clone(),
        service: backups.service.clone(),
        cluster_id: cluster_id.clone(),
        pod: source.pod.to_string(),
        etcd_version: begun.version.clone(),
        revision: begun.revision,
        by: backup.by.clone(),
        begun_at_ms: backup.begun_at_ms,
        database_bytes: begun.length,
        auth,
        ..Manifest::default()
    };
    let mut writing = store.begin(&cluster_id, backup.begun_at_ms, begun.length)?;
    let copy = backups.in_time(copy(backups, begun, &mut writing));
    let content = content(backups, &published, &source, manifest.revision);
    let (copied, content) = tokio::join!(copy, content);
    if let Err(why) = copied {
        writing.abort().await;
        return Err(why);
    }
    let manifest = Manifest {
        ended_at_ms: clock::now().0,
        content,
        ..manifest
    };
    let doubt = backups.doubt(&manifest);
    Ok(writing.finish(Manifest { doubt, ..manifest }).await?)
}

async fn auth(published: &Published) -> Option<Auth> {
    for source in snapshots::watchable(published) {
        let asked = async { members::connect(&source.url).await?.auth_status().await };
        if let Ok(status) = Box::pin(asked).await {
            return Some(auth_of(status));
        }
    }
    None
}

/// All keys of a member, to compare them with those of the backup. Those of a large database are only
/// counted, since a member serves no client while it hashes.
async fn content(
    backups: &Backups,
    published: &Published,
    source: &Source,
    revision: i64,
) -> Option<Content> {
    let url = &source.url;
    let permit = backups
        .readers
        .breaker
        .admit(
            Request::Hash,
            source.pod,
            url,
            members::used_bytes(published),
        )
        .await
        .ok()?;
    let found = Box::pin(async {
        let member = MemberClient::connect(url, certificates::for_url(url)).await?;
        if members::hashing::fit_in_memory(published) {
            member.content(revision).await
        } else {
            member.count_keys(revision).await.map(Content::without_hash)
        }
    })
    .await;
    match &found {
        Ok(_) => permit.succeeded().await,
        Err(why) => warn!(%why, "the keys of the backup are not counted"),
    }
    found.ok()
}

/// Copies all of a snapshot. The end comes only when the checksum is right.
async fn copy(
    backups: &Backups,
    mut begun: Begun,
    writing: &mut Writing,
) -> Result<(), NoBackup> {
    let mut copied = 0;
    let mut next = Ok(Some(begun.first));
    while let Some(data) = next? {
        writing.put(&data).await?;
        copied += data.len() as u64;
        backups.note_progress(copied, begun.length);
        next = begun
            .stream
            .next()
            .await
            .map_err(|why| NoBackup::BrokenOff(why.to_string()));
    }
    Ok(())
}

impl Backups {
    /// Checks the free space, and within the state directory `scheduler.disk`, beyond which Mesos would
    /// kill the scheduler.
    pub(super) fn check_space(
        &self,
        directory: &Path,
        bytes: u64,
    ) -> Result<(), NoBackup> {
        let state = &self.scratch.directory;
        if let Some(limit) = self.disk_limit
            && directory.starts_with(state)
        {
            let needed = directory_bytes(state) + bytes + STAYS_FREE_BYTES;
            if needed > limit {
                return Err(NoBackup::DiskLimit {
                    needed: megabytes(needed),
                    limit: limit >> 20,
                });
            }
        }
        judge_room(directory, bytes)
    }
}

/// As `du` counts it.
fn directory_bytes(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Whether a disk has room for a copy of a database. Asked before anything is read: a disk that
/// fills up takes the state store with it.
fn judge_room(directory: &Path, database_bytes: u64) -> Result<(), NoBackup> {
    let disk = |source| NoBackup::Disk {
        directory: directory.to_owned(),
        source,
    };
    // A backup has all data of the members, so only we may read it. The directory above belongs to
    // a disk, and is not made here.
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(why) if why.kind() != io::ErrorKind::AlreadyExists => return Err(disk(why)),
        _ => {}
    }
    let statistics = rustix::fs::statvfs(directory).map_err(|why| disk(why.into()))?;
    let free_bytes = statistics.f_bavail.saturating_mul(statistics.f_frsize);
    enough_room(directory, free_bytes, database_bytes)
}

fn enough_room(directory: &Path, free: u64, database: u64) -> Result<(), NoBackup> {
    let needed = database.saturating_add(STAYS_FREE_BYTES);
    if free >= needed {
        return Ok(());
    }
    Err(NoBackup::NoRoom {
        directory: directory.to_owned(),
        free: free >> 20,
        needed: megabytes(needed),
        database: megabytes(database),
        stays: megabytes(STAYS_FREE_BYTES),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn the_disk_limit_applies_only_to_the_state_directory() {
        let [state, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let backups =
            samples::backups(state.path(), samples::published(&samples::healthy_model()));
        let mut backups = std::sync::Arc::into_inner(backups).unwrap();
        backups.disk_limit = Some(130 << 20);
        let own = state.path().join("backups");
        backups.check_space(&own, 2 << 20).unwrap();
        std::fs::write(own.join("archive"), vec![7; 100_000]).unwrap();
        let error = backups.check_space(&own, 2 << 20).unwrap_err();
        assert!(
            matches!(
                error,
                NoBackup::DiskLimit {
                    needed: 131,
                    limit: 130
                }
            ),
            "{error}"
        );
        backups.check_space(elsewhere.path(), 3 << 20).unwrap();
    }

    #[test]
    fn a_disk_without_room_is_said_in_numbers() {
        #[track_caller]
        fn check(free_mib: u64, database_mib: u64, expected: &str) {
            let (free, database) = (free_mib << 20, database_mib << 20);
            let judged = enough_room(Path::new("/state/backups"), free, database);
            let told =
                judged.map_or_else(|why| why.to_string(), |()| "enough".to_owned());
            assert_eq!(told, expected);
        }
        check(628, 500, "enough");
        check(
            627,
            500,
            "/state/backups has 627 MB free, but a backup needs 628 MB: 500 MB for the \
             database, and 128 MB that stay free",
        );
        check(128, 0, "enough");
    }
}
