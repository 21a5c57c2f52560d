//! Restores a snapshot, or the data of a former member, as the data of a new cluster's initial member.
//!
//! `etcdutl` writes into a directory beside etcd's own. A rename puts the finished data in its
//! place, so etcd never starts on a part of it.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context, anyhow, ensure};
use etcd_admin::pages::{Contents, Pages, in_place};
use etcd_admin::snapshot::SUM_LENGTH;
use etcd_launch::volume_jobs::{self, NEW_WAL_BYTES, max_staged_bytes};
use etcd_launch::{EtcdVersion, LaunchSpec, NEW_REVISIONS, SNAPSHOT_FILE};
use rustix::process::Signal;
use tokio::task::spawn_blocking;

use super::error::JobError;
use super::headroom;
use super::skeleton::Skeleton;
use crate::jobs::download::download_snapshot;
use crate::jobs::lone_etcd::LoneEtcd;
use crate::process::etcd_arguments::etcd_arguments;
use crate::process::etcd_process::EtcdProcess;
use crate::volume::directories::Directories;
use crate::volume::files::{self, PathContext, TemporaryFile};
use crate::volume::{self, UNFINISHED, wal_reserve};

/// `etcdutl` names the new member and its cluster as etcd does.
const AS_FOR_ETCD: [&str; 4] = [
    "--name=",
    "--initial-cluster=",
    "--initial-cluster-token=",
    "--initial-advertise-peer-urls=",
];

/// The size of the largest snapshot that this member restores without a second copy, in bytes.
pub(crate) fn largest_in_place(spec: &LaunchSpec, version: Option<EtcdVersion>) -> u64 {
    volume_jobs::max_in_place_restore_bytes(version, spec.tuning.quota_backend_bytes)
}

/// Whether a download can be restored beside all that the volume has.
pub(crate) fn fits_on_volume(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    data: &Path,
) -> io::Result<bool> {
    if spec.snapshot_url.is_none() {
        return Ok(false);
    }
    let free = volume::free_space(data, spec.history.volume_bytes, 1)?;
    Ok(spec.restored_bytes <= max_staged_bytes(free, largest_in_place(spec, version)))
}

/// Writes the member's data directory to [`UNFINISHED`].
pub(crate) async fn prepare(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directories: &Directories,
) -> Result<(), JobError> {
    let Directories { sandbox, data } = directories;
    if let Some(owner) = &spec.reseed_from {
        let former = volume::data_of(data, owner)
            .context("the volume has no data of the former member")?;
        return reseed(spec, version, directories, &former).await;
    }
    let needs_no_copy = spec.restored_bytes <= largest_in_place(spec, version);
    // An agent that enforces disk limits allows the sandbox only `scheduler.executor_disk`.
    if let Some(url) = &spec.snapshot_url
        && (needs_no_copy || fits_on_volume(spec, version, data)?)
    {
        let download = download_to_volume(url, data, |_| {}).await?;
        return restore_download(spec, version, directories, download).await;
    }
    let snapshot = TemporaryFile(sandbox.join(SNAPSHOT_FILE));
    match &spec.snapshot_url {
        Some(url) => download_snapshot(url, &snapshot.0, |_| {}).await?,
        None if !snapshot.0.is_file() => {
            return Err(anyhow!("the archive does not contain {SNAPSHOT_FILE}").into());
        }
        // The scheduler has not seen it.
        None => judge(spec, &snapshot.0).await?,
    }
    restore_copy(spec, version, directories, snapshot).await
}

/// Downloads a snapshot, and compares its checksum. It reaches the disk while it arrives, since it becomes the database.
pub(crate) async fn download_to_volume(
    url: &str,
    data: &Path,
    progress: impl Fn(u64),
) -> Result<TemporaryFile, JobError> {
    let download = TemporaryFile(data.join(volume::DOWNLOAD));
    tokio::select! {
        result = download_snapshot(url, &download.0, progress) => result?,
        never = headroom::sync_periodically(|| Some(download.0.clone())) => match never {},
    }
    Ok(download)
}

/// Makes the member's data directory in [`UNFINISHED`] of a snapshot on the volume.
///
/// The snapshot keeps its name until it is merged and etcd's own code has checked every page, so neither a kill nor a
/// fault in the merge can leave a data directory with a wrong database.
pub(crate) async fn restore_download(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directories: &Directories,
    download: TemporaryFile,
) -> Result<(), JobError> {
    let Directories { sandbox, data } = directories;
    let (path, file) = (&download.0, files::open_for_update(&download.0)?);
    let is_tested = version.is_some_and(EtcdVersion::restores_in_place)
        && in_place::is_supported(&file);
    let length = files::metadata(path)?.len();
    // The download has taken its space already.
    let free = volume::free_space(data, spec.history.volume_bytes, 1)? + length;
    let fits_twice = length <= max_staged_bytes(free, 0);
    if !is_tested || fits_twice && !can_check(path, headroom::free_memory()).await? {
        return restore_copy(spec, version, directories, download).await;
    }
    file.set_len(length.saturating_sub(SUM_LENGTH as u64))
        .with_path("remove the checksum from", path)?;

    let skeleton = Skeleton::write(path, data).await?;
    build(spec, version, directories, skeleton.path()).await?;
    let database = data.join(UNFINISHED).join(volume::DATABASE);
    skeleton.merge(&database).await?;

    let status = ["snapshot", "status", &path.to_string_lossy()].map(str::to_owned);
    let tool = tool(&sandbox.join(&spec.etcd.directory))?;
    run(&tool, &status, sandbox).await?;
    files::rename(path, &database)?;
    files::sync_directory(&database.with_file_name(""))?;
    defragment_if_full(spec, directories).await
}

/// Whether `etcdutl snapshot status` has enough memory for a database, beside a member that serves.
///
/// From 3.6 on it keeps every key in a map, whereas a copy needs no memory for the keys. A check that is cancelled would
/// leave the whole restore until after the stop.
async fn can_check(database: &Path, free_memory: Option<u64>) -> io::Result<bool> {
    /// etcdutl 3.7.4 takes 172 MB for a million keys of 48 bytes.
    const BYTES_PER_KEY: u64 = 200;
    let Some(free_memory) = free_memory else {
        return Ok(true);
    };
    let file = files::open(database)?;
    let estimate = move || -> io::Result<u64> {
        // The map has a copy of each key, and Go's heap grows to twice the live data.
        let bytes_per_key = BYTES_PER_KEY + 2 * in_place::sample_key_length(&file)?;
        Ok(in_place::count_revisions(&file)? * bytes_per_key)
    };
    let needed = spawn_blocking(estimate)
        .await?
        .with_path("count the keys of", database)?;
    Ok(needed <= free_memory)
}

/// Lets `etcdutl` copy a snapshot into the member's data directory in [`UNFINISHED`].
async fn restore_copy(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directories: &Directories,
    snapshot: TemporaryFile,
) -> Result<(), JobError> {
    let database = directories.data.join(UNFINISHED).join(volume::DATABASE);
    tokio::select! {
        result = build(spec, version, directories, &snapshot.0) => result?,
        never = headroom::sync_periodically(|| Some(database.clone())) => match never {},
    }
    // The kernel frees a deleted file's pages and blocks at its last close. etcd's start does not wait for that.
    let last_handle = File::open(&snapshot.0);
    drop(snapshot);
    spawn_blocking(move || drop(last_handle));
    defragment_if_full(spec, directories).await
}

/// etcd would refuse each write to a database that has reached its quota, although most of the pages may be free.
async fn defragment_if_full(
    spec: &LaunchSpec,
    directories: &Directories,
) -> Result<(), JobError> {
    let Directories { sandbox, data } = directories;
    let unfinished = data.join(UNFINISHED);
    let length = files::metadata(&unfinished.join(volume::DATABASE))?.len();
    if length < spec.tuning.quota_backend_bytes {
        return Ok(());
    }
    let defrag = [
        "defrag".into(),
        format!("--data-dir={}", unfinished.display()),
    ];
    run(
        &tool(&sandbox.join(&spec.etcd.directory))?,
        &defrag,
        sandbox,
    )
    .await
}

/// Marks a former data directory whose database has all of its WAL, and may have other members by now.
const REUSED: &str = "reused";

/// The former database stays as it is if the volume has the space for a copy. Otherwise it is restored in place, and the
/// new member shares it.
async fn reseed(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directories: &Directories,
    former: &Path,
) -> Result<(), JobError> {
    let Directories { sandbox, data } = directories;
    let database = former.join(volume::DATABASE);
    let reused = former.join(REUSED);
    if !files::exists(&reused)? {
        let finished = finish(spec, former, sandbox).await;
        wal_reserve::remove_spare_files(former);
        finished?;
    }
    if volume::free_space(data, spec.history.volume_bytes, 1)?
        >= files::metadata(&database)?.len() + NEW_WAL_BYTES
    {
        build(spec, version, directories, &database).await?;
        return defragment_if_full(spec, directories).await;
    }
    tracing::warn!("the volume has no space for a copy; reusing the former database");
    let skeleton = Skeleton::write(&database, data).await?;

    // Applied to the changed database, the WAL would repeat its writes.
    if !files::exists(&reused)? {
        files::rename(&former.join("member/wal"), &reused)?;
        files::sync_directory(former)?;
    }
    for file in files::read_dir(&reused)? {
        files::remove_file(&file.path())?;
    }
    build(spec, version, directories, skeleton.path()).await?;
    let restored = data.join(UNFINISHED).join(volume::DATABASE);
    skeleton.merge(&restored).await?;
    // The former directory keeps its name for the file, in case this cluster never forms.
    files::hard_link(&database, &restored)?;
    Ok(files::sync_directory(&restored.with_file_name(""))?)
}

/// Has `etcdutl` write the data directory of the member in `spec` to [`UNFINISHED`].
async fn build(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directories: &Directories,
    snapshot: &Path,
) -> Result<(), JobError> {
    let Directories { sandbox, data } = directories;
    let programs = sandbox.join(&spec.etcd.directory);
    let unfinished = data.join(UNFINISHED);
    // An executor that ended in the middle has left it.
    let _ = fs::remove_dir_all(&unfinished);
    let mut arguments = ["snapshot", "restore"].map(str::to_owned).to_vec();
    arguments.push(snapshot.display().to_string());
    if spec.reseed_from.is_some() || spec.snapshot_url.is_some() {
        // Only snapshots have a checksum. That of a download was compared.
        arguments.push("--skip-hash-check".to_owned());
    }
    arguments.push(format!("--data-dir={}", unfinished.display()));
    let for_etcd = etcd_arguments(spec, None, "", false).into_iter();
    arguments.extend(for_etcd.filter(|it| is_for_both(it)));
    if version.is_some_and(EtcdVersion::restore_bumps_revision) {
        let bump = spec.new_revisions.max(NEW_REVISIONS);
        arguments.extend([format!("--bump-revision={bump}"), "--mark-compacted".into()]);
    }
    run(&tool(&programs)?, &arguments, sandbox).await?;
    if !files::exists(&unfinished.join(volume::DATABASE))? {
        return Err(JobError::MissingEtcdutl);
    }
    if let Some(index) = spec.first_raft_index {
        let advance = move || {
            etcd_admin::advance_raft_index(&unfinished, index)
                .with_path("advance the Raft index in", &unfinished)
        };
        spawn_blocking(advance).await.map_err(io::Error::from)??;
    }
    Ok(())
}

/// `None` if the pages of the database cannot be parsed.
async fn read_contents(database: PathBuf) -> io::Result<Option<Contents>> {
    spawn_blocking(move || {
        let pages = Pages::read(files::open(&database)?).with_path("read", &database)?;
        Ok(pages.finish().ok())
    })
    .await?
}

/// Whether the service can go on with a snapshot that its options name.
async fn judge(spec: &LaunchSpec, snapshot: &Path) -> anyhow::Result<()> {
    // What cannot be understood is left to etcd.
    let Some(contents) = read_contents(snapshot.to_owned()).await? else {
        return Ok(());
    };
    let quota = spec.tuning.quota_backend_bytes;
    let live = contents.live_bytes.div_ceil(1 << 20);
    ensure!(
        contents.live_bytes < quota,
        "it has {live} MB, and etcd.quota is {} MB. Set etcd.quota to more than {live}",
        quota >> 20
    );
    ensure!(
        !contents.has_users
            || spec.tuning.client_cert_auth && spec.tls.has_certificates(),
        "it has authentication enabled. Set etcd.tls_enabled, etcd.client_cert_auth and etcd.auth_enabled"
    );
    Ok(())
}

/// Brings the database of a former member up to the end of its log. etcd writes the database later
/// than the log. Returns its revision.
pub(crate) async fn finish(
    spec: &LaunchSpec,
    former: &Path,
    sandbox: &Path,
) -> Result<i64, JobError> {
    let programs = &sandbox.join(&spec.etcd.directory);
    let uncommitted = etcd_admin::commit_all(former)?;
    tracing::info!(
        uncommitted,
        "keeping all WAL entries; clients may have an answer for uncommitted ones"
    );
    let quota = "--quota-backend-bytes=";
    let mut arguments: Vec<String> = etcd_arguments(spec, None, "", false)
        .into_iter()
        .filter(|it| it.starts_with(quota) || is_for_both(it))
        .collect();
    arguments.push(format!("--data-dir={}", former.display()));
    arguments.push("--force-new-cluster".to_owned());
    // It waits for an election timeout before it finds that it is alone.
    arguments
        .extend(["--heartbeat-interval=10", "--election-timeout=100"].map(str::to_owned));
    let log = etcd_admin::log_end(former)?;
    let end = log.commit.min(log.index);
    let (mut etcd, revision) =
        LoneEtcd::start(programs, &arguments, sandbox, end).await?;
    let exit = etcd.stop().await.exit;
    let contents = read_contents(former.join(volume::DATABASE)).await?;
    let applied = contents.map(|contents| contents.applied_index);
    let version = etcd_admin::binary::version_of(&programs.join("etcd")).await;
    if has_whole_log(applied, end, version.ok().flatten(), etcd.process.status) {
        Ok(revision)
    } else {
        Err(JobError::Other(anyhow!(
            "the database may lack the end of the WAL, entry {end}, after the etcd that applied it has ended ({exit}). \
             Check the free space of the volume"
        )))
    }
}

/// etcd's metrics show its memory, and its last commit can fail on a full disk. etcd 3.4 stores its applied index only
/// with a change of keys. There, and if the index is unreadable, a clean exit has to show that it has committed.
fn has_whole_log(
    applied: Option<u64>,
    end: u64,
    version: Option<EtcdVersion>,
    status: Option<ExitStatus>,
) -> bool {
    match applied {
        Some(applied) if applied >= end => true,
        Some(_) if version >= Some(EtcdVersion::new(3, 5, 0)) => false,
        _ => status
            .is_some_and(|exit| [0, Signal::TERM.as_raw()].contains(&exit.into_raw())),
    }
}

fn is_for_both(argument: &str) -> bool {
    AS_FOR_ETCD.iter().any(|flag| argument.starts_with(flag))
}

/// The program that restores snapshots.
pub(crate) fn tool(programs: &Path) -> Result<PathBuf, JobError> {
    // Before 3.5, `etcdctl` did it.
    let tools = ["etcdutl", "etcdctl"].map(|tool| programs.join(tool));
    let mut tools = tools.into_iter().filter(|tool| tool.is_file());
    tools.next().ok_or(JobError::MissingEtcdutl)
}

/// Has it restore something.
///
/// Must be awaited on the main thread, see [`EtcdProcess`].
pub(crate) async fn run(
    tool: &Path,
    arguments: &[String],
    sandbox: &Path,
) -> Result<(), JobError> {
    let mut process = EtcdProcess::start(tool, arguments, sandbox)?;
    let exit = process.ended().await.exit;
    match process.status {
        Some(status) if status.success() => Ok(()),
        _ => Err(JobError::Exited("etcdutl", exit, process.cause.into())),
    }
}

#[cfg(test)]
mod tests {
    use etcd_admin::pages::sample::{Buckets, PAGE, write_buckets};

    use super::*;

    #[tokio::test]
    async fn many_keys_are_checked_only_with_enough_memory() {
        let keys = (0..50_000_u32).map(|key| (key.to_be_bytes().to_vec(), Vec::new()));
        let buckets = Buckets::from([("key".to_owned(), keys.collect())]);
        let file = tempfile::NamedTempFile::new().unwrap();
        write_buckets(file.reopen().unwrap(), &buckets, PAGE).unwrap();
        for (free_memory, fits) in
            [(None, true), (Some(12 << 20), true), (Some(8 << 20), false)]
        {
            assert_eq!(can_check(file.path(), free_memory).await.unwrap(), fits);
        }
    }

    #[tokio::test]
    async fn long_keys_need_more_memory() {
        // Field 1 of a `KeyValue` is its key. The older half has keys of 1,000 bytes, and the newer half of 1 byte.
        let record = |revision: u32| match revision {
            0..5_000 => [&[0x0a, 0xe8, 0x07][..], &[b'k'; 1000]].concat(),
            _ => [&[0x0a, 0x01, b'k', 0x2a, 0xe4, 0x07][..], &[b'v'; 996]].concat(),
        };
        let keys = (0..10_000_u32).map(|it| (it.to_be_bytes().to_vec(), record(it)));
        let buckets = Buckets::from([("key".to_owned(), keys.collect())]);
        let file = tempfile::NamedTempFile::new().unwrap();
        write_buckets(file.reopen().unwrap(), &buckets, PAGE).unwrap();
        for (free_memory, fits) in [(16 << 20, true), (8 << 20, false)] {
            assert_eq!(
                can_check(file.path(), Some(free_memory)).await.unwrap(),
                fits
            );
        }
    }
}
