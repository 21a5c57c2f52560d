//! Tells the planner whether the backups on which it relies can be restored, and lists the store before it deletes data.
//!
//! The catalog keeps its entries after a failed listing, and a store on the network is listed only every ten minutes. So
//! the planner deletes nothing on the strength of the catalog alone. It publishes that it needs a listing which begins after
//! some time, and gets the result as a [`BackupProof`]. Only this module makes one.

use std::time::Duration;

use etcd_api::backups::PinReason;
use etcd_backoff::Backoff;
use etcd_backup::Manifest;
use etcd_backup::catalog::Catalog;
use etcd_planner::Timestamp;
use etcd_planner::model::backup_proof::{
    BackupCheck, BackupChecks, BackupProof, SLOW_LISTING, Storage,
};
use etcd_planner::model::observation::Observation;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::config::own_url;
use super::repository::Repository;

/// How often the need for a listing is checked while the planner publishes nothing.
const TICK: Duration = Duration::from_secs(1);

/// The delay after listings that have failed, or that were too slow to be of use.
const BACKOFF: Backoff = Backoff::from_secs(1, 15);

/// Remembers what the planner was told last.
#[derive(Default)]
pub(super) struct Reporter {
    /// The start of the listing that was the proof, and the checks.
    reported: (Option<u64>, BackupChecks),
}

impl Reporter {
    /// What the planner has to learn of these backups. `None` if nothing has changed.
    pub(super) fn next<'a>(
        &mut self,
        repository: &Repository,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<Observation> {
        // The listing is read first, so that the catalog is at least as new.
        let listing = repository.successful_listing();
        let checks = check_backups(repository, ids);
        let listing = listing.filter(|_| !checks.is_empty());
        let current = (listing.map(|listing| listing.began_at_ms), checks.clone());
        if current == self.reported {
            return None;
        }
        self.reported = current;
        let Some(listing) = listing else {
            return Some(Observation::VolumeBackups(checks));
        };
        #[expect(clippy::disallowed_methods, reason = "it has the listing")]
        let proof =
            BackupProof::new(Timestamp(listing.began_at_ms), listing.duration, checks);
        Some(Observation::BackupProof(proof))
    }
}

/// Lists the store whenever a deletion waits for that, and after a failed listing while the planner relies on a backup.
pub(super) async fn list_on_demand(repository: &Repository) -> ! {
    let mut published = repository.context.published.clone();
    let mut failures = 0;
    loop {
        let (needed_after, relies_on_backup) = {
            let published = published.borrow_and_update();
            let relies_on_backup = published.state.backups_of_copies().next().is_some();
            (published.needs_listing_after, relies_on_backup)
        };
        let is_due = match repository.successful_listing() {
            Some(last) => needed_after.is_some_and(|after| last.began_at_ms <= after.0),
            None => relies_on_backup,
        };
        if !is_due {
            if let Ok(Err(_)) = timeout(TICK, published.changed()).await {
                // The event loop has ended.
                sleep(TICK).await;
            }
            continue;
        }

        repository.context.fence.wait().await;
        if let Err(error) = repository.list().await {
            warn!(%error, "cannot list the backups, so no data that relies on one is deleted");
        }
        failures = match repository.successful_listing() {
            Some(listing) if listing.duration <= SLOW_LISTING => 0,
            _ => failures + 1,
        };
        // A listing that began in the millisecond of the request does not count, and the next one has to be later.
        sleep(BACKOFF.delay(failures).max(Duration::from_millis(1))).await;
    }
}

/// What the catalog says of each of these backups. One that may yet turn up in a listing or a fetch is left out.
pub(super) fn check_backups<'a>(
    repository: &Repository,
    ids: impl Iterator<Item = &'a String>,
) -> BackupChecks {
    // This is read first, since a fetch ends after its backups have entered the catalog.
    let is_fetching = repository.is_fetching();
    let catalog = repository.catalog();
    let check = |id: &String| {
        Some((
            id.clone(),
            check_backup(repository, &catalog, id, is_fetching)?,
        ))
    };
    ids.filter_map(check).collect()
}

fn check_backup(
    repository: &Repository,
    catalog: &Catalog,
    id: &str,
    is_fetching: bool,
) -> Option<BackupCheck> {
    let listing = catalog.listing();
    if let Some(why) = &listing.error {
        return Some(BackupCheck::Unconfirmed(format!(
            "the backup store cannot be listed: {why}"
        )));
    }
    if !listing.has_backups_listed {
        return None;
    }

    let Some(entry) = catalog.get(id) else {
        if repository.has_deleted_safety_backup(id) {
            return Some(BackupCheck::Deleted);
        }
        if is_fetching {
            return None;
        }
        // An earlier store may never return, and the current one can take another backup.
        return Some(BackupCheck::Lost(match listing.unreadable_stores.first() {
            Some((_, why)) => format!("an earlier backup store cannot be listed: {why}"),
            None => "the backup store no longer has it".to_owned(),
        }));
    };
    if let Some(defect) = catalog.defect(&entry.manifest) {
        return Some(BackupCheck::Lost(defect.to_string()));
    }
    // A listing does not ask the agent again, which may have collected that sandbox since.
    if entry.manifest.is_in_sandbox() {
        let why = "it has not been fetched from an earlier scheduler's sandbox";
        return (!is_fetching).then(|| BackupCheck::Unconfirmed(why.to_owned()));
    }
    Some(BackupCheck::Restorable(storage(
        repository,
        &entry.manifest,
        is_fetching,
    )))
}

fn storage(repository: &Repository, backup: &Manifest, is_fetching: bool) -> Storage {
    let (context, config) = (&repository.context, repository.config());
    let url = backup.earlier_store.as_ref().unwrap_or(&config.url);
    if !context.has_temporary_sandbox() || *url != own_url(&context.scratch.directory) {
        return Storage::Durable;
    }
    let pins = repository.pins().of(backup);
    let has_pin = pins.iter().any(|pin| pin.reason == PinReason::SafetyBackup);
    // The file of a pin may arrive after its backup.
    Storage::Sandbox {
        is_pinned: has_pin || is_fetching,
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;
    use crate::controllers::backups::full::tests::write;
    use crate::samples;

    #[tokio::test]
    async fn a_store_that_cannot_be_listed_gives_no_proof() {
        let state = tempfile::tempdir().unwrap();
        let published = samples::published(&samples::healthy_model());
        let backups = samples::backups(state.path(), published);
        let repository = &backups.repository;
        write(&repository.store().await.unwrap(), 0, Manifest::default()).await;
        let id = repository.manifests().await.remove(0).id;
        let mut reporter = Reporter::default();
        let mut next = || reporter.next(repository, slice::from_ref(&id).iter());
        assert!(matches!(next(), Some(Observation::BackupProof(_))));
        assert!(next().is_none());

        let store = state.path().join(super::super::config::OWN_DIRECTORY);
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::write(&store, "").unwrap();
        repository.list().await.unwrap_err();
        assert!(repository.catalog().get(&id).is_some());
        let Some(Observation::VolumeBackups(checks)) = next() else {
            panic!("the failed listing is not reported");
        };
        assert!(matches!(checks[&id], BackupCheck::Unconfirmed(_)));
    }
}
