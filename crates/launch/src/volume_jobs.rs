//! What an executor does on its volume beside a running member: it stages the data of a restore, and
//! exports the data that a restore has replaced.
//!
//! Mesos can lose messages. The scheduler therefore repeats a request that lists all wanted jobs, and
//! the executor answers each one with a report.

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, PodGeneration, SlotName};
use crate::spec::{Identity, InitialMember, LogPosition, SupersededIdentity};
use crate::version::EtcdVersion;

/// etcd preallocates its first WAL file and the next one.
pub const NEW_WAL_BYTES: u64 = 128 << 20;

/// A job beside a member is cancelled with less free space: one WAL file.
pub const HEADROOM_BYTES: u64 = 64 << 20;

/// The revision in the URL of an [`Export`] whose WAL could not be applied. The scheduler reads it from the database.
pub const DATABASE_ONLY: i64 = 0;

/// The size of the largest snapshot whose restore needs no space for a second copy, in bytes.
///
/// The `etcdutl` of an untested version copies the snapshot. A database that reaches etcd's quota is defragmented,
/// which copies it too. The margin is for the pages that the restore adds.
#[must_use]
pub fn largest_in_place(version: Option<EtcdVersion>, quota_bytes: u64) -> u64 {
    const MARGIN_BYTES: u64 = 16 << 20;
    if version.is_some_and(EtcdVersion::restores_in_place) {
        quota_bytes.saturating_sub(MARGIN_BYTES)
    } else {
        0
    }
}

/// The free space that the restore of a snapshot needs beside the current data. `copies` is 2 if the snapshot is
/// copied on the same disk.
///
/// A rollback, or else the safety backup's temporary etcd, gets the spare WAL file of the member that stops.
#[must_use]
pub fn restore_bytes(snapshot_bytes: u64, copies: u64, has_safety_backup: bool) -> u64 {
    let while_saving =
        snapshot_bytes + if has_safety_backup { HEADROOM_BYTES } else { 0 };
    NEW_WAL_BYTES + while_saving.max(snapshot_bytes * copies)
}

/// Space that staging leaves for the new WAL and for the writes of the running member.
const RESERVED_BYTES: u64 = 256 << 20;

/// The largest snapshot that can be staged in this much free space. One above [`largest_in_place`] takes twice its size.
pub fn largest_staged(free_bytes: u64, largest_in_place: u64) -> u64 {
    let usable = free_bytes.saturating_sub(RESERVED_BYTES);
    usable.min(largest_in_place).max(usable / 2)
}

/// The jobs that are wanted now. One that is no longer listed is cancelled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRequest {
    /// The data directory to build.
    pub stage: Option<Stage>,
    /// The data to send to the scheduler.
    pub export: Option<Export>,
    /// Always empty. An executor of 1.7.0, which runs until its member restarts, refuses a request without it.
    pub released: Vec<ClusterId>,
    /// The kept data that may be deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Release>,
    /// Whether the space of the released data is needed, so that its deletion must not wait until the member votes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_space: bool,
}

impl VolumeRequest {
    /// Whether this copy may be deleted.
    #[must_use]
    pub fn covers(&self, copy: &KeptData) -> bool {
        self.releases.contains(&Release::Copy(*copy))
    }
}

/// The permission to delete kept data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// This very copy, whichever disk is mounted when the request arrives.
    Copy(KeptData),
}

/// Builds the data directory that the pod's next member starts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// Names the attempt in reports.
    pub id: String,
    /// Where the snapshot is.
    pub url: String,
    /// Its size.
    pub bytes: u64,
    /// The next member.
    pub identity: Identity,
    /// All initial members of its cluster.
    pub peers: Vec<InitialMember>,
    /// As in [`crate::LaunchSpec`].
    pub new_revisions: u64,
    /// As in [`crate::LaunchSpec`].
    pub first_raft_index: Option<u64>,
}

/// Applies the WAL of kept data to its database, and uploads that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Names the attempt in reports.
    pub id: String,
    /// Where to upload. The executor appends the database's revision as the last path segment.
    pub url: String,
    /// The former member.
    pub owner: SupersededIdentity,
    /// Which of its copies. No other one may be uploaded, since the scheduler releases data by that position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<KeptData>,
}

/// The state of a volume and its jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the executor.
    pub pod: SlotName,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// As [`crate::status_labels::SNAPSHOT_KEY`], which Mesos does not repeat to a restarted scheduler.
    pub snapshot_key: String,
    /// All kept data. `None` while a former member's data may still be in place.
    pub kept: Option<Vec<KeptData>>,
    /// The staging job.
    pub stage: Option<Job>,
    /// The export job.
    pub export: Option<Job>,
}

/// Data of a replaced cluster that stays on the volume until the scheduler releases it. This is also the
/// content of the marker file in its directory, so fields can only be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptData {
    /// The former member.
    pub owner: SupersededIdentity,
    /// The last entry of its WAL when it stopped.
    pub log_end: LogPosition,
    /// Whether its WAL is missing or damaged. The copy may then have more than `log_end` says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_wal: bool,
}

/// One attempt of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The id from the request.
    pub id: String,
    /// How far it is.
    pub state: JobState,
}

/// How far a job is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// The snapshot is being downloaded or uploaded.
    Transferring {
        /// How much of it is done.
        percent: u8,
    },
    /// `etcdutl` or a temporary etcd works on the data.
    Processing,
    /// It has succeeded.
    Done,
    /// It was cancelled, since the member would have run out of memory or disk space.
    NoCapacity(String),
    /// It has failed for this reason.
    Failed(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemberId;

    #[test]
    fn the_marker_of_kept_data_stays_readable() {
        let frozen = r#"{"owner":{"cluster_id":"c1","member_id":"b1"},"log_end":{"term":2,"index":9}}"#;
        let read: KeptData = serde_json::from_str(frozen).unwrap();
        assert_eq!(
            (read.owner.member_id, read.log_end.index),
            (MemberId(0xb1), 9)
        );
    }
}
