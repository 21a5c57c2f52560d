//! The response of `GET /v1/volumes`: every volume of the service, the data on it, and why it is
//! kept.

use etcd_conditions::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceVolume {
    /// The host name of the volume's agent.
    pub host: String,
    /// The pod that uses the volume, or used it.
    pub pod: String,
    /// The ID of the volume's reservation.
    pub reservation_id: String,
    /// Who owns the volume.
    pub owner: VolumeOwner,
    /// Whether the volume may have data that is not listed in `copies`.
    pub is_unread: bool,
    /// Why etcd could not start on the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The data that is known to be on the volume.
    pub copies: Vec<VolumeCopy>,
    /// Whether the volume will be deleted as soon as its agent offers it.
    pub is_deletable: bool,
    /// Why the volume is kept, or when it will be deleted.
    pub reason: String,
    /// How an operator can release the volume, if that is possible now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Remedy>,
}

/// Who owns a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeOwner {
    /// The pod's current member runs on the volume.
    Member,
    /// The pod no longer uses the volume, but retains it.
    Pod,
    /// The volume is deleted once its data is no longer needed.
    Nobody,
    /// An owner that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// The data directory of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeCopy {
    /// The member's cluster, if that is known.
    pub cluster_id: Option<String>,
    /// The term of the copy's last Raft entry, once an executor has reported it.
    pub term: Option<u64>,
    /// The index of the copy's last Raft entry.
    pub index: Option<u64>,
    /// Where else the writes in this copy are stored.
    pub custody: CopyCustody,
    /// The ID of the backup that has the copy's writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
}

/// Where else the writes in a copy of the data are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyCustody {
    /// The copy is the data of the pod's current member.
    InUse,
    /// The copy's writes are not known to be stored anywhere else.
    Unsaved,
    /// The copy is being uploaded as a backup.
    Saving,
    /// A backup was made from the copy.
    Saved,
    /// The voters, or the backup of another copy, have the copy's writes.
    Superseded,
    /// An operator has discarded the copy.
    Discarded,
    /// A value that only a later release knows.
    #[serde(other)]
    Unknown,
}
