//! The response of `GET /v1/pod/{pod}/retained-volumes`: the volumes that a pod no longer uses but
//! keeps, and whether their data has been saved as backups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The retained volumes of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetainedVolumes {
    /// The volumes, the oldest first.
    pub volumes: Vec<RetainedVolume>,
}

/// A volume that a pod has left, and that has not been deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetainedVolume {
    /// The host name of the volume's agent.
    pub host: String,
    /// The ID of the volume's reservation.
    pub reservation_id: String,
    /// Only `saved` and `empty` mean that the volume has no data outside a backup.
    pub state: VolumeState,
    /// What the save of the volume waits for, or why it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// If the volume is saved, one backup for each copy of the data on it. They are pinned while
    /// the volume is retained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<VolumeBackup>,
}

/// What is known of the data on a retained volume.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// No save was requested.
    #[default]
    Unread,
    /// A save waits for a task that lists the volume's data.
    Reading,
    /// The volume was read, and has no data that a client could have written.
    Empty,
    /// The volume's data is being exported.
    Saving,
    /// The backup store has the volume's data.
    Saved,
    /// The save has failed, or its backup can no longer be restored.
    Failed,
    /// The volume will be deleted without a backup.
    Released,
    /// A state that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// A backup of a retained volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeBackup {
    /// The backup's ID in `backup list`.
    pub id: String,
    /// Whether the WAL could not be applied, so that the backup may lack the member's last writes.
    pub is_database_only: bool,
}
