//! The response of `/v1/state/restore`, which restores the CAs and options of a lost installation
//! from the backup store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a scheduler without state restores, or would restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateRestore {
    /// The ID of the state copy.
    pub id: String,
    /// When the copy was written, in milliseconds since 1970.
    pub saved_at_ms: u64,
    /// `scheduler.masters` of the installation that wrote the copy.
    pub masters: Vec<String>,
    /// Whether the copy has CAs.
    pub has_cas: bool,
    /// Each option that changes, with both values.
    pub changes: Vec<String>,
    /// Warnings to read before the copy is restored.
    pub warnings: Vec<String>,
}
