//! Checks that no volume is destroyed while it has the only copy of an acknowledged write, unless
//! an operator has asked for that. The check uses the simulated disks and backups, and never the
//! scheduler's own view.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::ClusterId;
use etcd_planner::Event;
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::ReservationId;

use super::World;
use super::lineage::wals;
use crate::etcd::Wal;

#[derive(Default)]
pub(super) struct LastCopies {
    /// The volumes that an operator has released with `--discard-unsaved`.
    discarded_volumes: BTreeSet<ReservationId>,
    /// The clusters whose replaced data an operator has chosen to discard.
    discarded_clusters: BTreeSet<ClusterId>,
    /// For each cluster, how many of its writes a reseed or rollback has carried over into the next
    /// cluster.
    carried_over_writes: BTreeMap<ClusterId, u64>,
}

impl LastCopies {
    pub(super) fn record_carried_over_writes(&mut self, cluster: ClusterId, writes: u64) {
        let continued = self.carried_over_writes.entry(cluster).or_default();
        *continued = writes.max(*continued);
    }

    pub(super) fn continued(&self, cluster: ClusterId) -> u64 {
        self.carried_over_writes.get(&cluster).copied().unwrap_or(0)
    }
}

impl World {
    /// Records which data an operator's command discards. Call this before the scheduler applies
    /// the event.
    pub(super) fn record_discarded_data(&mut self, event: &Event) {
        let (state, copies) = (&self.model.state, &mut self.last_copies);
        match event {
            Event::Command {
                command: Command::DiscardVolumes { pod },
                ..
            } => {
                let of_pod = state
                    .left_volumes()
                    .iter()
                    .filter(|former| former.pod().slot() == *pod);
                let volumes =
                    of_pod.map(|former| former.placement().reservation_id.clone());
                copies.discarded_volumes.extend(volumes);
            }
            Event::Command {
                command: Command::DiscardKeptData,
                ..
            } => {
                let clusters = state.unsaved_clusters().map(|data| data.cluster_id);
                copies.discarded_clusters.extend(clusters);
            }
            Event::Command {
                command:
                    Command::Restore {
                        without_saving: true,
                        ..
                    },
                ..
            } => {
                let current = state.cluster().incarnation();
                copies
                    .discarded_clusters
                    .extend(current.map(|cluster| cluster.cluster_id));
            }
            _ => {}
        }
    }

    /// Whether `wal` may be destroyed regardless of other copies: an operator has discarded it, or
    /// it has no readable writes of its own.
    pub(super) fn is_expendable(&self, volume: &ReservationId, wal: &Wal) -> bool {
        let copies = &self.last_copies;
        let is_discarded = copies.discarded_volumes.contains(volume)
            || copies.discarded_clusters.contains(&wal.identity.cluster_id);
        // A WAL in term 1 has only the data that its cluster was bootstrapped with.
        is_discarded || wal.term == 1 || wal.is_damaged
    }

    /// How many acknowledged writes a WAL has.
    pub(super) fn acknowledged_writes_in(&self, wal: &Wal) -> u64 {
        let cluster = self.etcd.clusters.get(&wal.identity.cluster_id);
        wal.log.min(cluster.map_or(0, |cluster| cluster.committed))
    }

    /// Fails if a WAL on a volume that has just been destroyed had acknowledged writes that nothing else has.
    pub(super) fn check_not_last_copy(&mut self, volume: &ReservationId, wal: &Wal) {
        if self.is_expendable(volume, wal) {
            return;
        }
        let (cluster, copies) = (wal.identity.cluster_id, &self.last_copies);
        let acknowledged = self.acknowledged_writes_in(wal);
        // Copies on a host that is off do not count, because it may never return, unless the
        // scheduler has not had time to notice that it is off.
        let hosts = (0..self.agents.len()).filter(|host| {
            !self.agents[*host].is_dead || !self.is_power_state_noticed(*host)
        });
        let writes_elsewhere = hosts
            .flat_map(|host| wals(&self.agents[host], true))
            .filter(|other| other.identity.cluster_id == cluster)
            .map(|other| other.log)
            .chain(copies.carried_over_writes.get(&cluster).copied())
            .fold(self.best_backup_writes(cluster), u64::max);
        if writes_elsewhere < acknowledged {
            self.broken = Some(format!(
                "a destroyed volume had {acknowledged} acknowledged writes of {cluster}, and other copies have {writes_elsewhere}"
            ));
        }
    }
}
