//! Everything that the backup service reports to the scheduler, as one value. The value is cheap to
//! create, because whatever has to scan the whole catalog is computed by a method.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::Backup;
use etcd_api::keys::PartialRestore;
use etcd_backup::catalog::{Catalog, View, Warning};
use etcd_backup::manifest::Auth;
use etcd_backup::sandbox::SANDBOX_SCHEME;
use etcd_backup::store::ARCHIVE;
use etcd_config::BackupOptions;

use crate::cluster::ClusterView;
use crate::config::Config;
use crate::jobs::OverdueJob;
use crate::recorder::{RecorderStatus, describe_full_backup_reason};
use crate::schedule::Timetable;
use crate::state::MovedStore;

/// What the backup service knows at one point in time, without querying a store or a member.
///
/// The catalog comes from the last listing of the store, so it may show a backup that no longer
/// exists. It must therefore never justify the deletion of other data.
pub struct BackupFacts {
    /// The known backups and recovery points, with their defects.
    pub catalog: Catalog,
    /// The full backup that is in progress, or the last one if it has failed.
    pub attempt: Option<Backup>,
    /// The ID of the backup that is being verified.
    pub being_verified: Option<String>,
    /// What the recorder of the continuous backup is doing.
    pub recorder: RecorderStatus,
    /// The newest prefix restore.
    pub prefix_restore: Option<PartialRestore>,
    /// The background jobs that make no progress.
    pub overdue_jobs: Vec<OverdueJob>,
    /// Set if a note in the store says that the newer backups of an earlier installation are in
    /// another store.
    pub moved_store: Option<MovedStore>,
    /// Why the current `backup.credentials` are unusable, if they are. The previous credentials
    /// stay in use in that case.
    pub credentials_error: Option<String>,
    /// Why the last comparison of the members' data has failed.
    pub comparison_error: Option<String>,
    /// Whether backups are still being fetched from the sandbox of an earlier scheduler.
    pub is_fetching: bool,
    /// Whether the CLI's `migrate` command has sent a heartbeat within the last few seconds.
    pub is_migration_running: bool,
    /// Whether a migration has begun, and has neither succeeded nor been dismissed.
    pub is_migration_incomplete: bool,
    pub(crate) config: Arc<Config>,
    pub(crate) cluster: Arc<ClusterView>,
    pub(crate) timetable: Timetable,
    /// The ID of the last backup whose verification failed, and the error message.
    pub(crate) verification_failure: Option<(String, String)>,
    /// How long the continuous backup has been enabled for the current store and cluster, or `None`
    /// if it is disabled.
    pub(crate) continuous_enabled_duration: Option<Duration>,
    /// The cluster's authentication state, which is known only while the continuous backup watches
    /// a member.
    pub(crate) auth: Option<Auth>,
    /// The warnings that come from failures of the background workers, and not from the catalog.
    pub(crate) worker_warnings: Vec<Warning>,
}

impl BackupFacts {
    /// The `backup.*` options in effect.
    #[must_use]
    pub fn options(&self) -> &BackupOptions {
        &self.config.options
    }

    /// Returns all warnings about backups that operators should see.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        let failure = self
            .attempt
            .as_ref()
            .and_then(|attempt| attempt.error.clone());
        let mut warnings = Vec::from_iter(failure.map(Warning::Failed));
        let next_ms = self.timetable.next_ms(&self.catalog);
        warnings.extend(
            self.catalog
                .warnings(next_ms, self.verification_failure.as_ref()),
        );
        if self.cluster.supports_continuous_backup() {
            warnings.extend(self.lag_warning());
        }
        warnings.extend_from_slice(&self.worker_warnings);
        warnings
    }

    fn lag_warning(&self) -> Option<Warning> {
        let lag = self
            .catalog
            .excessive_lag(self.continuous_enabled_duration?)?;
        let backup_reason = self
            .auth
            .and_then(|auth| self.catalog.full_backup_due(auth));
        let why = match (&self.recorder, backup_reason) {
            (RecorderStatus::Blocked(why) | RecorderStatus::Stopped(Some(why)), _) => {
                why.clone()
            }
            (_, Some(backup_reason)) => {
                let (_, reason) = describe_full_backup_reason(backup_reason);
                format!("it waits for a full backup, because {reason}")
            }
            _ => "it waits for the watch or the store".to_owned(),
        };
        Some(Warning::ContinuousBackupBehind {
            seconds: lag.as_secs(),
            why,
        })
    }

    /// Returns how far the continuous backup lags behind the cluster, or `None` if it is disabled.
    #[must_use]
    pub fn continuous_lag(&self) -> Option<Duration> {
        Some(self.catalog.lag(self.continuous_enabled_duration?))
    }

    /// Returns the last revision of the current cluster that the continuous backup has stored, or
    /// `None` if the continuous backup is disabled.
    #[must_use]
    pub fn recorded_revision(&self) -> Option<i64> {
        if !self.options().continuous {
            return None;
        }
        let cluster_id = self.cluster.id.map(|id| id.to_string()).unwrap_or_default();
        let timeline = self.catalog.timeline(&cluster_id, View::Stored);
        Some(timeline.resume_position().map_or(0, |end| end.revision))
    }

    /// When the newest intact backup began, in milliseconds since 1970.
    #[must_use]
    pub fn newest_backup_at_ms(&self) -> Option<u64> {
        Some(self.catalog.newest_intact_backup()?.begun_at_ms)
    }

    /// Whether the newest backup has passed its verification, or `None` if it has not been
    /// verified.
    #[must_use]
    pub fn is_newest_verified(&self) -> Option<bool> {
        let newest = self.catalog.newest_backup()?;
        let verification = newest.verified.as_ref()?;
        Some(verification.error.is_none())
    }

    /// Whether the archive at this path or URL is known to be missing from the backup stores.
    #[must_use]
    pub fn lacks_archive(&self, location: &str) -> bool {
        let listing = self.catalog.listing();
        let is_in_unreadable_store = listing.unreadable_stores.iter().any(|(url, _)| {
            let path = url.strip_prefix("file://").unwrap_or(url);
            url.starts_with(SANDBOX_SCHEME) || location.starts_with(path)
        });
        let folder = location.rsplit('/').nth(1);
        listing.has_backups_listed
            && !is_in_unreadable_store
            && location.contains(ARCHIVE)
            && folder.and_then(|id| self.catalog.get(id)).is_none()
    }
}
