//! Watches all credential files of the scheduler. Each file that has changed is read and validated
//! again, and the components that use it are woken up.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The number of times that an operator has requested a reload of the credential files.
static RELOAD_COUNT: AtomicU64 = AtomicU64::new(0);

static CHANGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// All credential files of the process. The list is global because one thread watches all files,
/// and a reload applies to all of them.
static WATCHED_FILES: Mutex<Vec<Weak<dyn Watched>>> = Mutex::new(Vec::new());

/// Watches all credential files of the process until this future is dropped. Returns only if the
/// watcher has failed. The watcher is a separate thread, so that a hanging mount blocks no async
/// task.
pub(crate) async fn watch_files() {
    let (alive, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("credential-files".to_owned());
    // If the thread cannot be spawned, `alive` is dropped too, so this function returns.
    let _ = thread.spawn(move || {
        while !alive.is_closed() {
            std::thread::sleep(WATCH_INTERVAL);
            let files = WATCHED_FILES.lock().clone();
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

/// Forces all credential files to be read again, and wakes their users.
pub(crate) fn reload() {
    RELOAD_COUNT.fetch_add(1, Ordering::Relaxed);
    CHANGES.send_replace(());
}

pub(crate) fn reload_count() -> u64 {
    RELOAD_COUNT.load(Ordering::Relaxed)
}

/// A subscription to changes of credential files. A change between two waits is not missed.
pub(crate) struct Changes(watch::Receiver<()>);

impl Changes {
    pub(crate) fn subscribe() -> Self {
        Changes(CHANGES.subscribe())
    }

    /// Waits until a credential file has changed, or an operator has requested a reload.
    pub(crate) async fn next(&mut self) {
        // This cannot fail, since the sender is a static and is never dropped.
        let _ = self.0.changed().await;
    }

    /// Waits like [`Self::next`], but for at most `RETRY_INTERVAL`. Use this for work that also
    /// depends on a server, a standby scheduler or the time.
    pub(crate) async fn next_or_retry(&mut self) {
        let _ = tokio::time::timeout(RETRY_INTERVAL, self.next()).await;
    }
}

/// A truncated hash of a secret, by which schedulers check that they have the same secret. It is
/// stored only in ZooKeeper, and is never shown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint(String);

impl Fingerprint {
    pub(crate) fn of(secret: &[u8]) -> Self {
        // The prefix is essential: the plain SHA-256 hash of the CA encryption key is used as the
        // cipher's key, and must not be revealed.
        let hash = Sha256::new_with_prefix("fingerprint:").chain_update(secret);
        Fingerprint(hex::encode(&hash.finalize()[..8]))
    }
}

/// How often a failed read is retried. A failure can end without a change to the file, for example
/// when its directory becomes readable.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Loader<T> = Box<dyn Fn() -> Result<T, String> + Send + Sync>;

/// The latest valid content of a set of related credential files, such as a certificate and its
/// key. Each access checks the files for changes instead of waiting for the watcher thread, so a
/// revocation takes effect at once.
pub(crate) struct CredentialFile<T> {
    paths: Vec<PathBuf>,
    load: Loader<T>,

    state: Mutex<State<T>>,
}

struct State<T> {
    /// The last content that was valid.
    value: Arc<T>,
    /// Why the files' current content is unusable, or `None` if it is valid.
    failure: Option<String>,
    /// The version of the files at the last read. It starts as `None`, so that the first check
    /// reads the files again and notices any change since the initial value was loaded.
    version: Option<FilesVersion>,
    read_at: Instant,
}

/// Identifies the state of a set of files. It changes when one of the files changes, and when an
/// operator requests a reload.
#[derive(PartialEq)]
pub(crate) struct FilesVersion(u64, Vec<Option<FileStamp>>);

impl FilesVersion {
    pub(crate) fn of(paths: &[PathBuf]) -> Self {
        FilesVersion(
            reload_count(),
            paths.iter().map(|path| file_stamp(path)).collect(),
        )
    }
}

/// A file's inode, size and ctime (seconds and nanoseconds). Unlike the mtime, the ctime also
/// changes with the owner or the mode.
type FileStamp = (u64, u64, i64, i64);

fn file_stamp(path: &Path) -> Option<FileStamp> {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

impl<T> CredentialFile<T> {
    /// Starts watching `paths`, which `load` reads and validates. The errors of `load` must name
    /// the file and its option, and must not reveal any of the file's content.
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
        let mut watched = WATCHED_FILES.lock();
        watched.retain(|file| file.strong_count() > 0);
        watched.push(Arc::<Self>::downgrade(&file));
        file
    }

    pub(crate) fn current(&self) -> Arc<T> {
        let mut state = self.state.lock();
        let version = Some(FilesVersion::of(&self.paths));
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

    /// Returns why the files' current content is unusable, or `None` if it is valid.
    pub(crate) fn failure(&self) -> Option<String> {
        self.current();
        self.state.lock().failure.clone()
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
