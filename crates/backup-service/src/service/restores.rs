//! The commands that prepare a restore of all data. The planner carries it out.

use std::time::Duration;

use etcd_api::backups::RestoreCheck;
use etcd_backup::catalog::RecoveryPoint;
use etcd_launch::LogPosition;

use super::BackupService;
use crate::error::{BackupError, KeyspaceError, catch_panic};
use crate::full::Upload;
use crate::jobs::{Job, JobKind};
use crate::restore_check::{CheckedBackup, RestoreCandidate, RestoreChoices};

impl BackupService {
    /// Makes the checks of a restore from the store, and changes nothing.
    pub async fn check_restore(
        &self,
        id: &str,
        choices: RestoreChoices,
    ) -> Result<CheckedBackup, BackupError> {
        self.restore.check_stored(id, choices).await
    }

    /// Makes the checks of an import and of its restore, and stores nothing.
    pub async fn check_upload(
        &self,
        upload: Upload,
        choices: RestoreChoices,
    ) -> Result<RestoreCheck, KeyspaceError> {
        self.restore.check_upload(upload, choices).await
    }

    /// Checks that the store would take the safety backup of a restore from `source`. Without `must_save`, the replaced
    /// data may stay on the volumes, and only a lack of space that an operator can end at once is refused. Any other gives a warning.
    pub async fn check_can_save(
        &self,
        source: Option<&str>,
        must_save: bool,
    ) -> Result<Option<String>, BackupError> {
        self.restore.check_can_save(source, must_save).await
    }

    /// Checks and pins the source of a restore that has begun. `announce` gets each backup that the request may mean, before
    /// it is read, so that the members can stage it meanwhile.
    pub async fn prepare_restore(
        &self,
        request: &str,
        must_save: bool,
        without_saving: bool,
        announce: &(dyn Fn(RestoreCandidate) + Sync),
    ) -> Result<RestoreCandidate, BackupError> {
        let check = |job| {
            self.restore
                .check_source(request, must_save, without_saving, announce, job)
        };
        self.env
            .jobs
            .run(JobKind::RestoreCheck, &Job::default(), check)
            .await?
    }

    /// Ends [`Self::prepare_restore`], if it runs.
    pub fn cancel_restore_check(&self) {
        self.env.jobs.cancel(&JobKind::RestoreCheck);
    }

    /// Lists the backups, and the segments unless their listing is younger than `max_age`, so that the facts have every
    /// recovery point.
    pub async fn list_recovery_points(
        &self,
        max_age: Duration,
    ) -> Result<(), BackupError> {
        let list = |job: Job| {
            catch_panic(async move {
                job.wait_for(self.repository.list()).await?;
                self.repository.list_segments(max_age).await
            })
        };
        self.env
            .jobs
            .run(JobKind::NewestBackup, &Job::default(), list)
            .await?
    }

    /// Reads every file of a recovery point, and returns a lower bound of its last Raft entry. `None` if its database cannot
    /// be parsed.
    pub async fn read_raft_position(
        &self,
        point: RecoveryPoint,
    ) -> Result<Option<LogPosition>, BackupError> {
        let read = |job| catch_panic(self.repository.raft_position(point, job));
        self.env
            .jobs
            .run(JobKind::NewestBackup, &Job::default(), read)
            .await?
    }

    /// Takes a heartbeat of `migrate`, or the news that it has ended.
    pub fn set_migration_running(&self, is_running: bool) {
        self.restore.users.set_migration_running(is_running);
    }

    /// Records whether the cluster may lack data of a migration's source, also for the next scheduler.
    pub async fn set_migration_incomplete(&self, is_incomplete: bool) {
        self.env.state().restore.is_migration_incomplete = is_incomplete;
        self.env.persist().await;
    }
}
