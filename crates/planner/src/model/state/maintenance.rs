//! The recorded state of maintenance.

use std::collections::BTreeMap;

use etcd_launch::SlotName;
use serde::{Deserialize, Serialize};

use crate::model::state::{Failures, Reclaim};
use crate::model::time::Timestamp;

/// The newest round, and when the schedule was last checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The newest round, present or past.
    pub round: Option<Round>,
    /// When the schedule was last checked, or came into force.
    pub looked: Option<Timestamp>,
    /// What the scheduler has done by itself against a growing history.
    #[serde(default, skip_serializing_if = "Reclaim::is_empty")]
    pub reclaim: Reclaim,
}

impl Maintenance {
    /// The present round.
    pub fn open(&self) -> Option<&Round> {
        self.round.as_ref().filter(|round| round.end.is_none())
    }

    /// What the present round does to free space.
    pub(crate) fn free_space(&self) -> Option<&FreeSpace> {
        self.open()?.space.as_ref()
    }

    /// The newest round, if the scheduler has begun it against a NOSPACE alarm that is not settled yet.
    pub fn automatic_round(&self) -> Option<&Round> {
        let since = self.reclaim.round?.since;
        self.round.as_ref().filter(|round| round.since == since)
    }

    pub(crate) fn open_mut(&mut self) -> Option<&mut Round> {
        self.round.as_mut().filter(|round| round.end.is_none())
    }
}

/// A round of maintenance: members are defragmented one by one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// When it was requested. No two rounds have the same time.
    pub since: Timestamp,
    /// Who requested it.
    pub by: String,
    /// Set if the round frees space in a database that has reached its quota.
    pub space: Option<FreeSpace>,
    /// The progress of each member.
    pub steps: BTreeMap<SlotName, Step>,
    /// How the round ended.
    pub end: Option<RoundEnd>,
}

/// What a round does to free space: old revisions are compacted before the
/// defragmentation, and the alarm is cleared after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeSpace {
    /// How many of the newest revisions to keep.
    pub keep_revisions: u64,
    /// When the cluster accepted the compaction.
    pub compacted: Option<Timestamp>,
    /// Failed attempts to compact.
    pub failures: Failures,
}

/// The progress of one member in a round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The stage.
    pub stage: Stage,
    /// Failed attempts.
    pub failures: Failures,
}

/// The stages of a member in a round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The defragmentation has not begun.
    #[default]
    Pending,
    /// The defragmentation may have begun. This is stored before the call to etcd.
    Begun {
        /// When it began.
        at: Timestamp,
        /// Size of the database file before, in bytes.
        size_before: u64,
    },
    /// The defragmentation is done.
    Done {
        /// When it ended.
        at: Timestamp,
        /// Size of the database file before, in bytes.
        size_before: u64,
        /// Size of the database file after, in bytes. `None` until it is known.
        size_after: Option<u64>,
    },
}

/// How a round ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundEnd {
    /// When it ended.
    pub at: Timestamp,
    /// The error, if it failed.
    pub why: Option<String>,
}

/// An operator's request to defragment databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceRequest {
    /// The pod. `None` for all members.
    pub pod: Option<SlotName>,
    /// Set to free space: compact old revisions before, keep this number of the newest,
    /// and clear the alarm after.
    pub keep_revisions: Option<u64>,
    /// The operator.
    pub by: String,
}
