//! API types for reading the keys of backups and of the cluster, and for restoring the keys under a
//! prefix.

pub use etcd_keys::report::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The media type of responses that have one [`KeyLine`] per line.
pub const NDJSON_MEDIA_TYPE: &str = "application/x-ndjson";

/// The word that selects the live cluster where a backup ID is expected.
pub const NOW: &str = "now";

/// `GET /v1/partial-restore`: the restore of a prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartialRestore {
    /// The request that started the restore.
    pub order: PrefixOrder,
    /// Who requested the restore.
    pub by: String,
    /// When the restore began, in milliseconds since 1970.
    pub begun_at_ms: u64,
    /// Whether the restore is in progress, or how it ended.
    pub state: PartialState,
    /// What the restore waits for, or why it has failed.
    pub why: Option<String>,
    /// The id of the backup that has the values from before the restore.
    pub saved_as: Option<String>,
    /// How many keys are to be written or deleted in all, once that is known.
    pub writes: Option<u64>,
    /// The outcomes for the keys processed so far.
    pub keys: Tally,
}

/// Whether the restore of a prefix is in progress.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PartialState {
    /// In progress. It continues after a restart of the scheduler.
    #[default]
    Running,
    /// All keys are restored, except those skipped because of a client's change or the operator's
    /// choice.
    Complete,
    /// Some keys could not be restored.
    Failed,
    /// An operator has stopped the restore.
    Stopped,
}

impl PartialState {
    /// Returns the state as a phrase that completes the sentence "the restore ...".
    pub fn status_phrase(self) -> &'static str {
        match self {
            PartialState::Running => "is in progress",
            PartialState::Complete => "is complete",
            PartialState::Failed => "has failed",
            PartialState::Stopped => "was stopped",
        }
    }
}

impl PartialRestore {
    /// Describes the progress for operators, without naming any key.
    pub fn progress(&self) -> String {
        let written = self.keys.writes();
        let count = match (self.state, self.writes) {
            (PartialState::Complete, _) | (_, None) if written == 1 => {
                "1 key written".to_owned()
            }
            (PartialState::Complete, _) | (_, None) => format!("{written} keys written"),
            (_, Some(total)) => format!("{written} of {total} keys written"),
        };
        match &self.why {
            Some(why) => format!("{count}; {why}"),
            None => count,
        }
    }
}

/// Formats a byte count, using B or kB for small values. As in the options, a kB is 2^10 bytes and
/// an MB is 2^20 bytes.
pub fn format_size(bytes: u64) -> String {
    match bytes {
        0..10_000 => format!("{bytes} B"),
        10_000..10_240_000 => format!("{} kB", bytes.div_ceil(1 << 10)),
        _ => crate::summary::bytes(bytes),
    }
}
