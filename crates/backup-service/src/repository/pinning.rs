//! Writes and removes the pin files, which exempt backups from retention. `pins.rs` decides which
//! pins are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::{Backup, BackupPin, PinReason};
use etcd_backup::catalog::Catalog;
use etcd_backup::store::PinFile;
use etcd_backup::{Manifest, Store};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{LockKey, Repository};
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::pins::{self, HeldPins, PinInputs, Pins};
use crate::state::inventory::{Edit, Input};
use parking_lot::MappedMutexGuard;

/// How often the pin files are brought up to date. Polling is needed because some pins are derived
/// from the catalog and the planner's state, which send no change notifications.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the next attempt after the store has refused to write or remove a pin file. A
/// read-only store refuses every attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The time limit for one round of writing, or of removing, pin files. An adoption may pin
/// thousands of backups, and operators' pin commands have to wait until the round ends.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum PinFileChange {
    Write,
    Remove,
}

impl Repository {
    pub(crate) fn held_pins(&self) -> MappedMutexGuard<'_, HeldPins> {
        self.env.lock_state_part(|state| &mut state.held_pins)
    }

    pub(crate) fn pins(&self) -> Pins {
        let state = self.state();
        Pins::new(
            state.inventory.listing(),
            &state.held_pins,
            self.env.now_ms(),
        )
    }

    fn pin_inputs(&self) -> PinInputs {
        let view = self.env.view();
        PinInputs {
            volume_backups: view.volume_backups.clone(),
            adopted_at_ms: view.adopted_at_ms,
        }
    }

    /// Updates the unwritten pins from the current catalog, and returns that catalog.
    pub(crate) fn update_pins(&self) -> Catalog {
        let mut catalog = self.catalog();
        let mut state = self.state();
        // Rebuild the catalog if the pin files have changed since it was built. A held pin is
        // dropped once the catalog lists its file, so a stale catalog could drop a pin whose file
        // has just been removed.
        if !Arc::ptr_eq(&catalog.listing().pins, &state.inventory.listing().pins) {
            let (listing, service, policy) =
                self.catalog_inputs(&state, &self.env.view());
            catalog = Catalog::new(listing, service, policy, self.env.now_ms());
        }
        state.held_pins.update(&catalog, &self.pin_inputs());
        catalog
    }

    /// Pins a backup with immediate effect. The pin file is written in the background.
    pub(crate) fn pin(&self, pin: BackupPin) {
        self.held_pins().add(pin);
        self.pin_added.notify_one();
    }

    pub(crate) fn pin_restore_source(&self, id: &str) {
        if let Some(pin) = pins::restore_source(id, self.env.now_ms()) {
            self.pin(pin);
        }
    }

    /// Keeps the pin files in the store up to date. Never returns.
    pub(crate) async fn maintain_pin_files(self: Arc<Self>) {
        loop {
            self.env.wait_for_lock().await;
            let sync = |job| catch_panic(self.sync_pin_files(job));
            let result = self
                .env
                .jobs
                .run(JobKind::Pins, &Job::default(), sync)
                .await
                .flatten();
            let failure = result.err().map(|error| error.to_string());
            let delay = if failure.is_some() {
                RETRY_INTERVAL
            } else {
                UPDATE_INTERVAL
            };
            let previous_failure =
                std::mem::replace(&mut self.state().pin_failure, failure.clone());
            if let (None, Some(error)) = (previous_failure, failure) {
                warn!(error, "cannot write or remove the file of a pin");
            }
            let _ = timeout(delay, self.pin_added.notified()).await;
        }
    }

    /// Writes the files of unwritten pins, and then removes obsolete pin files. Files that are not
    /// handled within the time limit are left to the next call.
    pub(crate) async fn sync_pin_files(&self, job: Job) -> Result<(), BackupError> {
        let _guard = self.locks.lock(LockKey::ChangePinFiles).await;
        let catalog = self.update_pins();
        let Some(installation) = catalog.installation() else {
            return Ok(());
        };
        let file_of = |pin: &BackupPin| PinFile::new(pin.clone(), installation.clone());
        let unwritten = self.held_pins().unwritten().map(file_of).collect();
        let written = self
            .change_pin_files(unwritten, PinFileChange::Write, ROUND_TIMEOUT, &job)
            .await;

        let catalog = self.catalog();
        let mut obsolete = self
            .held_pins()
            .obsolete_files(&catalog, &self.pin_inputs());
        if self.is_fetching() {
            obsolete.clear();
        }
        let removed = self
            .change_pin_files(obsolete, PinFileChange::Remove, ROUND_TIMEOUT, &job)
            .await;
        written.and(removed)
    }

    /// Writes or removes pin files until all are done or `time_limit` has elapsed. After a store's
    /// first error, its other files are skipped, so that a read-only earlier store does not delay
    /// the current store.
    async fn change_pin_files(
        &self,
        files: Vec<PinFile>,
        change: PinFileChange,
        time_limit: Duration,
        job: &Job,
    ) -> Result<(), BackupError> {
        if files.is_empty() {
            return Ok(());
        }
        let listed = self.state().inventory.listing().backups.clone();
        let backups: BTreeMap<&str, &Manifest> = listed
            .iter()
            .map(|entry| (&*entry.id, &entry.manifest))
            .collect();
        let mut opened_store = None;
        let mut failed_stores = BTreeSet::new();
        let mut result = Ok(());
        let started = Instant::now();
        for file in files {
            if started.elapsed() > time_limit {
                break;
            }
            let Some(backup) = backups.get(file.pin.backup.as_str()) else {
                continue;
            };
            // A pin file cannot be written to an earlier sandbox, so it has to wait until the
            // backup has been fetched.
            let is_waiting =
                backup.is_in_sandbox() && matches!(change, PinFileChange::Write);
            if is_waiting || failed_stores.contains(&backup.earlier_store) {
                continue;
            }
            let store = match &opened_store {
                Some(store) => store,
                None => opened_store.insert(self.store().await?),
            };
            if let Err(error) = self.change_pin_file(store, backup, file, change).await {
                failed_stores.insert(&backup.earlier_store);
                result = Err(error);
            }
            job.report_progress();
        }
        result
    }

    async fn change_pin_file(
        &self,
        store: &Store,
        backup: &Manifest,
        file: PinFile,
        change: PinFileChange,
    ) -> Result<(), BackupError> {
        let _guard = self
            .locks
            .lock(LockKey::ChangeBackup(backup.id.clone()))
            .await;
        let edit = match change {
            PinFileChange::Write => {
                // The backup may have been deleted, together with its pins, while this call waited
                // for the lock.
                if !self.held_pins().is_unwritten(&file.pin) {
                    return Ok(());
                }
                store.put_pin(backup, &file).await?;
                Edit::Pinned(file)
            }
            PinFileChange::Remove => {
                store.delete_pin(backup, &file).await?;
                Edit::Unpinned(file)
            }
        };
        self.apply(Input::Edited(edit));
        Ok(())
    }

    /// Removes this installation's pins for which `should_remove` returns `true`, including their files.
    pub(crate) async fn remove_pins(
        &self,
        should_remove: impl Fn(&BackupPin) -> bool,
    ) -> Result<(), BackupError> {
        let _guard = self.locks.lock(LockKey::ChangePinFiles).await;
        self.held_pins().remove(&should_remove);
        let catalog = self.catalog();
        let files = pins::own_pin_files(&catalog).filter(|file| should_remove(&file.pin));
        self.change_pin_files(
            files.cloned().collect(),
            PinFileChange::Remove,
            Duration::MAX,
            &Job::default(),
        )
        .await
    }

    /// Implements `backup pin`. The new pin replaces any pin that an operator has set on this
    /// backup before.
    pub(crate) async fn pin_for_operator(
        self: &Arc<Self>,
        id: &str,
        duration: Option<Duration>,
    ) -> Result<Backup, BackupError> {
        let (store, manifest) = self.list_and_find(id).await?;
        let ends_at_ms = duration.map(|duration| {
            self.env
                .now_ms()
                .saturating_add(duration.as_millis().try_into().unwrap_or(u64::MAX))
        });
        let new_pin = BackupPin::new(&manifest.id, PinReason::Operator, ends_at_ms);
        let is_replaced_pin = |pin: &BackupPin| {
            pin.backup == new_pin.backup
                && pin.reason == new_pin.reason
                && *pin != new_pin
        };
        self.pin(new_pin.clone());
        self.env.persist().await;

        let written = self.sync_pin_files(Job::default()).await;
        if self.update_pins().get(&manifest.id).is_none() {
            return Err(BackupError::Unknown(manifest.id));
        }
        let mut notes = Vec::new();
        if self.held_pins().is_unwritten(&new_pin) {
            self.held_pins().remove(is_replaced_pin);
            let cause = written
                .err()
                .map(|error| format!(": {error}"))
                .unwrap_or_default();
            notes.push(format!("The store does not have the pin's file yet, so it is lost with the scheduler's state{cause}."));
        } else {
            self.remove_pins(is_replaced_pin).await?;
        }
        Ok(Backup {
            notes,
            ..self.describe(manifest, &store)
        })
    }

    /// Implements `backup unpin`. Pins that a retained volume or the warning about lost keys
    /// requires are kept, because they would be recreated at once.
    pub(crate) async fn unpin(self: &Arc<Self>, id: &str) -> Result<Backup, BackupError> {
        let (store, manifest) = self.list_and_find(id).await?;
        let needed = pins::required_pins(&self.catalog(), &self.pin_inputs());
        self.remove_pins(|pin| pin.backup == manifest.id && !needed.contains(pin))
            .await?;
        self.env.persist().await;
        Ok(self.describe(manifest, &store))
    }

    /// Lists the store, so that the pins are current, and returns the store with the manifest of
    /// the full backup `id`.
    pub(crate) async fn list_and_find(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<(Store, Manifest), BackupError> {
        let store = self.store().await?;
        self.list_for_client().await?;
        let manifest = self.find_full_backup(&store, id).await?;
        Ok((store, manifest))
    }

    /// Returns the note for `backup list` that some pin files cannot be written, so that these pins
    /// would be lost with the scheduler's state. Returns `None` if no write has failed.
    pub(crate) fn unwritten_pins_note(&self) -> Option<String> {
        let count = self.held_pins().unwritten().count();
        if count == 0 {
            return None;
        }
        let failure = self.state().pin_failure.clone()?;
        Some(format!(
            "Only the scheduler's state has some of these pins ({count}), since their files cannot be written: {failure}."
        ))
    }
}
