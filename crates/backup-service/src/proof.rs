//! Reports whether backups can be restored. Data may be deleted in reliance on a backup only with a
//! proof from this module.
//!
//! The catalog alone proves nothing, because it keeps its entries after a failed listing, and a
//! remote store is listed only every ten minutes. A [`ListingProof`] records when its listing
//! began. The code that deletes data compares that time with the time at which the deletion became
//! possible.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_api::backups::PinReason;
use etcd_backup::Manifest;
use etcd_backup::catalog::Catalog;

use crate::config::default_store_url;
use crate::repository::Repository;

/// Whether a backup can be relied on as a copy of the data from which it was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStatus {
    /// The backup is in the store, and can be restored with the current encryption key and etcd
    /// version.
    Restorable(Durability),
    /// The backup may exist, but this cannot be checked at the moment. Contains the reason.
    Unconfirmed(String),
    /// The backup is missing or unusable. Contains the reason.
    Lost(String),
    /// The backup was a safety backup, and an operator or retention has deleted it.
    Deleted,
}

/// Whether a backup survives the replacement of the scheduler that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The backup is in an external store, or on a persistent disk.
    Durable,
    /// The backup is only in the scheduler's sandbox, which Mesos may garbage-collect before the
    /// next scheduler has fetched it.
    Sandbox {
        /// Whether the backup is still pinned as a safety backup, and so exempt from retention.
        is_pinned: bool,
    },
}

/// The status of certain backups according to a successful listing of the store. Only this module
/// can construct the proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingProof {
    began_at_ms: u64,
    duration: Duration,
    statuses: BTreeMap<String, BackupStatus>,
}

impl ListingProof {
    /// Returns the proof for the backups `ids`, or `None` if the store has not been listed with the
    /// current options, or its last listing failed.
    pub(crate) fn of_last_listing<'a>(
        repository: &Repository,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<Self> {
        // Read the time of the listing before the catalog, so that the catalog is at least as new
        // as that listing.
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

/// Returns the status of each backup in `ids` according to the catalog. A backup is omitted if it
/// may still appear in the first listing, or be fetched from an earlier scheduler's sandbox.
pub(crate) fn statuses<'a>(
    repository: &Repository,
    ids: impl Iterator<Item = &'a String>,
) -> BTreeMap<String, BackupStatus> {
    // Read this flag before the catalog. A fetch ends only after its backups have entered the
    // catalog, so this order cannot miss a backup.
    let is_fetching = repository.is_fetching();
    let catalog = repository.catalog();
    let check =
        |id: &String| Some((id.clone(), status(repository, &catalog, id, is_fetching)?));
    ids.filter_map(check).collect()
}

/// Returns the status of one backup, or `None` if it may still be listed or fetched.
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
        // The backup counts as lost even if an earlier store is only unreadable. That store may
        // never return, and a new backup can be written to the current store.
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
    // A listing does not query the Mesos agent again, so the sandbox with this backup may have been
    // garbage-collected since. After a failed fetch, the backup therefore counts as lost, so that a
    // volume which still has the data is backed up again.
    if entry.manifest.is_in_sandbox() {
        if is_fetching {
            return None;
        }
        let why = "it has not been fetched from an earlier scheduler's sandbox";
        return Some(BackupStatus::Lost(why.to_owned()));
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
    if env.sandbox_machine.is_none() || *url != default_store_url(env.disk.state_dir()) {
        return Durability::Durable;
    }
    let pins = repository.pins().for_backup(backup);
    let has_pin = pins.iter().any(|pin| pin.reason == PinReason::SafetyBackup);
    // During a fetch, the backup counts as pinned, because its pin file may arrive after it.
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
        let proof = backups.listing_proof(ids()).unwrap();
        assert_eq!(
            proof.statuses()[&id],
            BackupStatus::Restorable(Durability::Durable)
        );

        let store = state.path().join(crate::config::DEFAULT_STORE_DIRECTORY);
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::write(&store, "").unwrap();
        repository.list().await.unwrap_err();
        assert!(repository.catalog().get(&id).is_some());
        assert_eq!(backups.listing_proof(ids()), None);
        let checks = backups.statuses(ids());
        assert!(matches!(checks[&id], BackupStatus::Unconfirmed(_)));
    }
}
