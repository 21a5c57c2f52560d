//! Implements the backup service's `Host` trait, which gives it access to the scheduler's leader
//! lock, clocks, state store and event log.

use std::sync::{Arc, OnceLock};

use etcd_api::What;
use etcd_api::keys::PartialRestore;
use etcd_backup::sandbox::SandboxFiles;
use etcd_backup_service::{
    BackupEvent, Host, HostSettings, PersistedState, PrefixRestoreResult, SandboxError,
    SecretSource,
};
use etcd_config::Options;
use etcd_keys::restoring::Deletions;
use etcd_planner::model::state::OperationResult;
use futures_util::future::BoxFuture;
use mesos_v1::OperatorClient;

use crate::adapters::marathon::Marathon;
use crate::adapters::mesos::sandbox_files;
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{Entry, Fence, Store, StoreError};
use crate::state::clock;
use crate::state::commands::Actor;
use crate::state::facts::{Fact, FactSender};
use crate::telemetry::events::{EventLog, NewEvent};
use crate::telemetry::metrics::Metrics;

/// The key of the backup service's entry in the state store.
pub(crate) const STATE_KEY: &str = "backup-state";

pub(crate) struct SchedulerHost {
    pub(crate) store: Arc<Store>,
    pub(crate) fence: Fence,
    /// The backup service's entry in the state store.
    pub(crate) state: Entry<PersistedState>,
    pub(crate) secrets: SecretReader,
    /// The client of the Mesos master's operator API. It is set shortly after startup, once the
    /// scheduler has logged in.
    pub(crate) master: Arc<OnceLock<OperatorClient>>,
    pub(crate) facts: FactSender,
    pub(crate) events: Arc<EventLog>,
    pub(crate) metrics: Arc<Metrics>,
}

pub(crate) fn settings(options: &Options, marathon: &Marathon) -> HostSettings {
    let state_dir = &options.scheduler.state_dir;
    let sandbox = marathon.sandbox_with_state(options);
    HostSettings {
        service_name: options.service.name.as_str().to_owned(),
        state_dir: std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.clone()),
        disk_limit: Some(options.scheduler.disk.0 << 20).filter(|bytes| *bytes > 0),
        sandbox_machine: sandbox
            .filter(|sandbox| sandbox.is_temporary)
            .map(|sandbox| sandbox.host),
    }
}

/// Runs `call` with the state store on a blocking thread, since the store's methods block.
pub(crate) async fn with_store<T: Send + 'static>(
    store: &Arc<Store>,
    call: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, String> {
    let store = Arc::clone(store);
    match tokio::task::spawn_blocking(move || call(&store)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(panic) => Err(panic.to_string()),
    }
}

impl Host for SchedulerHost {
    fn holds_lock(&self) -> bool {
        self.fence.check().is_ok()
    }

    fn now_ms(&self) -> u64 {
        clock::now().0
    }

    fn monotonic_ms(&self) -> u64 {
        clock::monotonic().0
    }

    fn secrets(&self) -> &dyn SecretSource {
        &self.secrets
    }

    fn save_state<'a>(
        &'a self,
        current: &'a (dyn Fn() -> PersistedState + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.state.save(current).await;
        })
    }

    fn save_prefix_restore(
        &self,
        restore: PartialRestore,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            with_store(&self.store, |store| store.put_partial_restore(restore)).await
        })
    }

    fn save_deletions(
        &self,
        begun_at_ms: u64,
        deletions: Deletions,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let save = move |store: &Store| {
                store.put_partial_restore_deletions(begun_at_ms, deletions)
            };
            with_store(&self.store, save).await
        })
    }

    fn read_deletions(
        &self,
        begun_at_ms: u64,
    ) -> BoxFuture<'_, Result<Option<Deletions>, String>> {
        Box::pin(async move {
            with_store(&self.store, move |store| {
                store.partial_restore_deletions(begun_at_ms)
            })
            .await
        })
    }

    fn end_prefix_restore(&self, begun_at_ms: Option<u64>, result: PrefixRestoreResult) {
        let result = match result {
            PrefixRestoreResult::Complete => OperationResult::Succeeded,
            PrefixRestoreResult::Stopped { by, cause } => {
                OperationResult::Cancelled { by, cause }
            }
            PrefixRestoreResult::Failed(cause) => OperationResult::Failed(cause),
        };
        self.facts.send_detached(Fact::PrefixRestoreEnded {
            begun_at_ms,
            result,
        });
    }

    fn announce(&self, event: BackupEvent) {
        if matches!(event.kind, What::BackupFailed { .. }) {
            self.metrics.note_failed_backup();
        }
        let mut new_event = NewEvent::of_service(event.kind).because(event.why);
        new_event.asked_by = event.requested_by.as_deref().map(Actor::named);
        self.events.add(vec![new_event], clock::now());
    }

    fn open_sandbox<'a>(
        &'a self,
        machine: &'a str,
        directory: &'a str,
    ) -> BoxFuture<'a, Result<SandboxFiles, SandboxError>> {
        Box::pin(async move {
            let opened =
                sandbox_files::open_once_logged_in(&self.master, machine, directory)
                    .await;
            opened.map_err(|error| match error {
                sandbox_files::SandboxError::SandboxDeleted => SandboxError::Gone,
                error => SandboxError::Unavailable(error.to_string()),
            })
        })
    }
}
