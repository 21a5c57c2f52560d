//! Runs a prefix restore (also called a partial restore), which writes keys from a backup into the
//! running cluster. The restore is persisted before it begins, retried after failures, and resumed
//! after a scheduler restart. No member has to stop, so the planner is not involved.

mod compaction;
mod write_back;

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_api::keys::{PartialRestore, PartialState, PrefixOrder};
use etcd_backoff::Backoff;
use etcd_backup::catalog::{BackupKind, Warning};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::full::{BackupRequest, FullBackups, RetentionMode};
use crate::repository::Repository;

use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError, catch_panic};
use crate::host::{BackupEvent, PrefixRestoreResult};
use crate::jobs::{Job, JobKind};
use crate::keyspace::KeyReader;
use crate::pins;
use crate::snapshots::Snapshots;
use etcd_keys::Database;

/// The backoff between attempts of a prefix restore. Attempts are expensive, because each one reads
/// all data of a member.
const BACKOFF: Backoff = Backoff::from_secs(1, 30);

/// How long a prefix restore keeps retrying without progress before it fails. Clients would not
/// expect keys to reappear much later.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long a restore that has found too little space waits for a NOSPACE alarm before it fails. If
/// a client is filling the database, etcd raises the alarm soon, and the health probes report it
/// within this time.
const ALARM_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times the scheduler tries to write the final result of a prefix restore to the state
/// store.
const MAX_SAVE_ATTEMPTS: u32 = 20;

fn is_running(restore: &PartialRestore) -> bool {
    restore.state == PartialState::Running
}

pub(crate) struct PrefixRestore {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    keys: Arc<KeyReader>,
    snapshots: Arc<Snapshots>,
    full: Arc<FullBackups>,

    /// The keys of the backup being restored. `None` before the running restore has read them, and
    /// after it has ended.
    backup_keys: watch::Sender<Option<Arc<Database>>>,
    stop_requested: watch::Sender<bool>,
    /// The parent of all jobs of the latest prefix restore. Its current step is shown to the
    /// operator.
    root_job: watch::Sender<Job>,
    /// Serializes the requests that begin or stop a prefix restore.
    request_lock: tokio::sync::Mutex<()>,
}

impl PrefixRestore {
    pub(crate) fn new(
        repository: Arc<Repository>,
        keys: Arc<KeyReader>,
        snapshots: Arc<Snapshots>,
        full: Arc<FullBackups>,
    ) -> Self {
        PrefixRestore {
            env: Arc::clone(&repository.env),
            repository,
            keys,
            snapshots,
            full,

            backup_keys: watch::Sender::default(),
            stop_requested: watch::Sender::default(),

            root_job: watch::Sender::default(),
            request_lock: tokio::sync::Mutex::default(),
        }
    }

    async fn save(&self, restore: &PartialRestore) -> Result<(), KeyspaceError> {
        let saved = self.env.host.save_prefix_restore(restore.clone()).await;
        saved.map_err(KeyspaceError::NotPersisted)
    }

    /// Updates the progress of the latest prefix restore in memory, without waking the tasks that
    /// wait for state changes.
    pub(crate) fn update_progress(&self, change: impl FnOnce(&mut PartialRestore)) {
        if let Some(restore) = &mut self.env.state().restore.prefix_restore {
            change(restore);
        }
    }

    fn set_latest(&self, restore: Option<PartialRestore>) {
        self.env
            .update(|state| state.restore.prefix_restore = restore);
    }

    fn latest_or_default(&self) -> PartialRestore {
        self.env
            .state()
            .restore
            .prefix_restore
            .clone()
            .unwrap_or_default()
    }

    /// Returns the latest prefix restore, whether it is running or has ended.
    ///
    /// # Errors
    ///
    /// Fails if there has been no prefix restore.
    pub(crate) fn partial_restore(&self) -> Result<PartialRestore, KeyspaceError> {
        let restore = self.env.state().restore.prefix_restore.clone();
        let mut restore = restore.ok_or(KeyspaceError::NoRestore)?;
        if is_running(&restore) {
            restore.why = Some(self.root_job.borrow().step()).filter(|it| !it.is_empty());
        }
        Ok(restore)
    }

    /// Loads the prefix restore that the previous scheduler has persisted, and resumes it if it was
    /// still running.
    pub(crate) fn resume_partial_restore(
        self: &Arc<Self>,
        stored: Result<Option<PartialRestore>, String>,
    ) {
        match stored {
            Ok(Some(restore)) if is_running(&restore) => self.spawn_restore(restore),
            Ok(restore) => self.set_latest(restore),
            Err(why) => self.record_unreadable_restore(&why),
        }
        self.report_result();
    }

    /// Reports the result of a finished prefix restore to the host, which ends the operation that
    /// tracks it. Does nothing while the restore runs, and is idempotent.
    fn report_result(&self) {
        let Ok(restore) = self.partial_restore() else {
            return;
        };
        let cause = format!(
            "it {}: {}",
            restore.state.status_phrase(),
            restore.progress()
        );
        let stopped_by = self.env.state().restore.prefix_stopped_by.clone();
        let result = match (restore.state, stopped_by) {
            (PartialState::Running, _) => return,
            (PartialState::Complete, _) => PrefixRestoreResult::Complete,
            (PartialState::Stopped, Some(by)) => {
                PrefixRestoreResult::Stopped { by, cause }
            }
            (PartialState::Failed | PartialState::Stopped, _) => {
                PrefixRestoreResult::Failed(cause)
            }
        };
        let begun_at_ms = (restore.begun_at_ms > 0).then_some(restore.begun_at_ms);
        self.env.host.end_prefix_restore(begun_at_ms, result);
    }

    /// Records a failed prefix restore when the persisted one cannot be read. That restore may have
    /// been in progress, so operators have to be informed.
    fn record_unreadable_restore(&self, why: &str) {
        let mut failed_restore = PartialRestore {
            state: PartialState::Failed,
            why: Some(format!("it is not known how far it came: {why}")),
            ..PartialRestore::default()
        };
        "unknown".clone_into(&mut failed_restore.order.backup);
        self.set_latest(Some(failed_restore));
    }

    /// Persists a prefix restore and starts it. Repeating the request of the running restore just
    /// returns that restore.
    ///
    /// # Errors
    ///
    /// Fails if a different prefix restore is in progress, or if `order` is for another cluster.
    pub(crate) async fn begin_partial_restore(
        self: &Arc<Self>,
        order: PrefixOrder,
        requested_by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        let _guard = self.request_lock.lock().await;
        match self.partial_restore().ok().filter(is_running) {
            Some(running) if running.order == order => return Ok(running),
            Some(_) => return Err(KeyspaceError::Busy),
            None => self.validate_cluster(&order)?,
        }
        let restore = PartialRestore {
            order,
            by: requested_by.to_string(),
            begun_at_ms: self.env.now_ms(),
            ..PartialRestore::default()
        };
        self.save(&restore).await?;
        self.announce_request(
            format!("restore a prefix of {}", restore.order.backup),
            requested_by,
        );
        self.spawn_restore(restore.clone());
        Ok(restore)
    }

    /// Stops the running prefix restore, or dismisses the failure of the last one.
    ///
    /// # Errors
    ///
    /// Fails if there has been no prefix restore.
    pub(crate) async fn stop_partial_restore(
        &self,
        requested_by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        let _guard = self.request_lock.lock().await;
        let mut restore = self.partial_restore()?;
        match restore.state {
            PartialState::Complete | PartialState::Stopped => return Ok(restore),
            PartialState::Running => {
                self.env.state().restore.prefix_stopped_by =
                    Some(requested_by.to_owned());
                self.stop_requested.send_replace(true);
            }
            PartialState::Failed => {
                restore.state = PartialState::Stopped;
                self.save(&restore).await?;
                self.set_latest(Some(restore));
            }
        }
        self.announce_request("stop the partial restore".to_owned(), requested_by);
        self.env
            .wait_until(|state| {
                !state
                    .restore
                    .prefix_restore
                    .as_ref()
                    .is_some_and(is_running)
            })
            .await;
        self.partial_restore()
    }

    fn announce_request(&self, request: String, requested_by: &str) {
        self.env.host.announce(BackupEvent {
            kind: What::OperatorRequest {
                request,
                taken: true,
            },
            why: None,
            requested_by: Some(requested_by.to_owned()),
        });
    }

    fn spawn_restore(self: &Arc<Self>, restore: PartialRestore) {
        self.stop_requested.send_replace(false);
        let hold = self.repository.hold(&restore.order.backup);
        self.repository.pin_restore_source(&restore.order.backup);
        let request = self.env.operator_root_job(restore.begun_at_ms);
        self.root_job.send_replace(request.clone());
        self.set_latest(Some(restore));
        let this = Arc::clone(self);
        self.env.jobs.spawn(async move { let mut is_stopped = this.stop_requested.subscribe();
            let work = catch_panic(
                this.env
                    .jobs
                    .run(JobKind::PrefixRestore, &request, |job| this.write_with_retries(job)),
            );
            let (state, why) = tokio::select! {
                ended = Box::pin(work) => match ended.unwrap_or_else(|why| Err(why.into())) {
                    Ok(()) => (PartialState::Complete, None),
                    Err(why) => (PartialState::Failed, Some(why.to_string())),
                },
                _ = is_stopped.wait_for(|it| *it) => (PartialState::Stopped, None),
            };
            let before = this.latest_or_default();
            let ended = PartialRestore {
                state,
                why,
                ..before
            };
            // Persist the pin on the source backup before persisting the end of the restore. Until
            // the end is persisted, the next scheduler would resume the restore, and so protect the
            // source itself.
            this.repository.pin_restore_source(&ended.order.backup);
            this.env.persist().await;
            drop(hold);
            let has_restored_all = ended.state == PartialState::Complete
                && ended.order.prefixes().any(String::is_empty);
            this.record_final_state(ended).await;
            // Only a newer backup clears the warning about lost keys, so take one if all keys were
            // restored. After the restore of a single prefix, other keys may still be missing.
            let warnings = this.repository.catalog().warnings(None, None);
            if has_restored_all
                && warnings
                    .iter()
                    .any(|warning| matches!(warning, Warning::SuspectedDataLoss { .. }))
            {
                // Neither an operator nor an option has asked for this backup, so it must not cause
                // the deletion of any other backup.
                let request = BackupRequest {
                    retention: RetentionMode::Never,
                    ..BackupRequest::regular("the end of a prefix restore")
                };
                if let Ok(running) = this.full.submit_when_idle(request).await {
                    // A failed backup is already reported as an event and as a warning.
                    let _ = running.result().await;
                }
            }
        });
    }

    async fn write_with_retries(self: &Arc<Self>, job: Job) -> Result<(), KeyspaceError> {
        let (order, job) = (self.latest_or_default().order, &job);
        let (mut backup, mut most_written) = (None, 0);
        let hold_safety_backup = || {
            self.latest_or_default()
                .saved_as
                .map(|id| self.repository.hold(&id))
        };
        let mut hold = hold_safety_backup();
        let (mut failing_since, mut failures) = (None, 0);
        loop {
            let attempt = async {
                self.validate_cluster(&order)?;
                // Read the source backup before taking the safety backup, so that no safety backup
                // is wasted if the source is damaged.
                let backup = match &backup {
                    Some(read) => read,
                    None => &*backup.insert(self.read_backup_values(&order, job).await?),
                };
                self.backup_keys.send_replace(Some(Arc::clone(backup)));
                self.take_safety_backup(job).await?;
                hold = hold_safety_backup();
                let written = self.env.while_locked(self.write_back(
                    &order,
                    Arc::clone(backup),
                    job,
                ));
                written.await.map_err(BackupError::from)?
            };
            let why = match attempt.await {
                Err(why) if why.is_transient() => why,
                Err(why @ KeyspaceError::OverQuota(..)) => {
                    if !self.wait_for_alarm(true, ALARM_TIMEOUT).await {
                        return Err(why);
                    }
                    why
                }
                ended => return ended,
            };
            let written = self.latest_or_default().keys.writes();
            if written > most_written {
                (most_written, failing_since, failures) = (written, None, 0);
            }
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if failing_for >= RETRY_TIMEOUT {
                return Err(why);
            }
            warn!(%why, "the partial restore is tried again");
            job.set_step(format!("waiting to try again: {why}"));
            failures += 1;
            sleep(BACKOFF.delay(failures)).await;
            // While the NOSPACE alarm is raised, the snapshot of another attempt would delay the
            // defragmentation that clears the alarm.
            if self.wait_for_alarm(true, Duration::ZERO).await {
                job.set_step("waiting until the NOSPACE alarm is cleared");
                let remaining = RETRY_TIMEOUT.saturating_sub(failing_for);
                if !job.wait_for(self.wait_for_alarm(false, remaining)).await {
                    return Err(why);
                }
                failures = 0;
            }
        }
    }

    /// Takes a safety backup of the current data, unless this restore already has one.
    ///
    /// One safety backup is enough for all attempts: the restore writes only keys that have not
    /// changed since its preview, so any backup from after the preview has every value that gets
    /// overwritten.
    async fn take_safety_backup(
        self: &Arc<Self>,
        job: &Job,
    ) -> Result<(), KeyspaceError> {
        let mut restore = self.latest_or_default();
        if restore.saved_as.is_some() {
            return Ok(());
        }
        self.env.cluster.wait_for_probes().await;
        // Without a quorum, the safety backup would come from a member that may be behind.
        if let Some(why) = &self.env.view().members.snapshot_obstacle {
            return Err(KeyspaceError::NoSnapshot(why.clone()));
        }
        self.root_job
            .borrow()
            .set_step("saving the current data as a backup");
        let restored = format!(
            "{} {}",
            BackupKind::PARTIAL_RESTORE_MARKER,
            restore.order.backup
        );
        let request = BackupRequest::safety(&restored, job);
        // The safety backup runs to completion even if the restore is stopped.
        let safety_backup =
            async { self.full.submit_when_idle(request).await?.result().await };
        let safety_backup = safety_backup
            .await
            .map_err(KeyspaceError::SafetyBackupFailed)?
            .manifest;
        if safety_backup.revision < restore.order.revision {
            return Err(KeyspaceError::FutureRevision(
                restore.order.revision,
                safety_backup.revision,
            ));
        }
        // Only this safety backup has the values that are about to be overwritten, so later safety
        // backups must not displace it.
        self.repository.pin(pins::safety_backup(&safety_backup));
        self.env.persist().await;
        restore.saved_as = Some(safety_backup.id);
        self.save(&restore).await?;
        self.update_progress(|it| it.saved_as = restore.saved_as);
        Ok(())
    }

    async fn record_final_state(&self, ended: PartialRestore) {
        for _ in 0..MAX_SAVE_ATTEMPTS {
            let Err(why) = self.save(&ended).await else {
                break;
            };
            // If the result is never persisted, the next scheduler runs the restore again. That is
            // safe, because no key is written twice.
            warn!(%why, "the end of the partial restore is not stored");
            self.root_job.borrow().set_step(why.to_string());
            sleep(BACKOFF.delay(1)).await;
        }
        let id = ended.order.backup.clone();
        let how = format!("it {}: {}", ended.state.status_phrase(), ended.progress());
        info!(id, how, "the partial restore has ended");
        self.env
            .announce(What::PartialRestoreEnded { id }, Some(how));
        self.backup_keys.send_replace(None);
        self.set_latest(Some(ended));
        self.report_result();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::samples;

    #[tokio::test]
    async fn one_runs_at_a_time_until_it_is_stopped_for_good() {
        let directory = tempfile::tempdir().unwrap();
        let (options, store) = (samples::options_in(directory.path()), Arc::default());
        let scheduler =
            || samples::backups_with_state(&options, samples::healthy_view(), &store);
        let (first, next) = (scheduler(), scheduler());
        // Hold the key reader's lock in both schedulers, so that neither can read the backup and
        // the restore stays running.
        let job = Job::default();
        let _guards = (
            first.keys.acquire_read_lock(&job).await,
            next.keys.acquire_read_lock(&job).await,
        );
        let begin = |backup: &str| {
            let order = PrefixOrder {
                backup: backup.into(),
                prefix: "/secret/".into(),
                cluster_id: first.env.cluster_id(),
                ..PrefixOrder::default()
            };
            first.begin_prefix_restore(order, "alice")
        };
        let begun = begin("1").await.unwrap();
        assert_eq!(begin("1").await.unwrap().begun_at_ms, begun.begun_at_ms);
        assert!(matches!(begin("2").await, Err(KeyspaceError::Busy)));

        next.resume_prefix_restore(Ok(store.prefix_restore.read()));
        assert!(
            next.repository.in_use().is_being_restored("1")
                && !next.repository.in_use().is_being_restored("2")
        );
        assert!(is_running(&next.facts().prefix_restore.unwrap()));

        let stopped = next.stop_prefix_restore("bob").await.unwrap();
        let result = next.host.prefix_restore_result();
        assert!(
            matches!(&result, Some(PrefixRestoreResult::Stopped { by, .. }) if by == "bob"),
            "{result:?}"
        );
        assert_eq!(stopped.state, PartialState::Stopped);
        assert!(!next.repository.in_use().is_being_restored("1"));
        let last = scheduler();
        last.resume_prefix_restore(Ok(store.prefix_restore.read()));
        assert_eq!(last.prefix_restore.partial_restore().unwrap(), stopped);
    }
}
