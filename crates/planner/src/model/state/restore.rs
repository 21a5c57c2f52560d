//! The restore of a backup in a running service.

use etcd_launch::{ClusterId, NEW_REVISIONS, SlotName, SupersededIdentity};
use serde::{Deserialize, Serialize};

use crate::model::time::Timestamp;

/// The newest restore that an operator asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// What is restored, for people: a backup, or the data of a member.
    pub what: String,
    /// The operator.
    pub by: String,
    /// The first one has 1.
    #[serde(default)]
    pub number: u32,
    /// Whether the present data may be deleted where a volume cannot hold both.
    #[serde(default)]
    pub deletes_old: bool,
    /// Whether the restore goes on if the present data cannot be saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_saving: bool,
    /// Whether the current data was saved as a backup, or is kept until it is.
    #[serde(default)]
    pub is_saved: bool,
    /// Pods whose hosts never come back, as the operator says.
    #[serde(default)]
    pub fenced: Vec<SlotName>,
    /// Why another restore could not take the place of this one.
    #[serde(default)]
    pub refused: Option<String>,
    /// When it was asked for.
    pub since: Timestamp,
    /// How far it is.
    pub stage: RestoreStage,
    /// Members with the data from before, to take the restore back. The best one comes first.
    #[serde(default)]
    pub before: Vec<RestoreSource>,
    /// The restore before this one. It continues if this one cannot be prepared, because the
    /// members have stopped already.
    #[serde(default)]
    pub otherwise: Option<Box<Restore>>,
    /// The backup as it was requested, if it may be checked only on its way to the executors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
    /// When a safety backup got writes that the source of this reseed lacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_newer_data_at: Option<Timestamp>,
}

/// How far a restore is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// The backup is checked. Members serve.
    Preparing,
    /// The cluster starts anew with the backup.
    Restoring {
        /// The cluster that it replaces. `None` if there was none any more.
        replaces: Option<ClusterId>,
        /// What its initial members begin with.
        from: RestoreSource,
    },
    /// All members have the data of the backup.
    Complete,
    /// It could not be prepared. The members were not changed for it.
    Failed {
        /// Why.
        why: String,
    },
}

/// What a restored cluster begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreSource {
    /// A backup.
    Backup {
        /// Its id.
        id: String,
        /// Where the agent fetches the archive: a path of the scheduler's API.
        path: String,
        /// How many revisions the cluster, or its newest backup, has more.
        newer_revisions: u64,
        /// The size of the database.
        bytes: u64,
    },
    /// The data of a member that is left.
    Member {
        /// Its pod.
        pod: SlotName,
        /// The member.
        identity: SupersededIdentity,
    },
}

impl Restore {
    /// Whether it is still to be done.
    pub fn is_under_way(&self) -> bool {
        matches!(
            self.stage,
            RestoreStage::Preparing | RestoreStage::Restoring { .. }
        )
    }

    /// What the restored cluster begins with, once that is known.
    pub fn source(&self) -> Option<&RestoreSource> {
        match &self.stage {
            RestoreStage::Restoring { from, .. } => Some(from),
            _ => None,
        }
    }

    pub(crate) fn awaits_check(&self) -> bool {
        self.stage == RestoreStage::Preparing
    }

    /// Whether its backup is still being checked, or it has failed.
    pub(crate) fn lacks_source(&self) -> bool {
        self.awaits_check() || matches!(self.stage, RestoreStage::Failed { .. })
    }

    /// Whether it brings back the data from before another restore.
    pub(crate) fn is_rollback(&self) -> bool {
        self.refused.is_some()
            && matches!(self.source(), Some(RestoreSource::Member { .. }))
    }

    /// How many revisions the restored data skips.
    pub(crate) fn new_revisions(&self) -> u64 {
        let newer = match self.source() {
            Some(RestoreSource::Backup {
                newer_revisions, ..
            }) => *newer_revisions,
            _ => 0,
        };
        u64::from(self.number) * NEW_REVISIONS + newer
    }
}

impl super::PersistedState {
    pub(crate) fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(Restore::is_under_way)
    }
}
