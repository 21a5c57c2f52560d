//! Deletes what the catalog calls expired, and what an operator names.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use etcd_api::What;
use etcd_api::backups::Backup;
use etcd_backup::catalog::Warning;
use etcd_backup::{Keep, Manifest, Store};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tracing::{info, warn};

use super::repository::Repository;
use super::restore_sources::RestoreSources;
use super::verification::Verifier;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};

const DELETED_AT_ONCE: usize = 8;

pub(crate) struct Retention {
    repository: Arc<Repository>,
    verifier: Arc<Verifier>,
    /// Since when each archive has been without a manifest. Held during a run.
    halves_seen: tokio::sync::Mutex<BTreeMap<String, u64>>,
    warning: watch::Sender<Option<Warning>>,
    restore_sources: Mutex<RestoreSources>,
}

impl Retention {
    pub(crate) fn new(repository: Arc<Repository>, verifier: Arc<Verifier>) -> Self {
        Retention {
            repository,
            verifier,
            halves_seen: tokio::sync::Mutex::default(),
            warning: watch::Sender::default(),
            restore_sources: Mutex::default(),
        }
    }

    pub(crate) fn restore_sources(&self) -> MutexGuard<'_, RestoreSources> {
        self.restore_sources
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// What the store refused in the last run.
    pub(crate) fn warning(&self) -> Option<Warning> {
        self.warning.borrow().clone()
    }

    pub(crate) async fn delete_old(&self, keep: Keep, parent: &Job) {
        let deletion = |job| caught(self.try_delete_old(keep, job));
        match self
            .repository
            .context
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
                self.warning
                    .send_replace(warning.inspect(|warning| warn!("{warning}")));
            }
            Err(error) => warn!(%error, "cannot look for old backups"),
        }
        self.repository.notify();
    }

    /// Returns the errors of single deletions.
    async fn try_delete_old(
        &self,
        keep: Keep,
        job: Job,
    ) -> Result<Vec<NoBackup>, NoBackup> {
        let job = &job;
        let mut halves_seen = job.wait_for(self.halves_seen.lock()).await;
        let config = self.repository.config();
        let store = &self.repository.store().await?;
        job.wait_for(self.repository.look()).await?;
        self.repository.know_segments().await?;
        let catalog = self
            .repository
            .catalog()
            .with(|_, _, policy| policy.keep = keep);
        if self.repository.config().url != config.url {
            return Ok(Vec::new());
        }
        let reason = &format!("the retention keeps {}", config.kept);
        let now_ms = self.repository.context.clock.now().0;
        let expired: Vec<_> = catalog
            .expired_backups()
            .into_iter()
            .filter(|entry| !self.restore_sources().keeps(&entry.id, now_ms))
            .map(|entry| entry.manifest.clone())
            .collect();
        let deletions = stream::iter(expired).map(|backup| async move {
            self.delete_backup(store, &backup, reason)
                .await
                .inspect(|()| job.progress())
        });
        let mut results: Vec<_> = deletions
            .buffer_unordered(store.concurrency(DELETED_AT_ONCE))
            .collect()
            .await;

        let mut halves = self.repository.take_halves();
        halves.retain(|half| catalog.manages(half.cluster_id()));
        for deleted in store
            .delete_halves(
                &halves,
                self.repository.context.clock.now().0,
                &mut halves_seen,
            )
            .await
        {
            match deleted {
                Ok(_) => self
                    .report("(incomplete)", "its upload broke off more than a day ago"),
                Err(error) => results.push(Err(error.into())),
            }
        }
        for (timeline, until) in catalog.expired_segments() {
            let kept_after = self
                .restore_sources()
                .keeps_segments_after(&catalog, timeline, now_ms);
            let until = kept_after.map_or(until, |revision| revision.min(until));
            if !catalog.are_segments_held(timeline, |id| self.repository.is_held(id)) {
                results.push(
                    self.repository
                        .delete_segments(&config.url, timeline, until, job)
                        .await,
                );
            }
        }
        // Backups that are in use expire in a later run.
        Ok(results
            .into_iter()
            .filter_map(Result::err)
            .filter(|error| !matches!(error, NoBackup::Restored(_)))
            .collect())
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<Backup, NoBackup> {
        let store = self.repository.store().await?;
        let manifest = self.repository.find_full(&store, id).await?;
        let deletion_cost = self
            .repository
            .catalog()
            .deletion_cost(&manifest.id)
            .map(|cost| cost.to_string());
        self.delete_backup(&store, &manifest, "`backup delete` was run")
            .await?;
        Ok(Backup {
            deletion_cost,
            ..self.repository.describe(manifest, &store)
        })
    }

    async fn delete_backup(
        &self,
        store: &Store,
        backup: &Manifest,
        reason: &str,
    ) -> Result<(), NoBackup> {
        if self.repository.is_held(&backup.id)
            || self.verifier.being_verified().as_ref() == Some(&backup.id)
        {
            return Err(NoBackup::Restored(backup.id.clone()));
        }
        info!(id = backup.id, reason, "deleting a backup");
        self.repository.delete(store, backup).await?;
        self.report(&backup.id, reason);
        Ok(())
    }

    fn report(&self, id: &str, reason: &str) {
        self.repository
            .context
            .announce(What::BackupDeleted { id: id.to_owned() }, reason);
    }
}
