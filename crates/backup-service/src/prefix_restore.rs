//! The life of a partial restore: stored before it begins, tried again after failures, and resumed by the
//! next scheduler. No member stops for it, so the planner has no part in it.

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

/// Each try reads all data of a member.
const BACKOFF: Backoff = Backoff::from_secs(1, 30);

/// Keys that come back much later would surprise their clients.
const GIVES_UP_AFTER: Duration = Duration::from_secs(15 * 60);
/// A client that fills the database raises NOSPACE soon after the restore has found too little space, and the probes show
/// it within this time.
const ALARM_SEEN_WITHIN: Duration = Duration::from_secs(10);
/// How often the end is offered to a state store that does not take it.
const STORE_TRIES: u32 = 20;

fn runs(restore: &PartialRestore) -> bool {
    restore.state == PartialState::Running
}

pub(crate) struct PrefixRestore {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    keys: Arc<KeyReader>,
    snapshots: Arc<Snapshots>,
    full: Arc<FullBackups>,

    /// The backup's keys, from when the restore in progress has read them until it ends.
    backup_keys: watch::Sender<Option<Arc<Database>>>,
    is_stopped: watch::Sender<bool>,
    /// The root of the jobs of the newest restore.
    request: watch::Sender<Job>,
    /// Held by the request that begins or stops one.
    asked: tokio::sync::Mutex<()>,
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
            is_stopped: watch::Sender::default(),

            request: watch::Sender::default(),
            asked: tokio::sync::Mutex::default(),
        }
    }

    async fn save(&self, restore: &PartialRestore) -> Result<(), KeyspaceError> {
        let saved = self.env.host.save_prefix_restore(restore.clone()).await;
        saved.map_err(KeyspaceError::NotStored)
    }

    /// Changes the progress of the newest restore, for which nobody waits.
    pub(crate) fn note(&self, change: impl FnOnce(&mut PartialRestore)) {
        if let Some(restore) = &mut self.env.state().restore.prefix {
            change(restore);
        }
    }

    fn set(&self, restore: Option<PartialRestore>) {
        self.env.update(|state| state.restore.prefix = restore);
    }

    fn get(&self) -> PartialRestore {
        self.env.state().restore.prefix.clone().unwrap_or_default()
    }

    /// The newest partial restore.
    ///
    /// # Errors
    ///
    /// If there was none.
    pub(crate) fn partial_restore(&self) -> Result<PartialRestore, KeyspaceError> {
        let restore = self.env.state().restore.prefix.clone();
        let mut restore = restore.ok_or(KeyspaceError::NoRestore)?;
        if runs(&restore) {
            restore.why = Some(self.request.borrow().step()).filter(|it| !it.is_empty());
        }
        Ok(restore)
    }

    /// Takes up what the scheduler before has left.
    pub(crate) fn resume_partial_restore(
        self: &Arc<Self>,
        stored: Result<Option<PartialRestore>, String>,
    ) {
        match stored {
            Ok(Some(restore)) if runs(&restore) => self.run_partial(restore),
            Ok(restore) => self.set(restore),
            Err(why) => self.note_unread(&why),
        }
        self.report_result();
    }

    /// Ends the operation of a partial restore that no longer runs. Repeating this changes nothing.
    fn report_result(&self) {
        let Ok(restore) = self.partial_restore() else {
            return;
        };
        let cause = format!("it {}: {}", restore.state.said(), restore.progress());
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

    /// It may have been under way, so operators have to know.
    fn note_unread(&self, why: &str) {
        let mut unread = PartialRestore {
            state: PartialState::Failed,
            why: Some(format!("it is not known how far it came: {why}")),
            ..PartialRestore::default()
        };
        "unknown".clone_into(&mut unread.order.backup);
        self.set(Some(unread));
    }

    /// Stores a partial restore, and begins it. An order that comes again while it runs changes nothing.
    ///
    /// # Errors
    ///
    /// If another one is under way, or the order is for another cluster.
    pub(crate) async fn begin_partial_restore(
        self: &Arc<Self>,
        order: PrefixOrder,
        by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        let _alone = self.asked.lock().await;
        match self.partial_restore().ok().filter(runs) {
            Some(running) if running.order == order => return Ok(running),
            Some(_) => return Err(KeyspaceError::Busy),
            None => self.validate_cluster(&order)?,
        }
        let restore = PartialRestore {
            order,
            by: by.to_string(),
            begun_at_ms: self.env.now_ms(),
            ..PartialRestore::default()
        };
        self.save(&restore).await?;
        self.tell_request(format!("restore a prefix of {}", restore.order.backup), by);
        self.run_partial(restore.clone());
        Ok(restore)
    }

    /// Stops the partial restore, or takes note of its failure.
    ///
    /// # Errors
    ///
    /// If there was none.
    pub(crate) async fn stop_partial_restore(
        &self,
        by: &str,
    ) -> Result<PartialRestore, KeyspaceError> {
        let _alone = self.asked.lock().await;
        let mut restore = self.partial_restore()?;
        match restore.state {
            PartialState::Complete | PartialState::Stopped => return Ok(restore),
            PartialState::Running => {
                self.env.state().restore.prefix_stopped_by = Some(by.to_owned());
                self.is_stopped.send_replace(true);
            }
            PartialState::Failed => {
                restore.state = PartialState::Stopped;
                self.save(&restore).await?;
                self.set(Some(restore));
            }
        }
        self.tell_request("stop the partial restore".to_owned(), by);
        self.env
            .wait_until(|state| !state.restore.prefix.as_ref().is_some_and(runs))
            .await;
        self.partial_restore()
    }

    fn tell_request(&self, request: String, by: &str) {
        self.env.host.announce(BackupEvent {
            what: What::OperatorRequest {
                request,
                taken: true,
            },
            why: None,
            asked_by: Some(by.to_owned()),
        });
    }

    fn run_partial(self: &Arc<Self>, restore: PartialRestore) {
        self.is_stopped.send_replace(false);
        let hold = self.repository.hold(&restore.order.backup);
        self.repository.pin_restore_source(&restore.order.backup);
        let request = self.env.operator_request(restore.begun_at_ms);
        self.request.send_replace(request.clone());
        self.set(Some(restore));
        let this = Arc::clone(self);
        self.env.jobs.spawn(async move { let mut is_stopped = this.is_stopped.subscribe();
            let work = catch_panic(
                this.env
                    .jobs
                    .run(JobKind::PrefixRestore, &request, |job| this.try_until_written(job)),
            );
            let (state, why) = tokio::select! {
                ended = Box::pin(work) => match ended.unwrap_or_else(|why| Err(why.into())) {
                    Ok(()) => (PartialState::Complete, None),
                    Err(why) => (PartialState::Failed, Some(why.to_string())),
                },
                _ = is_stopped.wait_for(|it| *it) => (PartialState::Stopped, None),
            };
            let before = this.get();
            let ended = PartialRestore {
                state,
                why,
                ..before
            };
            // Saved before the end is: until then, the next scheduler resumes the restore and holds its source.
            this.repository.pin_restore_source(&ended.order.backup);
            this.env.persist().await;
            drop(hold);
            let has_restored_all = ended.state == PartialState::Complete
                && ended.order.prefixes().any(String::is_empty);
            this.end_partial(ended).await;
            // Only a newer backup ends the advice to restore. After one prefix, other keys may still be missing.
            let warnings = this.repository.catalog().warnings(None, None);
            if has_restored_all
                && warnings
                    .iter()
                    .any(|warning| matches!(warning, Warning::Worse { .. }))
            {
                // Neither an operator nor an option has asked for it, so it deletes no other one.
                let request = BackupRequest {
                    retention: RetentionMode::Never,
                    ..BackupRequest::regular("the end of a prefix restore")
                };
                if let Ok(running) = this.full.submit_when_idle(request).await {
                    // A failure is an event and a warning.
                    let _ = running.result().await;
                }
            }
        });
    }

    async fn try_until_written(self: &Arc<Self>, job: Job) -> Result<(), KeyspaceError> {
        let (order, job) = (self.get().order, &job);
        let (mut backup, mut most) = (None, 0);
        let hold_saved = || self.get().saved_as.map(|id| self.repository.hold(&id));
        let mut hold = hold_saved();
        let (mut failing_since, mut failures) = (None, 0);
        loop {
            let tried = async {
                self.validate_cluster(&order)?;
                // Read first: a damaged backup must not cost another one.
                let backup = match &backup {
                    Some(read) => read,
                    None => &*backup.insert(self.values_for(&order, job).await?),
                };
                self.backup_keys.send_replace(Some(Arc::clone(backup)));
                self.save_present(job).await?;
                hold = hold_saved();
                let written = self.env.while_locked(self.write_back(
                    &order,
                    Arc::clone(backup),
                    job,
                ));
                written.await.map_err(BackupError::from)?
            };
            let why = match tried.await {
                Err(why) if why.is_transient() => why,
                Err(why @ KeyspaceError::OverQuota(..)) => {
                    if !self.sees_alarm(true, ALARM_SEEN_WITHIN).await {
                        return Err(why);
                    }
                    why
                }
                ended => return ended,
            };
            let written = self.get().keys.writes();
            if written > most {
                (most, failing_since, failures) = (written, None, 0);
            }
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if failing_for >= GIVES_UP_AFTER {
                return Err(why);
            }
            warn!(%why, "the partial restore is tried again");
            job.set_step(format!("waiting to try again: {why}"));
            failures += 1;
            sleep(BACKOFF.delay(failures)).await;
            // The snapshot of another try would hold up the defragmentation that clears the alarm.
            if self.sees_alarm(true, Duration::ZERO).await {
                job.set_step("waiting until the NOSPACE alarm is cleared");
                let remaining = GIVES_UP_AFTER.saturating_sub(failing_for);
                if !job.wait_for(self.sees_alarm(false, remaining)).await {
                    return Err(why);
                }
                failures = 0;
            }
        }
    }

    /// Only keys that have not changed since the preview are written. So one backup from after the
    /// preview has all values that are overwritten.
    async fn save_present(self: &Arc<Self>, job: &Job) -> Result<(), KeyspaceError> {
        let mut restore = self.get();
        if restore.saved_as.is_some() {
            return Ok(());
        }
        self.env.cluster.wait_for_probes().await;
        // Without a quorum, the backup would be that of a member that may be behind.
        if let Some(why) = &self.env.view().members.snapshot_obstacle {
            return Err(KeyspaceError::NoSnapshot(why.clone()));
        }
        self.request
            .borrow()
            .set_step("saving the current data as a backup");
        let restored = format!("{} {}", BackupKind::OF_A_PREFIX, restore.order.backup);
        let request = BackupRequest::safety(&restored, job);
        // A backup comes to its end also if the restore is stopped.
        let saved = async { self.full.submit_when_idle(request).await?.result().await };
        let saved = saved.await.map_err(KeyspaceError::NotSaved)?.manifest;
        if saved.revision < restore.order.revision {
            return Err(KeyspaceError::Ahead(restore.order.revision, saved.revision));
        }
        // It alone has the values that are about to be overwritten, so later safety backups must not displace it.
        self.repository.pin(pins::safety_backup(&saved));
        self.env.persist().await;
        restore.saved_as = Some(saved.id);
        self.save(&restore).await?;
        self.note(|it| it.saved_as = restore.saved_as);
        Ok(())
    }

    async fn end_partial(&self, ended: PartialRestore) {
        for _ in 0..STORE_TRIES {
            let Err(why) = self.save(&ended).await else {
                break;
            };
            // At worst the next scheduler runs it again, and writes no key twice.
            warn!(%why, "the end of the partial restore is not stored");
            self.request.borrow().set_step(why.to_string());
            sleep(BACKOFF.delay(1)).await;
        }
        let id = ended.order.backup.clone();
        let how = format!("it {}: {}", ended.state.said(), ended.progress());
        info!(id, how, "the partial restore has ended");
        self.env
            .announce(What::PartialRestoreEnded { id }, Some(how));
        self.backup_keys.send_replace(None);
        self.set(Some(ended));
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
            || samples::backups_with(&options, samples::healthy_view(), &store);
        let (first, next) = (scheduler(), scheduler());
        // Neither gets its turn to read the backup.
        let job = Job::default();
        let _turns = (first.keys.turn(&job).await, next.keys.turn(&job).await);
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
            next.repository.in_use().is_restored("1")
                && !next.repository.in_use().is_restored("2")
        );
        assert!(runs(&next.facts().prefix_restore.unwrap()));

        let stopped = next.stop_prefix_restore("bob").await.unwrap();
        let result = next.host.prefix_restore_result();
        assert!(
            matches!(&result, Some(PrefixRestoreResult::Stopped { by, .. }) if by == "bob"),
            "{result:?}"
        );
        assert_eq!(stopped.state, PartialState::Stopped);
        assert!(!next.repository.in_use().is_restored("1"));
        let last = scheduler();
        last.resume_prefix_restore(Ok(store.prefix_restore.read()));
        assert_eq!(last.prefix_restore.partial_restore().unwrap(), stopped);
    }
}
