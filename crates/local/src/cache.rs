//! The per-user cache of downloads and builds, so that each is done only once on a machine.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::error::OrCannot;

/// The environment variable that overrides the location of the cache.
const CACHE_VARIABLE: &str = "ETCD_LOCAL_CACHE";
/// How long to wait for another process's lock. This is longer than all its downloads and builds
/// may take.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1800);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the cache directory, and creates it if necessary: `$ETCD_LOCAL_CACHE` if set, and
/// otherwise `etcd-mesos` in the user's cache directory.
pub fn cache_directory() -> Result<PathBuf> {
    let path_from_env = |name| {
        std::env::var_os(name)
            .filter(|v| !v.is_empty())
            .map(PathBuf::from)
    };
    let directory = path_from_env(CACHE_VARIABLE)
        .or_else(|| path_from_env("XDG_CACHE_HOME").map(|cache| cache.join("etcd-mesos")))
        .or_else(|| path_from_env("HOME").map(|home| home.join(".cache/etcd-mesos")))
        .with_context(|| {
            format!("no cache directory. Set {CACHE_VARIABLE}, XDG_CACHE_HOME or HOME.")
        })?;
    fs::create_dir_all(&directory).or_cannot("create", &directory)?;
    // The path must be absolute, because links point into the cache, and binaries run in other
    // working directories.
    fs::canonicalize(&directory).or_cannot("find", &directory)
}

/// Calls `make` under a file lock, unless `is_done` finds that the result already exists. If
/// several processes need the result, one makes it and the others wait.
///
/// `activity` completes the message "waiting for another process that ...", for example with
/// "downloads etcd".
pub(crate) fn make_once(
    lock: &Path,
    activity: &str,
    progress: &dyn Fn(&str),
    is_done: impl Fn() -> bool,
    make: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if is_done() {
        return Ok(());
    }
    let _lock = wait_for_lock(lock, activity, progress)?;
    match is_done() {
        true => Ok(()),
        false => make(),
    }
}

/// Calls `fill` to populate a cache directory, unless that was done before. The marker file
/// `complete` is written last, so a directory that an interrupted process left behind is emptied
/// and filled again.
pub(crate) fn fill_once(
    directory: &Path,
    activity: &str,
    progress: &dyn Fn(&str),
    fill: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let marker_file = directory.join("complete");
    let lock = directory.with_added_extension("lock");
    let is_done = || marker_file.is_file();
    make_once(&lock, activity, progress, is_done, || {
        fresh_directory(directory)?;
        fill()?;
        fs::write(&marker_file, "").or_cannot("write", &marker_file)
    })
}

/// Waits for an exclusive lock on `path`. The lock is held until the returned file is dropped.
fn wait_for_lock(path: &Path, activity: &str, progress: &dyn Fn(&str)) -> Result<File> {
    let file = File::create(path).or_cannot("create", path)?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let mut has_reported_wait = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error).or_cannot("lock", path),
            Err(TryLockError::WouldBlock) if Instant::now() > deadline => bail!(
                "another process has held {} for {} s. Stop it and try again.",
                path.display(),
                LOCK_TIMEOUT.as_secs()
            ),
            Err(TryLockError::WouldBlock) => {
                if !has_reported_wait {
                    progress(&format!("waiting for another process that {activity}"));
                    has_reported_wait = true;
                }
                std::thread::sleep(LOCK_RETRY_INTERVAL);
            }
        }
    }
}

/// Creates an empty directory, and deletes any existing contents.
pub(crate) fn fresh_directory(path: &Path) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(path).or_cannot("empty", path)?;
    }
    fs::create_dir_all(path).or_cannot("create", path)?;
    Ok(path.to_owned())
}
