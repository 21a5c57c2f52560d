//! The one ranking of all copies of the data: members' volumes, retained volumes, data that is set aside, and backups.
//!
//! Adoption, advice, reseed and rollback all ask it, so they cannot disagree on what is newest.
//!
//! * Within one cluster, the last Raft entry decides, as in an election.
//! * Between clusters, Raft positions mean nothing. The order in which the scheduler has replaced them decides. After
//!   the loss of its state, only the clocks of the hosts are left, and [`Ranking::rests_on_clocks`] says so.
//! * A copy that is known to exist is in the list even if it cannot be read. Leaving it out would make an older copy
//!   look like the newest.

mod collect;
pub(crate) mod idle;

use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(crate) use collect::{READ_WITHIN, READER_ATTEMPTS, last_entry};
use etcd_launch::{ClusterId, LogPosition, MemberId, SlotName, SupersededIdentity};

use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::state::PersistedState;

/// One copy of the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownCopy {
    pub(crate) location: Location,
    pub(crate) access: Access,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) member: Option<MemberId>,
    /// Its last Raft entry.
    pub(crate) position: Option<LogPosition>,
    /// When its cluster was last known to run, by the clock of some host.
    pub(crate) used_at_ms: Option<u64>,
    /// How many members its cluster had then.
    pub(crate) members: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// The data directory that etcd would start on.
    InPlace(Volume),
    /// A directory beside it, from a former member.
    SetAside(Volume),
    /// A backup or a recovery point, by its ID.
    Backup(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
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
    /// An executor is about to report it.
    Reading,
    /// Nobody reads it, because a member has newer data.
    NotRead,
    /// Its host may return.
    Unreachable,
    /// An operator has declared its host gone.
    Gone,
    /// Why it cannot be read although its host is up.
    Unreadable(String),
}

impl KnownCopy {
    pub(crate) fn volume(&self) -> Option<&Volume> {
        match &self.location {
            Location::InPlace(volume) | Location::SetAside(volume) => Some(volume),
            Location::Backup(_) => None,
        }
    }

    /// Its volume, if etcd would start on this copy there.
    pub(crate) fn in_place(&self) -> Option<&Volume> {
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

    /// Whether etcd is known to have written no entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.position.is_some_and(|position| position.index == 0)
    }

    /// Whether etcd would start on it, and has seen no leader of its cluster.
    pub(crate) fn has_had_no_leader(&self) -> bool {
        self.in_place().is_some() && self.position.is_some_and(|it| it.term <= 1)
    }

    /// The term and index of its last entry, which order the copies of one cluster.
    pub(crate) fn entry(&self) -> Option<(u64, u64)> {
        self.position
            .map(|position| (position.term, position.index))
    }
}

/// How recent a cluster is, the oldest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Recency {
    /// Its place in the scheduler's own history, or 0 if it is not in it.
    in_history: usize,
    /// False if a cluster that has had a leader keeps this one's data aside, which proves the order without a clock.
    is_unreplaced: bool,
    used_at_ms: Option<u64>,
}

/// All copies, the newest first.
pub(crate) struct Ranking {
    copies: Vec<KnownCopy>,
    /// Copies whose cluster is not known count as one cluster.
    recency: BTreeMap<Option<ClusterId>, Recency>,
}

pub(crate) fn rank(model: &Model) -> Ranking {
    Ranking::new(collect::all(model), &history(&model.state))
}

/// The clusters that this scheduler knows to have followed each other, the oldest first.
fn history(state: &PersistedState) -> Vec<ClusterId> {
    let replaced = state.replaced().iter().map(|entry| entry.cluster_id);
    let current = state.cluster().reported_id();
    let history: Vec<ClusterId> = replaced.chain(current).collect();
    // Before an adoption that never learned its cluster, nothing is known.
    let mut after_unknown = history.rsplit(|cluster| *cluster == ClusterId(0));
    after_unknown.next().unwrap_or_default().to_vec()
}

impl Ranking {
    fn new(copies: Vec<KnownCopy>, history: &[ClusterId]) -> Self {
        let mut recency: BTreeMap<Option<ClusterId>, Recency> = BTreeMap::new();
        for copy in &copies {
            let place = history
                .iter()
                .rposition(|known| Some(*known) == copy.cluster);
            let of_cluster = recency.entry(copy.cluster).or_insert(Recency {
                in_history: place.map_or(0, |place| place + 1),
                is_unreplaced: !is_replaced(&copies, copy.cluster),
                used_at_ms: None,
            });
            of_cluster.used_at_ms = of_cluster.used_at_ms.max(copy.used_at_ms);
        }

        let (backups, mut sorted): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|copy| copy.volume().is_none());
        let cluster_order =
            |copy: &KnownCopy| (Reverse(recency[&copy.cluster]), copy.cluster);
        sorted.sort_by_key(|copy| {
            let volume = copy.volume().map(|volume| (volume.is_retained, volume.pod));
            (cluster_order(copy), Reverse(copy.entry()), volume)
        });
        for backup in backups {
            let is_behind = |copy: &KnownCopy| {
                cluster_order(copy) > cluster_order(&backup)
                    || copy.cluster == backup.cluster && has_less_than(copy, &backup)
            };
            let place = sorted.iter().position(is_behind).unwrap_or(sorted.len());
            sorted.insert(place, backup);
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
            (Some(_), Some(_)) => match (copy.entry(), other.entry()) {
                (Some(own), Some(others)) => own > others,
                _ => true,
            },
            _ => true,
        }
    }

    /// Whether only the clocks of hosts tell the two newest clusters apart, or nothing does.
    pub(crate) fn rests_on_clocks(&self) -> bool {
        let known = self.recency.iter().filter(|(cluster, _)| cluster.is_some());
        let mut known: Vec<Recency> = known.map(|(_, recency)| *recency).collect();
        known.sort();
        match known[..] {
            [.., second, first] => {
                (first.in_history, first.is_unreplaced)
                    == (second.in_history, second.is_unreplaced)
            }
            _ => false,
        }
    }
}

/// A backup has only committed entries, so a longer WAL of an earlier term ends with entries that never were. A backup
/// of etcd 3.4 has no term, so the index alone may decide too.
fn has_less_than(copy: &KnownCopy, backup: &KnownCopy) -> bool {
    match (copy.position, backup.position) {
        (Some(own), Some(saved)) => saved.index > own.index || saved.term > own.term,
        (None, Some(_)) => true,
        (_, None) => false,
    }
}

/// Whether a volume keeps this cluster's data aside, beside that of another cluster that has had a leader.
fn is_replaced(copies: &[KnownCopy], cluster: Option<ClusterId>) -> bool {
    let has_successor = |volume: &Volume| {
        copies.iter().any(|copy| {
            copy.in_place() == Some(volume)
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
