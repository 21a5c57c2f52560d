//! Persists the event loop's state in the state store.
//!
//! A commit to disk can take seconds. It runs on a separate thread, and until it completes, the
//! loop acknowledges nothing and starts no action. Events that arrive in the meantime are queued,
//! and are then persisted together in one commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::Authority;
use etcd_planner::status::SchedulerFacts;
use etcd_planner::{PersistedState, WaitingReason};
use tracing::{info, warn};

use super::{EventLoop, LoopError};
use crate::adapters::store::StoreError;
use crate::cycle::failpoint::{self, EVENT, Stage};
use crate::state::clock;
use crate::state::published::Published;

/// How often the event loop retries while the state store is unreachable.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How often the event loop publishes its state after an uninstall, so that liveness checks see
/// that it is still running.
const UNINSTALLED_PUBLISH_INTERVAL: Duration = Duration::from_secs(5);

/// A commit that takes longer than this is reported to operators as slow. The report is updated
/// with the elapsed time at the same interval.
const SLOW_COMMIT_THRESHOLD: Duration = Duration::from_secs(1);

impl EventLoop {
    /// Writes `state` to the state store if it has changed. `effects` has the names of the effects
    /// that wait for this write, which select the failpoints for crash tests.
    pub(super) async fn persist(
        &mut self,
        state: &PersistedState,
        effects: &[&'static str],
    ) -> Result<(), LoopError> {
        let state = &*self.model.in_calendar_time(state);
        if *state == self.stored {
            return Ok(());
        }
        let failpoints = if effects.is_empty() {
            &[EVENT]
        } else {
            effects
        };
        failpoints
            .iter()
            .for_each(|point| failpoint::hit(Stage::BeforeStore, point));
        self.version = self.save(state.clone()).await?;
        failpoints
            .iter()
            .for_each(|point| failpoint::hit(Stage::AfterStore, point));
        self.delete_unused_binaries(state);
        if state.ca_state() != self.stored.ca_state() {
            self.open_cas(state.ca_state());
        }
        self.stored = state.clone();
        self.wiring.metrics.note_store_write();
        Ok(())
    }

    async fn save(&mut self, state: PersistedState) -> Result<u64, StoreError> {
        let (store, version) = (Arc::clone(&self.store), self.version);
        let started = Instant::now();
        let mut saving = tokio::task::spawn_blocking(move || {
            failpoint::slow_down();
            store.save(&state, version)
        });
        loop {
            match tokio::time::timeout(SLOW_COMMIT_THRESHOLD, &mut saving).await {
                Ok(Ok(saved)) => return saved,
                Ok(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
                Err(_) => {
                    self.exclude_store_wait_from_pause();
                    self.publish_slow_store(started.elapsed().as_secs());
                }
            }
        }
    }

    /// Keeps the time spent waiting for the state store from being mistaken for a pause of the
    /// process, because probes continue during that wait. A real pause is left to be detected at
    /// the next clock reading, because the model must not change in the middle of a planner pass.
    fn exclude_store_wait_from_pause(&mut self) {
        let now = clock::monotonic_time();
        if now.since(self.awake_at) <= super::PAUSED_AFTER {
            self.awake_at = now;
        }
    }

    /// Reports in the published state that a commit has been running for `seconds`. The rest of the
    /// published state stays, because it still matches what is stored.
    fn publish_slow_store(&self, seconds: u64) {
        let why = format!("the state store has been writing for {seconds} s");
        warn!(why, "the state store is slow; nothing is started meanwhile");
        self.wiring.published.send_modify(|published| {
            let facts = SchedulerFacts {
                service_waiting: Some(WaitingReason::NoStore { why }),
                ..published.facts.clone()
            };
            *published = Arc::new(Published {
                at: clock::now(),
                taken: Instant::now(),
                ..published.with_facts(facts)
            });
        });
    }

    /// Schedules a retry after a transient error of the state store, and returns any other error.
    /// The loop starts and acknowledges nothing until it is certain that this scheduler still owns
    /// the store.
    pub(super) fn wait_for_store(&mut self, error: StoreError) -> Result<(), LoopError> {
        if !error.passes_by() {
            return Err(error.into());
        }
        let why = error.to_string();
        warn!(
            why,
            "waiting for the state store; nothing is started meanwhile"
        );
        self.wake_at = Instant::now() + STORE_RETRY_INTERVAL;
        self.publish_waiting_reason(WaitingReason::NoStore { why });
        Ok(())
    }

    /// Completes an uninstall: deletes the state on the first call, and publishes on every call
    /// that the service is removed. DC/OS waits for that status before it removes the scheduler.
    pub(super) fn finish_uninstall(&mut self) -> Result<(), LoopError> {
        if !self.has_left {
            self.store.delete()?;
            self.has_left = true;
            // Ends the Mesos subscription, because subscribing again would recreate the removed
            // framework.
            self.wiring.unsubscribe.cancel();
            self.send_responses();
            info!("the service is removed, and its state is deleted");
        }
        self.wake_at = Instant::now() + UNINSTALLED_PUBLISH_INTERVAL;
        let uninstall = self.model.state.uninstall().into_iter();
        let left_behind = uninstall
            .flat_map(|uninstall| &uninstall.left_behind)
            .cloned();
        self.publish_waiting_reason(WaitingReason::Uninstalled {
            left_behind: left_behind.collect(),
        });
        Ok(())
    }

    fn publish_waiting_reason(&self, reason: WaitingReason) {
        let facts = SchedulerFacts {
            service_waiting: Some(reason),
            ..SchedulerFacts::default()
        };
        let mut published = Published::of(&self.model, facts, clock::monotonic())
            .assessed_at(self.awake_at);
        // Keeps the last published volumes. Backup retention and operators act on them, so they
        // must not see a state that may never be stored. `needs_task_list` is kept too, because
        // only a planner pass can act on the task list.
        let last = Arc::clone(&self.wiring.published.borrow());
        published.volumes.clone_from(&last.volumes);
        published.needs_task_list = last.needs_task_list;
        self.wiring.published.send_replace(Arc::new(published));
    }

    /// Updates the CAs and the scheduler's own client certificate after the CA rotation has reached
    /// a new stage.
    fn open_cas(&self, ca_generations: &Authority) {
        if let Err(error) = self.wiring.certificates.open(ca_generations) {
            warn!(%error, "cannot open the CAs");
        }
    }

    /// Deletes the scheduler's copies of the binaries that neither `state` nor the target refers to
    /// any more.
    fn delete_unused_binaries(&self, state: &PersistedState) {
        let binaries_of = |state: &PersistedState| -> Vec<Programs> {
            let launch_configs = state.launch_configs();
            launch_configs
                .map(|launch_config| launch_config.program.clone())
                .collect()
        };
        let mut needed = binaries_of(state);
        let are_all_needed = self
            .stored
            .launch_configs()
            .all(|launch_config| needed.contains(&launch_config.program));
        if are_all_needed {
            return;
        }
        needed.extend(self.model.target.all_binaries().cloned());
        let artifacts = Arc::clone(&self.wiring.files.artifacts);
        tokio::task::spawn_blocking(move || artifacts.forget_all_but(needed.iter()));
    }
}
