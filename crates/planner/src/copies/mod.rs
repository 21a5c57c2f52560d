//! Ranks all copies of the data by recency: members' volumes, retained volumes, data that is set
//! aside, and backups.
//!
//! Adoption, recovery advice, reseed and rollback all use this ranking, so they cannot disagree on
//! which copy is the newest.
//!
//! * Within one cluster, the last Raft entry decides, as in an election.
//! * Raft positions of different clusters cannot be compared, so the order in which the scheduler
//!   has replaced the clusters decides. If the scheduler has lost its state, only the hosts' clocks
//!   may be left, which [`Ranking::relies_on_host_clocks`] reports.
//! * A copy that is known to exist is in the list even if it cannot be read. Leaving it out would
//!   make an older copy look like the newest.

mod collect;
pub(crate) mod idle;

use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(crate) use collect::{MAX_READER_ATTEMPTS, VOLUME_READ_TIMEOUT, last_entry};
use etcd_launch::{ClusterId, LogPosition, MemberId, SlotName, SupersededIdentity};

use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::state::PersistedState;

/// One copy of etcd's data, on a volume or in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownCopy {
    pub(crate) location: Location,
    pub(crate) access: Access,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) member: Option<MemberId>,
    /// The position of the copy's last Raft entry, if known.
    pub(crate) position: Option<LogPosition>,
    /// When the copy's cluster was last known to run, in milliseconds by the clock of whichever
    /// host recorded it.
    pub(crate) used_at_ms: Option<u64>,
    /// How many members the copy's cluster had at `used_at_ms`.
    pub(crate) member_count: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// The volume's live data directory, which etcd would start from.
    InPlace(CopyVolume),
    /// A directory on the volume to which a former member's data was moved.
    SetAside(CopyVolume),
    /// A backup or a recovery point, by its ID.
    Backup(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopyVolume {
    /// The member slot that has the volume, or the pod that has left it.
    pub(crate) pod: SlotName,
    pub(crate) reservation: ReservationId,
    pub(crate) host: Hostname,
    pub(crate) is_retained: bool,
}

/// Whether a cluster could start from a copy now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Readable,
    /// An executor is expected to report the copy soon.
    Reading,
    /// No reader task inspects the copy, because a member has newer data.
    NotRead,
    /// The copy's host is unreachable, but may return.
    Unreachable,
    /// An operator has declared the copy's host permanently gone.
    Gone,
    /// The copy cannot be read although its host is up, for this reason.
    Unreadable(String),
}

impl KnownCopy {
    pub(crate) fn volume(&self) -> Option<&CopyVolume> {
        match &self.location {
            Location::InPlace(volume) | Location::SetAside(volume) => Some(volume),
            Location::Backup(_) => None,
        }
    }

    /// Returns the copy's volume if the copy is that volume's live data directory.
    pub(crate) fn live_data_volume(&self) -> Option<&CopyVolume> {
        match &self.location {
            Location::InPlace(volume) => Some(volume),
            Location::SetAside(_) | Location::Backup(_) => None,
        }
    }

    pub(crate) fn owner(&self) -> Option<SupersededIdentity> {
        Some(SupersededIdentity {
            cluster_id: self.cluster?,
            member_id: self.member?,
        })
    }

    /// Whether the copy is known to have no Raft entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.position.is_some_and(|position| position.index == 0)
    }

    /// Whether the copy is a live data directory whose member has never seen a leader.
    pub(crate) fn has_had_no_leader(&self) -> bool {
        self.live_data_volume().is_some() && self.position.is_some_and(|it| it.term <= 1)
    }

    /// Returns the term and index of the copy's last Raft entry, by which the copies of one cluster
    /// are ordered.
    pub(crate) fn last_entry_key(&self) -> Option<(u64, u64)> {
        self.position
            .map(|position| (position.term, position.index))
    }
}

/// The sort key for how recent a cluster is. An older cluster compares as less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Recency {
    /// The cluster's 1-based position in the sequence of clusters that the scheduler has run, or 0
    /// if it is not in that sequence.
    history_position: usize,
    /// False if this cluster's data is set aside on a volume of another cluster that has had a
    /// leader. That proves this cluster to be older, without relying on clocks.
    is_unreplaced: bool,
    used_at_ms: Option<u64>,
}

/// All known copies of the data, the newest first.
pub(crate) struct Ranking {
    copies: Vec<KnownCopy>,
    /// The recency of each cluster. All copies whose cluster is unknown share the key `None`.
    recency: BTreeMap<Option<ClusterId>, Recency>,
}

pub(crate) fn rank(model: &Model) -> Ranking {
    Ranking::new(collect::all_copies(model), &cluster_history(&model.state))
}

/// The clusters that this scheduler knows to have followed each other, the oldest first.
fn cluster_history(state: &PersistedState) -> Vec<ClusterId> {
    let replaced = state
        .replaced_clusters()
        .iter()
        .map(|entry| entry.cluster_id);
    let current = state.cluster().reported_id();
    let history: Vec<ClusterId> = replaced.chain(current).collect();
    // Cluster ID 0 stands for an adopted cluster that was never identified. The order of the
    // clusters before it is unreliable, so keep only the later ones.
    let mut after_unknown = history.rsplit(|cluster| *cluster == ClusterId(0));
    after_unknown.next().unwrap_or_default().to_vec()
}

impl Ranking {
    fn new(copies: Vec<KnownCopy>, history: &[ClusterId]) -> Self {
        let mut recency: BTreeMap<Option<ClusterId>, Recency> = BTreeMap::new();
        for copy in &copies {
            let rank_index = history
                .iter()
                .rposition(|known| Some(*known) == copy.cluster);
            let cluster_recency = recency.entry(copy.cluster).or_insert(Recency {
                history_position: rank_index.map_or(0, |rank_index| rank_index + 1),
                is_unreplaced: !is_replaced(&copies, copy.cluster),
                used_at_ms: None,
            });
            cluster_recency.used_at_ms = cluster_recency.used_at_ms.max(copy.used_at_ms);
        }

        let (backups, mut sorted): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|copy| copy.volume().is_none());
        let cluster_order =
            |copy: &KnownCopy| (Reverse(recency[&copy.cluster]), copy.cluster);
        sorted.sort_by_key(|copy| {
            let volume = copy.volume().map(|volume| (volume.is_retained, volume.pod));
            (cluster_order(copy), Reverse(copy.last_entry_key()), volume)
        });
        for backup in backups {
            let is_behind = |copy: &KnownCopy| {
                cluster_order(copy) > cluster_order(&backup)
                    || copy.cluster == backup.cluster
                        && is_older_than_backup(copy, &backup)
            };
            let rank_index = sorted.iter().position(is_behind).unwrap_or(sorted.len());
            sorted.insert(rank_index, backup);
        }
        Ranking {
            copies: sorted,
            recency,
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KnownCopy> + Clone {
        self.copies.iter()
    }

    /// The copies that can be read now.
    pub(crate) fn readable(&self) -> impl Iterator<Item = &KnownCopy> + Clone {
        self.iter().filter(|copy| copy.access == Access::Readable)
    }

    /// The newest copy that a cluster could start from now.
    pub(crate) fn newest_readable(&self) -> Option<&KnownCopy> {
        self.readable().find(|copy| !copy.is_empty())
    }

    /// Whether `one` is a later cluster than `other`.
    pub(crate) fn is_later(&self, one: ClusterId, other: ClusterId) -> bool {
        self.recency.get(&Some(one)) > self.recency.get(&Some(other))
    }

    /// Whether `copy` may have writes that `other` lacks. Only a known order rules that out.
    pub(crate) fn may_be_newer(&self, copy: &KnownCopy, other: &KnownCopy) -> bool {
        match (copy.cluster, other.cluster) {
            (Some(own), Some(others)) if own != others => !self.is_later(others, own),
            (Some(_), Some(_)) => match (copy.last_entry_key(), other.last_entry_key()) {
                (Some(own), Some(others)) => own > others,
                _ => true,
            },
            _ => true,
        }
    }

    /// Whether the order of the two newest clusters is based only on the hosts' clocks, or on no
    /// evidence at all.
    pub(crate) fn relies_on_host_clocks(&self) -> bool {
        let known = self.recency.iter().filter(|(cluster, _)| cluster.is_some());
        let mut known: Vec<Recency> = known.map(|(_, recency)| *recency).collect();
        known.sort();
        match known[..] {
            [.., second, first] => {
                (first.history_position, first.is_unreplaced)
                    == (second.history_position, second.is_unreplaced)
            }
            _ => false,
        }
    }
}

/// Whether `backup` is newer than `copy`, which belongs to the same cluster.
///
/// A higher term is enough: a backup has only committed entries, so a longer WAL of an earlier term
/// ends with entries that were never committed. A higher index is enough too, because a backup of
/// etcd 3.4 records no term.
fn is_older_than_backup(copy: &KnownCopy, backup: &KnownCopy) -> bool {
    match (copy.position, backup.position) {
        (Some(own), Some(saved)) => saved.index > own.index || saved.term > own.term,
        (None, Some(_)) => true,
        (_, None) => false,
    }
}

/// Whether this cluster's data is set aside on a volume whose live data belongs to another cluster
/// that has had a leader, which proves that this cluster was replaced.
fn is_replaced(copies: &[KnownCopy], cluster: Option<ClusterId>) -> bool {
    let has_successor = |volume: &CopyVolume| {
        copies.iter().any(|copy| {
            copy.live_data_volume() == Some(volume)
                && copy.cluster != cluster
                && copy.position.is_some_and(|position| position.term > 1)
        })
    };
    copies.iter().any(|copy| match &copy.location {
        Location::SetAside(volume) => copy.cluster == cluster && has_successor(volume),
        Location::InPlace(_) | Location::Backup(_) => false,
    })
}

#[cfg(test)]
mod tests;
