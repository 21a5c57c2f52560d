//! Stands in for the planner and the executors: retained volumes, full restores and adoptions.

use etcd_backup::unpacking::Unpacker;
use etcd_planner::changes::volumes::save::VolumeState;
use etcd_planner::model::state::{
    Custody, DataCopy, Initiator, Restore, RestoreStage, Volume, VolumeBackup,
};
use etcd_planner::view::volumes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::*;

impl World {
    async fn archive_of(&self, id: &str) -> Vec<Bytes> {
        let backups = self.backups();
        self.retry("a download", async || {
            let (_, pieces) = backups.read(id, 0).await?;
            Ok::<_, BackupError>(pieces.try_collect().await?)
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
        let safety_backups = || {
            let catalog = backups.repository.catalog();
            let all = catalog.listing().backups.iter();
            all.filter(|entry| entry.kind == etcd_backup::catalog::BackupKind::Safety)
                .map(|entry| entry.manifest.id.clone())
                .max()
        };
        let newest_before = safety_backups();
        let upload = Upload {
            data: stream::iter(archive).map(Ok).boxed(),
            length: None,
        };
        let expected = backups.full.expect_upload(cluster_id, volume_host);
        self.run(Arc::clone(&backups.full).receive(expected, upload))
            .await;
        let newest = safety_backups();
        assert!(newest > newest_before, "{:?}", backups.warnings());
        newest.unwrap()
    }

    async fn current_cluster(&self) -> ClusterId {
        ClusterId(self.etcd().client.status().await.unwrap().cluster_id)
    }

    /// A pod leaves a volume, and the operator saves it. Returns the ID of the backup.
    pub(super) async fn save_retained_volume(&mut self) -> String {
        let mut model = samples::healthy_model();
        let pod = etcd_launch::SlotName::of(0);
        let slot = model.state.edit_slots().get_mut(pod).unwrap();
        let placement = slot.edit_volume().take().unwrap().placement().clone();
        model.state.edit_left_volumes().push(Volume::left_by(
            pod.pod(),
            placement,
            self.now(),
            "the pod was replaced",
        ));
        let mut volume = volumes::rows(&model).pop().unwrap();
        let archive = self.archive_of(&self.newest_backup()).await;
        let cluster_id = self.current_cluster().await;
        let id = self
            .upload(
                archive,
                cluster_id,
                Some(&volume.volume.placement().hostname.0),
            )
            .await;
        let backup = VolumeBackup {
            id: id.clone(),
            is_database_only: false,
        };
        let copy = DataCopy::expected(cluster_id, Default::default());
        volume.volume.edit_contents().copies.push(DataCopy {
            custody: Custody::Saved(backup.clone()),
            ..copy
        });
        volume.state = VolumeState::Saved(vec![backup]);
        self.change_volumes(|volumes| volumes.push(volume));
        self.expect_kept(&id, 1000 * DAY, "its volume is retained");
        id
    }

    pub(super) fn release_volume(&mut self, backup: &str) {
        self.change_volumes(|volumes| {
            volumes.retain(|volume| {
                let mut copies = volume.volume.contents().copies.iter();
                copies.all(|copy| copy.backup_id().is_none_or(|id| id != backup))
            });
        });
        self.forget(backup);
    }

    /// Replaces the cluster by one with the data of a backup or recovery point, and saves the replaced data.
    pub(super) async fn restore_cluster(&mut self, source: &str) {
        self.settle().await;
        let (backups, since) = (self.backups(), self.now());
        let set_stage = |world: &World, stage| {
            world.publish(|published| {
                published.state.edit_cluster().set_restore(Some(Restore {
                    what: source.to_owned(),
                    by: Initiator::Operator("alice".to_owned()),
                    number: 1,
                    deletes_old: false,
                    without_saving: false,
                    is_saved: false,
                    fenced: Vec::new(),
                    error: None,
                    since,
                    stage,
                    rollback_sources: Vec::new(),
                    unchecked: None,
                    saved_newer_data_at: None,
                }));
            });
        };
        set_stage(self, RestoreStage::Checking(None));
        let from = self
            .retry("the check of a restore", async || {
                backups.restore.prepare_restore(source, true, false).await
            })
            .await;
        let replaced = self.current_cluster().await;
        let replaced_data = self.archive_of(&self.newest_backup()).await;

        set_stage(self, RestoreStage::Restoring(from));

        let (mut unpacker, mut snapshot) = (Unpacker::default(), Vec::new());
        for piece in self.archive_of(source).await {
            snapshot.extend(unpacker.unpack(&piece).unwrap());
        }
        snapshot.extend(unpacker.finish().unwrap());
        self.restore_member(&snapshot).await;
        let restored = self.current_cluster().await;
        assert_ne!(restored, replaced);
        self.run_until("the new timeline", || {
            let history = backups.repository.export().history;
            history
                .last()
                .is_some_and(|last| *last.id == restored.to_string())
        })
        .await;
        set_stage(self, RestoreStage::Complete);
        let safety = self.upload(replaced_data, replaced, None).await;
        self.expect_kept(&safety, 13 * DAY, "a restore has replaced its data");

        for (prefix, count) in PREFIXES {
            assert_eq!(self.count(prefix).await, count, "{prefix} from {source}");
        }
        self.expect_kept(source, 23 * HOUR, "a restore has read it");
    }

    /// The next scheduler has none of the state, and adopts the cluster and its volumes.
    pub(super) async fn lose_state(&mut self) {
        self.settle().await;
        self.kill_scheduler().await;
        self.discard_state();
        let now = self.now();
        self.publish(|published| {
            let state = &mut published.state;
            *state.edit_snapshot() = None;
            state.edit_cluster().set_restore(None);
            *state.edit_adopted() = Some(now);
            let cluster = state.edit_cluster().edit_incarnation();
            cluster.since = now;
        });
        self.change_volumes(|volumes| {
            for volume in volumes {
                volume.volume.edit_contents().copies.clear();
                volume.state = VolumeState::Unread;
            }
        });
        self.restart_scheduler().await;
    }
}
