//! What the service needs of the process that runs it.

use std::path::PathBuf;

use async_trait::async_trait;
use etcd_api::What;
use etcd_api::keys::PartialRestore;
use etcd_backup::Store;
use etcd_backup::sandbox::SandboxFiles;
use etcd_keys::restoring::Deletions;

use crate::state::PersistedState;

/// The process that runs the service: its lock, its clock, its state store and its event log.
#[async_trait]
pub trait Host: Send + Sync {
    /// Whether this process is still the active one. If not, the service writes nothing.
    fn holds_lock(&self) -> bool;

    /// The calendar time in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// The time in milliseconds on a clock that never steps, and that goes on while the machine is suspended.
    fn monotonic_ms(&self) -> u64;

    /// The reader of `backup.credentials`.
    fn secrets(&self) -> &dyn SecretSource;

    /// Stores what `current` returns for the next process, and waits a short time at most. Calls must take turns, and ask
    /// for the state only in their turn, so that an older state never overwrites a newer one.
    async fn save_state(&self, current: &(dyn Fn() -> PersistedState + Sync));

    /// Stores the newest prefix restore, so that the next process goes on with it.
    async fn save_prefix_restore(&self, restore: PartialRestore) -> Result<(), String>;

    /// Stores which keys clients have deleted under the prefix restore that began at this time, in place of any earlier record.
    async fn save_deletions(
        &self,
        begun_at_ms: u64,
        deletions: Deletions,
    ) -> Result<(), String>;

    /// Reads what [`Self::save_deletions`] has stored for the prefix restore that began at this time.
    async fn read_deletions(&self, begun_at_ms: u64)
    -> Result<Option<Deletions>, String>;

    /// Takes the result of the newest prefix restore. The same result may come again.
    ///
    /// `begun_at_ms` identifies the restore. It is `None` if the restore's record cannot be read.
    fn end_prefix_restore(&self, begun_at_ms: Option<u64>, result: PrefixRestoreResult);

    /// Adds an event for operators.
    fn announce(&self, event: BackupEvent);

    /// Lists the default store that an earlier process has left in this directory on this machine.
    async fn open_sandbox(
        &self,
        machine: &str,
        directory: &str,
    ) -> Result<SandboxFiles, SandboxError>;

    /// Gets each store that the service opens. Tests put a stand-in for its faults around it.
    fn wrap_store(&self, store: Store) -> Store {
        store
    }
}

/// Reads secrets.
#[async_trait]
pub trait SecretSource: Send + Sync {
    /// Returns the text of the secret at this path or URL. The error must not contain the secret.
    async fn read_text(&self, place: &str) -> Result<String, String>;
}

/// The settings of the process, which only its restart changes.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// `service.name`, which is part of every path in a store.
    pub service: String,
    /// The absolute path of `scheduler.state_dir`, which has the default store, the caches and temporary files.
    pub state_dir: PathBuf,
    /// `scheduler.disk` in bytes. The process is killed if the state directory outgrows it.
    pub disk_limit: Option<u64>,
    /// The name of this machine, if the state directory is in a sandbox that the next process does not get.
    pub sandbox_machine: Option<String>,
}

/// An entry for the event log.
#[derive(Clone, Debug)]
pub struct BackupEvent {
    /// What has happened.
    pub what: What,
    /// The cause, in words for operators.
    pub why: Option<String>,
    /// The operator who has asked for it.
    pub asked_by: Option<String>,
}

/// How a prefix restore has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrefixRestoreResult {
    /// All keys are written.
    Complete,
    /// An operator has stopped it.
    Stopped {
        /// The operator's name.
        by: String,
        /// How far it came.
        cause: String,
    },
    /// It has failed for this cause.
    Failed(String),
}

/// Why an earlier sandbox cannot be listed. Each text continues "Agent HOST".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SandboxError {
    /// The machine answers, and lacks the sandbox.
    #[error("no longer has that sandbox")]
    Gone,
    /// The sandbox may still exist.
    #[error("{0}")]
    Unavailable(String),
}
