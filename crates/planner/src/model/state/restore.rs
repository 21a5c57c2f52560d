//! A restore, reseed or rollback: who has requested it, and which data it begins with.

use etcd_launch::{ClusterId, NEW_REVISIONS, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::{Cluster, Initiator, SlotId};
use crate::model::time::Timestamp;

/// The change of the cluster to other data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// What is restored, for operators. Until a backup has passed its check, this is its ID or `latest`.
    pub what: String,
    /// Who has requested it.
    pub by: Initiator,
    /// When it was requested.
    pub since: Timestamp,
    /// The first one has 1.
    pub number: u32,
    /// How far it is.
    pub stage: RestoreStage,
    /// Whether the current data may be deleted where a volume cannot hold both.
    pub deletes_old: bool,
    /// Whether the restore continues if the current data cannot be saved.
    pub without_saving: bool,
    /// Whether the current data was saved as a backup, or is kept until it is.
    pub is_saved: bool,
    /// The slots whose hosts are off, as the operator says.
    pub fenced: Vec<SlotId>,
    /// What the plan reports although the restore continues, such as a later request that has failed.
    pub error: Option<String>,
    /// The members that a rollback can start from, the best one first.
    pub rollback_sources: Vec<MemberData>,
    /// The backup as it was requested, if it may be checked only on its way to the executors.
    pub unchecked: Option<String>,
    /// When a safety backup got writes that the source of this reseed lacked.
    pub saved_newer_data_at: Option<Timestamp>,
}

/// How far a restore is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStage {
    /// The backup is being checked. If it is unusable, the restore that this one has overtaken continues.
    Checking(Option<Box<Overtaken>>),
    /// The next cluster begins with this data.
    Restoring(RestoreSource),
    /// All members have the restored data.
    Complete,
    /// It could not continue, for this reason.
    Failed(String),
}

/// A restore that had stopped the members when another one was requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overtaken {
    pub(super) restore: Restore,
    /// Whether the current initial members have begun with its data.
    pub(super) has_started: bool,
}

/// What a restored cluster begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreSource {
    /// A backup.
    Backup {
        /// Its ID.
        id: String,
        /// Where the agent fetches the archive: a path of the scheduler's API.
        path: String,
        /// How many revisions the cluster, or its newest backup, has more.
        newer_revisions: u64,
        /// The size of the database.
        bytes: u64,
    },
    /// The data of the member that an operator or `service.reseed_after` has chosen.
    Reseed(MemberData),
    /// The data that a member had before a restore that is taken back.
    Rollback(MemberData),
}

/// One member's data on the volume of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberData {
    /// The slot.
    pub slot: SlotId,
    /// The member.
    pub identity: SupersededIdentity,
}

impl RestoreSource {
    /// `None` for a backup.
    pub fn member(&self) -> Option<MemberData> {
        match self {
            RestoreSource::Backup { .. } => None,
            RestoreSource::Reseed(member) | RestoreSource::Rollback(member) => {
                Some(*member)
            }
        }
    }
}

impl Restore {
    /// Whether it is still to be done.
    pub fn is_under_way(&self) -> bool {
        self.awaits_check() || self.source().is_some()
    }

    /// What the restored cluster begins with, once that is known.
    pub fn source(&self) -> Option<&RestoreSource> {
        match &self.stage {
            RestoreStage::Restoring(source) => Some(source),
            _ => None,
        }
    }

    /// The source of a reseed or rollback.
    pub fn member(&self) -> Option<MemberData> {
        self.source()?.member()
    }

    /// Whether its backup is being checked.
    pub fn awaits_check(&self) -> bool {
        matches!(self.stage, RestoreStage::Checking(_))
    }

    /// Whether it has ended without restoring anything.
    pub fn has_failed(&self) -> bool {
        matches!(self.stage, RestoreStage::Failed(_))
    }

    pub(crate) fn is_rollback(&self) -> bool {
        matches!(self.source(), Some(RestoreSource::Rollback(_)))
    }

    /// Whether a rollback can start from the data of a member of this cluster.
    pub(crate) fn can_roll_back_to(&self, cluster: ClusterId) -> bool {
        let mut sources = self.rollback_sources.iter();
        sources.any(|source| source.identity.cluster_id == cluster)
    }

    /// The error of the plan `restore` if this one is given up.
    pub(crate) fn not_restored(&self, why: &str) -> String {
        format!("{} was not restored: {why}", self.what)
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

/// What is learned during a restore. None of it is a transition of the lifecycle.
impl Cluster {
    fn change_restore(&mut self, change: impl FnOnce(&mut Restore)) {
        if let Some(restore) = self.restore_mut() {
            change(restore);
        }
    }

    pub(crate) fn note_check_skipped(&mut self, is_skipped: bool) {
        self.change_restore(|restore| {
            restore.unchecked = is_skipped.then(|| restore.what.clone())
        });
    }

    pub(crate) fn note_saved(&mut self, is_saved: bool) {
        self.change_restore(|restore| restore.is_saved = is_saved);
    }

    pub(crate) fn note_newer_data_saved(&mut self, at: Timestamp) {
        self.change_restore(|restore| restore.saved_newer_data_at = Some(at));
    }

    /// The first error stays.
    pub(crate) fn note_error(&mut self, error: &str) {
        if let Some(restore) = self.restore_mut().filter(|it| it.error.is_none()) {
            restore.error = Some(error.to_owned());
        }
    }

    pub(crate) fn set_rollback_sources(&mut self, sources: Vec<MemberData>) {
        self.change_restore(|restore| restore.rollback_sources = sources);
    }

    pub(crate) fn clear_fences(&mut self) {
        self.change_restore(|restore| restore.fenced.clear());
    }
}
