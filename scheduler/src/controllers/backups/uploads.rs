//! Receives the volume data that an executor uploads as a backup. Matches the upload with the
//! export that the planner has requested, and reports the result to the planner.

use etcd_api::backup_id;
use etcd_backup_service::{BackupError, BackupService, Upload, VolumeData, VolumeUpload};
use etcd_launch::volume_jobs::DATABASE_ONLY_REVISION;
use etcd_planner::Event;
use etcd_planner::model::state::{Export, PersistedState, VolumeBackup};

use crate::state::facts::FactSender;
use crate::state::published::Published;

/// An executor's upload of volume data that the planner has requested and is waiting for.
pub(crate) struct ExpectedUpload {
    secret: String,
    is_database_only: bool,
    volume: VolumeUpload,
}

impl ExpectedUpload {
    /// Returns the expected upload for a URL path of the form `SECRET/REVISION`, or `None` if the
    /// path is malformed or the planner waits for no upload with that secret.
    pub(crate) fn find(published: &Published, path: &str) -> Option<Self> {
        let (secret, revision) = path.split_once('/')?;
        let revision = revision.parse().ok()?;
        let state = &published.state;
        let export = state
            .export()
            .filter(|export| export.upload.secret == secret)?;
        let is_database_only =
            revision == DATABASE_ONLY_REVISION || export.copy.lacks_wal;
        let (pod, etcd_version, data) =
            if let Some(slot) = state.slot_with_reservation(export.volume.id()) {
                let config = state.slots()[slot].last_launch_config();
                let replacement = replaced_by(state, export);
                (
                    slot,
                    config.and_then(|config| config.program.version),
                    VolumeData::Replaced {
                        replaced_by: replacement,
                    },
                )
            } else {
                let host = export.volume.placement().hostname.to_string();
                let data = VolumeData::Retained {
                    host,
                    is_database_only,
                };
                (
                    export.volume.pod().slot(),
                    published.target.program.version,
                    data,
                )
            };
        Some(ExpectedUpload {
            secret: secret.to_owned(),
            is_database_only,
            volume: VolumeUpload {
                volume: export.volume.id().to_string(),
                cluster_id: export.copy.owner.cluster_id,
                pod,
                etcd_version,
                revision,
                data,
            },
        })
    }

    pub(crate) async fn receive(
        self,
        upload: Upload,
        backups: &BackupService,
        facts: &FactSender,
    ) {
        let result = match backups.store_volume(self.volume, upload).await {
            Ok(id) => Ok(VolumeBackup {
                id,
                is_database_only: self.is_database_only,
            }),
            Err(BackupError::NotImported(why)) => Err(why),
            Err(error) => Err(error.to_string()),
        };
        // Sending fails only if the event loop has ended.
        let _ = facts
            .send_event(Event::UploadEnded {
                secret: self.secret,
                result,
            })
            .await;
    }
}

/// Describes the data that has replaced the exported copy's cluster, such as the ID of the restored
/// backup. The text goes into the manifest of the copy's safety backup.
fn replaced_by(state: &PersistedState, export: Export<'_>) -> String {
    let mut replaced = state.replaced_clusters().iter();
    let replaced =
        replaced.find(|replaced| replaced.cluster_id == export.copy.owner.cluster_id);
    let replaced_by = match replaced.and_then(|replaced| replaced.replaced_by.as_deref())
    {
        Some(backup) => backup,
        None if state.adopted_at().is_some() && state.restore().is_none() => {
            "unknown data (before the scheduler lost its state)"
        }
        None => "a member's data (a reseed or rollback)",
    };
    let (replaced_by, _) = backup_id::split_saved_users(replaced_by);
    replaced_by.to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_admin::pages::sample::database;
    use etcd_launch::{ClusterId, SlotName};
    use futures_util::{StreamExt, stream};

    use super::*;
    use crate::adapters::store::Store;
    use crate::samples;
    use crate::state::facts::{self, Fact};

    #[tokio::test]
    async fn the_planner_learns_whether_an_upload_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path()).unwrap());
        let backups = samples::backups(
            directory.path(),
            &store,
            samples::published(&samples::healthy_model()),
        );
        let full_database = database(30, 10, false);
        for (data, is_saved) in [
            (full_database[..full_database.len() / 2].to_vec(), false),
            (full_database, true),
        ] {
            let expected = ExpectedUpload {
                secret: "secret".to_owned(),
                is_database_only: false,
                volume: VolumeUpload {
                    volume: "volume-0".to_owned(),
                    cluster_id: ClusterId(1),
                    pod: SlotName::of(0),
                    etcd_version: None,
                    revision: 0,
                    data: VolumeData::Replaced {
                        replaced_by: "a backup".to_owned(),
                    },
                },
            };
            let upload = Upload {
                data: stream::iter([Ok(data.into())]).boxed(),
                length: None,
            };
            let (sender, mut facts) = facts::channel();
            expected.receive(upload, &backups, &sender).await;
            let Ok(Fact::Event(Event::UploadEnded { secret, result })) = facts.try_recv()
            else {
                panic!("the planner is not told");
            };
            assert_eq!(
                (secret.as_str(), result.is_ok()),
                ("secret", is_saved),
                "{result:?}"
            );
        }
    }
}
