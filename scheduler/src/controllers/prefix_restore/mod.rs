//! The life of a partial restore: stored before it begins, tried again after failures, and resumed by the
//! next scheduler. No member stops for it, so the planner has no part in it.

mod compaction;
mod writing_back;

use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_api::keys::{PartialRestore, PartialState, PrefixOrder};
use etcd_backoff::Backoff;
use etcd_backup::catalog::{BackupKind, Warning};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::adapters::members::snapshots::{self, Donors, can_be_taken};
use crate::adapters::store::Store;
use crate::controllers::backups::full::{BackupRequest, FullBackups, RetentionMode};
use crate::controllers::backups::repository::Repository;

use crate::controllers::backups::snapshots::Snapshots;
use crate::controllers::context::Context;
use crate::controllers::errors::{BackupError, KeyspaceError, catch_panic};
use crate::controllers::jobs::{Job, JobKind};
use crate::controllers::keyspace::{KeyReader, spawn_thread};
use crate::state::commands::Actor;
use crate::state::facts::Fact;
use crate::told::events::NewEvent;
use etcd_planner::model::state::OperationResult;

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

async fn put(store: &Arc<Store>, restore: &PartialRestore) -> Result<(), KeyspaceError> {
    let (store, restore) = (Arc::clone(store), restore.clone());
    spawn_thread(move || {
        let stored = store.put_partial_restore(restore);
        stored.map_err(|why| KeyspaceError::NotStored(why.to_string()))
    })
    .await
}

pub(crate) struct PrefixRestore {
    context: Arc<Context>,
    repository: Arc<Repository>,
    keys: Arc<KeyReader>,
    snapshots: Arc<Snapshots>,
    full: Arc<FullBackups>,

    /// The newest one.
    restore: watch::Sender<Option<PartialRestore>>,
    /// Set from when the restore in progress has read its backup until it ends.
    inputs: watch::Sender<Option<compaction::Inputs>>,
    is_stopped: watch::Sender<bool>,
    /// Who has last stopped one.
    stopped_by: watch::Sender<Option<String>>,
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
            context: Arc::clone(&repository.context),
            repository,
            keys,
            snapshots,
            full,
            restore: watch::Sender::default(),
            inputs: watch::Sender::default(),
            is_stopped: watch::Sender::default(),
            stopped_by: watch::Sender::default(),
            request: watch::Sender::default(),
            asked: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn note(&self, change: impl FnOnce(&mut PartialRestore)) {
        self.restore
            .send_modify(|it| it.as_mut().map_or((), change));
    }

    fn get(&self) -> PartialRestore {
        self.restore.borrow().clone().unwrap_or_default()
    }

    /// The newest partial restore.
    ///
    /// # Errors
    ///
    /// If there was none.
    pub(crate) fn partial_restore(&self) -> Result<PartialRestore, KeyspaceError> {
        let restore = self.restore.borrow().clone();
        let mut restore = restore.ok_or(KeyspaceError::NoRestore)?;
        if runs(&restore) {
            restore.why = Some(self.request.borrow().step()).filter(|it| !it.is_empty());
        }
        Ok(restore)
    }

    /// What `status` says of a partial restore that is under way, or has failed.
    pub(crate) fn partial_restore_warning(&self) -> Option<String> {
        let restore = self.partial_restore().ok()?;
        if matches!(
            restore.state,
            PartialState::Complete | PartialState::Stopped
        ) {
            return None;
        }
        let state = restore.state.said();
        Some(format!(
            "The partial restore of backup {} {state}: {}. See `partial-restore status`",
            restore.order.backup,
            restore.progress()
        ))
    }

    /// Takes up what the scheduler before has left.
    pub(crate) async fn resume_partial_restore(self: &Arc<Self>, store: &Arc<Store>) {
        let read = Arc::clone(store);
        match spawn_thread(move || Ok(read.partial_restore())).await {
            Ok(Ok(Some(restore))) if runs(&restore) => self.run_partial(store, restore),
            Ok(Ok(restore)) => drop(self.restore.send_replace(restore)),
            Ok(Err(why)) => self.note_unread(&why.to_string()),
            Err(why) => self.note_unread(&why.to_string()),
        }
        self.report_result();
    }

    /// Ends the operation of a partial restore that no longer runs. Repeating this changes nothing.
    pub(crate) fn report_result(&self) {
        let Ok(restore) = self.partial_restore() else {
            return;
        };
        let cause = format!("it {}: {}", restore.state.said(), restore.progress());
        let result = match (restore.state, self.stopped_by.borrow().clone()) {
            (PartialState::Running, _) => return,
            (PartialState::Complete, _) => OperationResult::Succeeded,
            (PartialState::Stopped, Some(by)) => OperationResult::Cancelled { by, cause },
            (PartialState::Failed | PartialState::Stopped, _) => {
                OperationResult::Failed(cause)
            }
        };
        self.context
            .results
            .send_detached(Fact::PartialRestoreEnded(result));
    }

    /// It may have been under way, so operators have to know.
    fn note_unread(&self, why: &str) {
        let mut unread = PartialRestore {
            state: PartialState::Failed,
            why: Some(format!("it is not known how far it came: {why}")),
            ..PartialRestore::default()
        };
        "unknown".clone_into(&mut unread.order.backup);
        self.restore.send_replace(Some(unread));
    }

    /// Stores a partial restore, and begins it. An order that comes again while it runs changes nothing.
    ///
    /// # Errors
    ///
    /// If another one is under way, or the order is for another cluster.
    pub(crate) async fn begin_partial_restore(
        self: &Arc<Self>,
        store: Arc<Store>,
        order: PrefixOrder,
        by: Actor,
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
            begun_at_ms: self.context.clock.now().0,
            ..PartialRestore::default()
        };
        put(&store, &restore).await?;
        self.tell_request(format!("restore a prefix of {}", restore.order.backup), by);
        self.run_partial(&store, restore.clone());
        Ok(restore)
    }

    /// Stops the partial restore, or takes note of its failure.
    ///
    /// # Errors
    ///
    /// If there was none.
    pub(crate) async fn stop_partial_restore(
        &self,
        store: &Arc<Store>,
        by: Actor,
    ) -> Result<PartialRestore, KeyspaceError> {
        let _alone = self.asked.lock().await;
        let mut restore = self.partial_restore()?;
        match restore.state {
            PartialState::Complete | PartialState::Stopped => return Ok(restore),
            PartialState::Running => {
                self.stopped_by.send_replace(Some(by.to_string()));
                self.is_stopped.send_replace(true);
            }
            PartialState::Failed => {
                restore.state = PartialState::Stopped;
                put(store, &restore).await?;
                self.restore.send_replace(Some(restore));
            }
        }
        self.tell_request("stop the partial restore".to_owned(), by);
        let mut newest = self.restore.subscribe();
        // Never fails: the sender is ours.
        let _ = newest.wait_for(|it| !it.as_ref().is_some_and(runs)).await;
        self.partial_restore()
    }

    fn tell_request(&self, request: String, by: Actor) {
        let taken = true;
        let mut event = NewEvent::of_service(What::OperatorRequest { request, taken });
        event.asked_by = Some(by);
        self.context
            .events
            .add(vec![event], self.context.clock.now());
    }

    fn run_partial(self: &Arc<Self>, store: &Arc<Store>, restore: PartialRestore) {
        self.is_stopped.send_replace(false);
        let hold = self.repository.hold(&restore.order.backup);
        self.repository.pin_restore_source(&restore.order.backup);
        let request = self.context.operator_request(restore.begun_at_ms);
        self.request.send_replace(request.clone());
        self.restore.send_replace(Some(restore));
        let (this, store) = (Arc::clone(self), Arc::clone(store));
        self.context.jobs.spawn(async move { let mut is_stopped = this.is_stopped.subscribe();
            let work = catch_panic(
                this.context
                    .jobs
                    .run(JobKind::PrefixRestore, &request, |job| this.try_until_written(&store, job)),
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
            this.context.persist().await;
            drop(hold);
            let has_restored_all = ended.state == PartialState::Complete
                && ended.order.prefixes().any(String::is_empty);
            this.end_partial(&store, ended).await;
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

    async fn try_until_written(
        self: &Arc<Self>,
        store: &Arc<Store>,
        job: Job,
    ) -> Result<(), KeyspaceError> {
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
                let inputs = (Arc::clone(store), Arc::clone(backup));
                self.inputs.send_replace(Some(inputs.clone()));
                self.save_present(store, job).await?;
                hold = hold_saved();
                let written =
                    self.context.fence.run(self.write_back(&order, inputs, job));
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
    async fn save_present(
        self: &Arc<Self>,
        store: &Arc<Store>,
        job: &Job,
    ) -> Result<(), KeyspaceError> {
        let mut restore = self.get();
        if restore.saved_as.is_some() {
            return Ok(());
        }
        let published = snapshots::source_candidates(&self.context.published).await;
        // Without a quorum, the backup would be that of a member that may be behind.
        if !can_be_taken(&published, Donors::Healthy) {
            return Err(KeyspaceError::NoSnapshot(snapshots::why_no_source(
                &published,
            )));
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
        restore.saved_as = Some(saved.id);
        put(store, &restore).await?;
        self.note(|it| it.saved_as = restore.saved_as);
        Ok(())
    }

    async fn end_partial(&self, store: &Arc<Store>, ended: PartialRestore) {
        for _ in 0..STORE_TRIES {
            let Err(why) = put(store, &ended).await else {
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
        let event = NewEvent::of_service(What::PartialRestoreEnded { id });
        self.context
            .events
            .add(vec![event.because(Some(how))], self.context.clock.now());
        self.inputs.send_replace(None);
        self.restore.send_replace(Some(ended));
        self.report_result();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[tokio::test]
    async fn one_runs_at_a_time_until_it_is_stopped_for_good() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path()).unwrap());
        let published = samples::published(&samples::healthy_model());
        let scheduler = || samples::backups(directory.path(), published.clone());
        let (first, next, by) = (scheduler(), scheduler(), Actor::named("alice"));
        // Neither gets its turn to read the backup.
        let job = Job::default();
        let _turns = (first.keys.turn(&job).await, next.keys.turn(&job).await);
        let begin = |backup: &str| {
            let order = PrefixOrder {
                backup: backup.into(),
                prefix: "/secret/".into(),
                cluster_id: first.context.cluster_id(),
                ..PrefixOrder::default()
            };
            first.prefix_restore.begin_partial_restore(
                Arc::clone(&store),
                order,
                by.clone(),
            )
        };
        let begun = begin("1").await.unwrap();
        assert_eq!(begin("1").await.unwrap().begun_at_ms, begun.begun_at_ms);
        assert!(matches!(begin("2").await, Err(KeyspaceError::Busy)));

        next.prefix_restore.resume_partial_restore(&store).await;
        assert!(
            next.repository.in_use().is_restored("1")
                && !next.repository.in_use().is_restored("2")
        );
        let warning = next.prefix_restore.partial_restore_warning().unwrap();
        assert!(warning.contains("1 is in progress") && !warning.contains("secret"));

        let stopped = next
            .prefix_restore
            .stop_partial_restore(&store, by.clone())
            .await
            .unwrap();
        assert_eq!(stopped.state, PartialState::Stopped);
        assert!(!next.repository.in_use().is_restored("1"));
        let last = scheduler();
        last.prefix_restore.resume_partial_restore(&store).await;
        assert_eq!(last.prefix_restore.partial_restore().unwrap(), stopped);
    }
}
