//! The persisted state of `etcd.reclaim_history`, with which the scheduler compacts etcd's history
//! automatically when the database fills up.

use etcd_launch::ClusterId;
use serde::{Deserialize, Serialize};

use crate::model::state::Failures;
use crate::model::time::Timestamp;

/// Whether clients compact the cluster themselves, and how much space the scheduler's own automatic
/// compactions have freed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reclaim {
    /// The cluster that the other fields are about.
    pub cluster_id: Option<ClusterId>,
    /// The oldest revision that etcd has. `None` until the scheduler has read it.
    pub oldest_revision: Option<i64>,
    /// When a compaction was last seen that the scheduler had not requested.
    pub client_compacted_at: Option<Timestamp>,
    /// The scheduler's latest preventive compaction, which is meant to avoid a NOSPACE alarm.
    pub compaction: Option<Compaction>,
    /// The failed attempts to carry out `compaction`.
    pub failures: Failures,
    /// The latest automatic round of compaction and defragmentation against the current NOSPACE
    /// alarm.
    pub round: Option<AutomaticRound>,
}

impl Reclaim {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Reclaim::default()
    }
}

/// A compaction that the scheduler has decided on automatically. It is persisted before the request
/// is sent to etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// This revision and all later ones are kept.
    pub revision: i64,
    /// If this compaction frees little space, the next one compacts up to the midpoint between this
    /// revision and the newest revision.
    pub next_from: i64,
    /// Whether etcd has carried out the compaction.
    pub is_done: bool,
    /// The fewest database bytes that were in use at any time since the compaction.
    pub lowest_in_use: Option<u64>,
}

/// A round of `defragment --free-space` that the scheduler has started automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutomaticRound {
    /// The start time of the defragmentation round, which identifies it.
    pub since: Timestamp,
    /// How many automatic rounds were started for the current NOSPACE alarm.
    pub count: u32,
    /// The first revision that was read after the round had begun. Under NOSPACE, only deletions raise it.
    pub revision: Option<i64>,
    /// Whether the round has failed before it could compact.
    pub has_failed_to_compact: bool,
}
