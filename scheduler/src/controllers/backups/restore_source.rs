//! Has the backup service check the backup that is to be restored, and assigns the secret URL path
//! from which the executors download it.

use std::sync::Arc;

use etcd_backup_service::{BackupError, BackupService, RestoreCandidate};
use etcd_launch::SNAPSHOT_FILE;
use etcd_planner::Event;
use etcd_planner::model::state::RestoreSource;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::state::facts::{Fact, FactSender};
use crate::state::published::PublishedReceiver;

pub(crate) struct RestoreSources {
    backups: Arc<BackupService>,
    published: PublishedReceiver,
    facts: FactSender,
    /// The backup whose check has started most recently.
    candidate: Mutex<Option<RestoreSource>>,
    /// The number of the last restore that was refused because of leased keys that clients have
    /// released since the backup, and the error message that names those keys.
    refusal_with_keys: Mutex<Option<(u32, String)>>,
}

impl RestoreSources {
    pub(crate) fn new(
        backups: Arc<BackupService>,
        published: PublishedReceiver,
        facts: FactSender,
    ) -> Self {
        RestoreSources {
            backups,
            published,
            facts,
            candidate: Mutex::default(),
            refusal_with_keys: Mutex::default(),
        }
    }

    /// Checks a backup before it is restored. Meanwhile, the executors already download and stage
    /// each candidate.
    pub(crate) async fn prepare(
        &self,
        request: &str,
        must_save: bool,
        without_saving: bool,
    ) -> Result<RestoreSource, BackupError> {
        let announce = |candidate| self.report_candidate(candidate);
        match self
            .backups
            .prepare_restore(request, must_save, without_saving, &announce)
            .await
        {
            Ok(checked) => {
                // Keep the candidate's path, because the data that the executors have staged is
                // valid only for the path that they downloaded it from.
                let is_same = |source: &RestoreSource| matches!(source, RestoreSource::Backup { id, .. } if *id == checked.id);
                match self.candidate() {
                    Some(candidate) if is_same(&candidate) => Ok(candidate),
                    _ => Ok(source_with_random_path(checked)),
                }
            }
            Err(refusal @ BackupError::ReleasedKeys(_)) => {
                // Remove the key names from the error. It goes into the state, the log and the
                // events, which `read:` tokens can see.
                let number = self
                    .published
                    .borrow()
                    .state
                    .restore()
                    .map(|restore| restore.number);
                *self.refusal_with_keys.lock() = number
                    .map(|number| (number, format!("Nothing was restored: {refusal}")));
                Err(BackupError::ReleasedKeys(None))
            }
            Err(error) => Err(error),
        }
    }

    fn report_candidate(&self, candidate: RestoreCandidate) {
        let source = source_with_random_path(candidate);
        *self.candidate.lock() = Some(source.clone());
        // If the queue is full and the event is dropped, staging merely begins after the check.
        self.facts
            .try_send(Fact::Event(Event::RestoreCheckBegan(source)));
    }

    pub(crate) fn candidate(&self) -> Option<RestoreSource> {
        self.candidate.lock().clone()
    }

    /// Returns the reason why the restore with this number was refused, if that reason names etcd
    /// keys. Only `write:` tokens may see it.
    pub(crate) fn refusal_with_keys(&self, number: u32) -> Option<String> {
        match &*self.refusal_with_keys.lock() {
            Some((refused, why)) if *refused == number => Some(why.clone()),
            _ => None,
        }
    }
}

fn source_with_random_path(candidate: RestoreCandidate) -> RestoreSource {
    // Anyone who knows the path can read all data, so it is random. It is valid only until all
    // members have been restored.
    let secret = Uuid::new_v4().simple();
    RestoreSource::Backup {
        id: candidate.id,
        path: format!("{ARTIFACT_PATH}{secret}/{SNAPSHOT_FILE}"),
        newer_revisions: candidate.newer_revisions,
        bytes: candidate.database_bytes,
    }
}
