//! The one watcher of credential files. It reads and validates each file that has changed, and wakes its users.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How often the operator has asked for a reload.
static RELOADS: AtomicU64 = AtomicU64::new(0);

static CHANGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// One thread watches them all, as a reload applies to them all.
static WATCHED: Mutex<Vec<Weak<dyn Watched>>> = Mutex::new(Vec::new());

/// Watches all credential files of the process until it is dropped, and returns if the watcher panics. That is a thread,
/// so that a mount that hangs blocks no task.
pub(crate) async fn watch_files() {
    let (alive, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("credential-files".to_owned());
    // If it cannot start, the sender is dropped as well.
    let _ = thread.spawn(move || {
        while !alive.is_closed() {
            std::thread::sleep(WATCH_INTERVAL);
            let files = lock(&WATCHED).clone();
            files
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|file| file.refresh());
        }
    });
    let _ = ended.await;
}

trait Watched: Send + Sync {
    fn refresh(&self);
}

impl<T: Send + Sync> Watched for CredentialFile<T> {
    fn refresh(&self) {
        self.current();
    }
}

/// Has every file read again now.
pub(crate) fn reload() {
    RELOADS.fetch_add(1, Ordering::Relaxed);
    CHANGES.send_replace(());
}

pub(crate) fn reloads() -> u64 {
    RELOADS.load(Ordering::Relaxed)
}

/// A subscription to the watcher. It misses no change between two waits.
pub(crate) struct Changes(watch::Receiver<()>);

impl Changes {
    pub(crate) fn subscribe() -> Self {
        Changes(CHANGES.subscribe())
    }

    /// Returns when a file has changed, or the operator has asked for a reload.
    pub(crate) async fn next(&mut self) {
        // The sender is static.
        let _ = self.0.changed().await;
    }

    /// For work that also depends on a server, a standby or the time.
    pub(crate) async fn next_or_retry(&mut self) {
        let _ = tokio::time::timeout(RETRY_INTERVAL, self.next()).await;
    }
}

/// Lets schedulers compare their secrets. It stays in ZooKeeper, and is never shown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint(String);

impl Fingerprint {
    pub(crate) fn of(secret: &[u8]) -> Self {
        // The plain hash of the CA encryption key is the cipher's key.
        let hash = Sha256::new_with_prefix("fingerprint:").chain_update(secret);
        Fingerprint(hex::encode(&hash.finalize()[..8]))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A failure may end without a change of the file, as when its directory becomes readable.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Loader<T> = Box<dyn Fn() -> Result<T, String> + Send + Sync>;

/// The newest usable content of files that belong together. A use does not wait for the watcher's next round,
/// so a revocation applies at once.
pub(crate) struct CredentialFile<T> {
    paths: Vec<PathBuf>,
    load: Loader<T>,

    state: Mutex<State<T>>,
}

struct State<T> {
    /// The last usable content.
    value: Arc<T>,
    /// Why the newest content is not usable.
    failure: Option<String>,
    /// `None` before the first check, which so notices a change since the initial value was read.
    version: Option<Version>,
    read_at: Instant,
}

/// Differs after a change of one of the files, and after a reload.
#[derive(PartialEq)]
pub(crate) struct Version(u64, Vec<Option<Stamp>>);

impl Version {
    pub(crate) fn of(paths: &[PathBuf]) -> Self {
        Version(reloads(), paths.iter().map(|path| stamp(path)).collect())
    }
}

/// Inode, size and ctime. The ctime also shows a new owner or mode.
type Stamp = (u64, u64, i64, i64);

fn stamp(path: &Path) -> Option<Stamp> {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

impl<T> CredentialFile<T> {
    /// The errors of `load` name the file and its option, and nothing of its content.
    pub(crate) fn new(
        paths: Vec<PathBuf>,
        initial: T,
        load: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Arc<Self>
    where
        T: Send + Sync + 'static,
    {
        let file = Arc::new(CredentialFile {
            paths,
            load: Box::new(load),

            state: Mutex::new(State {
                value: Arc::new(initial),
                failure: None,
                version: None,
                read_at: Instant::now(),
            }),
        });
        let mut watched = lock(&WATCHED);
        watched.retain(|file| file.strong_count() > 0);
        watched.push(Arc::<Self>::downgrade(&file));
        file
    }

    pub(crate) fn current(&self) -> Arc<T> {
        let mut state = lock(&self.state);
        let version = Some(Version::of(&self.paths));
        let is_retry_due =
            state.failure.is_some() && state.read_at.elapsed() >= RETRY_INTERVAL;
        if version != state.version || is_retry_due {
            let read = (self.load)();
            if read.is_ok() && state.version.is_some() {
                info!(files = ?self.paths, "reloaded credentials");
            }
            let is_change = version != state.version || read.is_ok();
            match read {
                Ok(value) => (state.value, state.failure) = (Arc::new(value), None),
                Err(why) => {
                    if state.failure.as_ref() != Some(&why) {
                        warn!(why, "the previous credentials stay in force");
                    }
                    state.failure = Some(why);
                }
            }
            (state.version, state.read_at) = (version, Instant::now());
            if is_change {
                CHANGES.send_replace(());
            }
        }
        Arc::clone(&state.value)
    }

    /// Why the files cannot be used now.
    pub(crate) fn failure(&self) -> Option<String> {
        self.current();
        lock(&self.state).failure.clone()
    }
}

impl<T> fmt::Debug for CredentialFile<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("CredentialFile")
            .field(&self.paths)
            .finish()
    }
}
