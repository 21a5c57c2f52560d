//! Gives access to the backup stores, and tracks their contents.

mod archives;
mod deletion;
mod editing;
mod encryption;
mod fetching;
mod forwarding;
mod listing;
mod pinning;
mod sandbox_copy;
mod segments;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_api::backup_id::{self, LATEST};
use etcd_backup::catalog::{
    Catalog, Listing, Location, Origin, Policy, Service, TimelineId,
};
use etcd_backup::store::{STORE_RESPONSE_TIMEOUT, UnfinishedUpload};
use etcd_backup::{Manifest, ManifestCache, Store, StoreError, catalog};
use etcd_config::{BackupOptions, GivenOptions};
use parking_lot::{MappedMutexGuard, MutexGuard};
use tokio::sync::{Notify, watch};

pub(crate) use self::archives::{PageScan, page_damage};
pub(crate) use self::forwarding::FINAL_WRITE_TIMEOUT;
use crate::cluster::{ClusterOrigin, ClusterView};
use crate::config::Config;
use crate::credentials;
use crate::environment::Environment;
use crate::error::{BackupError, LockNotHeld};
use crate::keyed_lock::KeyedLock;
use crate::state::State;
use crate::state::inventory::{Edit, Input, Sequence};
use crate::state::stores::{StoreContent, Stores};

/// The file in the state directory that caches all manifests, so that the next scheduler need not
/// read them from the store again.
const MANIFEST_CACHE_FILE: &str = "backup-manifests.json";

/// The subdirectory of the state directory that caches the snapshots built from backups.
const CACHE_DIRECTORY: &str = "derived";

/// How many timelines the history keeps. Older timelines are known only from the manifests of their
/// backups.
const MAX_HISTORY_TIMELINES: usize = 100;

/// The kinds of store access that are serialized. Each value has its own lock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LockKey {
    ListBackups,
    ListSegments,
    ChangePinFiles,
    /// Writing or deleting the files of the backup with this ID. The lock keeps an earlier write
    /// from overwriting a later one.
    ChangeBackup(String),
}

pub(crate) struct Repository {
    pub(crate) env: Arc<Environment>,
    /// The cache of the manifests that have been read.
    manifests: Arc<ManifestCache>,
    locks: KeyedLock<LockKey>,
    pin_added: Notify,
}

impl Repository {
    pub(crate) fn new(env: Arc<Environment>) -> Self {
        let cache = std::fs::read(env.disk.state_dir().join(MANIFEST_CACHE_FILE));
        Repository {
            manifests: Arc::new(ManifestCache::from_json(&cache.unwrap_or_default())),
            locks: KeyedLock::default(),
            pin_added: Notify::new(),
            env,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.env.state()
    }

    /// Applies an input to the inventory, and returns the input's sequence number.
    fn apply(&self, input: Input) -> Sequence {
        let now_ms = self.env.now_ms();
        self.state().inventory.apply(input, now_ms)
    }

    fn stores(&self) -> MappedMutexGuard<'_, Stores> {
        self.env.lock_state_part(|state| &mut state.stores)
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        self.env.config()
    }

    pub(crate) fn watch_config(&self) -> watch::Receiver<Arc<Config>> {
        self.env.config.subscribe()
    }

    /// Applies new backup options. If the store changes, discards the state that was valid only for
    /// the former store.
    pub(crate) fn reconfigure(&self, options: &BackupOptions, given: &GivenOptions) {
        let (mut state, now_ms) = (self.state(), self.env.now_ms());
        let old = self.config();
        if old.matches_options(options, given) {
            return;
        }
        let new = Config::new(options, given, self.env.disk.state_dir());
        if !new.has_same_access(&old) {
            state.credentials = Default::default();
        }
        if old.url != new.url {
            let backups = &state.inventory.listing().backups;
            if backups
                .iter()
                .any(|entry| entry.location == Location::Current)
            {
                state.stores.note(&old.url, StoreContent::Backups, now_ms);
            }
            state
                .inventory
                .apply(Input::StoreChanged(new.url.clone()), now_ms);
            state.moved_store = None;
            state.expected_backups = Default::default();
            state.recorder = Default::default();
            state.verification.comparison = None;
        }
        state.last_listing = None;
        self.env.config.send_replace(Arc::new(new));
    }

    /// Builds the catalog from the last listing and the changes since, without accessing the
    /// stores.
    pub(crate) fn catalog(&self) -> Catalog {
        let view = self.env.view();
        let (listing, service, policy) = self.catalog_inputs(&self.state(), &view);
        // Building the catalog iterates over all backups and segments, so it is done after the
        // state lock has been released.
        Catalog::new(listing, service, policy, self.env.now_ms())
    }

    fn catalog_inputs(
        &self,
        state: &State,
        view: &ClusterView,
    ) -> (Listing, Service, Policy) {
        let listing = state.inventory.listing().clone();
        let service = Service {
            cluster: current_cluster(view, &listing),
            is_adopted: view.adopted_at_ms.is_some(),
            is_serving: view.members.is_any_healthy,
            history: state.history.clone(),
            encryption_key_ids: state.encryption_key_ids.clone(),
            etcd_version: view
                .etcd
                .version
                .map(|version| version.to_string())
                .unwrap_or_default(),
        };
        (listing, service, self.config().policy())
    }

    /// Runs a catalog query on a blocking thread. With many files, some queries take long enough to
    /// stall the health probes.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        run_query: impl FnOnce(&Catalog) -> T + Send + 'static,
    ) -> Result<T, BackupError> {
        let catalog = self.catalog();
        tokio::task::spawn_blocking(move || run_query(&catalog))
            .await
            .map_err(|_| BackupError::Crashed)
    }

    /// Appends the current cluster to the timeline history, unless it is already there. This has to
    /// happen early, because the planner knows where a cluster's data came from only while the
    /// cluster is being restored.
    pub(crate) fn record_timeline(&self) {
        let id = self.env.cluster_id();
        let is_recorded =
            |state: &State| state.history.last().is_some_and(|last| *last.id == id);
        if is_recorded(&self.state()) {
            return;
        }
        let new = self.catalog().pending_history_entry().cloned();
        let mut state = self.state();
        if !is_recorded(&state) {
            state.history.extend(new);
            let excess = state.history.len().saturating_sub(MAX_HISTORY_TIMELINES);
            state.history.drain(..excess);
        }
    }

    pub(crate) fn cache_directory(&self) -> PathBuf {
        self.env.disk.state_dir().join(CACHE_DIRECTORY)
    }

    pub(crate) fn cache_url(&self) -> String {
        format!("file://{}", self.cache_directory().display())
    }

    /// Opens the current backup store. The store is opened again for each use, so that changed
    /// credentials take effect without a restart.
    pub(crate) async fn store(&self) -> Result<Store, BackupError> {
        self.open_store_with(self.settings().await?).await
    }

    async fn open_store_with(
        &self,
        settings: Vec<(String, String)>,
    ) -> Result<Store, BackupError> {
        let open = |url: &str| self.open_fenced(url, settings.clone());
        let mut store = open(&self.config().url)?.knowing(&self.manifests);
        self.state().encryption_key_ids = store.key_ids();
        let (has_backups, earlier_urls) = {
            let stores = self.stores();
            (
                stores.has(&self.config().url),
                stores.earlier(&self.config().url),
            )
        };
        if let Some(directory) = store.directory()
            && self.config().is_default_store
        {
            let created = DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory);
            created.map_err(|source| BackupError::Disk {
                directory: directory.to_owned(),
                source,
            })?;
        }
        store
            .look_for_directory(has_backups, STORE_RESPONSE_TIMEOUT)
            .await?;
        for url in earlier_urls {
            store = store.beside(&url, open(&url));
        }
        store = self.with_sandboxes(store, &settings);
        // The directory of the snapshot cache exists only while it holds a snapshot, so a failure
        // to open it is ignored.
        Ok(
            Store::open(&self.cache_url(), settings, &self.env.service_name)
                .into_iter()
                .fold(store, Store::with_cache),
        )
    }

    /// Opens a store that accepts writes only while this scheduler holds its lock.
    fn open_fenced(
        &self,
        url: &str,
        settings: Vec<(String, String)>,
    ) -> Result<Store, StoreError> {
        let host = Arc::clone(&self.env.host);
        let store = host.wrap_store(Store::open(url, settings, &self.env.service_name)?);
        Ok(store.fenced(move || {
            if host.holds_lock() {
                return Ok(());
            }
            Err(StoreError::Store(LockNotHeld.to_string()))
        }))
    }

    /// Returns the store settings from `backup.credentials`. If these are unusable, returns the
    /// last settings with which the store could be opened.
    async fn settings(&self) -> Result<Vec<(String, String)>, BackupError> {
        let (config, from) = (self.config(), self.source_of_settings());
        let read =
            credentials::read(self.env.host.secrets(), config.credentials.as_deref())
                .await;
        let opened = read.map_err(StoreError::Setting).and_then(|settings| {
            let store =
                Store::open(&config.url, settings.clone(), &self.env.service_name)?;
            Ok((encryption::lacks_key(&store, &settings), settings))
        });

        let mut state = self.state();
        // If the options changed during the read, the result is about the former credentials, and
        // must not be recorded for the current ones.
        let mut outdated = Default::default();
        let credential_state = if config.has_same_access(&self.config()) {
            &mut state.credentials
        } else {
            &mut outdated
        };
        let had_key = credential_state
            .last_good
            .iter()
            .flatten()
            .any(|(name, _)| name == "AGE_SECRET_KEY");
        let (read, failure) = match opened {
            Ok((true, _)) if had_key => {
                let error = StoreError::Setting(encryption::missing_key_message());
                (Err(format!("{from}: {error}")), Some(error))
            }
            Ok((_, settings)) => (Ok(settings), None),
            Err(error) => (Err(format!("{from}: {error}")), Some(error)),
        };
        match (credential_state.update(read), failure) {
            (Ok(settings), _) => Ok(settings),
            (Err(_), Some(StoreError::Setting(why))) | (Err(why), None) => {
                Err(BackupError::Settings { from, why })
            }
            (Err(_), Some(error)) => Err(error.into()),
        }
    }

    /// Reads the credentials again if they are in a local file. Other sources are not polled,
    /// because they may meter requests.
    pub(crate) async fn reload_credentials(&self) {
        let config = self.config();
        if config
            .credentials
            .as_ref()
            .is_some_and(|location| location.starts_with('/'))
        {
            // The result is recorded in the state.
            let _ = self.settings().await;
        }
    }

    /// Names the source of the credentials for error messages. A URL is omitted, because it may
    /// contain a password.
    fn source_of_settings(&self) -> String {
        match self.config().credentials.as_deref() {
            Some(url) if url.contains("://") => "backup.credentials".to_owned(),
            Some(location) => format!("backup.credentials ({location})"),
            None => "the variables of the scheduler's environment".to_owned(),
        }
    }

    /// Returns the current manifest of the full backup `id` from the store. For `latest`, the
    /// result may be a backup with a repairable defect, such as a missing encryption key.
    pub(crate) async fn find_full_backup(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, BackupError> {
        if let Some(entry) = self.catalog().get(id)
            && let Some(found) = store.reload_manifest(&entry.manifest).await?
        {
            return Ok(self.state().inventory.with_unwritten_edits(found));
        }
        self.list_for_client().await?;
        if id == LATEST {
            let latest = self.query(Catalog::latest).await??;
            let obstacle = catalog::Latest::newest_repairable(&latest.skipped);
            return Ok(obstacle
                .map_or(&latest.point, |(point, _)| point)
                .base
                .clone());
        }
        let found = self.catalog().get(id).map(|entry| entry.manifest.clone());
        found.ok_or_else(|| {
            self.explain_unknown_backup(BackupError::Unknown(id.to_owned()))
        })
    }

    /// Records a backup that has just been written.
    pub(crate) fn add(&self, manifest: Manifest) {
        self.state().last_written_sha256 = Some(manifest.archive_sha256.clone());
        self.add_to_inventory(manifest);
    }

    fn add_to_inventory(&self, manifest: Manifest) {
        let id = manifest.id.clone();
        self.apply(Input::Edited(Edit::Added(Box::new(manifest))));
        self.state().expected_backups.add(&id);
        self.stores()
            .note(&self.config().url, StoreContent::Backups, self.env.now_ms());
    }

    pub(crate) fn take_unfinished_uploads(&self) -> Vec<UnfinishedUpload> {
        std::mem::take(&mut self.state().unfinished_uploads)
    }
}

fn current_cluster(view: &ClusterView, listing: &Listing) -> Option<catalog::Cluster> {
    let origin = match &view.origin {
        ClusterOrigin::Empty => Origin::Empty,
        ClusterOrigin::Backup(id) => {
            let (id, _) = backup_id::split(id);
            let source = listing.backups.iter().find(|entry| *entry.id == *id);
            Origin::Restored(source.and_then(|entry| entry.timeline.clone()))
        }
        ClusterOrigin::Cluster(id) => Origin::Restored(Some(TimelineId::new(id))),
        ClusterOrigin::Unknown => Origin::Restored(None),
    };
    Some(catalog::Cluster {
        id: TimelineId::new(view.id?),
        started_ms: view.started_at_ms?,
        origin,
    })
}

#[cfg(test)]
mod tests;
