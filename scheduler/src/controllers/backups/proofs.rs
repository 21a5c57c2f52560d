//! Reports to the planner whether the backups that it relies on can be restored, and lists the
//! backup store before the planner deletes data.
//!
//! The planner publishes that it needs a listing that begins after a certain time. It then receives
//! the backup service's `ListingProof` as a [`BackupProof`]. Only this module may convert one into
//! the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_backup_service::{BackupService, BackupStatus, Durability, ListingProof};
use etcd_planner::Timestamp;
use etcd_planner::changes::volumes::save::SaveState;
use etcd_planner::model::backup_proof::{
    BackupCheck, BackupChecks, BackupProof, SLOW_LISTING_THRESHOLD, Storage,
};
use etcd_planner::model::observation::Observation;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};

/// How long the loops in this module wait for a change before they check again anyway.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff after a failed listing of the backup store.
const FAILED_LISTING_BACKOFF: Backoff = Backoff::from_secs(1, 15);
/// The backoff after a listing that was too slow to serve as a proof. It is long, because each
/// listing takes many requests.
const SLOW_LISTING_BACKOFF: Backoff = Backoff::from_secs(15, 600);
/// The timeout for each of the two waits in [`confirm_saved_volumes`]. Together they must stay
/// below the 30 s that the CLI waits for a response.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct ProofReporter {
    pub(crate) backups: Arc<BackupService>,
    pub(crate) published: PublishedReceiver,
    pub(crate) facts: FactSender,
}

impl ProofReporter {
    pub(crate) async fn run(self) {
        tokio::join!(self.report(), self.list_on_demand());
    }

    /// Reports each change in the status of the backups that the persisted state refers to.
    async fn report(&self) {
        let mut changes = self.backups.subscribe();
        let mut reported = (None, BackupChecks::new());
        loop {
            let published = Arc::clone(&self.published.borrow());
            let ids = || published.state.backups_of_copies();
            let proof = self
                .backups
                .listing_proof(ids())
                .filter(|proof| !proof.statuses().is_empty());
            let checks = match &proof {
                Some(proof) => to_checks(proof.statuses()),
                None => to_checks(&self.backups.statuses(ids())),
            };
            let current = (
                proof.as_ref().map(ListingProof::began_at_ms),
                checks.clone(),
            );
            if current != reported {
                reported = current;
                let observation = match &proof {
                    Some(proof) => Observation::BackupProof(to_backup_proof(proof)),
                    None => Observation::VolumeBackups(checks),
                };
                self.facts
                    .observe(clock::monotonic_time(), observation)
                    .await;
            }
            let _ = timeout(POLL_INTERVAL, changes.changed()).await;
        }
    }

    /// Lists the backup store whenever a deletion is waiting for a new listing. Also retries a
    /// failed listing for as long as the planner relies on a backup.
    async fn list_on_demand(&self) {
        let last_listing = || self.backups.listing_proof(std::iter::empty());
        let mut published = self.published.clone();
        let mut failures = 0;
        loop {
            let latest = Arc::clone(&published.borrow_and_update());
            let is_due = match last_listing() {
                Some(last) => latest
                    .needs_listing_after
                    .is_some_and(|after| last.began_at_ms() <= after.0),
                None => latest.state.backups_of_copies().next().is_some(),
            };
            if !is_due {
                if let Ok(Err(_)) = timeout(POLL_INTERVAL, published.changed()).await {
                    // The event loop has ended.
                    sleep(POLL_INTERVAL).await;
                }
                continue;
            }
            if let Err(error) = Box::pin(self.backups.list_for_proof()).await {
                warn!(%error, "cannot list the backups, so no data that relies on one is deleted");
            }
            let backoff = match last_listing() {
                Some(listing) if listing.duration() <= SLOW_LISTING_THRESHOLD => None,
                Some(_) => Some(SLOW_LISTING_BACKOFF),
                None => Some(FAILED_LISTING_BACKOFF),
            };
            failures = if backoff.is_some() { failures + 1 } else { 0 };
            let delay = backoff.map_or(Duration::ZERO, |backoff| backoff.delay(failures));
            // Wait at least 1 ms: a listing that begins in the same millisecond as the planner's
            // request does not count.
            sleep(delay.max(Duration::from_millis(1))).await;
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "it has the proof of the backup service"
)]
fn to_backup_proof(proof: &ListingProof) -> BackupProof {
    BackupProof::new(
        Timestamp(proof.began_at_ms()),
        proof.duration(),
        to_checks(proof.statuses()),
    )
}

fn to_checks(statuses: &BTreeMap<String, BackupStatus>) -> BackupChecks {
    let to_check = |status: &BackupStatus| match status.clone() {
        BackupStatus::Restorable(Durability::Durable) => {
            BackupCheck::Restorable(Storage::Durable)
        }
        BackupStatus::Restorable(Durability::Sandbox { is_pinned }) => {
            BackupCheck::Restorable(Storage::Sandbox { is_pinned })
        }
        BackupStatus::Unconfirmed(why) => BackupCheck::Unconfirmed(why),
        BackupStatus::Lost(why) => BackupCheck::Lost(why),
        BackupStatus::Deleted => BackupCheck::Deleted,
    };
    statuses
        .iter()
        .map(|(id, status)| (id.clone(), to_check(status)))
        .collect()
}

/// Lists the backup store to confirm that the backups of saved volumes are still restorable, since
/// a file can be deleted or truncated at any time. Returns false if a volume that counted as saved
/// no longer does.
pub(crate) async fn confirm_saved_volumes(
    backups: &BackupService,
    published: &PublishedReceiver,
) -> bool {
    let saved_ids = saved_backups(&published.borrow());
    if saved_ids.is_empty() {
        return true;
    }
    // If the store is slow, the previous listing is used. That is safe, because a deletion needs a
    // fresh proof in any case.
    let _ = timeout(CONFIRM_TIMEOUT, backups.refresh_listing()).await;
    let mut defects = backups.statuses(saved_ids.iter());
    defects.retain(|_, status| !matches!(status, BackupStatus::Restorable(_)));
    // Wait until `ProofReporter` has reported the defects to the planner, and the published state
    // reflects them.
    let reflects_defects = |published: &Arc<Published>| {
        saved_backups(published)
            .iter()
            .all(|id| !defects.contains_key(id))
    };
    let _ = timeout(
        CONFIRM_TIMEOUT,
        published.clone().wait_for(reflects_defects),
    )
    .await;
    defects.is_empty()
}

/// Returns the IDs of the backups of all retained volumes that count as saved.
fn saved_backups(published: &Published) -> BTreeSet<String> {
    let backups = published.volumes.iter().flat_map(|row| match &row.state {
        SaveState::Saved(backups) => backups.as_slice(),
        _ => &[],
    });
    backups.map(|backup| backup.id.clone()).collect()
}
