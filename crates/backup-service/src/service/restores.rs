//! The commands that prepare a restore of the whole cluster. The planner carries out the restore
//! itself.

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
    /// Runs the checks for a restore of the stored backup `id` as a dry run, without changing
    /// anything.
    pub async fn check_restore(
        &self,
        id: &str,
        choices: RestoreChoices,
    ) -> Result<CheckedBackup, BackupError> {
        self.restore.check_stored(id, choices).await
    }

    /// Checks that an uploaded snapshot could be imported and restored, without storing it.
    pub async fn check_upload(
        &self,
        upload: Upload,
        choices: RestoreChoices,
    ) -> Result<RestoreCheck, KeyspaceError> {
        self.restore.check_upload(upload, choices).await
    }

    /// Checks that the store can take the safety backup that a restore from `source` makes of the
    /// current data.
    ///
    /// If `must_save` is `false`, the replaced data may stay on the members' volumes instead. The
    /// check then fails only for a lack of space that an operator can fix at once by deleting
    /// backups. Any other lack of space returns a warning in `Ok`.
    pub async fn check_can_save(
        &self,
        source: Option<&str>,
        must_save: bool,
    ) -> Result<Option<String>, BackupError> {
        self.restore.check_can_save(source, must_save).await
    }

    /// Checks and pins the source backup of a restore that has begun. `on_candidate` is called with
    /// each backup that `request` may resolve to before that backup is read, so that the members
    /// can download it while it is being checked.
    pub async fn prepare_restore(
        &self,
        request: &str,
        must_save: bool,
        without_saving_current_data: bool,
        on_candidate: &(dyn Fn(RestoreCandidate) + Sync),
    ) -> Result<RestoreCandidate, BackupError> {
        let check = |job| {
            self.restore.check_source(
                request,
                must_save,
                without_saving_current_data,
                on_candidate,
                job,
            )
        };
        self.env
            .jobs
            .run(JobKind::RestoreCheck, &Job::default(), check)
            .await?
    }

    /// Cancels [`Self::prepare_restore`] if it is running.
    pub fn cancel_restore_check(&self) {
        self.env.jobs.cancel(&JobKind::RestoreCheck);
    }

    /// Lists the full backups and the segments, so that [`Self::facts`] includes every recovery
    /// point. A listing of the segments that is more recent than `max_age` is reused.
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

    /// Reads every file of a recovery point, and returns a lower bound for the position of its last
    /// Raft entry. Returns `None` if the database cannot be parsed.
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

    /// Records a heartbeat of the `migrate` command, or with `false` that the command has ended.
    pub fn set_migration_running(&self, is_running: bool) {
        self.restore.users.set_migration_running(is_running);
    }

    /// Records and persists whether a migration is incomplete, which means that the cluster may
    /// lack some data of the source cluster.
    pub async fn set_migration_incomplete(&self, is_incomplete: bool) {
        self.env.state().restore.is_migration_incomplete = is_incomplete;
        self.env.persist().await;
    }
}
