//! Stores a database that an executor uploads as a safety backup. The database is either the data
//! that a restore has replaced, or the data of a retained volume.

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

/// How long an upload waits for the deletion of each earlier backup of the same data before it
/// returns its result.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes the database that an executor uploads from a volume.
#[derive(Clone, Debug)]
pub struct VolumeUpload {
    /// Identifies the volume, so that repeated uploads of its data can be recognized.
    pub volume: String,
    /// The cluster that the data belongs to.
    pub cluster_id: ClusterId,
    /// The pod that has, or had, the volume.
    pub pod: SlotName,
    /// The version of the etcd that applied the WAL to the database.
    pub etcd_version: Option<EtcdVersion>,
    /// The revision of the data, or 0 if it has to be read from the database.
    pub revision: i64,
    pub data: VolumeData,
}

/// Why the data of a volume is saved.
#[derive(Clone, Debug)]
pub enum VolumeData {
    /// A restore or a reseed has replaced the data. The backup of that data is pinned for two
    /// weeks.
    Replaced {
        /// What has replaced the data: a backup ID, or a description.
        replaced_by: String,
    },
    /// The volume is retained after its pod has left it. Its backup is pinned for as long as
    /// `ClusterView::volume_backups` lists it.
    Retained {
        /// The name of the machine that has the volume.
        host: String,
        /// Whether the upload lacks the writes that are only in the WAL.
        is_database_only: bool,
    },
}

impl FullBackups {
    fn safety_manifest(&self, volume: &VolumeUpload) -> Manifest {
        let by = match &volume.data {
            VolumeData::Replaced { replaced_by: by } => {
                format!("{} {by}", BackupKind::SAFETY_PREFIX)
            }
            VolumeData::Retained {
                host,
                is_database_only,
            } => {
                let wal_suffix = if *is_database_only {
                    ", without its WAL"
                } else {
                    ""
                };
                format!("{RETAINED_VOLUME_PREFIX} {host}{wal_suffix}")
            }
        };
        let cluster_id = volume.cluster_id.to_string();
        Manifest {
            timeline: self
                .repository
                .catalog()
                .timeline_info(&cluster_id)
                .cloned(),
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

    /// Deletes earlier uploads of the same data that could not be read back, after the data has
    /// been stored again. Those duplicates would otherwise displace other safety backups.
    async fn discard_duplicate_uploads(&self, origin: &UploadOrigin) {
        let mut duplicates = self.env.state().unchecked_uploads.clone();
        duplicates.retain(|(other, _)| other == origin);
        for (_, id) in duplicates {
            match timeout(DISCARD_TIMEOUT, self.retention.discard_duplicate(&id)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => warn!(id, %error, "cannot delete an earlier copy"),
                Err(error) => warn!(id, %error, "cannot delete an earlier copy"),
            }
        }
        // Keep tracking the duplicates that still exist, so that their deletion is retried after
        // the next upload.
        let catalog = self.repository.catalog();
        self.env
            .state()
            .unchecked_uploads
            .retain(|(_, id)| catalog.get(id).is_some());
    }

    /// Stores an uploaded database as a safety backup, checks it by reading it back, and returns
    /// the backup's ID.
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
            let reservation = self.start_when_idle(reserve).await?;
            let mut read_error = None;
            let write_and_read_back = async |backup, job: Job| {
                let manifest = self.copy(&backup, upload, true, manifest, &job).await?;
                match job
                    .interruptible(Box::pin(self.repository.read_back(&manifest, &job)))
                    .await
                {
                    Err(damage @ BackupError::Damaged { .. }) => return Err(damage),
                    // Keep the backup after any other read error: it is complete, and may soon be
                    // the only copy. The error is still returned below, so that the data on the
                    // volume is kept too.
                    result => read_error = result.err(),
                }
                if read_error.is_none() && is_replaced {
                    self.repository.pin(pins::safety_backup(&manifest));
                }
                Ok(manifest)
            };
            let manifest = self.supervise(reservation, write_and_read_back).await?;
            self.discard_duplicate_uploads(&origin).await;
            if let Some(error) = read_error {
                self.env
                    .state()
                    .unchecked_uploads
                    .push((origin, manifest.id));
                return Err(error);
            }
            Ok(manifest.id)
        });
        Box::pin(saved).await
    }
}
