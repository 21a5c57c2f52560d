//! The `backup.*` options in effect. They change without a restart.

use std::path::Path;
use std::sync::Arc;

use etcd_api::backups::BackupState;
use etcd_backup::Keep;
use etcd_config::{BackupOptions, Options, Schedule};

use super::{Backups, Found, KEPT_ON_OWN_DISK, NoBackup, OWN_DIRECTORY};
use crate::adapters::store::Store;
use crate::state::clock;

#[derive(Clone)]
pub(super) struct Config {
    pub(super) options: BackupOptions,
    pub(super) url: String,
    pub(super) is_own_disk: bool,
    pub(super) credentials: Option<String>,
    pub(super) schedule: Option<Schedule>,
    pub(super) keep: Keep,
    /// Other clusters whose backups the retention applies to.
    pub(super) taken_over: Vec<String>,
    /// The same in words.
    pub(super) kept: String,
    /// Whether each new backup is verified.
    pub(super) verifies: bool,
}

/// The store on the scheduler's own disk.
pub(super) fn own_url(state_dir: &Path) -> String {
    format!("file://{}", state_dir.join(OWN_DIRECTORY).display())
}

impl Config {
    pub(super) fn new(backup: &BackupOptions, state_dir: &Path) -> Self {
        let keep = match &backup.store {
            Some(_) => Keep {
                last: backup.keep_last,
                hourly: backup.keep_hourly,
                daily: backup.keep_daily,
                weekly: backup.keep_weekly,
                monthly: backup.keep_monthly,
            },
            None => Keep {
                last: KEPT_ON_OWN_DISK,
                ..Keep::default()
            },
        };
        Config {
            options: backup.clone(),
            url: backup.store.clone().unwrap_or_else(|| own_url(state_dir)),
            is_own_disk: backup.store.is_none(),
            credentials: backup.credentials.clone(),
            schedule: Schedule::new(&backup.schedule).ok(),
            keep,
            taken_over: backup.take_over.clone(),
            kept: match backup.store {
                Some(_) => backup.kept(),
                None => format!("the newest {KEPT_ON_OWN_DISK}"),
            },
            verifies: backup.verify,
        }
    }
}

impl Backups {
    pub(super) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    pub(crate) fn options(&self) -> BackupOptions {
        self.config().options.clone()
    }

    /// Refuses another store while a backup is being written to the current one.
    pub(crate) fn check_options(&self, options: &Options) -> Result<(), NoBackup> {
        let moves = options.backup.store != self.config().options.store;
        let running = self
            .attempt()
            .filter(|it| moves && it.state == BackupState::Running);
        running.map_or(Ok(()), |it| Err(NoBackup::Busy(it.id)))
    }

    pub(crate) fn reconfigure(&self, options: &Options) {
        let mut state = self.state();
        let (old, new) = (
            self.config(),
            Config::new(&options.backup, &self.scratch.directory),
        );
        if old.options == new.options {
            return;
        }
        if state.known.iter().any(|it| it.earlier_store.is_none()) {
            self.stores().note(&old.url, Found::Backups, clock::now().0);
        }
        for manifest in &mut state.known {
            let url = manifest
                .earlier_store
                .take()
                .unwrap_or_else(|| old.url.clone());
            manifest.earlier_store = Some(url).filter(|it| *it != new.url);
        }
        state.is_read &= old.url == new.url;
        (state.looked_at, state.failures) = (None, 0);
        let moves = old.url != new.url;
        self.config.send_replace(Arc::new(new));
        if moves {
            self.continuous.forget_store();
        }
    }

    /// Applies each new target, also one whose request was interrupted after the event loop had taken it.
    pub(crate) async fn follow_options(self: Arc<Self>, store: Arc<Store>) {
        let mut published = self.published.clone();
        let mut applied = published.borrow().target_id.clone();
        while published.changed().await.is_ok() {
            let id = published.borrow().target_id.clone();
            let (store, key) = (Arc::clone(&store), id.clone());
            if id != applied
                && let Ok(Ok(Some(options))) =
                    tokio::task::spawn_blocking(move || store.options(&key)).await
            {
                self.reconfigure(&options);
                applied = id;
            }
        }
    }
}
