//! The `backup.*` options that are in effect. They can change without a restart of the scheduler.

use std::path::Path;

use etcd_backup::Keep;
use etcd_backup::catalog::{Policy, Trigger};
use etcd_config::{BackupOptions, GivenOptions, KeepCounts, Schedule};

/// The directory of the default backup store, within the scheduler's state directory.
pub(crate) const DEFAULT_STORE_DIRECTORY: &str = "backups";

/// The `backup.*` options, with the values that are derived from them.
#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) options: BackupOptions,
    /// The URL of the current backup store.
    pub(crate) url: String,
    pub(crate) is_default_store: bool,
    /// The path or URL of the secret in `backup.credentials`.
    pub(crate) credentials: Option<String>,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) keep: Keep,
    /// The retention counts of `keep`, in the form that messages print.
    pub(crate) keep_counts: KeepCounts,
    /// The IDs of other clusters whose backups are also subject to retention, from
    /// `backup.take_over`.
    pub(crate) taken_over_clusters: Vec<String>,
    /// Whether each new backup is verified.
    pub(crate) verifies_new_backups: bool,
}

/// Returns the URL of the default backup store, which is on the scheduler's own disk.
pub(crate) fn default_store_url(state_dir: &Path) -> String {
    format!(
        "file://{}",
        state_dir.join(DEFAULT_STORE_DIRECTORY).display()
    )
}

/// Returns `backup.store` if it is set, and otherwise the URL of the default store in the state
/// directory.
#[must_use]
pub fn store_url(backup: &BackupOptions, state_dir: &Path) -> String {
    backup
        .store
        .clone()
        .unwrap_or_else(|| default_store_url(state_dir))
}

impl Config {
    pub(crate) fn policy(&self) -> Policy {
        let window = humantime::parse_duration(&self.options.continuous_window).ok();
        Policy {
            keep: self.keep,
            is_continuous: self.options.continuous,
            // If the window cannot be parsed, treat it as unlimited, so that nothing is deleted.
            window_ms: window
                .and_then(|window| window.as_millis().try_into().ok())
                .unwrap_or(u64::MAX),
            is_default_store: self.is_default_store,
            taken_over_clusters: self.taken_over_clusters.clone(),
        }
    }

    /// Returns the trigger to record for scheduled backups. The default schedule is recognized by
    /// its value, because Cosmos fills in the default as if an operator had set it.
    pub(crate) fn schedule_trigger(&self) -> Trigger {
        if self.options.schedule == BackupOptions::default().schedule {
            Trigger::DefaultSchedule
        } else {
            Trigger::Schedule
        }
    }

    /// Whether `self` and `other` use the same backup store with the same credentials.
    pub(crate) fn has_same_access(&self, other: &Config) -> bool {
        self.url == other.url && self.credentials == other.credentials
    }

    /// Whether this configuration already matches the given options, so that applying them would
    /// change nothing.
    pub(crate) fn matches_options(
        &self,
        backup: &BackupOptions,
        given: &GivenOptions,
    ) -> bool {
        self.options == *backup
            && self.keep_counts == backup.keep_counts(|name| given.contains(name))
    }

    pub(crate) fn new(
        backup: &BackupOptions,
        given: &GivenOptions,
        state_dir: &Path,
    ) -> Self {
        let kept = backup.keep_counts(|name| given.contains(name));
        let keep = Keep {
            last: kept.last,
            hourly: kept.hourly,
            daily: kept.daily,
            weekly: kept.weekly,
            monthly: kept.monthly,
        };
        Config {
            options: backup.clone(),
            url: store_url(backup, state_dir),
            is_default_store: backup.store.is_none(),
            credentials: backup.credentials.clone(),

            schedule: Schedule::new(&backup.schedule).ok(),
            keep,
            taken_over_clusters: backup.take_over.clone(),
            keep_counts: kept,
            verifies_new_backups: backup.verify,
        }
    }
}
