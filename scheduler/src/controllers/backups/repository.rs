//! Access to the stores, and what is known about them.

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

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub(crate) use archives::{PageScan, page_damage};
use etcd_api::backup_id;
use etcd_api::backup_id::LATEST;
use etcd_backup::catalog::{
    Catalog, KeyId, Listing, Location, Origin, Service, TimelineId, TimelineInfo,
};
use etcd_backup::store::{Half, SILENT_FOR};
use etcd_backup::{Known, Manifest, Store, StoreError, catalog};
use etcd_config::{BackupOptions, GivenOptions};
use etcd_planner::model::state::{RestoreSource, RestoreStage};
pub(crate) use forwarding::{LEAVE_WITHIN, MovedStore};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::config::{Config, OWN_DIRECTORY, own_url};
use super::inventory::{Edit, Input, Inventory, Sequence};
use super::keyed_lock::KeyedLock;
use super::missing::ExpectedBackups;
use super::pins::HeldPins;
use super::sandboxes::{SandboxStore, Sandboxes};
use super::settings;
use super::stores::{StoreContent, Stores};
use crate::adapters::credential_file::Changes;
use crate::controllers::context::Context;
use crate::controllers::errors::BackupError;
use crate::state::published::Published;

/// In the state directory: all manifests, so that a scheduler after this one need not read them again.
const MANIFEST_CACHE_FILE: &str = "backup-manifests.json";

/// In the state directory: snapshots that were built from backups.
const CACHE_DIRECTORY: &str = "derived";

/// Older timelines are known from their manifests.
const HISTORY_LENGTH: usize = 100;

pub(crate) struct Repository {
    pub(crate) context: Arc<Context>,
    config: watch::Sender<Arc<Config>>,
    state: Mutex<State>,
    stores: Mutex<Stores>,
    manifests: Arc<Known>,
    /// Held while full backups are listed.
    listing_backups: tokio::sync::Mutex<()>,
    /// Held while segments are listed.
    listing_segments: tokio::sync::Mutex<()>,
    /// By backup ID. Held while its manifest is written or deleted, so that an earlier write cannot overtake a later one.
    backup_locks: KeyedLock,
    changed: Notify,
    sandboxes: watch::Sender<Sandboxes>,
    /// Locked before `state`, if both are needed.
    held_pins: Mutex<HeldPins>,
    pin_added: Notify,
    /// Held while pin files are written or removed.
    changing_pins: tokio::sync::Mutex<()>,
}

struct State {
    inventory: Inventory,
    history: Vec<TimelineInfo>,
    keys: Vec<KeyId>,
    last_listing: Option<listing::LastListing>,
    segments_listed_at: Option<Instant>,
    /// Archives without a manifest at the last listing.
    halves: Vec<Half>,
    /// The backup whose verification failed last, and how.
    not_verified: Option<(String, String)>,
    /// The checksum of the last archive that this scheduler has written, from a snapshot that it had checked.
    last_written: Option<String>,
    holds: Vec<Weak<str>>,
    /// Why the last attempt to write or remove a pin's file has failed.
    pin_failure: Option<String>,
    expected: ExpectedBackups,
    /// The former stores in which this scheduler has left a note.
    forwarded: BTreeSet<String>,
    /// The safety backups that this scheduler has begun to delete, so that their absence is no loss.
    deleted_safety_backups: BTreeSet<String>,
    moved: Option<MovedStore>,
}

/// What a scheduler on another host cannot find out from the stores.
pub(crate) struct RepositoryState {
    pub(crate) stores: BTreeMap<String, u64>,
    pub(crate) history: Vec<TimelineInfo>,
    pub(crate) not_verified: Option<(String, String)>,
    pub(crate) damaged: BTreeSet<String>,
    pub(crate) newest_backup: Option<String>,
    pub(crate) pins: HeldPins,
}

impl Repository {
    pub(crate) fn new(
        context: Arc<Context>,
        options: &BackupOptions,
        given: &GivenOptions,
    ) -> Self {
        let directory = &context.scratch.directory;
        let mut stores = Stores::read(directory);
        if options.store.is_some() && directory.join(OWN_DIRECTORY).is_dir() {
            // Backups from before the first store was set.
            stores.note(
                &own_url(directory),
                StoreContent::Backups,
                context.clock.now().0,
            );
        }
        let config = Config::new(options, given, directory);
        Repository {
            state: Mutex::new(State::new(config.url.clone())),
            config: watch::Sender::new(Arc::new(config)),
            stores: Mutex::new(stores),
            manifests: Arc::new(Known::read(
                &std::fs::read(directory.join(MANIFEST_CACHE_FILE)).unwrap_or_default(),
            )),
            listing_backups: tokio::sync::Mutex::default(),
            listing_segments: tokio::sync::Mutex::default(),
            backup_locks: KeyedLock::default(),
            changed: Notify::new(),
            sandboxes: watch::Sender::default(),
            held_pins: Mutex::default(),
            pin_added: Notify::new(),
            changing_pins: tokio::sync::Mutex::default(),
            context,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, input: Input) -> Sequence {
        let now_ms = self.context.clock.now().0;
        self.state().inventory.apply(input, now_ms)
    }

    fn stores(&self) -> MutexGuard<'_, Stores> {
        self.stores.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    pub(crate) fn watch_config(&self) -> watch::Receiver<Arc<Config>> {
        self.config.subscribe()
    }

    /// Returns whether the store has changed.
    pub(crate) fn reconfigure(
        &self,
        options: &BackupOptions,
        given: &GivenOptions,
    ) -> bool {
        let mut state = self.state();
        let old = self.config();
        if old.is_from(options, given) {
            return false;
        }
        let mut new = Config::new(options, given, &self.context.scratch.directory);
        let moves = old.url != new.url;
        if !moves && new.credentials == old.credentials {
            new.settings = Arc::clone(&old.settings);
        }
        if moves {
            if state
                .inventory
                .listing()
                .backups
                .iter()
                .any(|entry| entry.location == Location::Current)
            {
                self.stores().note(
                    &old.url,
                    StoreContent::Backups,
                    self.context.clock.now().0,
                );
            }
            state.inventory.apply(
                Input::StoreChanged(new.url.clone()),
                self.context.clock.now().0,
            );
            state.moved = None;
            state.expected = ExpectedBackups::default();
        }
        state.last_listing = None;
        self.config.send_replace(Arc::new(new));
        moves
    }

    /// The catalog of what is known without asking the stores.
    pub(crate) fn catalog(&self) -> Catalog {
        let published = self.context.published.borrow().clone();
        let state = self.state();
        let listing = state.inventory.listing().clone();
        let service = Service {
            cluster: current_cluster(&published, &listing),
            is_adopted: published.state.adopted().is_some(),
            is_serving: !published.healthy.is_empty(),
            history: state.history.clone(),
            keys: state.keys.clone(),
            etcd_version: published
                .target
                .program
                .version
                .map(|version| version.to_string())
                .unwrap_or_default(),
        };
        let policy = self.config().policy();
        drop(state);
        Catalog::new(listing, service, policy, self.context.clock.now().0)
    }

    /// Asks the catalog on another thread. With many files, some answers take long enough to stall the probes.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Catalog) -> T + Send + 'static,
    ) -> Result<T, BackupError> {
        let catalog = self.catalog();
        tokio::task::spawn_blocking(move || ask(&catalog))
            .await
            .map_err(|_| BackupError::Crashed)
    }

    /// Appends a new cluster to the history. The planner knows its origin only while it is being restored.
    pub(crate) fn record_timeline(&self) {
        let id = self.context.cluster_id();
        let is_recorded =
            |state: &State| state.history.last().is_some_and(|last| *last.id == id);
        if is_recorded(&self.state()) {
            return;
        }
        let new = self.catalog().unrecorded().cloned();
        let mut state = self.state();
        if !is_recorded(&state) {
            state.history.extend(new);
            let excess = state.history.len().saturating_sub(HISTORY_LENGTH);
            state.history.drain(..excess);
        }
    }

    /// Tells the monitor that the warnings may have changed.
    pub(crate) fn notify(&self) {
        self.changed.notify_one();
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn cache_directory(&self) -> PathBuf {
        self.context.scratch.directory.join(CACHE_DIRECTORY)
    }

    pub(crate) fn cache_url(&self) -> String {
        format!("file://{}", self.cache_directory().display())
    }

    /// Opened for each use, so that changed credentials need no restart.
    pub(crate) async fn store(&self) -> Result<Store, BackupError> {
        self.store_with(self.settings().await?).await
    }

    async fn store_with(
        &self,
        settings: Vec<(String, String)>,
    ) -> Result<Store, BackupError> {
        let open = |url: &str| self.open_fenced(url, settings.clone());
        let mut store = open(&self.config().url)?.knowing(&self.manifests);
        self.state().keys = store.key_ids();
        let (has_backups, earlier) = {
            let stores = self.stores();
            (
                stores.has(&self.config().url),
                stores.earlier(&self.config().url),
            )
        };
        if let Some(directory) = store.directory().filter(|_| self.config().is_own_disk) {
            let made = DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory);
            made.map_err(|source| BackupError::Disk {
                directory: directory.to_owned(),
                source,
            })?;
        }
        store.look_for_directory(has_backups, SILENT_FOR).await?;
        for url in earlier {
            store = store.beside(&url, open(&url));
        }
        store = self.with_sandboxes(store, &settings);
        // Its directory exists only while a snapshot is in it.
        Ok(
            Store::open(&self.cache_url(), settings, &self.context.service)
                .into_iter()
                .fold(store, Store::with_cache),
        )
    }

    fn open_fenced(
        &self,
        url: &str,
        settings: Vec<(String, String)>,
    ) -> Result<Store, StoreError> {
        let fence = self.context.fence.clone();
        let store = Store::open(url, settings, &self.context.service)?;
        #[cfg(test)]
        let store = (self.context.store_layer)(store);
        Ok(store.fenced(move || {
            fence
                .check()
                .map_err(|error| StoreError::Store(error.to_string()))
        }))
    }

    /// The settings in `backup.credentials`, or the last ones with which the store could be opened.
    async fn settings(&self) -> Result<Vec<(String, String)>, BackupError> {
        let (config, from) = (self.config(), self.source_of_settings());
        let opened =
            match settings::read(&self.context.secrets, config.credentials.as_deref())
                .await
            {
                Ok(settings) => {
                    Store::open(&config.url, settings.clone(), &self.context.service)
                        .and_then(|store| {
                            let had_key =
                                config.settings.current().is_some_and(|previous| {
                                    previous
                                        .iter()
                                        .any(|(name, _)| name == "AGE_SECRET_KEY")
                                });
                            if had_key && encryption::lacks_key(&store, &settings) {
                                return Err(StoreError::Setting(
                                    encryption::missing_key(),
                                ));
                            }
                            Ok(settings)
                        })
                }
                Err(why) => Err(StoreError::Setting(why)),
            };
        let (read, failure) = match opened {
            Ok(settings) => (Ok(settings), None),
            Err(error) => (Err(format!("{from}: {error}")), Some(error)),
        };
        match (config.settings.update(read), failure) {
            (Ok(settings), _) => Ok(Vec::clone(&settings)),
            (Err(_), Some(StoreError::Setting(why))) | (Err(why), None) => {
                Err(BackupError::Settings { from, why })
            }
            (Err(_), Some(error)) => Err(error.into()),
        }
    }

    /// Notices an unusable file before the next backup is due.
    pub(crate) async fn watch_settings(self: Arc<Self>) {
        let mut changes = Changes::subscribe();
        loop {
            if self
                .config()
                .credentials
                .as_ref()
                .is_some_and(|place| place.starts_with('/'))
            {
                // The result is kept in `config.settings`.
                let _ = self.settings().await;
            }
            changes.next().await;
        }
    }

    /// A URL may have a password, so it is not repeated.
    fn source_of_settings(&self) -> String {
        match self.config().credentials.as_deref() {
            Some(url) if url.contains("://") => "backup.credentials".to_owned(),
            Some(place) => format!("backup.credentials ({place})"),
            None => "the variables of the scheduler's environment".to_owned(),
        }
    }

    /// A full backup as the store has it now. `latest` may have a defect that is repairable.
    pub(crate) async fn find_full(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, BackupError> {
        if let Some(known) = self.catalog().get(id)
            && let Some(found) = store.read_again(&known.manifest).await?
        {
            return Ok(self.state().inventory.with_unwritten_edits(found));
        }
        self.list_for_client().await?;
        if id == LATEST {
            let latest = self.query(Catalog::latest).await??;
            let obstacle = catalog::Latest::obstacle(&latest.skipped);
            return Ok(obstacle
                .map_or(&latest.point, |(point, _)| point)
                .base
                .clone());
        }
        let found = self.catalog().get(id).map(|entry| entry.manifest.clone());
        found.ok_or_else(|| self.explain_unknown(BackupError::Unknown(id.to_owned())))
    }

    /// Records a backup that has just been written.
    pub(crate) fn add(&self, manifest: Manifest) {
        self.state().last_written = Some(manifest.archive_sha256.clone());
        self.add_to_inventory(manifest);
    }

    fn add_to_inventory(&self, manifest: Manifest) {
        let id = manifest.id.clone();
        self.apply(Input::Edited(Edit::Added(Box::new(manifest))));
        self.state().expected.add(&id);
        self.stores().note(
            &self.config().url,
            StoreContent::Backups,
            self.context.clock.now().0,
        );
    }

    pub(crate) fn missing_warning(&self) -> Option<catalog::Warning> {
        self.state().expected.warning()
    }

    pub(crate) fn take_halves(&self) -> Vec<Half> {
        std::mem::take(&mut self.state().halves)
    }

    pub(crate) fn export(&self) -> RepositoryState {
        let mut stores = self.stores().known.clone();
        // No other host has this disk.
        stores.remove(&own_url(&self.context.scratch.directory));
        let pins = self.held_pins().clone();
        let state = self.state();
        RepositoryState {
            pins,
            newest_backup: state.expected.newest(),
            stores,
            history: state.history.clone(),
            not_verified: state.not_verified.clone(),
            damaged: state.inventory.damaged_segments().clone(),
        }
    }

    /// To be called before the first listing.
    pub(crate) fn resume(&self, saved: RepositoryState, sandboxes: Vec<SandboxStore>) {
        self.resume_sandboxes(sandboxes);
        self.stores().known.extend(saved.stores);
        *self.held_pins() = saved.pins;
        let mut state = self.state();
        state.expected = ExpectedBackups::resume(saved.newest_backup);
        state.history = saved.history;
        state.not_verified = saved.not_verified;
        state.inventory = Inventory::new(self.config().url.clone(), saved.damaged);
    }
}

impl State {
    fn new(store: String) -> Self {
        State {
            inventory: Inventory::new(store, BTreeSet::new()),
            history: Vec::new(),
            keys: Vec::new(),
            last_listing: None,
            segments_listed_at: None,
            halves: Vec::new(),
            not_verified: None,
            last_written: None,
            holds: Vec::new(),
            pin_failure: None,
            expected: ExpectedBackups::default(),
            forwarded: BTreeSet::new(),
            deleted_safety_backups: BTreeSet::new(),
            moved: None,
        }
    }
}

fn current_cluster(published: &Published, listing: &Listing) -> Option<catalog::Cluster> {
    let cluster = published.state.cluster();
    let has_first_raft_index = cluster
        .incarnation()
        .is_some_and(|it| it.first_raft_index.is_some());
    let origin = match published.state.restore().map(|restore| &restore.stage) {
        Some(RestoreStage::Restoring(from)) if cluster.has_restored_data() => {
            Origin::Restored(match from {
                RestoreSource::Backup { id, .. } => {
                    let source = listing
                        .backups
                        .iter()
                        .find(|entry| *entry.id == *backup_id::split(id).0);
                    source.and_then(|entry| entry.timeline.clone())
                }
                RestoreSource::Reseed(source) | RestoreSource::Rollback(source) => {
                    Some(TimelineId::new(source.identity.cluster_id))
                }
            })
        }
        Some(RestoreStage::Complete) => Origin::Restored(None),
        _ if has_first_raft_index || published.target.snapshot_to_fetch().is_some() => {
            Origin::Restored(None)
        }
        _ => Origin::Empty,
    };
    Some(catalog::Cluster {
        id: TimelineId::new(cluster.reported_id()?),
        started_ms: cluster.since()?.0,
        origin,
    })
}

#[cfg(test)]
mod tests;
