//! What a restore prepares before the members stop, and the data that it leaves behind.

use std::cmp::Reverse;

use etcd_launch::{ClusterId, ClusterToken, InitialMember, LogPosition};
use serde::{Deserialize, Serialize};

use super::{
    DataCopy, Failures, Owner, PersistedState, PlacementStage, Successor, Volume,
};
use crate::model::time::Timestamp;

/// The next cluster, whose data directories are built while the current one serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    /// The number of the restore.
    pub restore: u32,
    /// When staging began.
    pub since: Timestamp,
    /// The token of the next cluster.
    pub token: ClusterToken,
    /// Its initial members, in the order of their pods.
    pub initial_members: Vec<InitialMember>,
    /// As in [`super::Incarnation`].
    pub first_raft_index: Option<u64>,
}

/// A cluster that a restore has replaced. Its copies are in the table of volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    /// The cluster. 0 if it was adopted, and no member has told its id.
    pub cluster_id: ClusterId,
    /// The id of the backup that replaced it. `None` if that is unknown, or if it is the cluster of a
    /// restore that did not complete.
    pub replaced_by: Option<String>,
    /// Any set of this many voters includes one that has every acknowledged write.
    pub read_quorum: usize,
    /// The latest entry of all copies that were saved, reseeded from or discarded.
    pub secured: Option<LogPosition>,
    /// What has its log up to an entry, and so supersedes the copies that are reported later.
    pub successor: Option<(LogPosition, Successor)>,
    /// Whether the copies on volumes that their pods have left are no longer waited for.
    pub skips_left_volumes: bool,
    /// The failed attempts to save it.
    pub failures: Failures,
}

impl ReplacedCluster {
    pub(crate) fn new(cluster_id: ClusterId, voters: usize) -> Self {
        // Of an even number, one may be removed before the members have stopped. Fewer then commit a write.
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

    /// A reseed needs no read quorum: its operator has accepted the loss of what only others had.
    pub(crate) fn is_reseeded(&self) -> bool {
        self.read_quorum == 0
    }

    /// Whether its safety backup has to reckon with this copy.
    pub(super) fn counts(&self, volume: &Volume, copy: &DataCopy) -> bool {
        // The pod may take the volume again.
        let may_return = !self.skips_left_volumes && copy.is_awaited();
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
    /// Each copy with its volume.
    pub fn iter(&self) -> impl Iterator<Item = (&'a Volume, &'a DataCopy)> + Clone {
        self.copies.iter().copied()
    }

    /// The copies that have to stay, those that are not reported yet included.
    pub fn unsaved(&self) -> impl Iterator<Item = (&'a Volume, &'a DataCopy)> {
        self.iter().filter(|(_, copy)| copy.is_unsaved())
    }

    /// The reported copies that are still to be saved. The one that supersedes most comes first.
    pub(crate) fn sources(&self) -> Vec<(&'a Volume, &'a DataCopy)> {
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

    /// For each volume, the copy of the last member that ran there.
    fn of_members(&self) -> impl Iterator<Item = &'a DataCopy> + Clone {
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
        self.of_members().count()
    }

    /// How many volumes include every acknowledged write. Each one that is not known as a voter's may or
    /// may not have been part of a majority.
    pub(crate) fn to_read(&self) -> usize {
        self.read_quorum
            + self
                .of_members()
                .filter(|copy| !copy.origin.is_voter)
                .count()
    }

    /// Whether this copy has every acknowledged write that any volume still has.
    pub(crate) fn is_complete(&self, copy: &DataCopy) -> bool {
        // A WAL that has lost entries says nothing about what its member acknowledged.
        let whole = self.of_members().filter(|copy| {
            copy.found
                .is_none_or(|found| found.log_end.index >= copy.origin.reached)
        });
        let no_newer = whole
            .clone()
            .filter(|other| other.found.is_some() && other.rank() <= copy.rank());
        no_newer.count() >= self.to_read().min(whole.count())
    }
}

impl PersistedState {
    /// The entry of a cluster that a restore has replaced.
    pub(crate) fn replaced_cluster(&self, id: ClusterId) -> Option<&ReplacedCluster> {
        self.replaced.iter().find(|it| it.cluster_id == id)
    }

    /// What the volumes keep of a replaced cluster.
    pub fn copies_of(&self, replaced: &ReplacedCluster) -> ReplacedCopies<'_> {
        let all = self.volumes().flat_map(|volume| {
            volume
                .contents
                .copies
                .iter()
                .map(move |copy| (volume, copy))
        });
        ReplacedCopies {
            read_quorum: replaced.read_quorum,
            copies: all
                .filter(|(volume, copy)| replaced.counts(volume, copy))
                .collect(),
        }
    }

    /// The replaced clusters whose data is only on volumes, or of which a copy has turned up that no backup has.
    pub fn unsaved(&self) -> impl Iterator<Item = &ReplacedCluster> {
        let replaced = self.replaced.iter();
        replaced.filter(|replaced| {
            replaced.secured.is_none() || !self.copies_of(replaced).sources().is_empty()
        })
    }
}
