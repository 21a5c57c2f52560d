//! The copies of the data from which a cluster can be recovered after an outage.

// The doc comments of this module become part of the OpenAPI document.
#![warn(missing_docs)]

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Action, Pod};

/// One copy of the data: a member's volume, a retained volume, data that is set aside, or a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    /// A human-readable description of where the copy is.
    pub name: String,
    /// The pod whose volume has the copy. Absent for a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Pod>,
    /// The ID of the copy's etcd cluster, if known. Terms and indexes can be compared only within
    /// one cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The term of its last Raft entry, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The index of its last Raft entry, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// Why the copy cannot be read at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// The command that recovers from this copy, or that gives up an unreachable copy. Absent while
    /// the scheduler advises no recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
}

impl Candidate {
    /// The column headings for the rows that [`Candidate::cells`] returns.
    pub const HEADINGS: [&str; 4] = ["DATA", "CLUSTER", "LAST ENTRY", "COMMAND"];

    /// Returns this copy's row in the table of recovery candidates. Unknown values are shown as
    /// `-`.
    #[must_use]
    pub fn cells(&self) -> [String; 4] {
        let last_entry = match (&self.obstacle, self.term.zip(self.index)) {
            (Some(obstacle), _) => obstacle.clone(),
            (None, Some((term, index))) => format!("term {term}, index {index}"),
            (None, None) => "-".to_owned(),
        };
        let command = self
            .action
            .as_ref()
            .and_then(|action| action.command_line(""));
        [
            self.name.clone(),
            self.cluster_id.as_deref().unwrap_or("-").to_owned(),
            last_entry,
            command.as_deref().unwrap_or("-").trim_start().to_owned(),
        ]
    }
}
