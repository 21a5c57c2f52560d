//! What a restore prepares before the members stop, and the data that it leaves behind.

use etcd_launch::volume_jobs::{KeptData, Release};
use etcd_launch::{ClusterId, ClusterToken, InitialMember, LogPosition, MemberId};
use serde::{Deserialize, Serialize};

use super::{Failures, PersistedState};
use crate::model::offer::ReservationId;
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

/// The data of a cluster that a restore has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedData {
    /// The cluster. 0 if it was adopted, and no member has told its id.
    pub cluster_id: ClusterId,
    /// The id of the backup that replaced it. `None` if that is unknown, or if it is the cluster of a
    /// restore that did not complete.
    pub replaced_by: Option<String>,
    /// Any set of this many voters includes one that has every acknowledged write.
    pub read_quorum: usize,
    /// The volumes that have it.
    pub copies: Vec<DataCopy>,
    /// Whether nothing is known to be left to save. What may be deleted does not depend on that.
    pub is_released: bool,
    /// What backups and a reseed have of it, and which copies were discarded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Release>,
    /// The current attempt to save it.
    pub upload: Option<Upload>,
    /// The failed attempts.
    pub failures: Failures,
}

impl ReplacedData {
    /// How many copies include every acknowledged write. Each one that is not known as a voter's may or
    /// may not have been part of a majority.
    pub(crate) fn copies_to_read(&self) -> usize {
        self.read_quorum + self.copies.iter().filter(|it| !it.is_voter).count()
    }
}

/// The data of one former member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCopy {
    /// The reservation with its volume.
    pub reservation_id: ReservationId,
    /// Whether the state knew it as a voter.
    pub is_voter: bool,
    /// The Raft index that the member was known to have reached.
    pub reached: u64,
    /// Whether its database differed from those of its peers.
    pub is_corrupt: bool,
    /// The member and the end of its WAL, once an executor has reported them.
    pub found: Option<(MemberId, LogPosition)>,
    /// As in [`KeptData`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_wal: bool,
    /// Whether it may be deleted if it cannot be saved: the restore has `--without-saving-present-data`, and the
    /// copy's position or damage was known when the members stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_expendable: bool,
}

/// One attempt to save replaced data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The reservation whose executor uploads.
    pub from: ReservationId,
    /// The secret part of the URL.
    pub secret: String,
    /// When it began.
    pub since: Timestamp,
    /// What is uploaded. `None` from releases before 1.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<KeptData>,
}

impl PersistedState {
    /// Replaced data that is only on volumes.
    pub fn unsaved(&self) -> impl Iterator<Item = &ReplacedData> {
        self.replaced.iter().filter(|it| !it.is_released)
    }
}
