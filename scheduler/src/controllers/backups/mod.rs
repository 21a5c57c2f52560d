//! Backups: who takes them, when, and what is known of them.
//!
//! `etcd-backup` has the archives and the store. The event loop only asks for a backup before
//! members get another etcd.
//!
//! | question | file |
//! |---|---|
//! | when is a backup taken, and when again after a failure? | `schedule.rs` |
//! | how far is it, and how did it end? | `attempts.rs` |
//! | how is data copied from a member? | `taking.rs` |
//! | which backups are there? | `listing.rs` |
//! | which ones are deleted? | `keeping.rs`, `ownership.rs` |
//! | is one newer than the volumes that are left? | `newest.rs` |
//! | can a backup be restored? | `verifying.rs` |
//! | what comes before a restore? | `restoring.rs` |
//! | how is the data saved that it replaces? | `replaced_data.rs` |
//! | how are the keys of a backup or of the cluster read? | `looking.rs` |
//! | how do the keys of a prefix come back? | `partial_restore.rs`, `writing_back.rs` |
//! | which prefix fills the database? | `usage.rs` |
//! | how does a snapshot from elsewhere come in? | `importing.rs` |
//! | where do the settings of the store come from? | `settings.rs` |
//! | where were backups before `backup.store` was changed? | `stores.rs` |
//! | do members with large databases have the same keys? | `comparing.rs` |
//! | how do changed options take effect? | `config.rs` |
//! | how are changes recorded between backups? | `continuous/` |
//! | how is a snapshot built from a backup? | `derived.rs` |
//! | what does the next scheduler need to know? | `persisted.rs` |
//! | what is wrong? | `trouble.rs` |

mod attempts;
mod comparing;
mod config;
mod continuous;
mod derived;
mod importing;
mod keeping;
mod listing;
mod looking;
mod newest;
mod no_backup;
mod no_keys;
mod ownership;
mod partial_restore;
mod persisted;
mod replaced_data;
mod restoring;
mod schedule;
mod settings;
mod stores;
mod taking;
mod trouble;
mod usage;
mod verifying;
mod writing_back;

pub use importing::Upload;
pub use looking::{Doing, aside};
pub use no_backup::NoBackup;
pub use no_keys::NoKeys;
pub(crate) use stores::validate_store;
pub use usage::Measured;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub use etcd_api::backup_id::LATEST;
use etcd_api::backups::Backup;
use etcd_backup::store::{self, Half};
use etcd_backup::{Known, Manifest, order};
use etcd_config::Options;
use etcd_keys::Scratch;
use etcd_planner::Event;
use futures_util::FutureExt;
use tokio::sync::{mpsc, watch};

use crate::adapters::members::reading::Readers;
use crate::adapters::store::{Entry, Fence};
use crate::state::clock;
use crate::state::published::PublishedReceiver;
use crate::told::events::EventLog;
use crate::told::metrics::Metrics;
use attempts::Attempt;
use config::Config;
use listing::{is_bad, is_usual, newest_usual, shown};
use stores::{Found, Stores};

/// The backups on the scheduler's own disk, in the state directory.
const OWN_DIRECTORY: &str = "backups";
/// How many of them are kept.
const KEPT_ON_OWN_DISK: u64 = 3;

/// Who takes a backup of data that is about to be replaced.
const BEFORE_RESTORE: &str = "the restore of";
/// Who brings a snapshot from elsewhere. Also stands for its cluster.
const IMPORTED: &str = "import";

/// How long a copy may go on when nobody wants it any more.
const CANCELED_WITHIN: Duration = Duration::from_secs(20);

/// The backups of the service.
pub struct Backups {
    service: String,
    config: watch::Sender<Arc<Config>>,
    continuous: continuous::Continuous,
    derived: derived::Cache,
    published: PublishedReceiver,
    readers: Readers,
    results: mpsc::Sender<Event>,
    events: Arc<EventLog>,
    metrics: Arc<Metrics>,
    attempt: watch::Sender<Attempt>,
    state: Mutex<State>,
    stores: Mutex<Stores>,
    /// The manifests that were read, and the file for them.
    read: (Arc<Known>, PathBuf),
    /// Held by the look that is under way.
    looking: tokio::sync::Mutex<()>,
    /// Held while the keys of a database are read, so that memory stays small.
    reading_keys: tokio::sync::Mutex<()>,
    scratch: Scratch,
    /// `scheduler.disk` in bytes.
    disk_limit: Option<u64>,
    partial: partial_restore::Newest,
    fence: Fence,
    persisted: Option<Entry<persisted::Persisted>>,
}

/// What is known without asking the store.
#[derive(Default)]
struct State {
    /// When the last one was begun.
    begun_at_ms: u64,
    /// Whether the store was read since the scheduler has started.
    is_read: bool,
    /// What the stores had at the last look, and what came since. The oldest one comes first.
    known: Vec<Manifest>,
    /// When that look began, and when it ended.
    looked_at: Option<(Instant, Instant)>,
    /// The URLs of earlier stores that cannot be read, and why.
    unread: Vec<(String, String)>,
    /// Why old backups were not deleted, for each of them.
    not_deleted: Vec<String>,
    /// Archives without a manifest at the last look.
    halves: Vec<Half>,
    /// Since when each was so.
    halves_seen: BTreeMap<String, u64>,
    /// What is wrong, as far as events have told it.
    told: BTreeSet<&'static str>,
    /// How many scheduled backups have failed in a row.
    failures: u32,
    /// When the last one ended.
    last_ended: Option<Instant>,
    /// Why the backups in the store are not known.
    unknown: Option<String>,
    /// The verification that is under way.
    verification: Option<verifying::Running>,
    /// The id of the backup that was verified last, if something is wrong with it, and what.
    not_verified: Option<(String, String)>,
    /// The backup that the previous scheduler was taking, until the store shows whether it is complete.
    interrupted: Option<Backup>,
    usages: usage::Usages,
    /// Why the last comparison of large databases has failed.
    not_compared: Option<String>,
}

impl State {
    /// A backup with an id that no other has. Ids have whole seconds.
    fn next(&mut self, by: &str) -> Backup {
        let now = clock::now().0;
        let last = self.begun_at_ms;
        // The clock may have been ahead then.
        let is_usable = !order::is_ahead(last, now);
        self.begun_at_ms = if is_usable { now.max(last + 1000) } else { now };
        let ids: BTreeSet<&str> = self.known.iter().map(|it| it.id.as_str()).collect();
        while ids.contains(store::id(self.begun_at_ms).as_str()) {
            self.begun_at_ms += 1000;
        }
        Backup {
            id: store::id(self.begun_at_ms),
            by: by.to_owned(),
            begun_at_ms: self.begun_at_ms,
            ..Backup::default()
        }
    }
}

impl Backups {
    /// Connects to nothing yet.
    pub fn new(
        options: &Options,
        published: PublishedReceiver,
        readers: Readers,
        results: mpsc::Sender<Event>,
        events: Arc<EventLog>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let backup = &options.backup;
        let state = &options.scheduler.state_dir;
        let state = std::path::absolute(state).unwrap_or_else(|_| state.clone());
        let own = state.join(OWN_DIRECTORY);
        let mut stores = Stores::read(&state);
        let read = state.join(listing::FILE);
        if backup.store.is_some() && own.is_dir() {
            // Backups from before the first store was set.
            stores.note(&config::own_url(&state), Found::Backups, clock::now().0);
        }
        Backups {
            service: options.service.name.as_str().to_owned(),
            config: watch::Sender::new(Arc::new(Config::new(backup, &state))),
            continuous: continuous::Continuous::default(),
            derived: derived::Cache::default(),
            published,
            readers,
            results,
            events,
            metrics,
            attempt: watch::Sender::default(),
            state: Mutex::default(),
            stores: Mutex::new(stores),
            read: (listing::read_before(&read), read),
            looking: tokio::sync::Mutex::default(),
            reading_keys: tokio::sync::Mutex::default(),
            scratch: Scratch {
                directory: state,
                stays_free: taking::STAYS_FREE_BYTES,
            },
            disk_limit: Some(options.scheduler.disk.0 << 20).filter(|bytes| *bytes > 0),
            partial: partial_restore::Newest::default(),
            fence: Fence::default(),
            persisted: None,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stores(&self) -> MutexGuard<'_, Stores> {
        self.stores.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes an error of a panic, for example of a store's library. Else nobody would hear of the end.
async fn caught<T>(
    work: impl Future<Output = Result<T, NoBackup>>,
) -> Result<T, NoBackup> {
    let ended = AssertUnwindSafe(work).catch_unwind().await;
    ended.unwrap_or(Err(NoBackup::Crashed))
}

#[cfg(test)]
mod tests;
