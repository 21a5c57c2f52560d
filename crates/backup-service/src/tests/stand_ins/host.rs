//! A test double for the scheduler process, including its state store and the Mesos agent that
//! holds its earlier sandboxes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, io};

use etcd_api::What;
use etcd_api::keys::PartialRestore;
use etcd_backup::Store;
use etcd_backup::sandbox::SandboxFiles;
use etcd_config::text_file;
use etcd_keys::restoring::Deletions;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::{
    BackupEvent, Host, LockNotHeld, PersistedState, PrefixRestoreResult, SandboxError,
    SecretSource,
};

/// A wall clock that advances with tokio's clock, even while tokio's clock is paused.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    start_ms: u64,
    started: Instant,
}

impl Clock {
    pub(crate) fn starting_at(start_ms: u64) -> Self {
        Clock {
            start_ms,
            started: Instant::now(),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.start_ms + u64::try_from(self.started.elapsed().as_millis()).unwrap()
    }
}

/// An entry of the state store. It is kept as JSON, so that fields which serde skips are lost as in
/// a real restart.
#[derive(Default)]
pub(crate) struct JsonEntry(Mutex<Option<String>>);

impl JsonEntry {
    pub(crate) fn write(&self, value: &impl Serialize) {
        *self.0.lock() = Some(serde_json::to_string(value).unwrap());
    }

    pub(crate) fn read<T: DeserializeOwned>(&self) -> Option<T> {
        Some(serde_json::from_str(self.0.lock().as_ref()?).unwrap())
    }
}

/// An in-memory state store, which survives scheduler restarts and moves to another machine.
#[derive(Default)]
pub(crate) struct StandInStateStore {
    pub(crate) backup_state: JsonEntry,
    pub(crate) prefix_restore: JsonEntry,
    deletions: JsonEntry,
}

impl StandInStateStore {
    pub(crate) fn saved(&self) -> PersistedState {
        self.backup_state.read().unwrap_or_default()
    }
}

/// The faults to inject into the fake Mesos agent that serves the earlier sandboxes.
#[derive(Clone, Default)]
pub(crate) struct AgentFaults {
    pub(crate) refusal: Option<SandboxError>,
    /// Downloads whose paths contain this text fail with a connection reset.
    pub(crate) broken_download: Option<String>,
    /// How many of the next downloads fail with a connection reset.
    pub(crate) failing_downloads: Arc<AtomicUsize>,
    /// The agent's listings omit the files whose paths contain this text.
    pub(crate) unlisted: Option<String>,
    /// The paths of all downloads so far.
    pub(crate) downloads: Arc<Mutex<Vec<String>>>,
}

/// Reads secrets from files only.
pub(crate) struct FileSecrets;

impl SecretSource for FileSecrets {
    fn read_text<'a>(
        &'a self,
        location: &'a str,
    ) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async move {
            let bytes = tokio::fs::read(location)
                .await
                .map_err(|error| error.to_string())?;
            text_file::decode(&bytes).map_err(|error| error.to_string())
        })
    }
}

pub(crate) struct StandInHost {
    pub(crate) clock: Clock,
    pub(crate) state: Arc<StandInStateStore>,
    /// The name of this machine, if the state directory is in a sandbox.
    pub(crate) sandbox_machine: Option<String>,
    pub(crate) agent_faults: Arc<Mutex<AgentFaults>>,
    pub(crate) store_layer: Box<dyn Fn(Store) -> Store + Send + Sync>,
    is_lock_lost: AtomicBool,
    events: Mutex<Vec<BackupEvent>>,
    prefix_restore_result: Mutex<Option<PrefixRestoreResult>>,
}

impl StandInHost {
    /// Creates a host that holds the scheduler's lock, and injects no faults into backup stores.
    pub(crate) fn new(clock: Clock, state: &Arc<StandInStateStore>) -> Self {
        StandInHost {
            clock,
            state: Arc::clone(state),
            sandbox_machine: None,
            agent_faults: Arc::default(),
            store_layer: Box::new(|store| store),
            is_lock_lost: AtomicBool::new(false),
            events: Mutex::default(),
            prefix_restore_result: Mutex::default(),
        }
    }

    pub(crate) fn lose_lock(&self) {
        self.is_lock_lost.store(true, Ordering::Relaxed);
    }

    pub(super) fn check_lock(&self) -> Result<(), String> {
        if self.holds_lock() {
            Ok(())
        } else {
            Err(LockNotHeld.to_string())
        }
    }

    /// All events so far, the oldest first.
    pub(crate) fn events(&self) -> Vec<What> {
        self.events
            .lock()
            .iter()
            .map(|event| event.kind.clone())
            .collect()
    }

    /// Returns the backup IDs of each `BackupsLost` event so far.
    pub(crate) fn lost_backup_events(&self) -> Vec<Vec<String>> {
        let mut losses = Vec::new();
        for event in self.events() {
            if let What::BackupsLost { ids } = event {
                losses.push(ids);
            }
        }
        losses
    }

    pub(crate) fn prefix_restore_result(&self) -> Option<PrefixRestoreResult> {
        self.prefix_restore_result.lock().clone()
    }
}

impl Host for StandInHost {
    fn holds_lock(&self) -> bool {
        !self.is_lock_lost.load(Ordering::Relaxed)
    }

    fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    fn monotonic_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    fn secrets(&self) -> &dyn SecretSource {
        &FileSecrets
    }

    fn save_state<'a>(
        &'a self,
        current: &'a (dyn Fn() -> PersistedState + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.holds_lock() {
                self.state.backup_state.write(&current());
            }
        })
    }

    fn save_prefix_restore(
        &self,
        restore: PartialRestore,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.check_lock()?;
            self.state.prefix_restore.write(&restore);
            Ok(())
        })
    }

    fn save_deletions(
        &self,
        begun_at_ms: u64,
        deletions: Deletions,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.check_lock()?;
            self.state.deletions.write(&(begun_at_ms, deletions));
            Ok(())
        })
    }

    fn read_deletions(
        &self,
        begun_at_ms: u64,
    ) -> BoxFuture<'_, Result<Option<Deletions>, String>> {
        Box::pin(async move {
            match self.state.deletions.read::<(u64, Deletions)>() {
                Some((stored_begun_at_ms, deletions))
                    if stored_begun_at_ms == begun_at_ms =>
                {
                    Ok(Some(deletions))
                }
                _ => Ok(None),
            }
        })
    }

    fn end_prefix_restore(&self, _: Option<u64>, result: PrefixRestoreResult) {
        *self.prefix_restore_result.lock() = Some(result);
    }

    fn announce(&self, event: BackupEvent) {
        self.events.lock().push(event);
    }

    fn open_sandbox<'a>(
        &'a self,
        machine: &'a str,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<SandboxFiles, SandboxError>> {
        Box::pin(async move {
            assert_eq!(
                Some(machine),
                self.sandbox_machine.as_deref(),
                "there is only one agent"
            );
            let (directory, faults) =
                (PathBuf::from(directory), self.agent_faults.lock().clone());
            if let Some(refusal) = faults.refusal {
                return Err(refusal);
            }
            if !directory.is_dir() {
                return Err(SandboxError::Gone);
            }
            let size_of = |file: PathBuf| {
                let path = file.strip_prefix(&directory).unwrap().display().to_string();
                (path, file.metadata().unwrap().len())
            };
            let mut sizes: Vec<_> =
                files_below(&directory).into_iter().map(size_of).collect();
            if let Some(part) = &faults.unlisted {
                sizes.retain(|(path, _)| !path.contains(part));
            }
            let download = move |file: &str| {
                faults.downloads.lock().push(file.to_owned());
                let injected_failure = faults.failing_downloads.try_update(
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                    |left| left.checked_sub(1),
                );
                let content = match &faults.broken_download {
                    _ if injected_failure.is_ok() => {
                        Err(io::ErrorKind::ConnectionReset.into())
                    }
                    Some(part) if file.contains(part) => {
                        Err(io::ErrorKind::ConnectionReset.into())
                    }
                    _ => fs::read(directory.join(file)).map(Into::into),
                };
                stream::iter([content]).boxed()
            };
            Ok(SandboxFiles::new(sizes, Arc::new(download)))
        })
    }

    fn wrap_store(&self, store: Store) -> Store {
        (self.store_layer)(store)
    }
}

pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files_below(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}
