//! Fetches the backups and segments of earlier sandboxes into the current store.
//!
//! Until a backup has arrived, its sandbox is listed and read as an earlier store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::{What, backup_id};
use etcd_backoff::Backoff;
use etcd_backup::catalog::{Catalog, Location, Warning};
use etcd_backup::sandbox::SandboxFiles;
use etcd_backup::store::{Listed, PinFile, Segment};
use etcd_backup::{BackupError, Manifest, Store};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::Repository;
use crate::adapters::mesos::sandbox_files::SandboxError;
use crate::controllers::backups::config::{OWN_DIRECTORY, own_url};
use crate::controllers::backups::inventory::{Edit, Input, SegmentChange};
use crate::controllers::backups::sandboxes::{SandboxStore, Sandboxes};
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};

const RETRY_BACKOFF: Backoff = Backoff::from_secs(2, 60);

/// How long a listing waits for the agents' first answers, and a client for the segments. Clients time out after 30 s.
const CLIENT_PATIENCE: Duration = Duration::from_secs(10);

/// A wrong checksum may be the network's fault.
const ATTEMPTS_PER_FILE: usize = 2;

/// One attempt at one sandbox.
struct Fetch<'a> {
    repository: &'a Repository,
    sandbox: &'a SandboxStore,
    from: Store,
    to: Store,
    job: Job,
}

fn is_stored(catalog: &Catalog, id: &str) -> bool {
    catalog.get(id).is_some_and(|entry| {
        entry.location == Location::Current && !entry.manifest.is_archive_incomplete
    })
}

impl Repository {
    /// Runs as long as the scheduler.
    pub(crate) async fn fetch_sandboxes(self: Arc<Self>) {
        let mut rounds = 0;
        while !self.sandboxes.borrow().sources.is_empty() {
            sleep(RETRY_BACKOFF.delay(rounds)).await;
            self.context.fence.wait().await;
            self.fetch_once().await;
            rounds += 1;
        }
        // The supervisor would start a task again that has ended.
        std::future::pending().await
    }

    /// Tries each sandbox once.
    pub(crate) async fn fetch_once(&self) {
        let sandboxes = self.sandboxes.borrow().stores();
        let opened =
            join_all(sandboxes.iter().map(|sandbox| self.open_sandbox(sandbox))).await;
        for (sandbox, files) in sandboxes.iter().zip(opened) {
            let Some(files) = files else { continue };
            let fetch = |job| caught(Box::pin(self.fetch(sandbox, files, job)));
            let result = self
                .context
                .jobs
                .run(JobKind::Fetch, &Job::default(), fetch)
                .await
                .flatten();
            let url = sandbox.url();
            self.sandboxes.send_modify(|sandboxes| {
                match (result, sandboxes.get_mut(&url)) {
                    (Err(error), Some(source)) => source.fail(format!(
                        "The copy from agent {} has failed: {error}",
                        sandbox.host
                    )),
                    _ => sandboxes.sources.retain(|source| source.store.url() != url),
                }
            });
        }
        self.give_up_sandboxes();
        // Its error is a warning.
        let _ = self.look().await;
        self.context.persist().await;
    }

    async fn open_sandbox(&self, sandbox: &SandboxStore) -> Option<SandboxFiles> {
        let opened = (self.context.sandbox_opener)(
            sandbox.host.clone(),
            sandbox.directory.clone(),
        )
        .await;
        let (url, now_ms) = (sandbox.url(), self.context.clock.now().0);
        let mut listed = None;
        self.sandboxes.send_modify(|sandboxes| match opened {
            Ok(files) => {
                if let Some(source) = sandboxes.get_mut(&url) {
                    source.begin_fetch(files);
                    listed.clone_from(&source.files);
                }
            }
            Err(error) => {
                let failure = format!("Agent {} {error}", sandbox.host);
                sandboxes.fail_to_open(
                    &url,
                    failure,
                    error == SandboxError::Gone,
                    now_ms,
                );
            }
        });
        listed
    }

    async fn fetch(
        &self,
        sandbox: &SandboxStore,
        files: SandboxFiles,
        job: Job,
    ) -> Result<(), NoBackup> {
        job.wait_for(self.look()).await?;
        let settings = self.settings().await?;
        let fetch = Fetch {
            from: Store::open_sandbox(
                &sandbox.url(),
                files,
                settings,
                &self.context.service,
            )?,
            // Not `store_for_data`: nothing is decrypted without a key, and what is plain has been so.
            to: self.store().await?,
            repository: self,
            sandbox,
            job,
        };
        fetch.to.copy_users(&fetch.from).await?;
        // Retention would delete segments whose full backup has not arrived.
        fetch.backups().await?;
        fetch.segments().await?;
        info!(
            agent = sandbox.host,
            "fetched the backups of an earlier sandbox"
        );
        Ok(())
    }

    fn give_up_sandboxes(&self) {
        let catalog = self.catalog();
        let mut hopeless = Vec::new();
        self.sandboxes.send_modify(|sandboxes| {
            hopeless.extend(
                sandboxes
                    .sources
                    .extract_if(.., |source| source.is_hopeless(catalog.now_ms())),
            );
        });
        let others = self.sandboxes.borrow().stores();
        let is_elsewhere = |id: &str| {
            is_stored(&catalog, id)
                || others
                    .iter()
                    .any(|other| other.backups.iter().any(|other| other == id))
        };
        for source in hopeless {
            let ids = Sandboxes::unfetched(&source.store, is_elsewhere);
            self.announce_loss(ids, &source.failure.unwrap_or_default());
        }
    }

    fn announce_loss(&self, ids: Vec<String>, why: &str) {
        if !ids.is_empty() {
            warn!(?ids, why, "backups of an earlier sandbox are lost");
            self.context.announce(What::BackupsLost { ids }, why);
        }
    }

    /// Adds the sandboxes to a store, as earlier ones.
    pub(super) fn with_sandboxes(
        &self,
        mut store: Store,
        settings: &[(String, String)],
    ) -> Store {
        for source in &self.sandboxes.borrow().sources {
            let url = source.store.url();
            let opened = match &source.files {
                Some(files) => Store::open_sandbox(
                    &url,
                    files.clone(),
                    settings.to_vec(),
                    &self.context.service,
                ),
                None => Err(BackupError::Store(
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

    /// Keeps the first listing from showing an empty store.
    pub(super) async fn wait_for_sandbox_listings(&self) {
        let mut sandboxes = self.sandboxes.subscribe();
        let _ = timeout(
            CLIENT_PATIENCE,
            sandboxes.wait_for(Sandboxes::are_all_tried),
        )
        .await;
    }

    /// Whether files are about to arrive. Until then, the store seems to lack backups that it will have.
    pub(crate) fn is_fetching(&self) -> bool {
        self.sandboxes.borrow().is_fetching()
    }

    pub(crate) async fn wait_for_fetch(&self) {
        let mut sandboxes = self.sandboxes.subscribe();
        // The repository has the sender.
        let _ = sandboxes
            .wait_for(|sandboxes| !sandboxes.is_fetching())
            .await;
    }

    /// Waits for a client that asks for a recovery point, since only the current store's segments count.
    pub(crate) async fn wait_for_segments(&self) -> Result<(), NoBackup> {
        if !self.config().options.continuous {
            return Ok(());
        }
        timeout(CLIENT_PATIENCE, self.wait_for_fetch())
            .await
            .map_err(|_| NoBackup::StillFetching)
    }

    /// Has a backup fetched before the others, and waits for it. A recovery point, and `latest`, wait for all files. After
    /// a failure, the backup is read from the agent if that still shows it.
    pub(crate) async fn fetch_first(&self, id: &str) {
        if !self.is_fetching() {
            return;
        }
        let mut sandboxes = self.sandboxes.subscribe();
        self.sandboxes.send_modify(|sandboxes| {
            sandboxes.wanted.insert(backup_id::split(id).0.to_owned());
        });
        while self.is_fetching() && !is_stored(&self.catalog(), id) {
            let _ = sandboxes.changed().await;
        }
    }

    /// A backup as it is now, if it has been fetched since the caller got its manifest. Its file may have another name.
    pub(super) fn fetched_copy(&self, manifest: &Manifest) -> Manifest {
        if manifest.is_in_sandbox()
            && let Some(entry) = self.catalog().get(&manifest.id)
        {
            return entry.manifest.clone();
        }
        manifest.clone()
    }

    /// Whether a backup is due at once, since those of an earlier sandbox may be lost.
    pub(crate) fn needs_backup_after_sandbox(&self, catalog: &Catalog) -> bool {
        let needed_after_ms = self.sandboxes.borrow().backup_needed_after_ms;
        let newest_ms = catalog.newest_backup().map(|backup| backup.begun_at_ms);
        catalog.listing().has_backups_listed && newest_ms < needed_after_ms
    }

    pub(crate) fn forget_backup_after_sandbox(&self) {
        self.sandboxes
            .send_modify(|sandboxes| sandboxes.backup_needed_after_ms = None);
    }

    pub(crate) fn sandbox_warnings(&self, catalog: &Catalog) -> Vec<Warning> {
        self.sandboxes
            .borrow()
            .warnings(|id| is_stored(catalog, id))
    }

    /// Adds the cause to "no such backup", if it may be in a sandbox that cannot be listed.
    pub(crate) fn explain_unknown(&self, error: NoBackup) -> NoBackup {
        match (&error, self.sandbox_warnings(&self.catalog()).first()) {
            (NoBackup::Unknown(id), Some(warning)) => {
                NoBackup::NotCovered(format!("the store has no backup {id}. {warning}"))
            }
            _ => error,
        }
    }

    fn own_directory(&self) -> String {
        self.context
            .scratch
            .directory
            .join(OWN_DIRECTORY)
            .display()
            .to_string()
    }

    pub(super) fn resume_sandboxes(&self, mut stores: Vec<SandboxStore>) {
        stores.retain(|store| store.directory != self.own_directory());
        self.sandboxes
            .send_replace(Sandboxes::resume(stores, self.context.clock.now().0));
    }

    /// What the next scheduler has to fetch. `running` is the backup in progress, which may be complete before the next
    /// save.
    pub(crate) fn export_sandboxes(&self, running: Option<String>) -> Vec<SandboxStore> {
        // Read first: a sandbox leaves this list after its backups have entered the inventory.
        let mut stores = self.sandboxes.borrow().stores();
        let Some(sandbox) = self
            .context
            .sandbox
            .as_ref()
            .filter(|sandbox| sandbox.is_temporary)
        else {
            return stores;
        };
        let (config, own_url) = (self.config(), own_url(&self.context.scratch.directory));
        let listed = self.state().inventory.listing().backups.clone();
        let own = listed.iter().filter(|entry| {
            *entry.manifest.earlier_store.as_ref().unwrap_or(&config.url) == own_url
        });
        let mut ids: Vec<String> = own.map(|entry| entry.manifest.id.clone()).collect();
        ids.extend(running.filter(|_| config.is_own_disk));
        if !ids.is_empty() {
            stores.insert(
                0,
                SandboxStore::new(sandbox.host.clone(), self.own_directory(), ids),
            );
        }
        stores
    }
}

impl Fetch<'_> {
    async fn backups(&self) -> Result<(), NoBackup> {
        let Listed {
            mut manifests,
            pins,
            ..
        } = self.from.look().await?;
        let unreadable = manifests.extract_if(.., |manifest| manifest.is_placeholder());
        let mut unreadable: Vec<String> =
            unreadable.map(|manifest| manifest.id).collect();
        while !manifests.is_empty() {
            let wanted = self.repository.sandboxes.borrow().wanted.clone();
            let first = manifests
                .iter()
                .position(|manifest| wanted.contains(&manifest.id));
            let backup = manifests.remove(first.unwrap_or(manifests.len() - 1));
            self.backup(&backup, &pins).await?;
            // Restores may wait for it.
            self.repository.sandboxes.send_modify(|_| {});
        }
        let catalog = self.repository.catalog();
        unreadable.retain(|id| !is_stored(&catalog, id));
        let SandboxStore {
            host, directory, ..
        } = self.sandbox;
        let why = format!(
            "their manifests are missing or damaged. Until Mesos deletes it, {directory} on agent {host} has the rest"
        );
        self.repository.announce_loss(unreadable, &why);
        Ok(())
    }

    async fn backup(
        &self,
        backup: &Manifest,
        pins: &BTreeSet<PinFile>,
    ) -> Result<(), NoBackup> {
        let repository = self.repository;
        let _turn = repository.backup_locks.lock(&backup.id).await;
        if repository.sandboxes.borrow().is_excluded(&backup.id) {
            return Ok(());
        }
        // They come first, so that retention never sees the backup without them.
        for file in pins.iter().filter(|file| file.pin.backup == backup.id) {
            self.to.put_pin(backup, file).await?;
            repository.apply(Input::Edited(Edit::Pinned(file.clone())));
        }
        if is_stored(&repository.catalog(), &backup.id) {
            return Ok(());
        }
        if let Some(directory) = self.to.directory() {
            repository
                .context
                .check_store_space(directory, backup.archive_bytes)
                .await?;
        }
        let copy = || {
            self.to
                .copy_backup(&self.from, backup, || self.job.progress())
        };
        match retry_if_damaged(copy).await {
            Ok(copied) => repository.add_to_inventory(copied),
            Err(BackupError::Damaged(why)) => {
                let why =
                    format!("its copy on agent {} is damaged: {why}", self.sandbox.host);
                repository.announce_loss(vec![backup.id.clone()], &why);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn segments(&self) -> Result<(), NoBackup> {
        let repository = self.repository;
        let timelines = self.from.segments().await?;
        if timelines.is_empty() {
            return Ok(());
        }
        let (url, stored) = (repository.config().url.clone(), self.to.segments().await?);
        // The rest of a name changes with the key.
        let revisions = |segment: &Segment| (segment.first, segment.last);
        for (cluster_id, mut segments) in timelines {
            let intact = stored
                .get(&cluster_id)
                .into_iter()
                .flatten()
                .filter(|segment| !segment.is_damaged);
            let stored: BTreeSet<_> = intact.map(revisions).collect();
            segments.retain(|segment| !stored.contains(&revisions(segment)));
            if let Some(directory) = self.to.segment_directory() {
                let bytes = segments.iter().map(|segment| segment.bytes).sum();
                repository
                    .context
                    .check_store_space(&directory, bytes)
                    .await?;
            }
            for segment in segments {
                match retry_if_damaged(|| {
                    self.to.copy_segment(&self.from, &cluster_id, segment)
                })
                .await
                {
                    Ok(copied) => repository.note_segment(
                        &url,
                        &cluster_id,
                        SegmentChange::Stored(copied),
                    ),
                    Err(BackupError::Damaged(why)) => {
                        let why = format!(
                            "segment {} on agent {} is damaged: {why}",
                            segment.name(),
                            self.sandbox.host
                        );
                        repository.context.announce(What::BackupGap, &why);
                    }
                    Err(error) => return Err(error.into()),
                }
                self.job.progress();
            }
        }
        Ok(())
    }
}

async fn retry_if_damaged<T, F: Future<Output = Result<T, BackupError>>>(
    copy: impl Fn() -> F,
) -> Result<T, BackupError> {
    let mut attempts = 1..ATTEMPTS_PER_FILE;
    loop {
        match Box::pin(copy()).await {
            Err(BackupError::Damaged(_)) if attempts.next().is_some() => {}
            result => return result,
        }
    }
}
