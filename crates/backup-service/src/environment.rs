//! The context that all workers of the backup service share: the cluster, the host, the running
//! jobs, and the state.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use etcd_api::What;
use futures_util::future::join_all;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::cluster::{Cluster, ClusterView, Initiator, RequestTimeouts};
use crate::config::Config;
use crate::disk::Disk;
use crate::error::LockNotHeld;
use crate::host::{BackupEvent, Host, HostSettings};
use crate::jobs::{Job, Jobs};
use crate::state::{PersistedState, State};

const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Environment {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) service_name: String,
    pub(crate) disk: Disk,
    /// This machine's name, if the default store is in a Mesos sandbox from which the next
    /// scheduler has to fetch it. `None` otherwise.
    pub(crate) sandbox_machine: Option<String>,
    pub(crate) jobs: Jobs,
    /// The `backup.*` options in effect.
    pub(crate) config: watch::Sender<Arc<Config>>,
    state: Mutex<State>,
    /// Wakes the tasks that wait for a change of the state.
    changes: watch::Sender<()>,
}

impl Environment {
    pub(crate) fn new(
        settings: HostSettings,
        config: Config,
        saved: PersistedState,
        cluster: Arc<dyn Cluster>,
        host: Arc<dyn Host>,
    ) -> Self {
        let state = State::resume(saved, &config, &settings.state_dir, host.now_ms());
        Environment {
            cluster,
            host,
            service_name: settings.service_name,
            disk: Disk::new(settings.state_dir, settings.disk_limit),
            sandbox_machine: settings.sandbox_machine,
            jobs: Jobs::default(),
            config: watch::Sender::new(Arc::new(config)),
            state: Mutex::new(state),
            changes: watch::Sender::default(),
        }
    }

    /// Locks the state. The lock is not reentrant, so a caller that holds the guard must not call a worker.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Locks the whole state, as [`Self::state`] does, and returns a guard for one part of it.
    pub(crate) fn lock_state_part<T>(
        &self,
        part: impl FnOnce(&mut State) -> &mut T,
    ) -> MappedMutexGuard<'_, T> {
        MutexGuard::map(self.state(), part)
    }

    /// Changes the state, and wakes the tasks that wait for a change.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.notify();
        result
    }

    /// Wakes the tasks that wait for a change of the state, including the task that reads the
    /// `BackupFacts`.
    pub(crate) fn notify(&self) {
        self.changes.send_replace(());
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Waits until `find` returns `Some` for the state. `find` is called again only after
    /// [`Self::update`] or [`Self::notify`].
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        let mut changes = self.subscribe();
        loop {
            let found = find(&self.state());
            if let Some(found) = found {
                return found;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }

    pub(crate) async fn wait_until(&self, predicate: impl Fn(&State) -> bool) {
        self.wait_for(|state| predicate(state).then_some(())).await;
    }

    /// Saves the state for the next scheduler. Returns when it is saved, or after a short timeout.
    pub(crate) async fn persist(&self) {
        self.host.save_state(&|| self.to_persisted()).await;
    }

    pub(crate) fn to_persisted(&self) -> PersistedState {
        let state = self.state();
        state.to_persisted(
            &self.config(),
            self.disk.state_dir(),
            self.sandbox_machine.as_deref(),
        )
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.host.now_ms()
    }

    pub(crate) fn view(&self) -> Arc<ClusterView> {
        self.cluster.view()
    }

    pub(crate) async fn wait_for_view(
        &self,
        predicate: impl Fn(&ClusterView) -> bool,
    ) -> Arc<ClusterView> {
        loop {
            let view = self.view();
            if predicate(&view) {
                return view;
            }
            self.cluster.changed(&view).await;
        }
    }

    /// Returns the cluster ID in the form that backup manifests use, or an empty string if there is
    /// no cluster yet.
    pub(crate) fn cluster_id(&self) -> String {
        self.view().id.map(|id| id.to_string()).unwrap_or_default()
    }

    /// Queries all running members, and returns the highest revision that they report. Returns
    /// `None` if no member responds.
    pub(crate) async fn current_revision(&self) -> Option<i64> {
        let view = self.view();
        let revision_requests = view.members.running_urls.iter().map(async |url| {
            let member = self
                .cluster
                .connect(url, RequestTimeouts::Default)
                .await
                .ok()?;
            Some(member.status().await.ok()?.revision)
        });
        join_all(revision_requests).await.into_iter().max()?
    }

    /// Returns the root job for a command that an operator gave at the wall-clock time
    /// `requested_at_ms`. A time in the future is treated as if it were equally far in the past.
    pub(crate) fn operator_root_job(&self, requested_at_ms: u64) -> Job {
        let age_ms = self.now_ms().abs_diff(requested_at_ms);
        Job::root(Initiator::Operator(
            self.host.monotonic_ms().saturating_sub(age_ms),
        ))
    }

    /// Adds an event to the event log, with `why` as its cause.
    pub(crate) fn announce(&self, what: What, why: Option<String>) {
        self.host.announce(BackupEvent {
            kind: what,
            why,
            requested_by: None,
        });
    }

    /// Waits until this scheduler holds the lock that makes it the active scheduler. In the
    /// meantime, the host reports why the lock is not held.
    pub(crate) async fn wait_for_lock(&self) {
        while !self.host.holds_lock() {
            sleep(LOCK_POLL_INTERVAL).await;
        }
    }

    /// Runs `work`, and cancels it as soon as this scheduler may have lost the lock that makes it
    /// the active scheduler. The lock is checked before every poll, so that a process that resumes
    /// after a pause takes no further step.
    pub(crate) fn while_locked<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, LockNotHeld>> {
        let mut work = Box::pin(work);
        let mut timer = interval(LOCK_POLL_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        poll_fn(move |context| {
            if !self.host.holds_lock() {
                return Poll::Ready(Err(LockNotHeld));
            }
            while timer.poll_tick(context).is_ready() {}
            work.as_mut().poll(context).map(Ok)
        })
    }
}
