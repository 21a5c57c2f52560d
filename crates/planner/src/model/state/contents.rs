//! What a volume holds: its copies of the data, and who has custody of each.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition};
use serde::{Deserialize, Serialize};

use super::Failures;
use crate::model::time::Timestamp;

/// The data on a volume that no running member uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// Whether `copies` is all that the volume has.
    pub listing: Listing,
    /// The copies that an executor has reported, or that a restore expects there.
    pub copies: Vec<DataCopy>,
}

/// How well the contents of a volume are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// Beside its copies, it has only the data of the members that this scheduler has started there.
    #[default]
    Known,
    /// It may have any data.
    Unread,
    /// An operator wants it saved, and a reader has yet to list it.
    Requested,
    /// A reader has listed all its data for that save. The failures are those of the current export.
    Listed(Failures),
    /// The save has failed for this reason.
    Failed(String),
}

/// The data directory of one former member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCopy {
    /// The member's cluster.
    pub cluster_id: ClusterId,
    /// The member and its last Raft entry, once an executor has reported them.
    pub found: Option<KeptData>,
    /// What else has its writes.
    pub custody: Custody,
    /// What was known of the member when its cluster stopped.
    pub origin: Origin,
}

/// What the scheduler knew of a member when a restore stopped it. The default is that of a copy which turns up later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Whether it was a voter.
    pub is_voter: bool,
    /// The Raft index that it was known to have reached.
    pub reached: u64,
    /// Whether its database differed from those of its peers.
    pub is_corrupt: bool,
    /// Whether the copy is discarded if it cannot be saved: the restore has `--without-saving-present-data`, and the
    /// copy's position or damage was known.
    pub is_expendable: bool,
}

/// What else has the writes of a copy. It is a fact about the past, and the release guard checks that it still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Custody {
    /// Nothing is known to.
    Unsaved,
    /// An executor uploads it.
    Saving(Upload),
    /// This backup was made from it.
    Saved(VolumeBackup),
    /// Something with a later last entry has all its committed writes.
    Superseded(Successor),
    /// An operator has given it up.
    Discarded,
}

/// What has superseded a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Successor {
    /// The backup of another copy, by its ID.
    Backup(String),
    /// The cluster that a reseed or a rollback has started from its data, or from newer data.
    Cluster(ClusterId),
    /// The voters that went on without its member.
    Voters,
}

/// One attempt to save a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The secret part of the URL.
    pub secret: String,
    /// When it began.
    pub since: Timestamp,
}

/// A backup of one copy, which was stored and read back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// Its ID in the catalog.
    pub id: String,
    /// Whether the WAL could not be applied, so that the backup may lack the member's last writes.
    pub is_database_only: bool,
}

/// Orders the ends of the logs of one cluster, as a Raft election does.
pub(super) fn rank(end: LogPosition) -> (u64, u64) {
    (end.term, end.index)
}

impl DataCopy {
    /// A copy that an executor has yet to report.
    pub fn expected(cluster_id: ClusterId, origin: Origin) -> Self {
        DataCopy {
            cluster_id,
            found: None,
            custody: Custody::Unsaved,
            origin,
        }
    }

    /// Whether no backup, cluster or operator has taken it over.
    pub fn is_unsaved(&self) -> bool {
        matches!(self.custody, Custody::Unsaved | Custody::Saving(_))
    }

    /// Whether it is unsaved, and of a member that a restore has stopped. Any other copy may be much older.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_unsaved() && (self.origin.is_voter || self.found.is_none())
    }

    /// The backup that its custody relies on.
    pub fn backup_id(&self) -> Option<&String> {
        match &self.custody {
            Custody::Saved(VolumeBackup { id, .. })
            | Custody::Superseded(Successor::Backup(id)) => Some(id),
            _ => None,
        }
    }

    /// The attempt to save it that is in progress.
    pub fn upload(&self) -> Option<&Upload> {
        match &self.custody {
            Custody::Saving(upload) => Some(upload),
            _ => None,
        }
    }

    pub(super) fn rank(&self) -> Option<(u64, u64)> {
        self.found.map(|found| rank(found.log_end))
    }
}

impl Contents {
    /// Whether the volume may have data that is not among the copies.
    pub fn is_unread(&self) -> bool {
        !matches!(self.listing, Listing::Known | Listing::Listed(_))
    }

    /// The copies that an executor has reported.
    pub(crate) fn reported(&self) -> impl Iterator<Item = KeptData> {
        self.copies.iter().filter_map(|copy| copy.found)
    }

    /// Whether a save was requested, and still needs a reader.
    pub(crate) fn is_being_saved(&self) -> bool {
        match self.listing {
            Listing::Requested => true,
            Listing::Listed(_) => self.copies.iter().any(DataCopy::is_unsaved),
            Listing::Known | Listing::Unread | Listing::Failed(_) => false,
        }
    }

    /// Replaces the copies with those that an executor has reported, of which the new ones are unsaved. Returns the
    /// copies that the report lacks.
    pub(super) fn merge(&mut self, reported: &[KeptData]) -> Vec<DataCopy> {
        let is_reported =
            |copy: &DataCopy| copy.found.is_some_and(|found| reported.contains(&found));
        let (unchanged, mut missing): (Vec<_>, Vec<_>) =
            self.copies.drain(..).partition(is_reported);
        for kept in reported {
            if let Some(copy) = unchanged.iter().find(|copy| copy.found == Some(*kept)) {
                self.copies.push(copy.clone());
                continue;
            }
            let cluster_id = kept.owner.cluster_id;
            let mut of_cluster = reported
                .iter()
                .filter(|other| other.owner.cluster_id == cluster_id);
            let is_newest =
                of_cluster.all(|other| rank(other.log_end) <= rank(kept.log_end));
            // The member that has stopped here wrote the newest copy of its cluster.
            let expected = missing
                .extract_if(.., |copy| is_newest && copy.cluster_id == cluster_id)
                .next();
            let origin = expected.map(|copy| Origin {
                // The operator has given up the copy that was known, and this may be that of another disk.
                is_expendable: copy.origin.is_expendable && copy.found.is_none(),
                ..copy.origin
            });
            self.copies.push(DataCopy {
                found: Some(*kept),
                ..DataCopy::expected(cluster_id, origin.unwrap_or_default())
            });
        }
        missing
    }
}
