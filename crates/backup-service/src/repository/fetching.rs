//! Copies the backups and segments from the Mesos sandboxes of earlier schedulers into the current
//! store.
//!
//! Until a backup has been copied, it is listed and read directly from its sandbox, which is
//! treated like an earlier store.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::{What, backup_id};
use etcd_backoff::Backoff;
use etcd_backup::catalog::{Catalog, Location, Warning};
use etcd_backup::sandbox::SandboxFiles;

use etcd_backup::{Manifest, Store, StoreError};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::Repository;
use super::sandbox_copy::{
    FailedFiles, MAX_FAILED_TRANSFER_TIME, SandboxCopy, copy_failure_message,
};

use crate::error::{BackupError, catch_panic};
use crate::host::SandboxError;
use crate::jobs::{Job, JobKind};
use crate::state::sandboxes::{SandboxStore, Sandboxes};
use parking_lot::MappedMutexGuard;

const RETRY_BACKOFF: Backoff = Backoff::from_secs(2, 60);

/// How long a listing waits for the first responses of the Mesos agents, and how long a client's
/// request waits for the segments to be fetched. Clients time out after 30 s.
const CLIENT_WAIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn is_in_current_store(catalog: &Catalog, id: &str) -> bool {
    catalog.get(id).is_some_and(|entry| {
        entry.location == Location::Current && !entry.manifest.is_archive_incomplete
    })
}

impl Repository {
    pub(super) fn sandboxes(&self) -> MappedMutexGuard<'_, Sandboxes> {
        self.env.lock_state_part(|state| &mut state.sandboxes)
    }

    pub(super) fn change_sandboxes(&self, change: impl FnOnce(&mut Sandboxes)) {
        self.env.update(|state| change(&mut state.sandboxes));
    }

    /// Fetches the backups of earlier sandboxes, retrying with a backoff until no sandbox is left.
    /// Never returns.
    pub(crate) async fn fetch_sandboxes(self: Arc<Self>) {
        let mut rounds = 0;
        while !self.sandboxes().fetches.is_empty() {
            sleep(RETRY_BACKOFF.delay(rounds)).await;
            self.env.wait_for_lock().await;
            self.fetch_once().await;
            rounds += 1;
        }
        // Wait forever, because the supervisor restarts any background task that returns.
        std::future::pending().await
    }

    /// Makes one attempt to fetch the backups of each earlier sandbox.
    pub(crate) async fn fetch_once(&self) {
        let sandboxes = self.sandboxes().stores();
        let opened =
            join_all(sandboxes.iter().map(|sandbox| self.open_sandbox(sandbox))).await;
        for (sandbox, files) in sandboxes.iter().zip(opened) {
            let Some(files) = files else { continue };
            let fetch = |job| catch_panic(Box::pin(self.fetch(sandbox, files, job)));
            let result = self
                .env
                .jobs
                .run(JobKind::Fetch, &Job::default(), fetch)
                .await
                .flatten();
            self.end_fetch(sandbox, result);
        }
        self.abandon_unfetchable_sandboxes();
        // A failed listing is already reported as a warning.
        let _ = self.list().await;
        self.env.persist().await;
    }

    /// Records the result of a fetch attempt, and forgets the sandbox only if all its known backups
    /// have been copied.
    ///
    /// Copying everything that the agent lists is not enough. During a garbage collection, an agent
    /// lists only the remaining files, and it lists nothing if it cannot read the directory (Mesos:
    /// `src/files/files.cpp`).
    fn end_fetch(
        &self,
        sandbox: &SandboxStore,
        result: Result<FailedFiles, BackupError>,
    ) {
        let (url, host, catalog) = (sandbox.url(), &sandbox.host, self.catalog());
        let failure = match result {
            Ok(failed) => failed.describe(),
            Err(error) => Some(error.to_string()),
        };
        self.change_sandboxes(|sandboxes| {
            let Some(store) = sandboxes.get_mut(&url).map(|source| source.store.clone())
            else {
                return;
            };
            let missing = Sandboxes::unfetched_complete(&store, |id| {
                is_in_current_store(&catalog, id)
            });
            let (failure, absent_at_ms) = match failure {
                Some(failure) => (copy_failure_message(host, &failure), None),
                None if !missing.is_empty() => (
                    format!("Agent {host} lists that sandbox without them"),
                    Some(catalog.now_ms()),
                ),
                None => {
                    info!(agent = host, "fetched the backups of an earlier sandbox");
                    sandboxes.fetches.retain(|source| source.store.url() != url);
                    return;
                }
            };
            if let Some(source) = sandboxes.get_mut(&url) {
                source.record_failure(failure, absent_at_ms);
            }
        });
    }

    async fn open_sandbox(&self, sandbox: &SandboxStore) -> Option<SandboxFiles> {
        let opened = self
            .env
            .host
            .open_sandbox(&sandbox.host, &sandbox.directory)
            .await;
        let (url, now_ms) = (sandbox.url(), self.env.now_ms());
        let mut listed = None;
        self.change_sandboxes(|sandboxes| match opened {
            Ok(files) => {
                if let Some(source) = sandboxes.get_mut(&url) {
                    source.begin_fetch(files);
                    listed.clone_from(&source.files);
                }
            }
            Err(error) => {
                let failure = format!("Agent {} {error}", sandbox.host);
                sandboxes.record_open_failure(
                    &url,
                    failure,
                    error == SandboxError::Gone,
                    now_ms,
                );
            }
        });
        listed
    }

    /// Copies as many files as possible from a sandbox, and returns those that failed. Returns an
    /// error only if a store cannot be opened or listed.
    async fn fetch(
        &self,
        sandbox: &SandboxStore,
        mut files: SandboxFiles,
        job: Job,
    ) -> Result<FailedFiles, BackupError> {
        job.wait_for(self.list()).await?;
        let settings = self.settings().await?;
        let open = |files: &SandboxFiles| {
            Store::open_sandbox(
                &sandbox.url(),
                files.clone(),
                settings.clone(),
                &self.env.service_name,
            )
        };
        let mut failed = FailedFiles::default();
        let listed = match open(&files)?.list_with_problems().await {
            Ok(listed) => listed,
            Err(_) => {
                for (path, error) in files
                    .remove_unreadable_backups(MAX_FAILED_TRANSFER_TIME)
                    .await
                {
                    failed.add(path, &error);
                }
                open(&files)?.list_with_problems().await?
            }
        };
        // Copying unencrypted files from one sandbox to the next exposes them no further. Any other
        // store accepts them only if it would accept a new unencrypted backup.
        let plaintext_refusal = if self.config().is_default_store {
            None
        } else {
            match self.store_for_data().await {
                Ok(_) => None,
                Err(missing_key @ BackupError::Settings { .. }) => {
                    Some(missing_key.to_string())
                }
                Err(error) => return Err(error),
            }
        };
        let mut copy = SandboxCopy {
            source_store: open(&files)?,
            destination_store: self.store().await?,
            repository: self,
            sandbox,
            job,
            plaintext_refusal,
            failed_files: failed,
            failed_transfer_time: Duration::ZERO,
        };
        copy.copy_users().await;
        copy.copy_backups(listed).await;
        // Segments are copied last, because retention would delete segments whose full backup has
        // not been copied yet.
        copy.copy_segments().await?;
        Ok(copy.failed_files)
    }

    fn abandon_unfetchable_sandboxes(&self) {
        let catalog = self.catalog();
        let mut abandoned = Vec::new();
        self.change_sandboxes(|sandboxes| {
            abandoned.extend(
                sandboxes
                    .fetches
                    .extract_if(.., |source| source.should_give_up(catalog.now_ms())),
            );
        });
        for source in abandoned {
            let ids = self
                .sandboxes()
                .lost_backups(&source.store, |id| is_in_current_store(&catalog, id));
            self.announce_loss(ids, &source.failure.unwrap_or_default());
        }
    }

    pub(super) fn announce_loss(&self, ids: Vec<String>, why: &str) {
        if !ids.is_empty() {
            warn!(?ids, why, "backups of an earlier sandbox are lost");
            self.env
                .announce(What::BackupsLost { ids }, Some(why.to_owned()));
        }
    }

    /// Attaches the sandboxes of earlier schedulers to `store` as earlier stores, so that their
    /// backups can be listed and read.
    pub(super) fn with_sandboxes(
        &self,
        mut store: Store,
        settings: &[(String, String)],
    ) -> Store {
        for source in &self.sandboxes().fetches {
            let url = source.store.url();
            let opened = match &source.files {
                Some(files) => Store::open_sandbox(
                    &url,
                    files.clone(),
                    settings.to_vec(),
                    &self.env.service_name,
                ),
                None => Err(StoreError::Store(
                    source
                        .failure
                        .clone()
                        .unwrap_or("its agent has not answered yet".to_owned()),
                )),
            };
            store = store.beside(&url, opened);
        }
        store
    }

    /// Waits briefly until each earlier sandbox has been tried once, so that the first listing does
    /// not show an empty store.
    pub(super) async fn wait_for_sandbox_listings(&self) {
        let tried = self.env.wait_until(|state| state.sandboxes.are_all_tried());
        let _ = timeout(CLIENT_WAIT_TIMEOUT, tried).await;
    }

    /// Whether backups are being fetched from earlier sandboxes, or are about to be. Until the
    /// fetch ends, the listing of the current store is incomplete.
    pub(crate) fn is_fetching(&self) -> bool {
        self.sandboxes().is_fetching()
    }

    pub(crate) async fn wait_for_fetch(&self) {
        self.env
            .wait_until(|state| !state.sandboxes.is_fetching())
            .await;
    }

    /// Waits a limited time for the fetch from earlier sandboxes to end, before a client's request
    /// for a recovery point is resolved. Recovery points use only the segments in the current
    /// store.
    pub(crate) async fn wait_for_segments(&self) -> Result<(), BackupError> {
        if !self.config().options.continuous {
            return Ok(());
        }
        timeout(CLIENT_WAIT_TIMEOUT, self.wait_for_fetch())
            .await
            .map_err(|_| BackupError::StillFetching)
    }

    /// Moves the backup `id` to the front of the fetch from earlier sandboxes, and waits until it
    /// has been copied. For a recovery point or `latest`, waits for all files. If the copy fails,
    /// the backup is read directly from the Mesos agent, provided that the agent still lists it.
    pub(crate) async fn fetch_with_priority(&self, id: &str) {
        if !self.is_fetching() {
            return;
        }
        let mut changes = self.env.subscribe();
        self.change_sandboxes(|sandboxes| {
            sandboxes
                .priority_backups
                .insert(backup_id::split(id).0.to_owned());
        });
        while self.is_fetching() && !is_in_current_store(&self.catalog(), id) {
            let _ = changes.changed().await;
        }
    }

    /// Returns the manifest of the copy in the current store if the backup has been fetched from
    /// its sandbox since the caller read `manifest`, and otherwise `manifest` itself. The copied
    /// archive may have a different file name.
    pub(super) fn fetched_copy(&self, manifest: &Manifest) -> Manifest {
        if manifest.is_in_sandbox()
            && let Some(entry) = self.catalog().get(&manifest.id)
        {
            return entry.manifest.clone();
        }
        manifest.clone()
    }

    /// Whether a new backup is due at once, because the backups in an earlier sandbox cannot be
    /// reached and may be lost.
    pub(crate) fn needs_backup_after_sandbox(&self, catalog: &Catalog) -> bool {
        let needed_after_ms = self.sandboxes().backup_needed_after_ms;
        let newest_ms = catalog.newest_backup().map(|backup| backup.begun_at_ms);
        catalog.listing().has_backups_listed && newest_ms < needed_after_ms
    }

    /// Withdraws the need for a new backup that [`Self::needs_backup_after_sandbox`] reports.
    pub(crate) fn forget_backup_after_sandbox(&self) {
        self.change_sandboxes(|sandboxes| sandboxes.backup_needed_after_ms = None);
    }

    pub(crate) fn sandbox_warning(&self, catalog: &Catalog) -> Option<Warning> {
        self.sandboxes()
            .warning(|id| is_in_current_store(catalog, id))
    }

    /// Adds the warning about unfetched sandboxes to a "no such backup" error, since the backup may
    /// be in one of them. Other errors are returned unchanged.
    pub(crate) fn explain_unknown_backup(&self, error: BackupError) -> BackupError {
        match (&error, self.sandbox_warning(&self.catalog())) {
            (BackupError::Unknown(id), Some(warning)) => BackupError::NotCovered(
                format!("the store has no backup {id}. {warning}"),
            ),
            _ => error,
        }
    }
}
