//! All that the service remembers, as one value. `Environment` owns it, behind one lock.
//!
//! The workers keep only their turns and their caches. So the persisted state is always a consistent picture, and no order
//! of locks has to be kept.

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
use etcd_backup::store::Half;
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
    /// The timelines that this installation has run, the oldest first.
    pub(crate) history: Vec<TimelineInfo>,
    /// The encryption keys with which the store was last opened.
    pub(crate) keys: Vec<KeyId>,
    pub(crate) last_listing: Option<LastListing>,
    pub(crate) segments_listed_at: Option<Instant>,
    /// The archives that had no manifest at the last listing.
    pub(crate) halves: Vec<Half>,
    pub(crate) expected: ExpectedBackups,
    /// The former stores in which this scheduler has left a note.
    pub(crate) forwarded: BTreeSet<String>,
    pub(crate) moved: Option<MovedStore>,
    /// The safety backups that this scheduler has begun to delete, so that their absence is no loss.
    pub(crate) deleted_safety_backups: BTreeSet<String>,
    pub(crate) held_pins: HeldPins,
    /// Why the last attempt to write or remove a pin's file has failed.
    pub(crate) pin_failure: Option<String>,
    /// The backups that prefix restores are reading.
    pub(crate) holds: Vec<Weak<str>>,
    /// The backup whose verification failed last, and how.
    pub(crate) not_verified: Option<(String, String)>,
    /// The checksum of the last archive that this scheduler has written, from a snapshot that it had checked.
    pub(crate) last_written: Option<String>,
    pub(crate) attempt: Attempt,
    /// The IDs of the uploads that are stored, but could not be read back.
    pub(crate) unread_uploads: Vec<(UploadOrigin, String)>,
    pub(crate) recorder: RecorderState,
    pub(crate) verification: VerificationState,
    pub(crate) schedule: ScheduleState,
    pub(crate) retention: RetentionState,
    pub(crate) restore: RestoreState,
    /// Why the last comparison of the members' data has failed.
    pub(crate) comparison_error: Option<String>,
}

/// The last usable content of `backup.credentials`, which stays in force while the newest one is unusable.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) last_good: Option<Vec<(String, String)>>,
    /// Why the newest content is unusable.
    pub(crate) error: Option<String>,
}

impl Credentials {
    /// Returns the settings that are in force. It fails only if none have ever been usable.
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

/// The last listing of full backups with the current options.
pub(crate) struct LastListing {
    pub(crate) began_at: Instant,
    /// The same time on the monotonic clock of the host, which includes a suspension of the machine.
    pub(crate) began_at_ms: u64,
    pub(crate) ended_at: Instant,
    pub(crate) error: Option<String>,
}

/// The backups of an earlier installation continue in another store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedStore {
    pub(crate) cluster_id: String,
    /// The URL of the other store, without its password.
    pub(crate) to: String,
}

impl fmt::Display for MovedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "NEWER BACKUPS ARE IN ANOTHER STORE, to which the service had changed. To get its newest data, first set backup.store={}, in the options file or with `update start --set`",
            self.to.escape_debug()
        )
    }
}

/// The full backup that is in progress, or the last one if it has failed.
#[derive(Default)]
pub(crate) struct Attempt {
    pub(crate) backup: Option<Backup>,
    /// When the last backup began, in milliseconds since 1970.
    pub(crate) begun_at_ms: u64,
    /// The backup that the previous scheduler was taking, until the store shows whether it is complete.
    pub(crate) interrupted: Option<Backup>,
    /// The manifest of the backup in progress, once the store may have it.
    pub(crate) committed: Option<Manifest>,
    /// The ID of the last backup that was cancelled, for a client that still follows it.
    pub(crate) cancelled: Option<String>,
    pub(crate) preemption: Preemption,
}

/// Whether the backup in progress gives way to one that somebody asks for. Those of the default schedule do.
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
    /// The manifest's `by`, which tells whether the WAL is missing.
    pub(crate) by: String,
}

#[derive(Default)]
pub(crate) struct VerificationState {
    /// The backup that is being verified.
    pub(crate) running: Option<String>,
    /// The last comparison of the continuous backup with the cluster, and the backup whose verification it was part of.
    pub(crate) comparison: Option<(String, VerifiedMoment)>,
    /// The newest backup, until its verification begins.
    pub(crate) new_backup: Option<String>,
    /// The backup whose verification was the last to end without a result.
    pub(crate) retry: Option<(String, AttemptCounter)>,
}

#[derive(Default)]
pub(crate) struct ScheduleState {
    /// This is true until the retention after the backup has ended, so that runs do not pile up behind a slow store.
    pub(crate) is_scheduled_running: bool,
    pub(crate) scheduled_failures: AttemptCounter,
    pub(crate) continuous_attempts: AttemptCounter,
    /// The cluster that `continuous_attempts` counts for.
    pub(crate) cluster_id: String,
    /// When this scheduler last skipped a backup of the default schedule, since the cluster had no write.
    pub(crate) skipped_at_ms: Option<u64>,
}

#[derive(Default)]
pub(crate) struct RetentionState {
    /// Since when each archive has been without a manifest.
    pub(crate) halves_seen: BTreeMap<String, u64>,
    /// The URL of the last store in which no empty folders of earlier releases were left.
    pub(crate) tidied_store: Option<String>,
    /// The newest backup that a run has followed, until it is verified.
    pub(crate) awaited_backup: Option<String>,
    /// What the store refused in the last run.
    pub(crate) warning: Option<Warning>,
}

#[derive(Default)]
pub(crate) struct RestoreState {
    /// The newest prefix restore.
    pub(crate) prefix: Option<PartialRestore>,
    /// The operator who has last stopped a prefix restore.
    pub(crate) prefix_stopped_by: Option<String>,
    /// The times of the saved users that this scheduler has written or read.
    pub(crate) saved_users: BTreeSet<u64>,
    /// Whether a cluster starts from a snapshot that the scheduler has not read.
    pub(crate) is_source_unread: bool,
    /// When `migrate` last said that it runs, in milliseconds since 1970.
    pub(crate) migration_heard_at_ms: Option<u64>,
    /// Whether a migration has begun, and has neither succeeded nor been dismissed.
    pub(crate) is_migration_incomplete: bool,
}
