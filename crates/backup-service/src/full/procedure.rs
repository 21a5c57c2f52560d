//! The procedure that takes every full backup of the cluster: a [`BackupRequest`], and the steps
//! that carry it out.

use std::sync::Arc;

use etcd_api::backups::Backup;
use etcd_backup::catalog::{BackupKind, Trigger};
use etcd_backup::manifest::FORMAT;
use etcd_backup::{Manifest, Store, StoreError};
use tokio::sync::oneshot;

use super::attempt::ReservedBackup;
use super::{FullBackups, steps};
use crate::cluster::Donors;
use crate::decision::SpaceClaim;
use crate::error::BackupError;
use crate::jobs::Job;

#[derive(Clone)]
pub(crate) struct BackupRequest {
    /// Who requested the backup, as `backup list` shows it.
    pub(crate) requested_by: String,
    /// The job that requested the backup, or a root job. Its initiator shows the circuit breaker
    /// whether an operator made the request.
    pub(crate) parent: Job,
    pub(crate) kind: BackupKind,
    pub(crate) trigger: Trigger,
    pub(crate) label: Option<String>,
    pub(crate) retention: RetentionMode,
    /// Whether the backup is verified afterwards if `backup.verify` is enabled.
    pub(crate) verify: bool,
}

/// When retention may delete older backups on behalf of a new backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetentionMode {
    Never,
    /// Only before the new backup, if the store has no space for it.
    WhenFull,
    /// After the new backup, and also before it if the store has no space for it.
    Always,
}

impl BackupRequest {
    /// Returns the request for a regular backup, which is followed by retention and verification.
    pub(crate) fn regular(by: &str) -> Self {
        BackupRequest {
            requested_by: by.to_owned(),
            parent: Job::default(),
            kind: BackupKind::Regular,
            trigger: Trigger::Request,
            label: None,
            retention: RetentionMode::Always,
            verify: true,
        }
    }

    /// Returns the request for a safety backup, which saves the current data before the backup
    /// `restored_id` is restored.
    pub(crate) fn safety(restored_id: &str, parent: &Job) -> Self {
        BackupRequest {
            requested_by: format!("{} {restored_id}", BackupKind::SAFETY_PREFIX),
            parent: parent.clone(),
            kind: BackupKind::Safety,
            trigger: Trigger::Request,
            label: None,
            retention: RetentionMode::WhenFull,
            verify: false,
        }
    }
}

/// A handle to a backup that has started. Dropping the handle does not cancel the backup.
pub struct RunningBackup {
    /// The state of the backup when it started.
    pub backup: Backup,
    result: oneshot::Receiver<Result<StoredBackup, BackupError>>,
}

impl RunningBackup {
    /// Waits until the backup, and the retention that follows it, have finished.
    pub async fn result(self) -> Result<StoredBackup, BackupError> {
        self.result.await.unwrap_or(Err(BackupError::Crashed))
    }
}

/// A complete backup.
pub struct StoredBackup {
    pub manifest: Manifest,
    /// The path or URL of the backup's archive.
    pub location: String,
}

impl FullBackups {
    /// Starts a backup in the background.
    ///
    /// # Errors
    ///
    /// Fails if another backup is in progress.
    pub(crate) fn submit(
        self: &Arc<Self>,
        request: BackupRequest,
    ) -> Result<RunningBackup, BackupError> {
        let reservation = self.reserve_for_request(&request)?;
        Ok(RunningBackup {
            backup: reservation.backup.clone(),
            result: self
                .env
                .jobs
                .spawn(Arc::clone(self).run(request, reservation)),
        })
    }

    /// Starts a backup as soon as no other one is in progress.
    pub(crate) async fn submit_when_idle(
        self: &Arc<Self>,
        request: BackupRequest,
    ) -> Result<RunningBackup, BackupError> {
        let submitted = self.start_when_idle(|| self.submit(request.clone()));
        request.parent.wait_for(submitted).await
    }

    async fn run(
        self: Arc<Self>,
        request: BackupRequest,
        reservation: ReservedBackup,
    ) -> Result<StoredBackup, BackupError> {
        let (repository, env) = (&self.repository, &self.env);
        let mut location = String::new();
        let take_backup = async |backup: Backup, job: Job| {
            // 1. Open the store first, so that an unreadable store is detected before a member is
            //    asked for all its data.
            let store = job.interruptible(self.open_listed_store(&job)).await?;

            // 2. Ask a member for a snapshot.
            let donors = match request.kind {
                BackupKind::Safety => Donors::HealthyOrSurviving,
                BackupKind::Regular | BackupKind::Import => Donors::Healthy,
            };
            let snapshot = job.interruptible(async {
                env.cluster.wait_for_probes().await;
                // Read the auth revision before the snapshot, so that any later change of users or
                // roles causes another backup.
                let auth = steps::read_auth_state(&self).await;
                let snapshot = env.cluster.snapshot(donors, job.initiator()).await;
                Ok((auth, snapshot.map_err(BackupError::NoSource)?))
            });
            let (auth, snapshot) = snapshot.await?;
            let (source, _defragmentation_guard) =
                (snapshot.source, snapshot.defragmentation_guard);
            let cluster_id = source.cluster_id.to_string();
            let mut manifest = Manifest {
                format: FORMAT,
                id: backup.id,
                service: env.service_name.clone(),
                timeline: repository.catalog().timeline_info(&cluster_id).cloned(),
                cluster_id,
                pod: source.pod.to_string(),
                etcd_version: snapshot.version.clone(),
                revision: snapshot.revision,
                by: backup.by,
                begun_at_ms: backup.begun_at_ms,
                database_bytes: snapshot.length,
                auth,
                kind: Some(request.kind),
                trigger: Some(request.trigger),
                label: backup.label,
                ..Manifest::default()
            };

            // 3. Check that the store has space for the snapshot.
            self.ensure_space(&store, snapshot.length, &request, &job)
                .await?;

            let mut writing = store.begin(
                &manifest.cluster_id,
                manifest.begun_at_ms,
                snapshot.length,
            )?;
            let copied = job.interruptible(async {
                // 4. Copy the snapshot, while the member counts its keys.
                let (copied, content) = tokio::join!(
                    steps::copy_snapshot(
                        &self,
                        snapshot.chunks,
                        snapshot.length,
                        &mut writing,
                        &job
                    ),
                    steps::read_content(&self, &source, manifest.revision)
                );
                copied?;
                manifest.content = content;
                manifest.ended_at_ms = env.now_ms();

                // 5. Compare the new backup with earlier ones. If it has lost data, retention must
                //    not let it displace them.
                steps::check_for_data_loss(&self, &store, &mut manifest).await;
                Ok(())
            });
            if let Err(error) = Box::pin(copied).await {
                writing.abort().await;
                return Err(error);
            }

            // 6. Complete the archive, and write the manifest.
            let manifest = self.commit(&store, writing, manifest).await?;
            location = store.location(&manifest);
            Ok(manifest)
        };

        // 7. Record and report the result. After a failure or a cancellation, remove what step 6 has written.
        let result = self.supervise(reservation, take_backup).await;

        // 8. Run retention. After a success, it deletes the backups that the new one displaces. It
        //    also runs after an error of the store: only a directory store reports its free space,
        //    so any error of another store may mean that it is full.
        let is_store_error =
            matches!(result, Err(BackupError::Store(StoreError::Store(_))));
        if is_store_error && request.retention != RetentionMode::Never {
            self.retention
                .delete_expired(request.trigger, &request.parent)
                .await;
        }
        let manifest = result?;
        if request.retention == RetentionMode::Always {
            self.retention
                .delete_displaced_by(&manifest, &request.parent)
                .await;
        }

        // 9. Queue the backup for verification.
        if request.verify {
            self.verifier.add_new_backup(&manifest);
        }
        Ok(StoredBackup { manifest, location })
    }

    async fn open_listed_store(&self, job: &Job) -> Result<Store, BackupError> {
        if self.repository.listing_age().is_none() {
            // Open the store before listing it. That gives a more specific error than the listing,
            // which other callers may share.
            self.repository.store().await?;
            job.wait_for(self.repository.list()).await?;
        }
        let store = self.repository.store_for_data().await?;
        // The segments only refine the check for lost data, so a failure to list them must not
        // prevent the backup.
        let _ = self.repository.list_segments_if_stale().await;
        Ok(store)
    }

    async fn ensure_space(
        &self,
        store: &Store,
        bytes: u64,
        request: &BackupRequest,
        job: &Job,
    ) -> Result<(), BackupError> {
        if request.retention == RetentionMode::Never {
            return self.retention.check_space(store, bytes).await;
        }
        let claim = SpaceClaim::Snapshot(request.trigger);
        self.retention.make_space(store, bytes, claim, job).await
    }
}
