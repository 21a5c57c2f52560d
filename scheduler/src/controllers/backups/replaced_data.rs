//! Stores what an executor uploads of a replaced cluster as the safety backup of its restore.

use std::sync::Arc;

use etcd_backup::Manifest;
use etcd_launch::ClusterId;
use etcd_planner::Event;

use super::{BEFORE_RESTORE, Backups, NoBackup, Upload, caught, restoring};

/// An upload that the planner waits for.
pub(crate) struct Expected {
    cluster_id: ClusterId,
    secret: String,
    manifest: Manifest,
}

impl Backups {
    /// The upload with this path: its secret, a slash, and the revision of the data.
    pub(crate) fn expected_upload(&self, path: &str) -> Option<Expected> {
        let (secret, revision) = path.split_once('/')?;
        let published = self.published.borrow();
        let record = &published.record;
        let mut uploads = record
            .unsaved()
            .filter_map(|it| Some((it, it.upload.as_ref()?)));
        let (data, upload) = uploads.find(|(_, it)| it.secret == secret)?;
        let pod = record
            .seats
            .names()
            .find(|pod| record.reservation_of(*pod) == Some(&upload.from))?;
        // That etcd has applied the WAL.
        let version = record.seats[pod]
            .launched_recipe()
            .and_then(|it| it.program.version);
        Some(Expected {
            cluster_id: data.cluster_id,
            secret: secret.to_owned(),
            manifest: Manifest {
                cluster_id: data.cluster_id.to_string(),
                pod: pod.to_string(),
                etcd_version: version.map(|it| it.to_string()).unwrap_or_default(),
                revision: revision.parse().ok()?,
                by: format!(
                    "{BEFORE_RESTORE} {}",
                    data.replaced_by.as_deref().unwrap_or("an unknown backup")
                ),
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
            let backup = restoring::enter_next(&self, &manifest.by).await?;
            let stored = async {
                let manifest = self.copy(&backup, upload, true, manifest).await?;
                let store = self.store().await?;
                let checked = restoring::check(&store, &manifest).await;
                if let Err(NoBackup::Damaged { why, .. }) = &checked {
                    self.mark_damaged(&manifest, why.clone()).await;
                }
                checked.map(|_| manifest)
            };
            self.follow_copy(&backup, Box::pin(stored)).await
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
        let _ = self.results.send(event).await;
    }
}
