//! The whole mutable state of the backup service, as one value that `Environment` keeps behind one
//! lock.
//!
//! The workers themselves hold only caches and the locks that serialize their work. The persisted
//! state is therefore always consistent, and there is no lock order to observe.

pub(crate) mod inventory;
pub(crate) mod missing;
mod persisted;
pub(crate) mod recording;
pub(crate) mod sandboxes;
pub(crate) mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Weak;

use etcd_api::backups::{Backup, VerifiedMoment};
use etcd_api::keys::PartialRestore;
use etcd_backup::Manifest;
use etcd_backup::catalog::{KeyId, TimelineInfo, Warning};
use etcd_backup::store::UnfinishedUpload;
use tokio::time::Instant;
use tracing::warn;

use self::inventory::Inventory;
use self::missing::ExpectedBackups;
pub use self::persisted::PersistedState;

use self::recording::RecorderState;
use self::sandboxes::Sandboxes;
use self::stores::Stores;
use crate::attempt_counter::AttemptCounter;
use crate::pins::HeldPins;

pub(crate) struct State {
    /// The backups, segments and pin files in the stores.
    pub(crate) inventory: Inventory,
    pub(crate) stores: Stores,
    pub(crate) sandboxes: Sandboxes,
    pub(crate) credentials: Credentials,
    /// The timelines that this installation has run, the oldest first. Each restore or reseed
    /// starts a new timeline.
    pub(crate) history: Vec<TimelineInfo>,
    /// The encryption keys with which the store was last opened.
    pub(crate) encryption_key_ids: Vec<KeyId>,
    pub(crate) last_listing: Option<LastListing>,
    pub(crate) segments_listed_at: Option<Instant>,
    /// The unfinished uploads that the last listing found: temporary archives without a manifest.
    pub(crate) unfinished_uploads: Vec<UnfinishedUpload>,
    pub(crate) expected_backups: ExpectedBackups,
    /// The URLs of the former stores in which this scheduler has left a forwarding note that points
    /// to the next store.
    pub(crate) forwarded_stores: BTreeSet<String>,
    pub(crate) moved_store: Option<MovedStore>,
    /// The IDs of the safety backups that this scheduler has begun to delete, so that they are not
    /// reported as lost.
    pub(crate) deleted_safety_backups: BTreeSet<String>,
    pub(crate) held_pins: HeldPins,
    /// The error of the last attempt to write or remove pin files, if it failed.
    pub(crate) pin_failure: Option<String>,
    /// The IDs of the backups that prefix restores are using, which must not be deleted. An entry
    /// expires when its `Hold` is dropped.
    pub(crate) holds: Vec<Weak<str>>,
    /// The ID of the backup whose verification failed most recently, and a description of the
    /// failure.
    pub(crate) verification_failure: Option<(String, String)>,
    /// The checksum of the last archive that this scheduler has written. The snapshot inside that
    /// archive was checked during the write, and need not be checked again.
    pub(crate) last_written_sha256: Option<String>,
    pub(crate) attempt: BackupAttempt,
    /// The uploads from volumes that were stored but could not be read back, each with its backup
    /// ID.
    pub(crate) unchecked_uploads: Vec<(UploadOrigin, String)>,
    pub(crate) recorder: RecorderState,
    pub(crate) verification: VerificationState,
    pub(crate) schedule: ScheduleState,
    pub(crate) retention: RetentionState,
    pub(crate) restore: RestoreState,
    /// Why the last comparison of the members' data has failed.
    pub(crate) comparison_error: Option<String>,
}

/// The last usable content of `backup.credentials`, which stays in effect while the current content
/// is unusable.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) last_good: Option<Vec<(String, String)>>,
    /// Why the current content of `backup.credentials` is unusable, if it is.
    pub(crate) error: Option<String>,
}

impl Credentials {
    /// Records the result of reading the credentials, and returns the settings to use: the new
    /// ones, or else the last usable ones. Fails only if the credentials have never been usable.
    pub(crate) fn update(
        &mut self,
        read: Result<Vec<(String, String)>, String>,
    ) -> Result<Vec<(String, String)>, String> {
        match (read, &self.last_good) {
            (Ok(settings), _) => {
                self.error = None;
                Ok(self.last_good.insert(settings).clone())
            }
            (Err(why), None) => Err(why),
            (Err(why), Some(previous)) => {
                if self.error.as_ref() != Some(&why) {
                    warn!(why, "the previous credentials stay in force");
                }
                self.error = Some(why);
                Ok(previous.clone())
            }
        }
    }
}

/// The timing and the outcome of the last listing of full backups with the current options.
pub(crate) struct LastListing {
    pub(crate) began_at: Instant,
    /// `began_at` on the host's monotonic clock, which keeps counting while the machine is
    /// suspended.
    pub(crate) began_at_ms: u64,
    pub(crate) ended_at: Instant,
    pub(crate) error: Option<String>,
}

/// A forwarding note in the current store, which shows that the newer backups of an earlier
/// installation are in another store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedStore {
    pub(crate) cluster_id: String,
    /// The URL of the other store, without its password.
    pub(crate) new_store_url: String,
}

impl fmt::Display for MovedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "NEWER BACKUPS ARE IN ANOTHER STORE, to which the service had changed. To get its newest data, first set backup.store={}, in the options file or with `update start --set`",
            self.new_store_url.escape_debug()
        )
    }
}

/// The full backup that is in progress, or the last one if it has failed.
#[derive(Default)]
pub(crate) struct BackupAttempt {
    pub(crate) backup: Option<Backup>,
    /// When the last backup began, in milliseconds since 1970.
    pub(crate) begun_at_ms: u64,
    /// The backup that the previous scheduler was taking when it stopped. It is kept until a
    /// listing of the store shows whether it was completed.
    pub(crate) interrupted: Option<Backup>,
    /// The manifest of the backup in progress, set as soon as it may have been written to the
    /// store.
    pub(crate) written_manifest: Option<Manifest>,
    /// The ID of the last cancelled backup, so that a client that is still polling it learns of the
    /// cancellation.
    pub(crate) cancelled_id: Option<String>,
    pub(crate) preemption: Preemption,
}

/// Whether the backup in progress may be cancelled in favor of a requested backup. Only backups of
/// the default schedule may be.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Preemption {
    #[default]
    Never,
    Allowed,
    Requested,
}

/// Identifies the data of an upload from a volume, so that repeated uploads of it can be recognized.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct UploadOrigin {
    pub(crate) volume: String,
    pub(crate) cluster_id: String,
    pub(crate) revision: i64,
    /// The manifest's field `by`, which also shows whether the upload was made without the WAL.
    pub(crate) by: String,
}

#[derive(Default)]
pub(crate) struct VerificationState {
    /// The ID of the backup that is being verified.
    pub(crate) being_verified: Option<String>,
    /// The result of the last comparison of the continuous backup with the live cluster, with the
    /// ID of the backup whose verification included that comparison.
    pub(crate) comparison: Option<(String, VerifiedMoment)>,
    /// The ID of the newest backup while it is waiting for its verification to begin.
    pub(crate) new_backup: Option<String>,
    /// The ID of the last backup whose verification ended without a result, with the failed
    /// attempts for the retry backoff.
    pub(crate) retry: Option<(String, AttemptCounter)>,
}

#[derive(Default)]
pub(crate) struct ScheduleState {
    /// Whether a scheduled backup is running, including the retention run after it. This keeps
    /// scheduled backups from piling up behind a slow store.
    pub(crate) is_scheduled_backup_running: bool,
    pub(crate) scheduled_failures: AttemptCounter,
    pub(crate) continuous_attempts: AttemptCounter,
    /// The ID of the cluster to which `continuous_attempts` applies.
    pub(crate) cluster_id: String,
    /// When this scheduler last skipped a backup of the default schedule because nothing had been
    /// written to the cluster.
    pub(crate) skipped_at_ms: Option<u64>,
}

#[derive(Default)]
pub(crate) struct RetentionState {
    /// For each unfinished upload in the store, the time at which it was first seen without a
    /// manifest.
    pub(crate) unfinished_uploads_seen_at: BTreeMap<String, u64>,
    /// The URL of the last store that was found free of the empty folders which earlier releases
    /// left behind. That store is not scanned for them again.
    pub(crate) store_without_empty_folders: Option<String>,
    /// The ID of the new backup whose verification will trigger a second retention run.
    pub(crate) awaited_backup: Option<String>,
    /// The warning about the deletions that failed in the last retention run.
    pub(crate) warning: Option<Warning>,
}

#[derive(Default)]
pub(crate) struct RestoreState {
    /// The newest prefix restore.
    pub(crate) prefix_restore: Option<PartialRestore>,
    /// The operator who most recently stopped a prefix restore.
    pub(crate) prefix_stopped_by: Option<String>,
    /// The timestamps that identify the files of saved etcd users which this scheduler has written
    /// or read for a restore.
    pub(crate) saved_user_timestamps: BTreeSet<u64>,
    /// Whether a cluster is being restored from a snapshot that the scheduler has not read, so that
    /// its users are not known yet.
    pub(crate) is_source_unread: bool,
    /// The time of the last heartbeat of the `migrate` command, in milliseconds since 1970.
    pub(crate) migration_heartbeat_at_ms: Option<u64>,
    /// Whether a migration has begun, and has neither succeeded nor been dismissed.
    pub(crate) is_migration_incomplete: bool,
}
