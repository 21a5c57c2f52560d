//! Simulates backups of retained volumes and their entries in the backup catalog. Also checks that
//! a volume which is reported as "saved" or "empty" really has no unsaved writes.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{ClusterId, SlotName, SupersededIdentity};
use etcd_planner::Event;
use etcd_planner::changes::volumes::save::{self, SaveState};
use etcd_planner::model::offer::{ReservationId, TaskId};
use etcd_planner::model::state::{Custody, VolumeBackup};
use etcd_planner::status::volumes;

use super::{World, lost_state};
use crate::etcd::Wal;

const RETENTION_INTERVAL_TICKS: u64 = 9;

/// While faults are injected, a backup is deleted by mistake with a chance of one in this many per
/// tick.
const DELETED_ONCE_IN: u64 = 60;

/// A simulated backup of one member's data on a retained volume.
struct Backup {
    volume: ReservationId,
    member: SupersededIdentity,
    writes: u64,
}

#[derive(Default)]
pub(super) struct RetainedVolumeBackups {
    catalog: BTreeMap<String, Backup>,
    /// The number of safety backups that restores have made so far.
    safety_backups: u64,
    next_id: u64,
    /// The uploads that the scheduler is still verifying. Each has the tick at which verification
    /// ends, the upload's secret, and the resulting backup, or `None` if the upload has failed.
    uploads: Vec<(u64, String, Option<Backup>)>,

    /// The volumes whose data is too damaged to be backed up.
    unreadable: BTreeSet<ReservationId>,
    /// The outcomes ("saved", "empty", "failed") that `check_saves` has seen in this run.
    seen_outcomes: BTreeSet<&'static str>,
}

/// Whether the volume has a copy of the data that was backed up once, but is shown as unsaved
/// again.
fn has_lost_backup(row: &volumes::Row) -> bool {
    let mut copies = row.volume.contents().copies.iter().zip(&row.copies);
    copies.any(|(copy, copy_row)| {
        copy.backup_id().is_some() && copy_row.custody == Some(Custody::Unsaved)
    })
}

impl World {
    /// Simulates `backup create --retained` for a pod. Returns whether the scheduler accepts the
    /// command.
    pub(super) fn save_volumes(&mut self, pod: SlotName) -> bool {
        if let Some(digest) = &mut self.digest {
            digest.add_command();
        }
        if save::request(&mut self.model, pod).is_err() {
            return false;
        }
        self.note(|| format!("the volumes of {pod} are to be saved"));
        true
    }

    pub(super) fn is_saving(&self) -> bool {
        !self.model.state.left_volumes().is_empty()
            && volumes::rows(&self.model)
                .iter()
                .any(|row| row.state.is_in_progress())
    }

    /// Returns the retained volumes for which the operator is warned that they may have data that
    /// is in no backup.
    pub(super) fn volumes_reported_unsaved(&self) -> BTreeSet<ReservationId> {
        if self.model.state.left_volumes().is_empty() {
            return BTreeSet::new();
        }
        let left = volumes::rows(&self.model)
            .into_iter()
            .filter(|row| row.slot.is_none());
        let unsaved = left.filter(|row| {
            row.volume.has_unsaved_data()
                || row.state.failure().is_some()
                || has_lost_backup(row)
        });
        unsaved.map(|row| row.volume.id().clone()).collect()
    }

    /// Whether `secret` identifies the upload that the scheduler currently expects from a retained
    /// volume.
    pub(super) fn is_volume_upload(&self, secret: &str) -> bool {
        let export = self.model.state.export();
        export.is_some_and(|export| {
            export.upload.secret == secret && export.volume.departure().is_some()
        })
    }

    /// Adds the safety backup of a restore to the simulated backup store, as a pinned backup.
    pub(super) fn store_safety_backup(
        &mut self,
        cluster: ClusterId,
        writes: u64,
    ) -> VolumeBackup {
        let id = format!("safety-{}", self.saves.safety_backups);
        self.saves.safety_backups += 1;
        self.store.add(&id, cluster, writes, true, self.now);
        VolumeBackup {
            id,
            is_database_only: false,
        }
    }

    /// Records an upload from a retained volume, whose result the planner gets at the tick
    /// `verified_at`. `writes` is `None` if the upload has failed.
    pub(super) fn receive_volume_upload(
        &mut self,
        task: &TaskId,
        member: SupersededIdentity,
        writes: Option<u64>,
        secret: &str,
        verified_at: u64,
    ) {
        let volume = self.tasks[task].placement.reservation_id.clone();
        if writes.is_none() && !self.faulty() {
            self.saves.unreadable.insert(volume.clone());
        }
        let backup = writes.map(|writes| Backup {
            volume,
            member,
            writes,
        });
        self.saves
            .uploads
            .push((verified_at, secret.to_owned(), backup));
    }

    /// Whether saving one of the pod's retained volumes has failed although no temporary fault was
    /// active. The simulated operator then discards the pod's volumes.
    pub(super) fn has_unreadable_volume(&self, pod: SlotName) -> bool {
        let mut volumes = self.model.state.left_volumes().iter();
        volumes.any(|volume| {
            volume.pod().slot() == pod && self.saves.unreadable.contains(volume.id())
        })
    }

    /// Simulates a scheduler restart, which loses the uploads that were still being verified.
    pub(super) fn drop_unverified_uploads(&mut self) {
        self.saves.uploads.clear();
    }

    /// Simulates one tick of backups of retained volumes: the operator's commands, accidental
    /// deletions, finished uploads and retention.
    pub(super) fn saves_step(&mut self) {
        let former = self.model.state.left_volumes();
        if self.faults.saves > 0 && !former.is_empty() && self.faulty() {
            let pods: Vec<SlotName> =
                former.iter().map(|former| former.pod().slot()).collect();
            if self.chance.once_in(self.faults.saves) {
                let pod = pods[self.pick(pods.len() as u64)];
                self.save_volumes(pod);
            }
            if self.chance.once_in(DELETED_ONCE_IN)
                && let Some((id, _)) = self.saves.catalog.pop_last()
            {
                self.store.delete_by_mistake(&id);
            }
        }
        self.finish_uploads();
        if self.tick.is_multiple_of(RETENTION_INTERVAL_TICKS) {
            let referenced: BTreeSet<&String> =
                self.model.state.backups_of_copies().collect();
            for (id, _) in self
                .saves
                .catalog
                .extract_if(.., |id, _| !referenced.contains(id))
            {
                self.store.delete(&id);
            }
        }
    }

    fn finish_uploads(&mut self) {
        let tick = self.tick;
        let uploads = self.saves.uploads.extract_if(.., |(at, ..)| *at <= tick);
        for (_, secret, backup) in uploads.collect::<Vec<_>>() {
            self.saves.next_id += 1;
            let id = format!("volume-{:04}", self.saves.next_id);
            let result = match backup {
                Some(backup) => {
                    self.store.add(
                        &id,
                        backup.member.cluster_id,
                        backup.writes,
                        false,
                        self.now,
                    );
                    self.saves.catalog.insert(id.clone(), backup);
                    Ok(VolumeBackup {
                        id,
                        is_database_only: false,
                    })
                }
                None => Err("the store is down".to_owned()),
            };
            self.apply_event(Event::UploadEnded { secret, result });
        }
    }

    /// Checks that a volume which the API and `status` report as saved or empty has no writes that
    /// its backups lack.
    pub(super) fn check_saves(&mut self) -> Result<(), String> {
        if self.model.state.left_volumes().is_empty() {
            return Ok(());
        }
        for row in volumes::rows(&self.model) {
            let (claim, reported_backups) = match row.state {
                SaveState::Saved(backups) => ("saved", backups),
                SaveState::Empty => ("empty", Vec::new()),
                SaveState::Failed(_) | SaveState::BackupLost(_) => {
                    self.saves.seen_outcomes.insert("failed");
                    continue;
                }
                _ => continue,
            };
            self.saves.seen_outcomes.insert(claim);

            let backups: Vec<&Backup> = reported_backups
                .iter()
                .filter_map(|backup| self.saves.catalog.get(&backup.id))
                .collect();
            if let Some(wal) = self.unsaved_wal(row.volume.id(), &backups) {
                let host = &row.volume.placement().hostname;
                return Err(format!("the volume on {host} is {claim}, and has {wal:?}"));
            }
        }
        Ok(())
    }

    /// Whether the backups in the catalog contain all writes on the pod's retained volumes.
    pub(super) fn has_saved_volumes_of(&self, pod: SlotName) -> bool {
        let backups: Vec<&Backup> = self.saves.catalog.values().collect();
        let mut retained = self.model.state.left_volumes().iter();
        retained.all(|volume| {
            volume.pod().slot() != pod
                || !volume.awaits_operator()
                || self.unsaved_wal(volume.id(), &backups).is_none()
        })
    }

    /// Returns a WAL on the volume with writes that none of `backups` contains, if there is one.
    fn unsaved_wal(&self, volume: &ReservationId, backups: &[&Backup]) -> Option<&Wal> {
        let held = self
            .agents
            .iter()
            .filter_map(|agent| agent.reserved.get(volume));
        let disks = held.flat_map(|held| held.volumes.values());
        let wals = disks.flat_map(|disk| disk.wal.iter().chain(&disk.kept));
        // A WAL that is still in term 1 has never seen a leader, so it has only the cluster's
        // initial data.
        wals.filter(|wal| wal.term > 1).find(|wal| {
            !backups.iter().any(|backup| {
                (&backup.volume, backup.member)
                    == (volume, lost_state::cluster_and_member_ids(&wal.identity))
                    && backup.writes >= wal.log
            })
        })
    }

    pub(crate) fn save_results(&self) -> impl Iterator<Item = &'static str> {
        self.saves.seen_outcomes.iter().copied()
    }
}
