//! Messages for the jobs that an executor runs on its volume while its member is running: staging
//! the data of a restore, and exporting the data that a restore has replaced.
//!
//! Mesos can lose framework messages. The scheduler therefore repeats a request that lists all
//! desired jobs, and the executor answers each request with a report.

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, PodGeneration, SlotName};
use crate::spec::{Identity, InitialMember, LogPosition, SupersededIdentity};
use crate::version::EtcdVersion;

/// The disk space that a new member's WAL takes. etcd preallocates its first WAL file and the next
/// one.
pub const NEW_WAL_BYTES: u64 = 128 << 20;

/// The minimum free space, equal to one WAL file. Below it, a job that shares the volume with a
/// running member is cancelled.
pub const HEADROOM_BYTES: u64 = 64 << 20;

/// The revision that the executor puts into the URL of an [`Export`] if it could not apply the WAL.
/// The scheduler then reads the real revision from the uploaded database.
pub const DATABASE_ONLY_REVISION: i64 = 0;

/// Returns the size in bytes of the largest snapshot that can be restored in place, without space
/// for a second copy.
///
/// The result is 0 for an etcd version that the in-place restore was not tested with, because
/// `etcdutl` then copies the snapshot. A database that reaches etcd's quota is defragmented, which
/// copies it too. The margin below the quota is for the pages that the restore adds.
#[must_use]
pub fn max_in_place_restore_bytes(version: Option<EtcdVersion>, quota_bytes: u64) -> u64 {
    const MARGIN_BYTES: u64 = 16 << 20;
    if version.is_some_and(EtcdVersion::restores_in_place) {
        quota_bytes.saturating_sub(MARGIN_BYTES)
    } else {
        0
    }
}

/// Returns the free space that restoring a snapshot needs in addition to the current data. `copies`
/// is 2 if the snapshot is copied on the same disk.
///
/// The stopping member's preallocated spare WAL file provides the space for a rollback, or
/// otherwise for the temporary etcd of the safety backup.
#[must_use]
pub fn required_restore_bytes(
    snapshot_bytes: u64,
    copies: u64,
    has_safety_backup: bool,
) -> u64 {
    let bytes_during_backup =
        snapshot_bytes + if has_safety_backup { HEADROOM_BYTES } else { 0 };
    NEW_WAL_BYTES + bytes_during_backup.max(snapshot_bytes * copies)
}

/// Space that staging leaves for the new WAL and for the writes of the running member.
const RESERVED_BYTES: u64 = 256 << 20;

/// Returns the size of the largest snapshot that can be staged in `free_bytes`. A snapshot larger
/// than [`max_in_place_restore_bytes`] needs twice its size.
pub fn max_staged_bytes(free_bytes: u64, max_in_place_bytes: u64) -> u64 {
    let usable = free_bytes.saturating_sub(RESERVED_BYTES);
    usable.min(max_in_place_bytes).max(usable / 2)
}

/// The jobs that the scheduler currently wants an executor to run. The executor cancels any job
/// that is not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRequest {
    /// The data directory to build.
    pub stage: Option<Stage>,
    /// The data to send to the scheduler.
    pub export: Option<Export>,
    /// Always empty, and kept for compatibility: an executor of 1.7.0, which runs until its member
    /// restarts, rejects a request without this field.
    pub released: Vec<ClusterId>,
    /// The copies of kept data that the executor may delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Release>,
    /// Whether the space of the released data is needed now, so that the deletion must not wait
    /// until the member is a voter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_space: bool,
}

impl VolumeRequest {
    /// Whether this request allows the executor to delete `copy`.
    #[must_use]
    pub fn allows_deleting(&self, copy: &KeptData) -> bool {
        self.releases.contains(&Release::Copy(*copy))
    }
}

/// The permission to delete kept data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// Allows the deletion of exactly this copy, whichever disk is mounted when the request
    /// arrives.
    Copy(KeptData),
}

/// A job that builds the data directory for the pod's next member from a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// Identifies this attempt in the executor's reports.
    pub id: String,
    /// The URL from which the snapshot is downloaded.
    pub url: String,
    /// The size of the snapshot.
    pub bytes: u64,
    /// The identity of the member that will start on the staged data.
    pub identity: Identity,
    /// All initial members of the new cluster.
    pub peers: Vec<InitialMember>,
    /// By how many revisions the restore bumps the revision, as in [`crate::LaunchSpec`]. 0 selects
    /// the default.
    pub new_revisions: u64,
    /// The Raft index at which the restored data begins, as in [`crate::LaunchSpec`].
    pub first_raft_index: Option<u64>,
}

/// A job that applies the WAL of kept data to its database, and uploads the resulting database to
/// the scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Identifies this attempt in the executor's reports.
    pub id: String,
    /// Where to upload. The executor appends the database's revision as the last path segment.
    pub url: String,
    /// The former member whose data is exported.
    pub owner: SupersededIdentity,
    /// Which of the former member's copies to export. No other copy may be uploaded, because the
    /// scheduler releases data based on this copy's WAL position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<KeptData>,
}

/// The state of a volume and its jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The message format version. See [`crate::FORMAT`].
    pub format: u32,
    pub pod: SlotName,
    pub generation: PodGeneration,
    /// The executor's public key, as in [`crate::status_labels::SNAPSHOT_KEY`]. It is repeated here
    /// because Mesos does not resend that label to a restarted scheduler.
    pub snapshot_key: String,
    /// All kept data on the volume. `None` while a former member's data may not have been set aside
    /// yet.
    pub kept: Option<Vec<KeptData>>,
    pub stage: Option<Job>,
    pub export: Option<Job>,
}

/// Data of a replaced cluster that stays on the volume until the scheduler releases it. This is also the
/// content of the marker file in its directory, so fields can only be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptData {
    /// The former member that wrote the data.
    pub owner: SupersededIdentity,
    /// The last entry of the member's WAL when it stopped.
    pub log_end: LogPosition,
    /// Whether the copy's WAL is missing or damaged. The copy may then contain entries beyond
    /// `log_end`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_wal: bool,
}

/// One attempt of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The ID of the attempt, from the scheduler's request.
    pub id: String,
    pub state: JobState,
}

/// The progress of a staging or export job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// The snapshot is being downloaded or uploaded.
    Transferring {
        percent: u8,
    },
    /// `etcdutl` or a temporary etcd works on the data.
    Processing,
    Done,
    /// The job was cancelled, because the member would have run out of memory or disk space.
    NoCapacity(String),
    /// The job failed, with this error message.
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
