//! Frees space for a new backup in a full store by deleting older backups. Pinned backups are never
//! deleted for this.

use etcd_api::backup_id;
use etcd_backup::Store;

use super::Retention;
use crate::decision::{DeleteRequest, InUse, Requests, SpaceClaim, advise_deletion};
use crate::error::BackupError;
use crate::jobs::Job;

const NO_SPACE_REASON: &str = "the store has no space for a new backup";

impl Retention {
    /// Ensures that the store has `bytes` of free space. If necessary, deletes the backups that a
    /// new backup of the kind `claim` may displace, until there is enough space.
    pub(crate) async fn make_space(
        &self,
        store: &Store,
        bytes: u64,
        claim: SpaceClaim,
        job: &Job,
    ) -> Result<(), BackupError> {
        if self.check_space(store, bytes).await.is_ok() {
            return Ok(());
        }
        self.delete_expired(claim.trigger(), job).await;
        let Err(mut space_error) = self.check_space(store, bytes).await else {
            return Ok(());
        };
        let Some(request) = self.deletion_request_for(&space_error, claim) else {
            return Err(space_error);
        };

        let url = self.repository.config().url.clone();
        let _guard = job.wait_for(self.run_locks.lock(url.clone())).await;
        // List the store again, because the backups that are meant to be kept may have been deleted
        // manually since the last listing.
        job.wait_for(self.repository.list()).await?;
        for permit in self.decide(request).backups_to_delete {
            if let Some(permit) =
                permit.revalidate(&self.repository.pins(), &self.repository.in_use())
            {
                self.delete_backup(store, permit, NO_SPACE_REASON).await?;
            }
            match self.check_space(store, bytes).await {
                Ok(()) => return Ok(()),
                Err(error) => space_error = error,
            }
        }
        Err(space_error)
    }

    /// Checks, without deleting anything, that [`Self::make_space`] would succeed while the backup
    /// `source` is being restored.
    pub(crate) async fn check_can_make_space(
        &self,
        store: &Store,
        bytes: u64,
        claim: SpaceClaim,
        source: Option<&str>,
    ) -> Result<(), BackupError> {
        let Err(space_error) = self.check_space(store, bytes).await else {
            return Ok(());
        };
        if self.repository.ensure_listed().await.is_err() {
            return Err(space_error);
        }
        let decision = self.repository.decide(Requests {
            delete: self.deletion_request_for(&space_error, claim),
            in_use: needed_by_restore(source),
            ..Requests::default()
        });
        if decision.deletes_nothing() {
            return Err(space_error);
        }
        Ok(())
    }

    /// If `error` is a lack of space that deleting backups would fix, returns an error that names
    /// those backups. Any other error is returned unchanged.
    pub(crate) fn advise_deletion(
        &self,
        error: BackupError,
        source: Option<&str>,
    ) -> BackupError {
        let missing_megabytes = match &error {
            BackupError::NoSpace { needed, free, .. } => needed.saturating_sub(*free),
            BackupError::DiskLimit { needed, limit } => needed.saturating_sub(*limit),
            _ => return error,
        };
        let advice = advise_deletion(
            &self.repository.update_pins(),
            self.repository.config().keep,
            missing_megabytes << 20,
            &self.repository.pins(),
            &needed_by_restore(source),
        );
        match advice {
            Some(advice) => BackupError::NoSpaceForSafetyBackup {
                cause: error.to_string(),
                advice: advice.to_string(),
            },
            None => error,
        }
    }

    /// Checks that the store has `bytes` of free space. Object stores always pass, because only a
    /// directory reports its free space.
    pub(crate) async fn check_space(
        &self,
        store: &Store,
        bytes: u64,
    ) -> Result<(), BackupError> {
        match store.directory() {
            Some(directory) => {
                self.repository
                    .env
                    .disk
                    .check_space_off_thread(directory, bytes)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Builds the deletion request that frees the space which `error` reports as missing, or
    /// returns `None` for other errors. The error's sizes are rounded to megabytes, so the request
    /// asks for slightly less than their difference.
    fn deletion_request_for(
        &self,
        error: &BackupError,
        claim: SpaceClaim,
    ) -> Option<DeleteRequest> {
        let megabytes = match error {
            BackupError::NoSpace { needed, free, .. } => needed.saturating_sub(free + 2),
            BackupError::DiskLimit { needed, limit } => needed.saturating_sub(limit + 1),
            _ => return None,
        };
        Some(DeleteRequest::ForSpace {
            keep: self.repository.config().keep,
            claim,
            missing_bytes: megabytes.saturating_mul(1 << 20),
        })
    }
}

/// Returns the backups that a restore keeps in use, which is only its `source`. The restore needs
/// the other backups only until its check has ended, so their space can be counted on.
fn needed_by_restore(source: Option<&str>) -> InUse {
    let mut in_use = InUse::default();
    in_use
        .being_restored
        .extend(source.map(|id| backup_id::split(id).0.to_owned()));
    in_use
}
