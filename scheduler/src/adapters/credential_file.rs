//! Credentials that are read again when their files change.

use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_conditions::{Code, Condition, Remedy};
use tracing::{info, warn};

/// A failure may end without a change of the file, as when its directory becomes readable.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Released types hold it, and so need all these traits.
type Loader<T> =
    Box<dyn Fn() -> Result<T, String> + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// The newest usable content of files that belong together. Each use checks them for changes.
pub(crate) struct CredentialFile<T> {
    paths: Vec<PathBuf>,
    load: Loader<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// Empty before the first check, which so notices a change since the initial value was read.
    stamps: Vec<Option<Stamp>>,
    failure: Option<(Instant, String)>,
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
        load: impl Fn() -> Result<T, String>
        + Send
        + Sync
        + UnwindSafe
        + RefUnwindSafe
        + 'static,
    ) -> Self {
        let state = State {
            value: Arc::new(initial),
            stamps: Vec::new(),
            failure: None,
        };
        CredentialFile {
            paths,
            load: Box::new(load),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.refresh().value)
    }

    /// Holds while the files cannot be used.
    pub(crate) fn condition(&self) -> Option<Condition> {
        let (_, why) = self.refresh().failure.clone()?;
        let cause = format!("The scheduler still uses the previous credentials: {why}");
        let remedy = Remedy::manual("Correct the file. No restart is needed");
        Some(Condition::of_service(Code::CredentialsUnusable, cause).with([remedy]))
    }

    fn refresh(&self) -> MutexGuard<'_, State<T>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps: Vec<_> = self.paths.iter().map(|path| stamp(path)).collect();
        let has_changed = stamps != state.stamps;
        let is_retry_due = state
            .failure
            .as_ref()
            .is_some_and(|(at, _)| at.elapsed() >= RETRY_INTERVAL);
        if !has_changed && !is_retry_due {
            return state;
        }
        let is_first_check = std::mem::replace(&mut state.stamps, stamps).is_empty();
        match (self.load)() {
            Ok(value) => {
                if !is_first_check {
                    info!(files = ?self.paths, "reloaded credentials");
                }
                (state.value, state.failure) = (Arc::new(value), None);
            }
            Err(why) => {
                if has_changed {
                    warn!(why, "the previous credentials stay in force");
                }
                state.failure = Some((Instant::now(), why));
            }
        }
        state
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
