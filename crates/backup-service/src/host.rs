//! The interface through which the backup service uses the scheduler process that hosts it.

use std::path::PathBuf;

use etcd_api::What;
use etcd_api::keys::PartialRestore;
use etcd_backup::Store;
use etcd_backup::sandbox::SandboxFiles;
use etcd_keys::restoring::Deletions;
use futures_util::future::BoxFuture;

use crate::state::PersistedState;

/// The process that runs the backup service. It provides the scheduler's lock, the clocks, the
/// state store and the event log.
pub trait Host: Send + Sync {
    /// Whether this process is still the active scheduler. While it is not, the backup service
    /// writes nothing.
    fn holds_lock(&self) -> bool;

    /// The wall-clock time in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// The time in milliseconds on a monotonic clock that keeps running while the machine is
    /// suspended.
    fn monotonic_ms(&self) -> u64;

    /// Returns the reader for the secret that `backup.credentials` names.
    fn secrets(&self) -> &dyn SecretSource;

    /// Persists the state that `current` returns for the next scheduler process, and waits only a
    /// short time for the write.
    ///
    /// The implementation must serialize concurrent calls, and call `current` only once the
    /// previous write has ended. Otherwise an older state could overwrite a newer one.
    fn save_state<'a>(
        &'a self,
        current: &'a (dyn Fn() -> PersistedState + Sync),
    ) -> BoxFuture<'a, ()>;

    /// Persists the newest prefix restore, so that the next scheduler process can continue it.
    fn save_prefix_restore(
        &self,
        restore: PartialRestore,
    ) -> BoxFuture<'_, Result<(), String>>;

    /// Persists which keys clients have deleted during the prefix restore that started at
    /// `begun_at_ms`. This replaces any deletions that were saved before.
    fn save_deletions(
        &self,
        begun_at_ms: u64,
        deletions: Deletions,
    ) -> BoxFuture<'_, Result<(), String>>;

    /// Reads what [`Self::save_deletions`] has stored for the prefix restore that started at
    /// `begun_at_ms`.
    fn read_deletions(
        &self,
        begun_at_ms: u64,
    ) -> BoxFuture<'_, Result<Option<Deletions>, String>>;

    /// Receives the result of the newest prefix restore. This may be called more than once with the
    /// same result.
    ///
    /// `begun_at_ms` identifies the restore. It is `None` if the persisted restore cannot be read.
    fn end_prefix_restore(&self, begun_at_ms: Option<u64>, result: PrefixRestoreResult);

    /// Adds an event to the event log that operators read.
    fn announce(&self, event: BackupEvent);

    /// Lists the files of the default backup store that an earlier scheduler has left in
    /// `directory` of its sandbox on the agent `machine`.
    fn open_sandbox<'a>(
        &'a self,
        machine: &'a str,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<SandboxFiles, SandboxError>>;

    /// Called for each backup store that the service opens. Tests override this to wrap the store
    /// and inject faults.
    fn wrap_store(&self, store: Store) -> Store {
        store
    }
}

pub trait SecretSource: Send + Sync {
    /// Returns the text of the secret at the given path or URL. The error must not contain the
    /// secret.
    fn read_text<'a>(
        &'a self,
        location: &'a str,
    ) -> BoxFuture<'a, Result<String, String>>;
}

/// The settings of the scheduler process, which change only when it restarts.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// `service.name`, which is part of every path in a store.
    pub service_name: String,
    /// The absolute path of `scheduler.state_dir`, which holds the default backup store, the caches
    /// and temporary files.
    pub state_dir: PathBuf,
    /// `scheduler.disk` in bytes. The process is killed if the state directory outgrows it.
    pub disk_limit: Option<u64>,
    /// This machine's name, if the state directory is in a Mesos sandbox that the next scheduler
    /// process does not inherit. `None` otherwise.
    pub sandbox_machine: Option<String>,
}

/// An entry for the event log.
#[derive(Clone, Debug)]
pub struct BackupEvent {
    pub kind: What,
    /// The cause of the event, as a message for operators.
    pub why: Option<String>,
    /// The operator whose request caused the event, if any.
    pub requested_by: Option<String>,
}

/// How a prefix restore has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrefixRestoreResult {
    /// All keys were written.
    Complete,
    /// An operator stopped the restore.
    Stopped {
        /// The operator's name.
        by: String,
        /// A message that describes how far the restore had progressed.
        cause: String,
    },
    /// The restore failed with this message.
    Failed(String),
}

/// Why the sandbox of an earlier scheduler cannot be listed. Each message is written to follow the
/// words "Agent HOST".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SandboxError {
    /// The agent responds, but no longer has the sandbox.
    #[error("no longer has that sandbox")]
    Gone,
    /// The sandbox cannot be listed now, but may still exist.
    #[error("{0}")]
    Unavailable(String),
}
