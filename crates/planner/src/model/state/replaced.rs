//! The persisted state around a restore: the next cluster that is prepared before the members stop,
//! and the replaced cluster whose data stays on the volumes.

use std::cmp::Reverse;

use etcd_launch::{ClusterId, ClusterToken, InitialMember, LogPosition};
use serde::{Deserialize, Serialize};

use super::{
    DataCopy, Failures, Owner, PersistedState, PlacementStage, Successor, Volume,
};
use crate::model::time::Timestamp;

/// The cluster that a restore is preparing. Its data directories are built while the current
/// cluster still serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    /// The number of the restore that this cluster is prepared for.
    pub restore: u32,
    pub since: Timestamp,
    /// The initial cluster token of the next cluster.
    pub token: ClusterToken,
    /// The initial members of the next cluster, ordered by pod.
    pub initial_members: Vec<InitialMember>,
    /// The Raft index at which the restored data begins, as in [`super::Incarnation`].
    pub first_raft_index: Option<u64>,
}

/// A cluster that a restore has replaced. The copies of its data are listed in the contents of each
/// volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    /// The replaced cluster's ID. It is 0 if the cluster was being adopted, and no member had
    /// reported its ID.
    pub cluster_id: ClusterId,
    /// The ID of the backup that replaced the cluster. `None` if that is unknown, or if the cluster
    /// itself came from a restore that did not complete.
    pub replaced_by: Option<String>,
    /// Any set of this many voters includes one that has every acknowledged write.
    pub read_quorum: usize,
    /// The latest Raft entry among the cluster's copies that were saved, used for a reseed, or
    /// discarded. `None` if there is no such copy yet.
    pub secured: Option<LogPosition>,
    /// The backup or new cluster that has this cluster's log up to the given entry. It supersedes
    /// the copies that are no newer, including copies that are reported later.
    pub successor: Option<(LogPosition, Successor)>,
    /// Whether the safety backup has stopped waiting for copies on volumes that their pods have
    /// left.
    pub skips_left_volumes: bool,
    /// The failed attempts to take the cluster's safety backup.
    pub failures: Failures,
}

impl ReplacedCluster {
    pub(crate) fn new(cluster_id: ClusterId, voters: usize) -> Self {
        // With an even number of voters, one may be removed before the members have stopped. One
        // voter fewer is then enough to commit a write, so assume that smaller quorum.
        let write_quorum = voters.div_ceil(2).max(1);
        ReplacedCluster {
            cluster_id,
            replaced_by: None,
            read_quorum: voters + 1 - write_quorum,
            secured: None,
            successor: None,
            skips_left_volumes: false,
            failures: Failures::default(),
        }
    }

    /// Whether the cluster was replaced by a reseed. A reseed needs no read quorum, because the
    /// operator has accepted the loss of writes that only other members had.
    pub(crate) fn is_reseeded(&self) -> bool {
        self.read_quorum == 0
    }

    /// Whether the safety backup of this replaced cluster has to take `copy` into account.
    pub(super) fn is_relevant_copy(&self, volume: &Volume, copy: &DataCopy) -> bool {
        // A copy on a volume that its pod has left still counts, since the pod may take that volume
        // again.
        let may_return = !self.skips_left_volumes && copy.is_needed_for_safety_backup();
        copy.cluster_id == self.cluster_id
            && volume.placement.stage != PlacementStage::GivenUp
            && (volume.owner == Owner::Slot || may_return)
    }
}

/// The copies from which the safety backup of a replaced cluster is made.
pub struct ReplacedCopies<'a> {
    read_quorum: usize,
    copies: Vec<(&'a Volume, &'a DataCopy)>,
}

impl<'a> ReplacedCopies<'a> {
    pub fn iter(&self) -> impl Iterator<Item = (&'a Volume, &'a DataCopy)> + Clone {
        self.copies.iter().copied()
    }

    /// Returns the copies that must be kept because they are not saved, including expected copies
    /// that no executor has reported yet.
    pub fn unsaved(&self) -> impl Iterator<Item = (&'a Volume, &'a DataCopy)> {
        self.iter().filter(|(_, copy)| copy.is_unsaved())
    }

    /// Returns the reported copies that still have to be saved, best first: intact before corrupt,
    /// then newest first, then voters first.
    pub(crate) fn safety_backup_sources(&self) -> Vec<(&'a Volume, &'a DataCopy)> {
        let mut sources: Vec<_> = self
            .unsaved()
            .filter(|(_, copy)| copy.found.is_some())
            .collect();
        sources.sort_by_key(|(_, copy)| {
            (
                copy.origin.is_corrupt,
                Reverse(copy.rank()),
                !copy.origin.is_voter,
            )
        });
        sources
    }

    /// Returns one copy for each volume: that of the last member that ran on it.
    fn last_member_copies(&self) -> impl Iterator<Item = &'a DataCopy> + Clone {
        let volumes = self
            .copies
            .chunk_by(|(one, _), (other, _)| one.id() == other.id());
        volumes.filter_map(|copies| {
            let copies = copies.iter().map(|(_, copy)| *copy);
            copies.max_by_key(|copy| (copy.origin.is_voter, copy.rank()))
        })
    }

    /// How many volumes have a copy.
    pub fn volume_count(&self) -> usize {
        self.last_member_copies().count()
    }

    /// Returns how many volumes must be read to be sure that one of them has every acknowledged
    /// write. Each volume that is not known to be a voter's raises the number by one, since it may
    /// not have been part of any majority.
    pub(crate) fn required_volume_count(&self) -> usize {
        self.read_quorum
            + self
                .last_member_copies()
                .filter(|copy| !copy.origin.is_voter)
                .count()
    }

    /// Whether this copy has every acknowledged write that any volume still has.
    pub(crate) fn is_complete(&self, copy: &DataCopy) -> bool {
        // Leave out copies whose WAL has lost entries, since they do not show what their members
        // had acknowledged.
        let intact_copies = self.last_member_copies().filter(|copy| {
            copy.found
                .is_none_or(|found| found.log_end.index >= copy.origin.reached)
        });
        let no_newer = intact_copies
            .clone()
            .filter(|other| other.found.is_some() && other.rank() <= copy.rank());
        no_newer.count() >= self.required_volume_count().min(intact_copies.count())
    }
}

impl PersistedState {
    pub(crate) fn replaced_cluster(&self, id: ClusterId) -> Option<&ReplacedCluster> {
        self.replaced.iter().find(|it| it.cluster_id == id)
    }

    /// Returns the copies of a replaced cluster's data that its safety backup has to take into
    /// account.
    pub fn copies_of(&self, replaced: &ReplacedCluster) -> ReplacedCopies<'_> {
        let all_copies = self.volumes().flat_map(|volume| {
            volume
                .contents
                .copies
                .iter()
                .map(move |copy| (volume, copy))
        });
        ReplacedCopies {
            read_quorum: replaced.read_quorum,
            copies: all_copies
                .filter(|(volume, copy)| replaced.is_relevant_copy(volume, copy))
                .collect(),
        }
    }

    /// Returns the replaced clusters that still need a safety backup: their data exists only on
    /// volumes, or a copy has been found whose writes no backup has.
    pub fn unsaved_clusters(&self) -> impl Iterator<Item = &ReplacedCluster> {
        let replaced = self.replaced.iter();
        replaced.filter(|replaced| {
            replaced.secured.is_none()
                || !self.copies_of(replaced).safety_backup_sources().is_empty()
        })
    }
}
