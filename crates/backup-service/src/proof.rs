//! Says whether backups can be restored, and makes the proof without which no data is deleted on the strength of a backup.
//!
//! The catalog keeps its entries after a failed listing, and a store on the network is listed only every ten minutes. So the
//! catalog alone proves nothing. A [`ListingProof`] has the time at which its listing began, and whoever deletes data compares
//! that with the time at which the deletion became possible.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_api::backups::PinReason;
use etcd_backup::Manifest;
use etcd_backup::catalog::Catalog;

use crate::config::own_url;
use crate::repository::Repository;

/// Whether a backup can stand in for the data that it was made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStatus {
    /// The store has it, and today's key and etcd version can restore it.
    Restorable(Durability),
    /// It may exist, but cannot be seen now, for this reason.
    Unconfirmed(String),
    /// It is missing or unusable, for this reason.
    Lost(String),
    /// It is a safety backup that an operator or retention has deleted.
    Deleted,
}

/// Whether a backup outlasts the scheduler that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// It is in a real store, or on a disk that stays.
    Durable,
    /// It is only in the scheduler's sandbox, which may be collected before the next scheduler has fetched it.
    Sandbox {
        /// Whether it still has the pin of a safety backup.
        is_pinned: bool,
    },
}

/// What a successful listing of the store has shown of some backups. Only this module can make one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingProof {
    began_at_ms: u64,
    duration: Duration,
    statuses: BTreeMap<String, BackupStatus>,
}

impl ListingProof {
    /// `None` if the last listing with the current options has failed, or there was none.
    pub(crate) fn of_last_listing<'a>(
        repository: &Repository,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<Self> {
        // The listing is read first, so that the catalog is at least as new.
        let listing = repository.successful_listing()?;
        Some(ListingProof {
            began_at_ms: listing.began_at_ms,
            duration: listing.duration,
            statuses: statuses(repository, ids),
        })
    }

    /// When the listing began, as a time of [`Host::monotonic_ms`](crate::Host::monotonic_ms).
    #[must_use]
    pub fn began_at_ms(&self) -> u64 {
        self.began_at_ms
    }

    /// How long the listing took.
    #[must_use]
    pub fn duration(&self) -> Duration {
        self.duration
    }

    /// The status of each backup, by its ID.
    #[must_use]
    pub fn statuses(&self) -> &BTreeMap<String, BackupStatus> {
        &self.statuses
    }
}

/// What the catalog says of each of these backups. One that may yet turn up in a listing or a fetch is left out.
pub(crate) fn statuses<'a>(
    repository: &Repository,
    ids: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, BackupStatus> {
    // This is read first, since a fetch ends after its backups have entered the catalog.
    let is_fetching = repository.is_fetching();
    let catalog = repository.catalog();
    let check =
        |id: &String| Some((id.clone(), status(repository, &catalog, id, is_fetching)?));
    ids.filter_map(check).collect()
}

fn status(
    repository: &Repository,
    catalog: &Catalog,
    id: &str,
    is_fetching: bool,
) -> Option<BackupStatus> {
    let listing = catalog.listing();
    if let Some(why) = &listing.error {
        return Some(BackupStatus::Unconfirmed(format!(
            "the backup store cannot be listed: {why}"
        )));
    }
    if !listing.has_backups_listed {
        return None;
    }

    let Some(entry) = catalog.get(id) else {
        if repository.has_deleted_safety_backup(id) {
            return Some(BackupStatus::Deleted);
        }
        if is_fetching {
            return None;
        }
        // An earlier store may never return, and the current one can take another backup.
        return Some(BackupStatus::Lost(
            match listing.unreadable_stores.first() {
                Some((_, why)) => {
                    format!("an earlier backup store cannot be listed: {why}")
                }
                None => "the backup store no longer has it".to_owned(),
            },
        ));
    };
    if let Some(defect) = catalog.defect(&entry.manifest) {
        return Some(BackupStatus::Lost(defect.to_string()));
    }
    // A listing does not ask the agent again, which may have collected that sandbox since. Once a fetch has failed, the
    // backup counts as lost, so that a volume which still has its data is saved again.
    if entry.manifest.is_in_sandbox() {
        let why = "it has not been fetched from an earlier scheduler's sandbox";
        return (!is_fetching).then(|| BackupStatus::Lost(why.to_owned()));
    }
    Some(BackupStatus::Restorable(durability(
        repository,
        &entry.manifest,
        is_fetching,
    )))
}

fn durability(
    repository: &Repository,
    backup: &Manifest,
    is_fetching: bool,
) -> Durability {
    let (env, config) = (&repository.env, repository.config());
    let url = backup.earlier_store.as_ref().unwrap_or(&config.url);
    if env.sandbox_machine.is_none() || *url != own_url(env.disk.state_dir()) {
        return Durability::Durable;
    }
    let pins = repository.pins().of(backup);
    let has_pin = pins.iter().any(|pin| pin.reason == PinReason::SafetyBackup);
    // The file of a pin may arrive after its backup.
    Durability::Sandbox {
        is_pinned: has_pin || is_fetching,
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;
    use crate::full::tests::write;
    use crate::tests::samples;

    #[tokio::test]
    async fn a_store_that_cannot_be_listed_gives_no_proof() {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = samples::backups(state.path(), view);
        let repository = &backups.repository;
        write(&repository.store().await.unwrap(), 0, Manifest::default()).await;
        let id = repository.manifests().await.remove(0).id;
        let ids = || slice::from_ref(&id).iter();
        let proof = backups.proof(ids()).unwrap();
        assert_eq!(
            proof.statuses()[&id],
            BackupStatus::Restorable(Durability::Durable)
        );

        let store = state.path().join(crate::config::OWN_DIRECTORY);
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::write(&store, "").unwrap();
        repository.list().await.unwrap_err();
        assert!(repository.catalog().get(&id).is_some());
        assert_eq!(backups.proof(ids()), None);
        let checks = backups.statuses(ids());
        assert!(matches!(checks[&id], BackupStatus::Unconfirmed(_)));
    }
}
