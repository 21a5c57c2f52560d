//! Stores what an executor uploads as a safety backup: the data that a restore has replaced, or that of a retained volume.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use etcd_api::backup_id;
use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_launch::volume_jobs::DATABASE_ONLY;
use etcd_launch::{ClusterId, EtcdVersion, SlotName};
use etcd_planner::Event;
use etcd_planner::model::state::{Export, VolumeBackup};
use tokio::time::timeout;
use tracing::warn;

use super::FullBackups;
use super::importing::Upload;
use crate::controllers::backups::pins::{self, RETAINED_VOLUME_PREFIX};
use crate::controllers::errors::{BackupError, catch_panic};
use crate::controllers::jobs::Job;
use crate::state::published::Published;
use crate::state::published::find_once_published;

/// How long the planner's result waits for the deletion of one earlier copy.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Equal for uploads of the same data. Each attempt has another secret.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Origin {
    reservation: String,
    cluster_id: String,
    revision: i64,
    /// It tells whether the WAL is missing.
    by: String,
}

/// An upload that the planner waits for.
pub(crate) struct Expected {
    secret: String,
    is_retained: bool,
    is_database_only: bool,
    /// The reservation of the volume that has the data.
    reservation: String,
    manifest: Manifest,
}

impl FullBackups {
    /// The upload with this path: its secret, a slash, and the revision of the data.
    pub(crate) async fn expected_upload(&self, path: &str) -> Option<Expected> {
        find_once_published(&self.context.published, || self.find_upload(path)).await
    }

    fn find_upload(&self, path: &str) -> Option<Expected> {
        let (secret, revision) = path.split_once('/')?;
        let revision = revision.parse().ok()?;
        let published = self.context.published.borrow().clone();
        let state = &published.state;
        let export = state
            .export()
            .filter(|export| export.upload.secret == secret)?;
        let is_database_only = revision == DATABASE_ONLY || export.copy.lacks_wal;
        let slot = state.slot_with(export.volume.id());
        let (pod, version, by) = if let Some(slot) = slot {
            let config = state.slots()[slot].last_launch_config();
            (
                slot,
                config.and_then(|config| config.program.version),
                of_replaced_cluster(&published, export),
            )
        } else {
            let limit = if is_database_only {
                ", without its WAL"
            } else {
                ""
            };
            let by = format!(
                "{RETAINED_VOLUME_PREFIX} {}{limit}",
                export.volume.placement().hostname
            );
            (
                export.volume.pod().slot(),
                published.target.program.version,
                by,
            )
        };
        Some(Expected {
            secret: secret.to_owned(),
            is_retained: slot.is_none(),
            is_database_only,
            reservation: export.volume.id().to_string(),
            manifest: Manifest {
                revision,
                ..self.safety_manifest(export.copy.owner.cluster_id, pod, version, by)
            },
        })
    }

    /// `version` is that of the etcd that has applied the WAL.
    fn safety_manifest(
        &self,
        cluster_id: ClusterId,
        pod: SlotName,
        version: Option<EtcdVersion>,
        by: String,
    ) -> Manifest {
        let cluster_id = cluster_id.to_string();
        Manifest {
            timeline: self.repository.catalog().info(&cluster_id).cloned(),
            cluster_id,
            pod: pod.to_string(),
            etcd_version: version
                .map(|version| version.to_string())
                .unwrap_or_default(),
            kind: Some(BackupKind::Safety),
            by,
            ..Manifest::default()
        }
    }

    /// Deletes the earlier copies of data that has just been stored. They would displace other safety backups.
    async fn discard_unread(&self, origin: &Origin) {
        let unread = || self.unread.lock().unwrap_or_else(PoisonError::into_inner);
        let mut earlier = unread().clone();
        earlier.retain(|(other, _)| other == origin);
        for (_, id) in earlier {
            match timeout(DISCARD_TIMEOUT, self.retention.discard_duplicate(&id)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => warn!(id, %error, "cannot delete an earlier copy"),
                Err(error) => warn!(id, %error, "cannot delete an earlier copy"),
            }
        }
        // What is left is tried again after the next upload.
        let catalog = self.repository.catalog();
        unread().retain(|(_, id)| catalog.get(id).is_some());
    }

    /// Stores a database, reads the backup back, and tells the planner how that has ended.
    pub(crate) async fn receive(self: Arc<Self>, expected: Expected, upload: Upload) {
        let Expected {
            secret,
            is_retained,
            is_database_only,
            reservation,
            manifest,
        } = expected;
        let origin = Origin {
            reservation,
            cluster_id: manifest.cluster_id.clone(),
            revision: manifest.revision,
            by: manifest.by.clone(),
        };
        let saved = catch_panic(async {
            let reserve = || self.reserve(&manifest.by, &Job::default());
            let reservation = self.when_idle(reserve).await?;
            let mut read_error = None;
            let stored = async |backup, job: Job| {
                let manifest = self.copy(&backup, upload, true, manifest, &job).await?;
                match job
                    .interruptible(Box::pin(self.repository.read_back(&manifest, &job)))
                    .await
                {
                    Err(damage @ BackupError::Damaged { .. }) => return Err(damage),
                    // The backup is complete, and may soon be the only copy. The source still has to stay.
                    result => read_error = result.err(),
                }
                if read_error.is_none() && !is_retained {
                    self.repository.pin(pins::safety_backup(&manifest));
                }
                Ok(manifest)
            };
            let manifest = self.supervise(reservation, stored).await?;
            self.discard_unread(&origin).await;
            if read_error.is_some() {
                let mut unread =
                    self.unread.lock().unwrap_or_else(PoisonError::into_inner);
                unread.push((origin, manifest.id.clone()));
            }
            read_error.map_or(Ok(manifest), Err)
        });
        let result = Box::pin(saved).await.map_err(|why| match why {
            BackupError::NotImported(why) => why,
            why => why.to_string(),
        });
        let result = result.map(|stored| VolumeBackup {
            id: stored.id,
            is_database_only,
        });
        // Fails only when the event loop is gone.
        let _ = self
            .context
            .results
            .send_event(Event::UploadEnded { secret, result })
            .await;
    }
}

/// What has replaced the cluster of a copy, for the manifest of its safety backup.
fn of_replaced_cluster(published: &Published, export: Export<'_>) -> String {
    let state = &published.state;
    let mut replaced = state.replaced().iter();
    let replaced =
        replaced.find(|replaced| replaced.cluster_id == export.copy.owner.cluster_id);
    let replaced_by = match replaced.and_then(|replaced| replaced.replaced_by.as_deref())
    {
        Some(backup) => backup,
        None if state.adopted().is_some() && state.restore().is_none() => {
            "unknown data (before the scheduler lost its state)"
        }
        None => "a member's data (a reseed or rollback)",
    };
    let (replaced_by, _) = backup_id::split_saved_users(replaced_by);
    format!("{} {replaced_by}", BackupKind::SAFETY_PREFIX)
}

#[cfg(test)]
impl FullBackups {
    /// The upload of a retained volume of this cluster, or else of its replaced data, without a planner that waits for it.
    pub(crate) fn expect_upload(
        &self,
        cluster_id: ClusterId,
        volume_host: Option<&str>,
    ) -> Expected {
        let by = match volume_host {
            Some(host) => format!("{RETAINED_VOLUME_PREFIX} {host}"),
            None => format!("{} a backup", BackupKind::SAFETY_PREFIX),
        };
        Expected {
            secret: String::new(),
            is_retained: volume_host.is_some(),
            is_database_only: false,
            reservation: volume_host.unwrap_or_default().to_owned(),
            manifest: self.safety_manifest(cluster_id, SlotName::of(0), None, by),
        }
    }
}
