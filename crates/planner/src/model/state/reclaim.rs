//! The persisted state of `etcd.reclaim_history`.

use etcd_launch::ClusterId;
use serde::{Deserialize, Serialize};

use crate::model::state::Failures;
use crate::model::time::Timestamp;

/// Who has compacted the cluster, and what the scheduler's own attempts have freed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reclaim {
    /// The cluster that the other fields are about.
    pub cluster_id: Option<ClusterId>,
    /// The oldest revision that etcd has. `None` until it was read.
    pub oldest_revision: Option<i64>,
    /// When a compaction was last seen that the scheduler had not requested.
    pub client_compacted_at: Option<Timestamp>,
    /// The newest compaction before NOSPACE.
    pub compaction: Option<Compaction>,
    /// Its failed attempts.
    pub failures: Failures,
    /// The newest automatic round against the current NOSPACE alarm.
    pub round: Option<AutomaticRound>,
}

impl Reclaim {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Reclaim::default()
    }
}

/// A compaction that the scheduler has decided by itself. It is persisted before etcd is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// This revision and all later ones are kept.
    pub revision: i64,
    /// Where the next half begins if this compaction frees little.
    pub next_from: i64,
    /// Whether etcd has carried it out.
    pub is_done: bool,
    /// The least data in use since then, in bytes.
    pub lowest_in_use: Option<u64>,
}

/// A round of `defragment --free-space` that the scheduler has begun by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutomaticRound {
    /// The `since` of that round.
    pub since: Timestamp,
    /// How many such rounds this alarm has had.
    pub count: u32,
    /// The first revision that was read after the round had begun. Under NOSPACE, only deletions raise it.
    pub revision: Option<i64>,
    /// Whether the round has failed before it could compact.
    pub has_failed_to_compact: bool,
}
