//! How the event loop keeps its state in the state store.
//!
//! A disk can take seconds for a commit. Storing runs on a thread of its own, and while it lasts,
//! nothing is acknowledged or begun. What comes meanwhile waits, and is stored with one commit.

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

/// While the state store cannot be reached.
const LOOK_FOR_STORE_EVERY: Duration = Duration::from_secs(1);

/// Liveness checks want to see that the loop turns.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// A commit that takes longer is told to operators, and how long it has taken, as often.
const IS_SLOW_AFTER: Duration = Duration::from_secs(1);

impl EventLoop {
    /// Stores a state, if it is new. `effects` are those that wait for it.
    pub(super) async fn persist(
        &mut self,
        state: &PersistedState,
        effects: &[&'static str],
    ) -> Result<(), LoopError> {
        let state = &*self.model.in_calendar_time(state);
        if *state == self.stored {
            return Ok(());
        }
        let points = if effects.is_empty() {
            &[EVENT]
        } else {
            effects
        };
        points
            .iter()
            .for_each(|point| failpoint::hit(Stage::BeforeStore, point));
        self.version = self.save(state.clone()).await?;
        points
            .iter()
            .for_each(|point| failpoint::hit(Stage::AfterStore, point));
        self.let_go_of_programs(state);
        if state.authority() != self.stored.authority() {
            self.open_authorities(state.authority());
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
            match tokio::time::timeout(IS_SLOW_AFTER, &mut saving).await {
                Ok(Ok(saved)) => return saved,
                Ok(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
                Err(_) => {
                    self.skip_wait_for_store();
                    self.show_slow_store(started.elapsed().as_secs());
                }
            }
        }
    }

    /// Probes continue while the loop waits for its store, so that wait is no pause. A real pause is left for the next
    /// reading of the clock, since the model must not change in the middle of a pass.
    fn skip_wait_for_store(&mut self) {
        let now = clock::monotonic_time();
        if now.since(self.awake_at) <= super::PAUSED_AFTER {
            self.awake_at = now;
        }
    }

    /// What was shown last is still what is stored.
    fn show_slow_store(&self, seconds: u64) {
        let why = format!("the state store has been writing for {seconds} s");
        warn!(why, "the state store is slow; nothing is started meanwhile");
        self.wiring.published.send_modify(|shown| {
            let facts = SchedulerFacts {
                service_waiting: Some(WaitingReason::NoStore { why }),
                ..shown.facts.clone()
            };
            *shown = Arc::new(Published {
                at: clock::now(),
                taken: Instant::now(),
                ..shown.with_facts(facts)
            });
        });
    }

    /// Nothing is begun and nothing acknowledged before the store is surely ours again.
    pub(super) fn wait_for_store(&mut self, error: StoreError) -> Result<(), LoopError> {
        if !error.passes_by() {
            return Err(error.into());
        }
        let why = error.to_string();
        warn!(
            why,
            "waiting for the state store; nothing is started meanwhile"
        );
        self.wake_at = Instant::now() + LOOK_FOR_STORE_EVERY;
        self.show_without_plan(WaitingReason::NoStore { why });
        Ok(())
    }

    /// Deletes the state once, and shows from then on that the service is removed. DC/OS
    /// waits for that before it removes the scheduler.
    pub(super) fn leave(&mut self) -> Result<(), LoopError> {
        if !self.has_left {
            self.store.delete()?;
            self.has_left = true;
            // A framework that subscribes again would exist again.
            self.wiring.unsubscribe.cancel();
            self.answer();
            info!("the service is removed, and its state is deleted");
        }
        self.wake_at = Instant::now() + TELL_EVERY;
        let uninstall = self.model.state.uninstall().into_iter();
        let left_behind = uninstall
            .flat_map(|uninstall| &uninstall.left_behind)
            .cloned();
        self.show_without_plan(WaitingReason::Uninstalled {
            left_behind: left_behind.collect(),
        });
        Ok(())
    }

    fn show_without_plan(&self, why: WaitingReason) {
        let facts = SchedulerFacts {
            service_waiting: Some(why),
            ..SchedulerFacts::default()
        };
        let mut shown = Published::of(&self.model, facts, clock::monotonic())
            .assessed_at(self.awake_at);
        // Retention and operators act on the volumes, so they must not see a state that may never be stored. The need for
        // the task list is kept too, since only a pass can act on that list.
        let last = Arc::clone(&self.wiring.published.borrow());
        shown.volumes.clone_from(&last.volumes);
        shown.needs_task_list = last.needs_task_list;
        self.wiring.published.send_replace(Arc::new(shown));
    }

    /// Brings the authorities, and the scheduler's own certificate, to a new stage.
    fn open_authorities(&self, numbers: &Authority) {
        if let Err(error) = self.wiring.certificates.open(numbers) {
            warn!(%error, "cannot open the CAs");
        }
    }

    /// Removes copies of programs that the state does not name any more.
    fn let_go_of_programs(&self, state: &PersistedState) {
        let programs = |state: &PersistedState| -> Vec<Programs> {
            let launch_configs = state.launch_configs();
            launch_configs
                .map(|launch_config| launch_config.program.clone())
                .collect()
        };
        let mut needed = programs(state);
        let are_all_needed = self
            .stored
            .launch_configs()
            .all(|launch_config| needed.contains(&launch_config.program));
        if are_all_needed {
            return;
        }
        needed.extend(self.model.target.all_programs().cloned());
        let artifacts = Arc::clone(&self.wiring.files.artifacts);
        tokio::task::spawn_blocking(move || artifacts.forget_all_but(needed.iter()));
    }
}
