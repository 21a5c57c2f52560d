//! Simulates what the planner and the executors ask of the backup service: saving retained volumes,
//! full restores and adoptions.

use etcd_backup::unpacking::Unpacker;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::*;
use crate::{ClusterOrigin, RestoreView};

impl Simulation {
    async fn archive_of(&self, id: &str) -> Vec<Bytes> {
        let backups = self.backups();
        self.retry("a download", async || {
            let (_, chunks) = backups.read(id, 0).await?;
            Ok::<_, BackupError>(chunks.try_collect().await?)
        })
        .await
    }

    /// Uploads a database as an executor does, and returns the ID of its backup.
    async fn upload(
        &self,
        archive: Vec<Bytes>,
        cluster_id: ClusterId,
        volume_host: Option<&str>,
    ) -> String {
        let backups = self.backups();
        let upload = Upload {
            data: stream::iter(archive).map(Ok).boxed(),
            length: None,
        };
        let volume = samples::volume_upload(cluster_id, volume_host);
        let id = self
            .run(backups.store_volume(volume, upload))
            .await
            .unwrap();
        assert_eq!(
            backups.repository.catalog().get(&id).unwrap().kind,
            etcd_backup::catalog::BackupKind::Safety
        );
        id
    }

    async fn current_cluster(&self) -> ClusterId {
        ClusterId(self.etcd().client.status().await.unwrap().cluster_id)
    }

    /// Simulates an operator who saves the volume that a removed pod has left behind. Returns the
    /// ID of the new backup.
    pub(super) async fn save_retained_volume(&mut self) -> String {
        let archive = self.archive_of(&self.newest_backup()).await;
        let cluster_id = self.current_cluster().await;
        let id = self
            .upload(archive, cluster_id, Some("agent-0.example"))
            .await;
        self.edit_view(|view| {
            view.volume_backups.insert(id.clone());
        });
        self.expect_kept(&id, 1000 * DAY, "its volume is retained");
        id
    }

    pub(super) fn release_volume(&mut self, backup: &str) {
        self.edit_view(|view| {
            view.volume_backups.remove(backup);
        });
        self.stop_expecting_backup(backup);
    }

    /// Replaces the cluster with a new one that is restored from `source`, a backup or recovery
    /// point. Returns the ID of the safety backup that holds the replaced data.
    pub(super) async fn restore_cluster(&mut self, source: &str) -> String {
        self.settle().await;
        let backups = self.backups();
        self.edit_view(|view| {
            view.restore = RestoreView {
                is_running: true,
                is_checking: true,
                ..RestoreView::default()
            }
        });
        let candidate = self
            .retry("the check of a restore", async || {
                backups.prepare_restore(source, true, false, &|_| {}).await
            })
            .await;
        let replaced_cluster = self.current_cluster().await;
        // A cluster that has just been restored has no backup yet. Its data is still that of
        // `source`, so `source` serves as the replaced data.
        let catalog = backups.repository.catalog();
        let newest = catalog.newest_backup().map_or(source, |backup| &backup.id);
        let replaced_data = self.archive_of(newest).await;

        self.edit_view(|view| {
            view.restore = RestoreView {
                is_running: true,
                source: Some(candidate.id.clone()),
                ..RestoreView::default()
            }
        });

        let (mut unpacker, mut snapshot) = (Unpacker::default(), Vec::new());
        for chunk in self.archive_of(source).await {
            snapshot.extend(unpacker.unpack(&chunk).unwrap());
        }
        snapshot.extend(unpacker.finish().unwrap());
        self.restore_member(&snapshot, &candidate.id).await;
        let restored_cluster = self.current_cluster().await;
        assert_ne!(restored_cluster, replaced_cluster);
        self.run_until("the new timeline", || {
            let history = backups.env.to_persisted().history;
            history
                .last()
                .is_some_and(|last| *last.id == restored_cluster.to_string())
        })
        .await;
        self.edit_view(|view| {
            (view.restore, view.origin) = (RestoreView::default(), ClusterOrigin::Unknown)
        });
        let safety_backup = self.upload(replaced_data, replaced_cluster, None).await;
        self.expect_kept(&safety_backup, 13 * DAY, "a restore has replaced its data");

        for (prefix, count) in PREFIXES {
            assert_eq!(
                self.count_keys(prefix).await,
                count,
                "{prefix} from {source}"
            );
        }
        self.expect_kept(source, 23 * HOUR, "a restore has read it");
        safety_backup
    }

    /// Simulates an operator who tries several restores in a row. Clients write nothing in between,
    /// so only the first safety backup has their last writes, and it must be kept for its full 14
    /// days.
    pub(super) async fn restore_repeatedly(&mut self) {
        let source = self.newest_backup();
        self.write_all_keys().await;
        self.pass_time(5 * HOUR).await;

        let ends_at = self.elapsed() + 14 * DAY;
        let first = self.restore_cluster(&source).await;
        self.expect_kept(
            &first,
            ends_at - self.elapsed(),
            "only it has the last writes of clients",
        );
        for _ in 0..self.rng.u8(4..7) {
            self.restore_cluster(&source).await;
        }
        self.pass_time(5 * HOUR).await;
        self.restart_scheduler().await;
        self.pass_time(7 * DAY).await;
        self.pass_time(ends_at - self.elapsed() - 5 * HOUR).await;
        assert!(self.backups().repository.pins().has_backup(&first));
    }

    /// Restarts the scheduler without any persisted state, so that it adopts the running cluster
    /// and its volumes.
    pub(super) async fn lose_state(&mut self) {
        self.settle().await;
        self.kill_scheduler().await;
        self.discard_state();
        let now_ms = self.now_ms();
        self.upgrade_archive = None;
        self.edit_view(|view| {
            (view.adopted_at_ms, view.started_at_ms) = (Some(now_ms), Some(now_ms));
            view.origin = ClusterOrigin::Empty;
            view.volume_backups.clear();
        });
        self.restart_scheduler().await;
    }
}
