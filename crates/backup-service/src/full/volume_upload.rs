//! Stores what an executor uploads as a safety backup: the data that a restore has replaced, or that of a retained volume.

use std::time::Duration;

use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_launch::{ClusterId, EtcdVersion, SlotName};
use tokio::time::timeout;
use tracing::warn;

use super::FullBackups;
use super::import::Upload;
use crate::error::{BackupError, catch_panic};
use crate::jobs::Job;
use crate::pins::{self, RETAINED_VOLUME_PREFIX};
use crate::state::UploadOrigin;

/// How long the result of an upload waits for the deletion of one earlier copy.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes the database that an executor uploads from a volume.
#[derive(Clone, Debug)]
pub struct VolumeUpload {
    /// Identifies the volume, so that repeated uploads of its data can be recognized.
    pub volume: String,
    /// The cluster whose data it is.
    pub cluster_id: ClusterId,
    /// The pod that has, or had, the volume.
    pub pod: SlotName,
    /// The version of the etcd that has applied the WAL.
    pub etcd_version: Option<EtcdVersion>,
    /// The revision of the data, or 0 if only the database can tell.
    pub revision: i64,
    /// Why the data is saved.
    pub data: VolumeData,
}

/// Why the data of a volume is saved.
#[derive(Clone, Debug)]
pub enum VolumeData {
    /// A restore or a reseed has replaced it. Its backup is pinned for two weeks.
    Replaced {
        /// What has replaced it: a backup's ID, or a description.
        by: String,
    },
    /// Its pod has left the volume. Its backup is pinned while the cluster's view names it.
    Retained {
        /// The name of the machine that has the volume.
        host: String,
        /// Whether the writes that only the WAL has are missing.
        is_database_only: bool,
    },
}

impl FullBackups {
    fn safety_manifest(&self, volume: &VolumeUpload) -> Manifest {
        let by = match &volume.data {
            VolumeData::Replaced { by } => format!("{} {by}", BackupKind::SAFETY_PREFIX),
            VolumeData::Retained {
                host,
                is_database_only,
            } => {
                let limit = if *is_database_only {
                    ", without its WAL"
                } else {
                    ""
                };
                format!("{RETAINED_VOLUME_PREFIX} {host}{limit}")
            }
        };
        let cluster_id = volume.cluster_id.to_string();
        Manifest {
            timeline: self.repository.catalog().info(&cluster_id).cloned(),
            cluster_id,
            pod: volume.pod.to_string(),
            etcd_version: volume
                .etcd_version
                .map(|version| version.to_string())
                .unwrap_or_default(),
            revision: volume.revision,
            kind: Some(BackupKind::Safety),
            by,
            ..Manifest::default()
        }
    }

    /// Deletes the earlier copies of data that has just been stored. They would displace other safety backups.
    async fn discard_unread(&self, origin: &UploadOrigin) {
        let mut earlier = self.env.state().unread_uploads.clone();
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
        self.env
            .state()
            .unread_uploads
            .retain(|(_, id)| catalog.get(id).is_some());
    }

    /// Stores a database, reads the backup back, and returns its ID.
    pub(crate) async fn store_volume(
        &self,
        volume: VolumeUpload,
        upload: Upload,
    ) -> Result<String, BackupError> {
        let manifest = self.safety_manifest(&volume);
        let is_replaced = matches!(volume.data, VolumeData::Replaced { .. });
        let origin = UploadOrigin {
            volume: volume.volume,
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
                if read_error.is_none() && is_replaced {
                    self.repository.pin(pins::safety_backup(&manifest));
                }
                Ok(manifest)
            };
            let manifest = self.supervise(reservation, stored).await?;
            self.discard_unread(&origin).await;
            if let Some(error) = read_error {
                self.env.state().unread_uploads.push((origin, manifest.id));
                return Err(error);
            }
            Ok(manifest.id)
        });
        Box::pin(saved).await
    }
}
