//! Access to the stores, and what is known about them.

mod archives;
mod deletion;
mod forwarding;
mod sandbox;
mod segments;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use etcd_api::backup_id;
use etcd_api::backup_id::LATEST;
use etcd_backup::catalog::{
    Catalog, KeyId, Listing, Location, Origin, Service, TimelineId, TimelineInfo,
};
use etcd_backup::store::{Half, Listed, SILENT_FOR};
use etcd_backup::{BackupError, Known, Manifest, Store, catalog, manifest, order};
use etcd_config::BackupOptions;
use etcd_launch::write_private;

use etcd_planner::record::{RestoreSource, RestoreStage};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::config::{Config, OWN_DIRECTORY, own_url};
use super::pins::Pins;
use super::settings;
use super::stores::{Found, Stores};
use crate::adapters::credential_file::Changes;
use crate::controllers::context::Context;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};
use crate::state::published::Published;
pub(crate) use forwarding::{LEAVE_WITHIN, Moved};
pub(crate) use sandbox::SandboxBackup;

/// In the state directory: all manifests, so that a scheduler after this one need not read them again.
const FILE: &str = "backup-manifests.json";

/// While somebody waits for the answer, a look may take so long. Clients wait 30 seconds.
const ANSWERED_WITHIN: Duration = Duration::from_secs(8);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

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
    /// Held while segments are listed or deleted.
    listing_segments: tokio::sync::Mutex<()>,
    changed: Notify,
    pins: Mutex<Pins>,
}

#[derive(Default)]
struct State {
    listing: Listing,
    history: Vec<TimelineInfo>,
    keys: Vec<KeyId>,
    /// When the last listing of full backups began and ended.
    listed_at: Option<(Instant, Instant)>,
    /// Archives without a manifest at that listing.
    halves: Vec<Half>,
    segments: segments::Findings,
    /// Verification results that the store has not taken, by backup ID.
    unsaved_results: BTreeMap<String, manifest::Verified>,
    /// The backup whose verification failed last, and how.
    not_verified: Option<(String, String)>,
    /// The checksum of the last archive that this scheduler has written, from a snapshot that it had checked.
    last_written: Option<String>,
    holds: Vec<Weak<str>>,
    /// The former stores in which this scheduler has left a note.
    forwarded: BTreeSet<String>,
    moved: Option<Moved>,
    left_behind: sandbox::LeftBehind,
}

/// What a scheduler on another host cannot find out from the stores.
pub(crate) struct RepositoryState {
    pub(crate) stores: BTreeMap<String, u64>,
    pub(crate) sandbox_backups: Vec<SandboxBackup>,
    pub(crate) history: Vec<TimelineInfo>,
    pub(crate) not_verified: Option<(String, String)>,
    pub(crate) damaged: BTreeSet<String>,
}

impl Repository {
    pub(crate) fn new(context: Arc<Context>, options: &BackupOptions) -> Self {
        let directory = &context.scratch.directory;
        let mut stores = Stores::read(directory);
        if options.store.is_some() && directory.join(OWN_DIRECTORY).is_dir() {
            // Backups from before the first store was set.
            stores.note(&own_url(directory), Found::Backups, context.clock.now().0);
        }
        Repository {
            config: watch::Sender::new(Arc::new(Config::new(options, directory))),
            state: Mutex::default(),
            stores: Mutex::new(stores),
            manifests: Arc::new(Known::read(
                &std::fs::read(directory.join(FILE)).unwrap_or_default(),
            )),
            listing_backups: tokio::sync::Mutex::default(),
            listing_segments: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            pins: Mutex::default(),
            context,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
    pub(crate) fn reconfigure(&self, options: &BackupOptions) -> bool {
        let mut state = self.state();
        let old = self.config();
        if old.options == *options {
            return false;
        }
        let mut new = Config::new(options, &self.context.scratch.directory);
        let moves = old.url != new.url;
        if !moves && new.credentials == old.credentials {
            new.settings = Arc::clone(&old.settings);
        }
        if moves {
            if state
                .listing
                .backups
                .iter()
                .any(|entry| entry.location == Location::Current)
            {
                self.stores()
                    .note(&old.url, Found::Backups, self.context.clock.now().0);
            }
            state.listing.change_store(&old.url, &new.url);
            state.segments = segments::Findings::default();
            state.moved = None;
        }
        state.listed_at = None;
        self.config.send_replace(Arc::new(new));
        moves
    }

    /// The catalog of what is known without asking the stores.
    pub(crate) fn catalog(&self) -> Catalog {
        let published = self.context.published.borrow().clone();
        let state = self.state();
        let listing = state.listing.clone();
        let service = Service {
            cluster: current_cluster(&published, &listing),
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
    ) -> Result<T, NoBackup> {
        let catalog = self.catalog();
        tokio::task::spawn_blocking(move || ask(&catalog))
            .await
            .map_err(|_| NoBackup::Crashed)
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
    pub(crate) async fn store(&self) -> Result<Store, NoBackup> {
        let settings = self.settings().await?;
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
            made.map_err(|source| NoBackup::Disk {
                directory: directory.to_owned(),
                source,
            })?;
        }
        store.look_for_directory(has_backups, SILENT_FOR).await?;
        for url in earlier {
            store = store.beside(&url, open(&url));
        }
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
    ) -> Result<Store, BackupError> {
        let fence = self.context.fence.clone();
        let store = Store::open(url, settings, &self.context.service)?;
        #[cfg(test)]
        let store = (self.context.store_layer)(store);
        Ok(store.fenced(move || {
            fence
                .check()
                .map_err(|error| BackupError::Store(error.to_string()))
        }))
    }

    /// The settings in `backup.credentials`, or the last ones with which the store could be opened.
    async fn settings(&self) -> Result<Vec<(String, String)>, NoBackup> {
        let (config, from) = (self.config(), self.source_of_settings());
        let opened =
            match settings::read(self.context.secrets(), config.credentials.as_deref())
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
                            if had_key && store.key_ids().is_empty() {
                                let why = "AGE_SECRET_KEY is missing. Only a restart \
                                       switches the encryption off";
                                return Err(BackupError::Setting(why.to_owned()));
                            }
                            Ok(settings)
                        })
                }
                Err(why) => Err(BackupError::Setting(why)),
            };
        let (read, failure) = match opened {
            Ok(settings) => (Ok(settings), None),
            Err(error) => (Err(format!("{from}: {error}")), Some(error)),
        };
        match (config.settings.update(read), failure) {
            (Ok(settings), _) => Ok(Vec::clone(&settings)),
            (Err(_), Some(BackupError::Setting(why))) | (Err(why), None) => {
                Err(NoBackup::Settings { from, why })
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

    /// How long ago the full backups were listed with the current options.
    pub(crate) fn listing_age(&self) -> Option<Duration> {
        let state = self.state();
        let (_, ended) = state
            .listed_at
            .filter(|_| state.listing.has_backups_listed)?;
        Some(ended.elapsed())
    }

    /// Lists what has never been listed.
    pub(crate) async fn ensure_listed(&self) -> Result<(), NoBackup> {
        let listing = self.state().listing.clone();
        if !listing.has_backups_listed {
            self.look().await?;
        }
        if !listing.has_segments_listed {
            self.know_segments().await?;
        }
        Ok(())
    }

    /// Lists the full backups, for as long as the stores keep answering. Callers that arrive during a listing
    /// share the next one.
    pub(crate) async fn look(&self) -> Result<(), NoBackup> {
        let asked_at = Instant::now();
        let _alone = self.listing_backups.lock().await;
        if self
            .state()
            .listed_at
            .is_some_and(|(begun, _)| begun >= asked_at)
        {
            let error = self.state().listing.error.clone();
            return error.map_or(Ok(()), |error| Err(BackupError::Store(error).into()));
        }
        let begun = Instant::now();
        let listed = caught(async {
            let url = self.config().url.clone();
            let listed = self.list_store().await;
            // An operator may have set another store meanwhile.
            if self.config().url == url {
                listed
            } else {
                self.list_store().await
            }
        });
        let listed = self
            .context
            .jobs
            .run(JobKind::Listing, &Job::default(), |job| {
                self.track_answers(job, listed)
            })
            .await
            .flatten();
        if let Some(text) = self.manifests.changed()
            && let Err(error) =
                write_private(&self.context.scratch.directory.join(FILE), &text)
        {
            warn!(%error, "cannot remember the manifests of the backups");
        }
        let mut state = self.state();
        state.listed_at = Some((begun, Instant::now()));
        state.listing.error = listed.as_ref().err().map(ToString::to_string);
        let Listed {
            manifests,
            unread,
            halves,
        } = listed?;
        self.note_stores(&manifests, &unread, self.context.clock.now().0);
        state.set_backups(manifests, self.context.clock.now().0);
        state.listing.has_backups_listed = true;
        state.listing.unreadable_stores = unread;
        state.halves = halves;
        drop(state);
        self.record_timeline();
        self.notify();
        Ok(())
    }

    /// Counts the store's answers as progress of a listing, which may have to read thousands of manifests.
    async fn track_answers<F: Future>(&self, job: Job, listing: F) -> F::Output {
        let mut listing = Box::pin(listing);
        loop {
            let answers = self.manifests.heard();
            if let Ok(output) = timeout(PROGRESS_INTERVAL, &mut listing).await {
                return output;
            }
            if self.manifests.heard() != answers {
                job.progress();
            }
        }
    }

    async fn list_store(&self) -> Result<Listed, NoBackup> {
        let store = self.store().await?;
        let listed = store.look().await?;
        self.read_forwarding(&store, &listed.manifests).await;
        Ok(listed)
    }

    /// Notes which stores have backups.
    fn note_stores(&self, all: &[Manifest], unread: &[(String, String)], now: u64) {
        let mut stores = self.stores();
        let found = |store: Option<&String>| {
            let mut all = all.iter();
            match all.any(|it| it.earlier_store.as_ref() == store) {
                true => Found::Backups,
                false => Found::Nothing,
            }
        };
        stores.note(&self.config().url, found(None), now);
        for url in stores.earlier(&self.config().url) {
            let is_unread = unread.iter().any(|(unread, _)| *unread == url);
            let found = if is_unread {
                Found::Unknown
            } else {
                found(Some(&url))
            };
            stores.note(&url, found, now);
        }
    }

    /// Lists for a waiting client. If that takes long, earlier knowledge has to do. A silent store is an error.
    pub(crate) async fn listed(self: &Arc<Self>) -> Result<(), NoBackup> {
        let this = Arc::clone(self);
        let heard = self.manifests.heard();
        let mut listing = self.context.jobs.spawn(async move { this.look().await });
        let ended = match timeout(ANSWERED_WITHIN, &mut listing).await {
            Ok(ended) => ended,
            Err(_) if self.manifests.heard() == heard => listing.await,
            Err(_) => {
                let store = self.store().await?;
                let mut state = self.state();
                if !state.listing.has_backups_listed {
                    state.set_backups(store.remembered(&[]), self.context.clock.now().0);
                }
                if state.listing.backups.is_empty() {
                    return Err(NoBackup::StillReading(self.config().url.clone()));
                }
                return Ok(());
            }
        };
        ended.unwrap_or(Err(NoBackup::Crashed))
    }

    /// A full backup as the store has it now. `latest` may have a defect that is repairable.
    pub(crate) async fn find_full(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        if let Some(known) = self.catalog().get(id)
            && let Some(mut found) = store.read_again(&known.manifest).await?
        {
            self.state().add_unsaved_result(&mut found);
            return Ok(found);
        }
        self.listed().await?;
        if id == LATEST {
            let latest = self.query(Catalog::latest).await??;
            let obstacle = catalog::Latest::obstacle(&latest.skipped);
            return Ok(obstacle
                .map_or(&latest.point, |(point, _)| point)
                .base
                .clone());
        }
        let found = self.catalog().get(id).map(|entry| entry.manifest.clone());
        found.ok_or_else(|| self.explain_unknown(NoBackup::Unknown(id.to_owned())))
    }

    /// Records a backup that has just been written.
    pub(crate) fn add(&self, manifest: Manifest) {
        self.stores().note(
            &self.config().url,
            Found::Backups,
            self.context.clock.now().0,
        );
        let mut state = self.state();
        let others = state
            .listing
            .backups
            .iter()
            .filter(|entry| *entry.id != manifest.id);
        let mut manifests: Vec<_> = others.map(|entry| entry.manifest.clone()).collect();
        state.last_written = Some(manifest.archive_sha256.clone());
        manifests.push(manifest);
        state.set_backups(manifests, self.context.clock.now().0);
        state.listing.error = None;
    }

    pub(crate) fn take_halves(&self) -> Vec<Half> {
        std::mem::take(&mut self.state().halves)
    }

    pub(crate) fn export(&self) -> RepositoryState {
        let mut stores = self.stores().known.clone();
        // No other host has this disk.
        stores.remove(&own_url(&self.context.scratch.directory));
        let sandbox_backups = self.export_sandbox_backups();
        let state = self.state();
        RepositoryState {
            stores,
            sandbox_backups,
            history: state.history.clone(),
            not_verified: state.not_verified.clone(),
            damaged: state.segments.damaged.clone(),
        }
    }

    pub(crate) fn resume(&self, saved: RepositoryState) {
        self.stores().known.extend(saved.stores);
        let mut state = self.state();
        state.left_behind = sandbox::LeftBehind::resume(
            saved.sandbox_backups,
            self.context.clock.now().0,
        );
        state.history = saved.history;
        state.not_verified = saved.not_verified;
        state.segments.damaged = saved.damaged;
    }
}

impl State {
    fn set_backups(&mut self, mut manifests: Vec<Manifest>, now_ms: u64) {
        order::sort(&mut manifests, now_ms);
        self.left_behind.prune(
            |id| manifests.iter().any(|manifest| manifest.id == id),
            now_ms,
        );
        manifests
            .iter_mut()
            .for_each(|manifest| self.add_unsaved_result(manifest));
        self.listing.backups = Arc::new(manifests.into_iter().map(Into::into).collect());
    }

    fn add_unsaved_result(&self, manifest: &mut Manifest) {
        if let Some(result) = self.unsaved_results.get(&manifest.id)
            && result.error.is_some()
        {
            manifest.verified = Some(result.clone());
            manifest.is_archive_incomplete = false;
        }
    }
}

fn current_cluster(published: &Published, listing: &Listing) -> Option<catalog::Cluster> {
    let cluster = published.record.cluster.incarnation()?;
    let origin = match published
        .record
        .restore
        .as_ref()
        .map(|restore| &restore.stage)
    {
        Some(RestoreStage::Restoring { replaces, from })
            if *replaces != Some(cluster.cluster_id) =>
        {
            Origin::Restored(match from {
                RestoreSource::Backup { id, .. } => {
                    let source = listing
                        .backups
                        .iter()
                        .find(|entry| *entry.id == *backup_id::split(id).0);
                    source.and_then(|entry| entry.timeline.clone())
                }
                RestoreSource::Member { identity, .. } => {
                    Some(TimelineId::new(identity.cluster_id))
                }
            })
        }
        Some(RestoreStage::Complete) => Origin::Restored(None),
        _ if cluster.first_raft_index.is_some()
            || published.target.restore_from.is_some() =>
        {
            Origin::Restored(None)
        }
        _ => Origin::Empty,
    };
    Some(catalog::Cluster {
        id: TimelineId::new(cluster.cluster_id),
        started_ms: cluster.since.0,
        origin,
    })
}

#[cfg(test)]
mod tests;
