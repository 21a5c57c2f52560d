//! Writes and removes the files of pins, as `pins.rs` wants them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::{Backup, BackupPin, PinReason};
use etcd_backup::catalog::Catalog;
use etcd_backup::store::PinFile;
use etcd_backup::{Manifest, Store};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{Repository, Turn};
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::pins::{self, HeldPins, PinFacts, Pins};
use crate::state::inventory::{Edit, Input};
use parking_lot::MappedMutexGuard;

/// Some pins follow from the catalog and the planner's state, which tell nobody of a change.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// After the store has refused a file. A read-only store always does.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// An adoption may pin thousands of backups, and operators' commands wait for their turn.
const TIME_PER_ROUND: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Change {
    Write,
    Remove,
}

impl Repository {
    pub(crate) fn held_pins(&self) -> MappedMutexGuard<'_, HeldPins> {
        self.env.part(|state| &mut state.held_pins)
    }

    pub(crate) fn pins(&self) -> Pins {
        let state = self.state();
        Pins::new(
            state.inventory.listing(),
            &state.held_pins,
            self.env.now_ms(),
        )
    }

    fn pin_facts(&self) -> PinFacts {
        let view = self.env.view();
        PinFacts {
            volume_backups: view.volume_backups.clone(),
            adopted_at_ms: view.adopted_at_ms,
        }
    }

    /// The catalog, once the held pins have followed it.
    pub(crate) fn update_pins(&self) -> Catalog {
        let mut catalog = self.catalog();
        let mut state = self.state();
        // A held pin is dropped if the catalog has its file, so that must not be one that was removed meanwhile.
        if !Arc::ptr_eq(&catalog.listing().pins, &state.inventory.listing().pins) {
            let (listing, service, policy) =
                self.catalog_inputs(&state, &self.env.view());
            catalog = Catalog::new(listing, service, policy, self.env.now_ms());
        }
        state.held_pins.update(&catalog, &self.pin_facts());
        catalog
    }

    /// Pins a backup at once. Its file is written in the background.
    pub(crate) fn pin(&self, pin: BackupPin) {
        self.held_pins().add(pin);
        self.pin_added.notify_one();
    }

    pub(crate) fn pin_restore_source(&self, id: &str) {
        if let Some(pin) = pins::restore_source(id, self.env.now_ms()) {
            self.pin(pin);
        }
    }

    /// Runs as long as the scheduler.
    pub(crate) async fn keep_pin_files(self: Arc<Self>) {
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
            let pause = if failure.is_some() {
                RETRY_INTERVAL
            } else {
                UPDATE_INTERVAL
            };
            let earlier =
                std::mem::replace(&mut self.state().pin_failure, failure.clone());
            if let (None, Some(error)) = (earlier, failure) {
                warn!(error, "cannot write or remove the file of a pin");
            }
            let _ = timeout(pause, self.pin_added.notified()).await;
        }
    }

    /// Writes held pins, and then removes obsolete files. What takes too long is left to the next call.
    pub(crate) async fn sync_pin_files(&self, job: Job) -> Result<(), BackupError> {
        let _turn = self.turns.lock(Turn::ChangePinFiles).await;
        let catalog = self.update_pins();
        let Some(installation) = catalog.installation() else {
            return Ok(());
        };
        let file_of = |pin: &BackupPin| PinFile::new(pin.clone(), installation.clone());
        let unwritten = self.held_pins().unwritten().map(file_of).collect();
        let written = self
            .change_pin_files(unwritten, Change::Write, TIME_PER_ROUND, &job)
            .await;

        let catalog = self.catalog();
        let mut obsolete = self.held_pins().obsolete_files(&catalog, &self.pin_facts());
        if self.is_fetching() {
            obsolete.clear();
        }
        let removed = self
            .change_pin_files(obsolete, Change::Remove, TIME_PER_ROUND, &job)
            .await;
        written.and(removed)
    }

    /// Skips a store after its first error, so that a read-only earlier store does not hold up the current one.
    async fn change_pin_files(
        &self,
        files: Vec<PinFile>,
        change: Change,
        within: Duration,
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
        let mut opened = None;
        let mut failed_stores = BTreeSet::new();
        let mut result = Ok(());
        let started = Instant::now();
        for file in files {
            if started.elapsed() > within {
                break;
            }
            let Some(backup) = backups.get(file.pin.backup.as_str()) else {
                continue;
            };
            // Its turn comes once the backup has been fetched.
            let is_waiting = backup.is_in_sandbox() && matches!(change, Change::Write);
            if is_waiting || failed_stores.contains(&backup.earlier_store) {
                continue;
            }
            let store = match &opened {
                Some(store) => store,
                None => opened.insert(self.store().await?),
            };
            if let Err(error) = self.change_pin_file(store, backup, file, change).await {
                failed_stores.insert(&backup.earlier_store);
                result = Err(error);
            }
            job.progress();
        }
        result
    }

    async fn change_pin_file(
        &self,
        store: &Store,
        backup: &Manifest,
        file: PinFile,
        change: Change,
    ) -> Result<(), BackupError> {
        let _turn = self.turns.lock(Turn::ChangeBackup(backup.id.clone())).await;
        let edit = match change {
            Change::Write => {
                // The backup may have been deleted while this waited.
                if !self.held_pins().is_unwritten(&file.pin) {
                    return Ok(());
                }
                store.put_pin(backup, &file).await?;
                Edit::Pinned(file)
            }
            Change::Remove => {
                store.delete_pin(backup, &file).await?;
                Edit::Unpinned(file)
            }
        };
        self.apply(Input::Edited(edit));
        Ok(())
    }

    /// Ends those of this installation's pins that `is_meant` selects.
    pub(crate) async fn remove_pins(
        &self,
        is_meant: impl Fn(&BackupPin) -> bool,
    ) -> Result<(), BackupError> {
        let _turn = self.turns.lock(Turn::ChangePinFiles).await;
        self.held_pins().remove(&is_meant);
        let catalog = self.catalog();
        let files = pins::own_files(&catalog).filter(|file| is_meant(&file.pin));
        self.change_pin_files(
            files.cloned().collect(),
            Change::Remove,
            Duration::MAX,
            &Job::default(),
        )
        .await
    }

    /// `backup pin`. It replaces an earlier pin of that command.
    pub(crate) async fn pin_for_operator(
        self: &Arc<Self>,
        id: &str,
        duration: Option<Duration>,
    ) -> Result<Backup, BackupError> {
        let (store, manifest) = self.find_listed(id).await?;
        let ends_at_ms = duration.map(|duration| {
            self.env
                .now_ms()
                .saturating_add(duration.as_millis().try_into().unwrap_or(u64::MAX))
        });
        let new = BackupPin::new(&manifest.id, PinReason::Operator, ends_at_ms);
        let is_earlier = |pin: &BackupPin| {
            pin.backup == new.backup && pin.reason == new.reason && *pin != new
        };
        self.pin(new.clone());
        self.env.persist().await;

        let written = self.sync_pin_files(Job::default()).await;
        if self.update_pins().get(&manifest.id).is_none() {
            return Err(BackupError::Unknown(manifest.id));
        }
        let mut notes = Vec::new();
        if self.held_pins().is_unwritten(&new) {
            self.held_pins().remove(is_earlier);
            let cause = written
                .err()
                .map(|error| format!(": {error}"))
                .unwrap_or_default();
            notes.push(format!("The store does not have the pin's file yet, so it is lost with the scheduler's state{cause}."));
        } else {
            self.remove_pins(is_earlier).await?;
        }
        Ok(Backup {
            notes,
            ..self.describe(manifest, &store)
        })
    }

    /// `backup unpin`. The pins that follow from a retained volume or a warning would come back at once, and so stay.
    pub(crate) async fn unpin(self: &Arc<Self>, id: &str) -> Result<Backup, BackupError> {
        let (store, manifest) = self.find_listed(id).await?;
        let needed = pins::needed_now(&self.catalog(), &self.pin_facts());
        self.remove_pins(|pin| pin.backup == manifest.id && !needed.contains(pin))
            .await?;
        self.env.persist().await;
        Ok(self.describe(manifest, &store))
    }

    /// A full backup after a listing, which shows its pins.
    pub(crate) async fn find_listed(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<(Store, Manifest), BackupError> {
        let store = self.store().await?;
        self.list_for_client().await?;
        let manifest = self.find_full(&store, id).await?;
        Ok((store, manifest))
    }

    /// For `backup list`: that pins would be lost with the scheduler's state, if so.
    pub(crate) fn unwritten_pins_note(&self) -> Option<String> {
        let count = self.held_pins().unwritten().count();
        let failure = self.state().pin_failure.clone().filter(|_| count > 0)?;
        Some(format!(
            "Only the scheduler's state has some of these pins ({count}), since their files cannot be written: {failure}."
        ))
    }
}
