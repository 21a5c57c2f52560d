//! The `backup.*` options in effect. They change without a restart.

use std::path::Path;
use std::sync::Arc;

use etcd_backup::Keep;
use etcd_backup::catalog::Policy;
use etcd_config::{BackupOptions, Schedule};

use crate::adapters::credential_file::LastGood;

/// The backups on the scheduler's own disk, in the state directory.
pub(crate) const OWN_DIRECTORY: &str = "backups";

/// How many of them are kept.
const KEPT_ON_OWN_DISK: u64 = 3;

#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) options: BackupOptions,
    pub(crate) url: String,
    pub(crate) is_own_disk: bool,
    pub(crate) credentials: Option<String>,
    /// What was last read from there.
    pub(crate) settings: Arc<LastGood<Vec<(String, String)>>>,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) keep: Keep,
    /// Other clusters whose backups the retention applies to.
    pub(crate) taken_over: Vec<String>,
    /// The same in words.
    pub(crate) kept: String,
    /// Whether each new backup is verified.
    pub(crate) verifies: bool,
}

/// The store on the scheduler's own disk.
pub(crate) fn own_url(state_dir: &Path) -> String {
    format!("file://{}", state_dir.join(OWN_DIRECTORY).display())
}

impl Config {
    pub(crate) fn policy(&self) -> Policy {
        let window = humantime::parse_duration(&self.options.continuous_window).ok();
        Policy {
            keep: self.keep,
            is_continuous: self.options.continuous,
            // An option that cannot be read must not delete anything.
            window_ms: window
                .and_then(|window| window.as_millis().try_into().ok())
                .unwrap_or(u64::MAX),
            is_own_disk: self.is_own_disk,
            taken_over: self.taken_over.clone(),
        }
    }

    pub(crate) fn new(backup: &BackupOptions, state_dir: &Path) -> Self {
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
            settings: Arc::default(),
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
