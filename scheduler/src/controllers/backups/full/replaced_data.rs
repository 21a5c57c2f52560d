//! Stores what an executor uploads of a replaced cluster as the safety backup of its restore.

use std::sync::Arc;

use etcd_backup::Manifest;
use etcd_backup::catalog::BackupKind;
use etcd_launch::ClusterId;
use etcd_planner::Event;

use super::FullBackups;
use super::importing::Upload;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::Job;

/// An upload that the planner waits for.
pub(crate) struct Expected {
    cluster_id: ClusterId,
    secret: String,
    manifest: Manifest,
}

impl FullBackups {
    /// The upload with this path: its secret, a slash, and the revision of the data.
    pub(crate) fn expected_upload(&self, path: &str) -> Option<Expected> {
        let (secret, revision) = path.split_once('/')?;
        let published = self.context.published.borrow().clone();
        let record = &published.record;
        let mut uploads = record
            .unsaved()
            .filter_map(|it| Some((it, it.upload.as_ref()?)));
        let (data, upload) = uploads.find(|(_, it)| it.secret == secret)?;
        let mut slots = record.seats.iter();
        let slot =
            slots.find(|(pod, _)| record.reservation_of(*pod) == Some(&upload.from));
        // The version is that of the etcd that has applied the WAL.
        let (pod, version, by) = match slot {
            Some((pod, seat)) => {
                let replaced_by = data.replaced_by.as_deref();
                let replaced_by =
                    replaced_by.unwrap_or("a member's data (a reseed or rollback)");
                let version = seat
                    .launched_recipe()
                    .and_then(|recipe| recipe.program.version);
                (
                    pod,
                    version,
                    format!("{} {replaced_by}", BackupKind::SAFETY_PREFIX),
                )
            }
            None => {
                let mut retained = record.abandoned.iter();
                let former = retained
                    .find(|former| former.placement.reservation_id == upload.from)?;
                let by = format!("the retained volume on {}", former.placement.hostname);
                (former.pod, published.target.program.version, by)
            }
        };
        Some(Expected {
            cluster_id: data.cluster_id,
            secret: secret.to_owned(),
            manifest: Manifest {
                cluster_id: data.cluster_id.to_string(),
                pod: pod.to_string(),
                etcd_version: version.map(|it| it.to_string()).unwrap_or_default(),
                revision: revision.parse().ok()?,
                kind: Some(BackupKind::Safety),
                timeline: self
                    .repository
                    .catalog()
                    .info(&data.cluster_id.to_string())
                    .cloned(),
                by,
                ..Manifest::default()
            },
        })
    }

    /// Stores a database, reads the backup back, and tells the planner how that has ended.
    pub(crate) async fn receive(self: Arc<Self>, expected: Expected, upload: Upload) {
        let Expected {
            cluster_id,
            secret,
            manifest,
        } = expected;
        let saved = caught(async {
            let backup = self.enter_next(&manifest.by).await?;
            let (this, backup) = (&self, &backup);
            let stored = |job| async move {
                let manifest = this.copy(backup, upload, true, manifest, &job).await?;
                this.repository
                    .check(&manifest, &job)
                    .await
                    .map(|_| manifest)
            };
            self.follow_copy(backup, &Job::default(), stored).await
        });
        let result = saved.await.map(drop).map_err(|why| match why {
            NoBackup::NotImported(why) => why,
            why => why.to_string(),
        });
        let event = Event::ReplacedDataReceived {
            cluster_id,
            secret,
            result,
        };
        // Fails only when the event loop is gone.
        let _ = self.context.results.send(event).await;
    }
}
