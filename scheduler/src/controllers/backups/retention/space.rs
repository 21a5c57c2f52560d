//! Makes space for a backup in a full store.

use std::time::Duration;

use etcd_api::backup_id;
use etcd_backup::{Keep, Store};
use tracing::warn;

use super::Retention;
use crate::controllers::backups::decision::{DeleteRequest, InUse, Requests};
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};

const REASON: &str = "the store is full, so its pin after the loss of the scheduler's state has ended early";

/// The codes of MinIO and Ceph, and HTTP's status 507. No standard has one for this.
///
/// The errors of a file system are not among them: a directory shows its free space, so the next attempt finds out whether
/// enough can be freed.
const SIGNS_OF_FULL_STORE: [&str; 4] = [
    "StorageFull",
    "QuotaExceeded",
    "InsufficientCapacity",
    "Insufficient Storage",
];

impl Retention {
    /// Checks that the store has space for `bytes`. If it has not, this deletes what has expired with the counts `keep`,
    /// and then what only a state loss has pinned, the oldest first, until there is enough.
    ///
    /// Without `keep`, the options' counts apply.
    pub(crate) async fn make_space(
        &self,
        store: &Store,
        bytes: u64,
        keep: Option<Keep>,
        parent: &Job,
    ) -> Result<(), NoBackup> {
        if self.check_space(store, bytes).await.is_ok() {
            return Ok(());
        }
        let keep = keep.unwrap_or(self.repository.config().keep);
        self.delete_old(keep, parent).await;

        // One round for each backup, and one for segments without any.
        let mut rounds = self.repository.catalog().listing().backups.len() + 1;
        loop {
            let Err(full) = self.check_space(store, bytes).await else {
                return Ok(());
            };
            match missing_bytes(&full) {
                Some(missing_bytes)
                    if rounds > 0
                        && self.yield_oldest_pin(keep, missing_bytes, parent).await =>
                {
                    rounds -= 1
                }
                _ => return Err(full),
            }
        }
    }

    /// Lets one pin yield to the next attempt, if an object store has refused a backup for lack of space. It does not say
    /// how much is missing.
    pub(crate) async fn make_space_after(&self, error: &NoBackup, parent: &Job) {
        if is_refusal_for_space(error) {
            self.yield_oldest_pin(self.repository.config().keep, 0, parent)
                .await;
        }
    }

    /// Checks that [`Self::make_space`] would succeed while `source` is being restored, and deletes nothing.
    pub(crate) async fn check_can_make_space(
        &self,
        store: &Store,
        bytes: u64,
        source: Option<&str>,
    ) -> Result<(), NoBackup> {
        match self.check_space(store, bytes).await {
            Err(full) if !self.can_yield_for(&full, source).await => Err(full),
            _ => Ok(()),
        }
    }

    /// Only a directory tells how much space it has.
    pub(crate) async fn check_space(
        &self,
        store: &Store,
        bytes: u64,
    ) -> Result<(), NoBackup> {
        match store.directory() {
            Some(directory) => {
                self.repository
                    .context
                    .check_store_space(directory, bytes)
                    .await
            }
            None => Ok(()),
        }
    }

    async fn can_yield_for(&self, full: &NoBackup, source: Option<&str>) -> bool {
        let Some(missing_bytes) = missing_bytes(full) else {
            return false;
        };
        if self.repository.ensure_listed().await.is_err() {
            return false;
        }
        let keep = self.repository.config().keep;
        // Only the source counts: a restore that asks this needs the other backups only until its check has ended.
        let mut in_use = InUse::default();
        in_use
            .restored
            .extend(source.map(|id| backup_id::split(id).0.to_owned()));
        let decision = self.repository.decide(Requests {
            delete: Some(DeleteRequest::ForSpace {
                keep,
                missing_bytes,
            }),
            in_use,
            ..Requests::default()
        });
        !decision.deletes_nothing()
    }

    /// Returns whether anything was deleted.
    async fn yield_oldest_pin(
        &self,
        keep: Keep,
        missing_bytes: u64,
        parent: &Job,
    ) -> bool {
        let request = DeleteRequest::ForSpace {
            keep,
            missing_bytes,
        };
        let deletion = |job| caught(self.try_yield_oldest_pin(request, job));
        let jobs = &self.repository.context.jobs;
        let result = jobs
            .run(JobKind::Retention, parent, deletion)
            .await
            .flatten();
        result.unwrap_or_else(|error| {
            warn!(%error, "cannot make space for a backup");
            false
        })
    }

    async fn try_yield_oldest_pin(
        &self,
        request: DeleteRequest,
        job: Job,
    ) -> Result<bool, NoBackup> {
        let url = self.repository.config().url.clone();
        let _turn = job.wait_for(self.runs.lock(&url)).await;
        let store = self.repository.store().await?;
        // The backups that made the pinned one expire may have been removed by hand since the last listing.
        job.wait_for(self.repository.look()).await?;
        job.wait_for(self.repository.list_segments(Duration::ZERO))
            .await?;
        let decision = self.decide(request);
        if decision.deletes_nothing() || self.repository.config().url != url {
            return Ok(false);
        }
        let has_backup = !decision.backups_to_delete.is_empty();
        for permit in decision.backups_to_delete {
            self.delete_backup(&store, permit, REASON).await?;
        }
        for permit in decision.segments_to_delete {
            self.repository.delete_segments(&url, permit, &job).await?;
        }
        if !has_backup {
            self.report("(segments)", REASON);
        }
        Ok(true)
    }
}

/// How much space is missing at least, if that is what the error says. Each of its numbers is rounded to megabytes.
fn missing_bytes(error: &NoBackup) -> Option<u64> {
    let megabytes = match error {
        NoBackup::NoRoom { needed, free, .. } => needed.saturating_sub(free + 2),
        NoBackup::DiskLimit { needed, limit } => needed.saturating_sub(limit + 1),
        _ => return None,
    };
    Some(megabytes.saturating_mul(1 << 20))
}

fn is_refusal_for_space(error: &NoBackup) -> bool {
    matches!(error, NoBackup::Store(error) if SIGNS_OF_FULL_STORE.iter().any(|sign| error.to_string().contains(sign)))
}
