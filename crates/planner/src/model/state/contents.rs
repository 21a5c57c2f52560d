//! The copies of etcd's data that a volume holds, and the custody of each copy: which backup or
//! cluster also has its writes.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition};
use serde::{Deserialize, Serialize};

use super::Failures;
use crate::model::time::Timestamp;

/// The data on a volume that no running member uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// Whether `copies` is known to be complete.
    pub listing: Listing,
    /// The copies that an executor has reported, or that a restore expects to find on the volume.
    pub copies: Vec<DataCopy>,
}

/// How well the contents of a volume are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// Apart from the listed copies, the volume has only the data of members that this scheduler
    /// has started on it.
    #[default]
    Known,
    /// The volume has not been inspected, and may hold any data.
    Unread,
    /// An operator has asked to save the volume's data as backups, and no reader task has listed
    /// that data yet.
    Requested,
    /// A reader task has listed all of the volume's data for the requested save. The failures are
    /// those of the current upload.
    Listed(Failures),
    /// The requested save of the volume has failed, for this reason.
    Failed(String),
}

/// The data directory of one former member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCopy {
    pub cluster_id: ClusterId,
    /// The former member's identity and last Raft entry. `None` until an executor has reported the
    /// copy.
    pub found: Option<KeptData>,
    /// Which backup or cluster also has this copy's writes.
    pub custody: Custody,
    /// What was known of the member when its cluster stopped.
    pub origin: Origin,
}

/// What the scheduler knew about a member when a restore stopped it. A copy that is discovered
/// unexpectedly gets the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub is_voter: bool,
    /// The Raft index that the member was known to have reached.
    pub reached: u64,
    /// Whether the member's database differed from those of its peers.
    pub is_corrupt: bool,
    /// Whether the copy is discarded if it cannot be saved. This is set if the restore has
    /// `--without-saving-present-data`, and the copy's Raft position or damage was known.
    pub is_expendable: bool,
}

/// Which backup or cluster also has the writes of a copy, so that the copy may be deleted. This
/// records a past fact, and the release guard checks before a deletion that it still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Custody {
    /// No backup or cluster is known to have the copy's writes.
    Unsaved,
    /// An executor is uploading the copy as a backup.
    Saving(Upload),
    /// This backup was made from the copy.
    Saved(VolumeBackup),
    /// A backup or cluster whose Raft log is at least as recent has all of the copy's committed
    /// writes.
    Superseded(Successor),
    /// An operator has agreed to lose the copy.
    Discarded,
}

/// The backup or cluster that has all committed writes of a copy, and so supersedes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Successor {
    /// The backup of another copy, by its ID.
    Backup(String),
    /// The cluster that a reseed or a rollback has started from the copy, or from newer data.
    Cluster(ClusterId),
    /// The remaining voters of the copy's cluster, which continued without its member.
    Voters,
}

/// One attempt to upload a copy of the data as a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The secret part of the upload URL.
    pub secret: String,
    /// When the upload began.
    pub since: Timestamp,
}

/// A backup that was made from a copy on a volume, and was read back after it was stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// The backup's ID in the catalog.
    pub id: String,
    /// Whether the WAL could not be applied, so that the backup may lack the member's last writes.
    pub is_database_only: bool,
}

/// Returns a sort key for the last WAL entries of one cluster's members: by term and then by index,
/// as in a Raft election.
pub(super) fn rank(end: LogPosition) -> (u64, u64) {
    (end.term, end.index)
}

impl DataCopy {
    /// Creates the entry for a copy that is expected on a volume, but that no executor has reported
    /// yet.
    pub fn expected(cluster_id: ClusterId, origin: Origin) -> Self {
        DataCopy {
            cluster_id,
            found: None,
            custody: Custody::Unsaved,
            origin,
        }
    }

    /// Whether the copy must be kept, because no backup or cluster has its writes and no operator
    /// has discarded it.
    pub fn is_unsaved(&self) -> bool {
        matches!(self.custody, Custody::Unsaved | Custody::Saving(_))
    }

    /// Whether the copy is unsaved and belongs to a member that a restore has stopped, so that the
    /// safety backup waits for it. Any other copy may be much older.
    pub(crate) fn is_needed_for_safety_backup(&self) -> bool {
        self.is_unsaved() && (self.origin.is_voter || self.found.is_none())
    }

    /// Returns the ID of the backup that has this copy's writes, if there is one.
    pub fn backup_id(&self) -> Option<&String> {
        match &self.custody {
            Custody::Saved(VolumeBackup { id, .. })
            | Custody::Superseded(Successor::Backup(id)) => Some(id),
            _ => None,
        }
    }

    /// Returns the upload of this copy that is in progress, if any.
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

    /// Whether an operator has asked to save the volume's data, and a reader task still has to list
    /// or upload some of it.
    pub(crate) fn is_being_saved(&self) -> bool {
        match self.listing {
            Listing::Requested => true,
            Listing::Listed(_) => self.copies.iter().any(DataCopy::is_unsaved),
            Listing::Known | Listing::Unread | Listing::Failed(_) => false,
        }
    }

    /// Replaces the list of copies with those that an executor has `reported`. Copies that were not
    /// known before are marked as unsaved. Returns the previously listed copies that are missing
    /// from the report.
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
            let mut same_cluster = reported
                .iter()
                .filter(|other| other.owner.cluster_id == cluster_id);
            let is_newest =
                same_cluster.all(|other| rank(other.log_end) <= rank(kept.log_end));
            // The newest copy of a cluster was written by the member that was stopped on this
            // volume, so it inherits the origin of the expected copy.
            let expected = missing
                .extract_if(.., |copy| is_newest && copy.cluster_id == cluster_id)
                .next();
            let origin = expected.map(|copy| Origin {
                // If a different copy was reported before, the operator has agreed to lose only
                // that one. The new copy may come from another disk, so it is not expendable.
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
