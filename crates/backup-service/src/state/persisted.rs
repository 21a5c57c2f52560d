//! The part of the service's state that is persisted in the state store, because the next scheduler
//! needs it on any machine and cannot derive it from the backup store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use etcd_api::backups::{Backup, BackupState, VerifiedMoment};
use etcd_backup::catalog::TimelineInfo;
use serde::{Deserialize, Serialize};

use super::inventory::Inventory;
use super::missing::ExpectedBackups;
use super::recording::{RecorderProgress, RecorderState};
use super::sandboxes::{SandboxStore, Sandboxes};
use super::stores::{StoreContent, Stores};
use super::{BackupAttempt, Preemption, RestoreState, State, VerificationState};
use crate::config::{Config, DEFAULT_STORE_DIRECTORY, default_store_url};
use crate::pins::HeldPins;

/// The most damaged segments that are persisted, because the state store limits the size of an
/// entry.
const MAX_PERSISTED_DAMAGED_SEGMENTS: usize = 2_000;

/// The state with which the backup service of the next scheduler starts. The default value is the
/// state of a new installation.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersistedState {
    /// The URLs of all stores that contain backups, each with the time at which a backup was last
    /// seen there.
    pub(crate) stores: BTreeMap<String, u64>,
    /// The sandboxes with backups that the next scheduler has to fetch, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) sandboxes: Vec<SandboxStore>,
    /// The backup in progress, or the last one if it failed.
    pub(crate) attempt: Option<Backup>,
    /// The timestamp in the ID of the last backup. It keeps IDs unique if a backup is started
    /// before the store has been listed.
    pub(crate) last_begun_at_ms: u64,
    /// The backup whose verification failed last, and why.
    pub(crate) not_verified: Option<(String, String)>,
    pub(crate) pins: HeldPins,
    /// The URL of the store to which `newest_backup` and `continuous` refer.
    pub(crate) store: String,
    /// The ID of the newest backup. The next scheduler warns if this backup has disappeared from
    /// the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) newest_backup: Option<String>,
    pub(crate) continuous: ContinuousBackupState,
    /// The timelines that this installation has run, the oldest first.
    pub(crate) history: Vec<TimelineInfo>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_migration_incomplete: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ContinuousBackupState {
    /// The last comparison of the continuous backup with the live cluster, with the ID of the
    /// backup whose verification included it.
    pub(crate) verified: Option<(String, VerifiedMoment)>,
    /// The paths of the segments whose last read failed.
    pub(crate) damaged: BTreeSet<String>,
    #[serde(flatten)]
    pub(crate) progress: RecorderProgress,
}

impl State {
    /// Builds the state from the `saved` state of the previous scheduler.
    pub(crate) fn resume(
        mut saved: PersistedState,
        config: &Config,
        state_dir: &Path,
        now_ms: u64,
    ) -> Self {
        if saved.store != config.url {
            saved.continuous = ContinuousBackupState::default();
            saved.newest_backup = None;
        }
        let own_directory = default_store_directory(state_dir);
        let mut stores = Stores::read(state_dir);
        if !config.is_default_store && own_directory.is_dir() {
            // The local default store still holds backups from before `backup.store` was first set.
            stores.note(&default_store_url(state_dir), StoreContent::Backups, now_ms);
        }
        stores.known.extend(saved.stores);
        saved
            .sandboxes
            .retain(|sandbox| Path::new(&sandbox.directory) != own_directory);
        let mut attempt = BackupAttempt {
            begun_at_ms: saved.last_begun_at_ms,
            ..BackupAttempt::default()
        };
        match saved.attempt {
            Some(backup) if backup.state == BackupState::Running => {
                attempt.interrupted = Some(backup)
            }
            failed => attempt.backup = failed,
        }
        State {
            inventory: Inventory::new(config.url.clone(), saved.continuous.damaged),
            stores,
            sandboxes: Sandboxes::resume(saved.sandboxes, now_ms),
            credentials: Default::default(),
            history: saved.history,
            encryption_key_ids: Vec::new(),
            last_listing: None,
            segments_listed_at: None,
            unfinished_uploads: Vec::new(),
            expected_backups: ExpectedBackups::resume(saved.newest_backup),
            forwarded_stores: BTreeSet::new(),
            moved_store: None,
            deleted_safety_backups: BTreeSet::new(),
            held_pins: saved.pins,
            pin_failure: None,
            holds: Vec::new(),
            verification_failure: saved.not_verified,
            last_written_sha256: None,
            attempt,
            unchecked_uploads: Vec::new(),
            recorder: RecorderState {
                progress: saved.continuous.progress,
                ..RecorderState::default()
            },
            verification: VerificationState {
                comparison: saved.continuous.verified,
                ..VerificationState::default()
            },
            schedule: Default::default(),
            retention: Default::default(),
            restore: RestoreState {
                is_migration_incomplete: saved.is_migration_incomplete,
                ..RestoreState::default()
            },
            comparison_error: None,
        }
    }

    /// Returns the state to persist. `sandbox_machine` is this machine's host name if the default
    /// store is in a sandbox, from which the next scheduler has to fetch the backups.
    pub(crate) fn to_persisted(
        &self,
        config: &Config,
        state_dir: &Path,
        sandbox_machine: Option<&str>,
    ) -> PersistedState {
        let mut stores = self.stores.known.clone();
        // Do not persist the URL of the local default store, because a scheduler on another machine
        // cannot access this disk.
        stores.remove(&default_store_url(state_dir));
        let own_sandbox = sandbox_machine
            .and_then(|machine| self.own_sandbox(config, state_dir, machine));
        let damaged = self.inventory.damaged_segments().iter().rev();
        PersistedState {
            stores,
            sandboxes: own_sandbox
                .into_iter()
                .chain(self.sandboxes.stores())
                .collect(),
            attempt: self.attempt_to_persist(),
            last_begun_at_ms: self.attempt.begun_at_ms,
            not_verified: self.verification_failure.clone(),
            pins: self.held_pins.clone(),
            store: config.url.clone(),
            newest_backup: self.expected_backups.newest_id(),
            continuous: ContinuousBackupState {
                verified: self.verification.comparison.clone(),
                damaged: damaged
                    .take(MAX_PERSISTED_DAMAGED_SEGMENTS)
                    .cloned()
                    .collect(),
                progress: self.recorder.progress.clone(),
            },
            history: self.history.clone(),
            is_migration_incomplete: self.restore.is_migration_incomplete,
        }
    }

    fn attempt_to_persist(&self) -> Option<Backup> {
        let attempt = &self.attempt;
        let backup = attempt.backup.as_ref().or(attempt.interrupted.as_ref())?;
        // A running backup of the default schedule is not persisted. The next scheduler simply
        // takes it again, and its interruption need not be reported.
        if backup.state == BackupState::Running && attempt.preemption != Preemption::Never
        {
            return None;
        }
        Some(Backup {
            copied_bytes: 0,
            ..backup.clone()
        })
    }

    /// Describes the default store in this scheduler's sandbox, or returns `None` if it has no
    /// backups. A backup in progress is included, because it may complete before the state is next
    /// persisted.
    fn own_sandbox(
        &self,
        config: &Config,
        state_dir: &Path,
        machine: &str,
    ) -> Option<SandboxStore> {
        let own_url = default_store_url(state_dir);
        let mut ids = Vec::new();
        for entry in self.inventory.listing().backups.iter() {
            if *entry.manifest.earlier_store.as_ref().unwrap_or(&config.url) == own_url {
                ids.push(entry.manifest.id.clone());
            }
        }
        let unfinished = match &self.attempt.backup {
            Some(backup)
                if backup.state == BackupState::Running
                    && config.is_default_store
                    && !ids.contains(&backup.id) =>
            {
                Some(backup.id.clone())
            }
            _ => None,
        };
        if ids.is_empty() && unfinished.is_none() {
            return None;
        }
        let directory = default_store_directory(state_dir).display().to_string();
        Some(SandboxStore::new(
            machine.to_owned(),
            directory,
            ids,
            unfinished,
        ))
    }
}

fn default_store_directory(state_dir: &Path) -> PathBuf {
    state_dir.join(DEFAULT_STORE_DIRECTORY)
}
