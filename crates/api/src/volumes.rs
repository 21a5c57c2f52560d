//! The response of `GET /v1/volumes`: every volume of the service, the data on it, and why it is
//! kept.

use etcd_conditions::Remedy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceVolume {
    /// The host name of its agent.
    pub host: String,
    /// The pod that has it, or has left it.
    pub pod: String,
    /// The ID of its reservation.
    pub reservation_id: String,
    /// Who has a claim to it.
    pub owner: VolumeOwner,
    /// Whether it may have data that is not among `copies`.
    pub is_unread: bool,
    /// Why etcd could not start on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The data that is known to be on it.
    pub copies: Vec<VolumeCopy>,
    /// Whether it is deleted as soon as its agent offers it.
    pub is_deletable: bool,
    /// Why it stays, or when it goes.
    pub reason: String,
    /// How an operator releases it, if that is possible now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Remedy>,
}

/// Who has a claim to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeOwner {
    /// The pod runs its member on it.
    Member,
    /// The pod has left it, and retains it.
    Pod,
    /// It is deleted once its data is not needed.
    Nobody,
    /// An owner of a later release.
    #[serde(other)]
    Unknown,
}

/// The data directory of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeCopy {
    /// The member's cluster, if that is known.
    pub cluster_id: Option<String>,
    /// The term of its last Raft entry, once an executor has reported that.
    pub term: Option<u64>,
    /// The index of that entry.
    pub index: Option<u64>,
    /// What else has its writes.
    pub custody: CopyCustody,
    /// The backup that has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
}

/// What else has the writes of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyCustody {
    /// It is the data of the pod's current member.
    InUse,
    /// Nothing is known to have them.
    Unsaved,
    /// It is being uploaded.
    Saving,
    /// A backup was made from it.
    Saved,
    /// The voters or the backup of another copy have them.
    Superseded,
    /// An operator has given it up.
    Discarded,
    /// A custody of a later release.
    #[serde(other)]
    Unknown,
}
