//! What is downloaded or built once for each machine and user, and then kept.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::error::OrCannot;

/// Names the directory of the cache, instead of the user's own cache directory.
const CACHE_VARIABLE: &str = "ETCD_LOCAL_CACHE";
/// Longer than all downloads and builds of another process may take.
const LOCK_LIMIT: Duration = Duration::from_secs(1800);
const BETWEEN_LOCK_TRIES: Duration = Duration::from_millis(100);

/// Where programs are cached: `$ETCD_LOCAL_CACHE`, else `etcd-mesos` in the user's cache
/// directory. Makes the directory.
pub fn cache_directory() -> Result<PathBuf> {
    let from = |name| {
        std::env::var_os(name)
            .filter(|v| !v.is_empty())
            .map(PathBuf::from)
    };
    let directory = from(CACHE_VARIABLE)
        .or_else(|| from("XDG_CACHE_HOME").map(|cache| cache.join("etcd-mesos")))
        .or_else(|| from("HOME").map(|home| home.join(".cache/etcd-mesos")))
        .with_context(|| {
            format!("no cache directory. Set {CACHE_VARIABLE}, XDG_CACHE_HOME or HOME.")
        })?;
    fs::create_dir_all(&directory).or_cannot("create", &directory)?;
    // Absolute, since links are made to what is in it, and programs start elsewhere.
    fs::canonicalize(&directory).or_cannot("find", &directory)
}

/// Makes something, unless it is there. Of several processes one makes it, and the others
/// wait. `doing` says what another process that holds the lock does: "downloads etcd".
pub(crate) fn make_once(
    lock: &Path,
    doing: &str,
    progress: &dyn Fn(&str),
    is_there: impl Fn() -> bool,
    make: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if is_there() {
        return Ok(());
    }
    let _lock = wait_for_lock(lock, doing, progress)?;
    match is_there() {
        true => Ok(()),
        false => make(),
    }
}

/// Fills a directory of the cache, unless it is complete. Afterwards it has the file `complete`:
/// without it, an earlier process was interrupted.
pub(crate) fn fill_once(
    directory: &Path,
    doing: &str,
    progress: &dyn Fn(&str),
    fill: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let complete = directory.join("complete");
    let lock = directory.with_added_extension("lock");
    let is_there = || complete.is_file();
    make_once(&lock, doing, progress, is_there, || {
        fresh_directory(directory)?;
        fill()?;
        fs::write(&complete, "").or_cannot("write", &complete)
    })
}

/// Locks until the returned file is dropped.
fn wait_for_lock(path: &Path, doing: &str, progress: &dyn Fn(&str)) -> Result<File> {
    let file = File::create(path).or_cannot("create", path)?;
    let deadline = Instant::now() + LOCK_LIMIT;
    let mut told = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error).or_cannot("lock", path),
            Err(TryLockError::WouldBlock) if Instant::now() > deadline => bail!(
                "another process has held {} for {} s. Stop it and try again.",
                path.display(),
                LOCK_LIMIT.as_secs()
            ),
            Err(TryLockError::WouldBlock) => {
                if !told {
                    progress(&format!("waiting for another process that {doing}"));
                    told = true;
                }
                std::thread::sleep(BETWEEN_LOCK_TRIES);
            }
        }
    }
}

/// Creates an empty directory, and deletes what was there.
pub(crate) fn fresh_directory(path: &Path) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(path).or_cannot("empty", path)?;
    }
    fs::create_dir_all(path).or_cannot("create", path)?;
    Ok(path.to_owned())
}
