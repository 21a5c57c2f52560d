//! Deletes expired backups and those that an operator asks to delete, provided that `decision.rs`
//! issues a permit.

mod space;

use std::sync::Arc;

use etcd_api::What;
use etcd_api::backups::Backup;
use etcd_backup::catalog::{Location, Trigger, Warning};
use etcd_backup::{Manifest, Store};
use futures_util::{StreamExt, stream};

use tracing::{info, warn};

use crate::decision::{BackupPermit, Decision, DeleteRequest, Requests};
use crate::keyed_lock::KeyedLock;
use crate::repository::Repository;

use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::state::RetentionState;
use parking_lot::MappedMutexGuard;

const DELETE_CONCURRENCY: usize = 8;

pub(crate) struct Retention {
    repository: Arc<Repository>,
    /// One lock for each store URL, so that only one retention run works on a store at a time.
    run_locks: KeyedLock<String>,
}

impl Retention {
    pub(crate) fn new(repository: Arc<Repository>) -> Self {
        Retention {
            repository,
            run_locks: KeyedLock::default(),
        }
    }

    fn state(&self) -> MappedMutexGuard<'_, RetentionState> {
        self.repository
            .env
            .lock_state_part(|state| &mut state.retention)
    }

    fn decide(&self, request: DeleteRequest) -> Decision {
        self.repository.decide(Requests {
            delete: Some(request),
            in_use: self.repository.in_use(),
            ..Requests::default()
        })
    }

    fn decide_expired(&self, trigger: Trigger) -> Decision {
        let keep = self.repository.config().keep;
        self.decide(DeleteRequest::Expired { keep, trigger })
    }

    /// Runs retention after the new `backup`. The newest verified backup is kept until `backup` is
    /// verified too, so a second run follows that verification.
    pub(crate) async fn delete_displaced_by(&self, backup: &Manifest, parent: &Job) {
        self.delete_expired(Trigger::of(backup), parent).await;
        self.state().awaited_backup = Some(backup.id.clone());
    }

    /// Starts the second retention run after [`Self::delete_displaced_by`], once the new backup has
    /// been verified and if the run would delete anything.
    pub(crate) fn run_after_verification(self: &Arc<Self>) {
        let Some(id) = self.state().awaited_backup.clone() else {
            return;
        };
        let catalog = self.repository.catalog();
        let Some(backup) = catalog.get(&id).map(|entry| &entry.manifest) else {
            return;
        };
        if backup.verified.is_none() {
            return;
        }
        self.state().awaited_backup.take_if(|other| *other == id);
        let trigger = Trigger::of(backup);
        if !self.decide_expired(trigger).deletes_nothing() {
            let retention = Arc::clone(self);
            let run =
                async move { retention.delete_expired(trigger, &Job::default()).await };
            self.repository.env.jobs.spawn(run);
        }
    }

    /// Deletes the expired backups and segments that a new backup with this trigger is allowed to
    /// displace.
    pub(crate) async fn delete_expired(&self, trigger: Trigger, parent: &Job) {
        let deletion = |job| catch_panic(self.try_delete_expired(trigger, job));
        match self
            .repository
            .env
            .jobs
            .run(JobKind::Retention, parent, deletion)
            .await
            .flatten()
        {
            Ok(errors) => {
                let warning = errors.first().map(|error| Warning::NotDeleted {
                    count: errors.len(),
                    why: error.to_string(),
                });
                let warning = warning.inspect(|warning| warn!("{warning}"));
                self.state().warning = warning;
            }
            Err(error) => warn!(%error, "cannot look for old backups"),
        }
        self.repository.env.notify();
    }

    /// Performs one retention run. Returns the errors of individual deletions in `Ok`, and `Err` if
    /// the store cannot be opened or listed.
    async fn try_delete_expired(
        &self,
        trigger: Trigger,
        job: Job,
    ) -> Result<Vec<BackupError>, BackupError> {
        let job = &job;
        let url = self.repository.config().url.clone();
        let has_store_changed = || self.repository.config().url != url;
        let _guard = job.wait_for(self.run_locks.lock(url.clone())).await;
        let config = self.repository.config();
        let store = &self.repository.store().await?;
        job.wait_for(self.repository.list()).await?;
        self.repository.list_segments_if_stale().await?;
        let catalog = self.repository.catalog();
        let decision = self.decide_expired(trigger);
        if has_store_changed() {
            return Ok(Vec::new());
        }
        let reason = &format!("the retention keeps {}", config.keep_counts);
        let deletions =
            stream::iter(decision.backups_to_delete).map(|permit| async move {
                let in_use = self.repository.in_use();
                let permit = permit.revalidate(&self.repository.pins(), &in_use);
                // Skip a backup that has been pinned or come into use since the decision. A later
                // run deletes it.
                if let Some(permit) = permit
                    && !has_store_changed()
                {
                    self.delete_backup(store, permit, reason).await?;
                }
                job.report_progress();
                Ok(())
            });
        let mut results: Vec<_> = deletions
            .buffer_unordered(store.concurrency(DELETE_CONCURRENCY))
            .collect()
            .await;

        if has_store_changed() {
            return Ok(Vec::new());
        }
        let mut unfinished_uploads_seen_at =
            self.state().unfinished_uploads_seen_at.clone();
        let mut unfinished_uploads = self.repository.take_unfinished_uploads();
        unfinished_uploads
            .retain(|upload| catalog.retention_applies_to(upload.cluster_id()));
        for deleted in store
            .delete_unfinished_uploads(
                &unfinished_uploads,
                self.repository.env.now_ms(),
                &mut unfinished_uploads_seen_at,
            )
            .await
        {
            match deleted {
                Ok(_) => self.announce_deletion(
                    "(incomplete)",
                    "its upload broke off more than a day ago",
                ),
                Err(error) => results.push(Err(error.into())),
            }
        }
        self.state().unfinished_uploads_seen_at = unfinished_uploads_seen_at;
        for permit in decision.segments_to_delete {
            results.push(
                self.repository
                    .delete_segments(&config.url, permit, job)
                    .await,
            );
        }
        self.remove_empty_folders(store, &url).await;
        Ok(results.into_iter().filter_map(Result::err).collect())
    }

    async fn remove_empty_folders(&self, store: &Store, url: &str) {
        if self.state().store_without_empty_folders.as_deref() == Some(url) {
            return;
        }
        match store
            .remove_empty_folders(self.repository.env.now_ms())
            .await
        {
            Ok(true) => {}
            Ok(false) => self.state().store_without_empty_folders = Some(url.to_owned()),
            Err(error) => {
                warn!(%error, "cannot remove the empty folders of deleted backups")
            }
        }
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<Backup, BackupError> {
        let store = self.repository.store().await?;
        let manifest = self.repository.find_full_backup(&store, id).await?;
        let deletion_cost = self
            .repository
            .catalog()
            .deletion_cost(&manifest.id)
            .map(|cost| cost.to_string());
        let mut decision =
            self.decide(DeleteRequest::ByOperator(Box::new(manifest.clone())));
        let Some(permit) = decision.backups_to_delete.pop() else {
            return Err(BackupError::InUse(manifest.id));
        };
        self.delete_backup(&store, permit, "`backup delete` was run")
            .await?;
        Ok(Backup {
            deletion_cost,
            ..self.repository.describe(manifest, &store)
        })
    }

    /// Deletes the files of a backup that has failed or was cancelled.
    pub(crate) async fn discard_failed(
        &self,
        manifest: Manifest,
    ) -> Result<(), BackupError> {
        let store = self.repository.store().await?;
        let decision = self.decide(DeleteRequest::Failed(Box::new(manifest)));
        for permit in decision.backups_to_delete {
            self.repository.delete_backup(&store, permit).await?;
        }
        Ok(())
    }

    /// Deletes the uploaded backup `id` after its data has been uploaded again, unless it is
    /// pinned, in use, or in an earlier store.
    pub(crate) async fn discard_duplicate(&self, id: &str) -> Result<(), BackupError> {
        let store = self.repository.store().await?;
        let catalog = self.repository.catalog();
        let Some(entry) = catalog
            .get(id)
            .filter(|entry| entry.location == Location::Current)
        else {
            return Ok(());
        };
        let request = DeleteRequest::Duplicate(Box::new(entry.manifest.clone()));
        for permit in self.decide(request).backups_to_delete {
            let reason = "it could not be read back, and its data has been stored again";
            self.delete_backup(&store, permit, reason).await?;
        }
        Ok(())
    }

    async fn delete_backup(
        &self,
        store: &Store,
        permit: BackupPermit,
        reason: &str,
    ) -> Result<(), BackupError> {
        let id = permit.manifest().id.clone();
        info!(id, reason, "deleting a backup");
        if self.repository.delete_backup(store, permit).await? {
            self.announce_deletion(&id, reason);
        }
        Ok(())
    }

    fn announce_deletion(&self, id: &str, reason: &str) {
        self.repository.env.announce(
            What::BackupDeleted { id: id.to_owned() },
            Some(reason.to_owned()),
        );
    }
}
