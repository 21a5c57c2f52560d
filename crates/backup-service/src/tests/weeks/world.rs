//! Runs one backup service on tokio's paused clock, and checks its invariants after every step.
//!
//! etcd and the disk take real time, so the simulated clock must not jump while they work. While a
//! job is active, the simulated clock runs a few times faster than real time. It jumps only when
//! all jobs are waiting, or when the slow connection or the slow store is known to be delaying a
//! job.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::pin::pin;

use etcd_api::backup_id::{self, Point};
use etcd_backup::catalog::View;
use etcd_client::{DeleteOptions, GetOptions, KvClient};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::faults::{SlowRelay, StoreFaults};
use super::*;
use crate::ClusterOrigin;
use crate::tests::stand_ins::AgentFaults;

pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// How far the simulated clock advances for each real millisecond.
const TICK: Duration = Duration::from_millis(4);
/// The simulated time that each chunk of a snapshot takes on the slow connection. It is below the
/// 30 s after which a snapshot from a silent member fails.
const CHUNK_TRANSFER_TIME: Duration = Duration::from_secs(20);
/// How long, in real time, the test waits for a future or a condition before it fails.
const REAL_TIME_LIMIT: Duration = Duration::from_secs(120);
/// The most unpinned backups that retention may leave. With the test's options it keeps one backup
/// of each kind, trigger and quality, the newest verified backup, and one base backup for
/// `backup.continuous_window`.
const MAX_UNPINNED_BACKUPS: usize = 12;

/// Which store the simulated service writes its backups to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreKind {
    /// `backup.store` names a directory.
    Directory,
    /// `backup.store` is not set, so the backups go to the scheduler's state directory, which is in
    /// a Mesos sandbox.
    DefaultInSandbox,
}

pub(super) struct Simulation {
    pub(super) rng: fastrand::Rng,
    pub(super) relay: SlowRelay,
    pub(super) store_faults: Arc<StoreFaults>,
    /// Whether the simulated agent reports every backup that it verifies as damaged.
    pub(super) reports_backups_damaged: bool,
    /// The path of the archive that `status` reports as the backup from before an etcd upgrade.
    pub(super) upgrade_archive: Option<String>,
    /// `None` only while etcd is being restarted or restored.
    etcd: Option<Etcd>,
    durable: DurableParts,
    scheduler: Scheduler,
    expectations: Vec<Expectation>,
    copied_bytes: Cell<u64>,
    /// Keeps a blocking task alive. While a blocking task runs, tokio does not auto-advance the
    /// paused clock, which would make requests to etcd time out at once.
    _no_auto_advance: std::sync::mpsc::Sender<()>,
}

/// The part of the simulated environment that survives a restart of the scheduler.
struct DurableParts {
    clock: Clock,
    options: Options,
    view: watch::Sender<Arc<ClusterView>>,
    state: Arc<StandInStateStore>,
    sandbox_machine: Option<String>,
    agent_faults: Arc<Mutex<AgentFaults>>,
    directories: Vec<TempDir>,
}

pub(super) struct StateCopy {
    backup_state: serde_json::Value,
    volume_backups: BTreeSet<String>,
}

struct Scheduler {
    backups: Instance,
    tasks: Vec<(&'static str, JoinHandle<()>)>,
}

/// The expectation that a backup or recovery point stays restorable until `until_ms`.
#[derive(Debug)]
struct Expectation {
    id: String,
    until_ms: u64,
    why: &'static str,
}

impl DurableParts {
    fn start_scheduler(&self, store: &Arc<StoreFaults>) -> Scheduler {
        let mut host = StandInHost::new(self.clock, &self.state);
        host.sandbox_machine.clone_from(&self.sandbox_machine);
        host.agent_faults = Arc::clone(&self.agent_faults);
        let faults = Arc::clone(store);
        host.store_layer = Box::new(move |store| faults.wrap(store));
        let backups = Instance::start(&self.options, &self.view, host);
        backups.resume_prefix_restore(Ok(self.state.prefix_restore.read()));
        let tasks = BackgroundTask::ALL
            .map(|(name, task)| (name, tokio::spawn(Arc::clone(&backups).run(task))));
        Scheduler {
            backups,
            tasks: tasks.into(),
        }
    }
}

impl Simulation {
    pub(super) async fn start(seed: u64, store: StoreKind) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let etcd = Etcd::start("ours").await;
        let line = SlowRelay::start(etcd.port).await;
        let view = samples::view_of_etcd(&etcd, line.port, samples::NOW_MS).await;
        // This value makes a snapshot large enough that, on the slow connection, it takes longer
        // than a job's deadline.
        let mut bulk = vec![0; 900_000];
        random.fill(&mut bulk);
        kv_client(&etcd)
            .await
            .put("/bulk/value", bulk, None)
            .await
            .unwrap();

        let (no_auto_advance, ended) = std::sync::mpsc::channel::<()>();
        spawn_blocking(move || ended.recv());
        tokio::time::pause();

        let [state, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut options = samples::options_in(state.path());
        let mut sandbox_machine = None;
        match store {
            StoreKind::Directory => options.backup.store = file_url(&backups),
            StoreKind::DefaultInSandbox => sandbox_machine = Some("agent-1".to_owned()),
        }
        options.backup.schedule = (4 * 3600).to_string();
        options.backup.keep_last = 1;
        options.backup.keep_hourly = 0;
        options.backup.keep_daily = 0;
        options.backup.keep_weekly = 0;
        options.backup.keep_monthly = 0;
        options.backup.verify = true;
        options.backup.continuous = true;
        options.backup.continuous_window = "1h".to_owned();
        let durable = DurableParts {
            clock: Clock::starting_at(samples::NOW_MS),
            options,
            view: watch::Sender::new(Arc::new(view)),
            state: Arc::default(),
            sandbox_machine,
            agent_faults: Arc::default(),
            directories: vec![state, backups],
        };
        let store = Arc::<StoreFaults>::default();
        Simulation {
            rng: random,
            relay: line,
            scheduler: durable.start_scheduler(&store),
            store_faults: store,
            reports_backups_damaged: false,
            upgrade_archive: None,
            etcd: Some(etcd),
            durable,
            expectations: Vec::new(),
            copied_bytes: Cell::default(),
            _no_auto_advance: no_auto_advance,
        }
    }

    pub(super) fn backups(&self) -> Instance {
        self.scheduler.backups.clone()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.durable.clock.now_ms()
    }

    pub(super) fn etcd(&self) -> &Etcd {
        self.etcd.as_ref().unwrap()
    }

    pub(super) fn edit_view(&self, edit: impl FnOnce(&mut ClusterView)) {
        self.scheduler.backups.cluster.edit_view(edit);
    }

    /// Gives the next scheduler an empty state directory and an empty state store.
    pub(super) fn discard_state(&mut self) {
        self.durable.state = Arc::default();
        self.replace_state_directory();
    }

    /// Gives the next scheduler an empty state directory, and returns the path of the previous
    /// directory.
    pub(super) fn replace_state_directory(&mut self) -> PathBuf {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = &mut self.durable.options.scheduler.state_dir;
        let former = std::mem::replace(state_dir, directory.path().to_owned());
        self.durable.directories.push(directory);
        former
    }

    pub(super) fn set_agent_faults(&self, faults: AgentFaults) {
        *self.durable.agent_faults.lock() = faults;
    }

    /// Returns a copy of the persisted state, as a backup of the state store would contain it now.
    pub(super) async fn copy_state(&mut self) -> StateCopy {
        self.settle().await;
        self.run(self.backups().persist()).await;
        StateCopy {
            backup_state: self.durable.state.backup_state.read().unwrap(),
            volume_backups: self.durable.view.borrow().volume_backups.clone(),
        }
    }

    pub(super) async fn roll_back_state(&mut self, copy: StateCopy) {
        self.settle().await;
        self.kill_scheduler().await;
        self.durable.state.backup_state.write(&copy.backup_state);
        self.edit_view(|view| view.volume_backups = copy.volume_backups);
        self.restart_scheduler().await;
    }

    pub(super) fn elapsed(&self) -> Duration {
        Duration::from_millis(self.now_ms() - samples::NOW_MS)
    }

    pub(super) async fn kill_scheduler(&mut self) {
        for (_, task) in self.scheduler.tasks.drain(..) {
            task.abort();
        }
        self.scheduler.backups.host.lose_lock();
        self.scheduler.backups.env.jobs.abort_all();
        tokio::task::yield_now().await;
    }

    /// Kills the scheduler, starts a new one on the same state store, and waits for its first
    /// listing of the backups.
    pub(super) async fn restart_scheduler(&mut self) {
        self.kill_scheduler().await;
        self.scheduler = self.durable.start_scheduler(&self.store_faults);
        let repository = Arc::clone(&self.scheduler.backups.repository);
        self.run_until("the first listing", || repository.listing_age().is_some())
            .await;
    }

    pub(super) async fn crash_member(&mut self) {
        let mut etcd = self.etcd.take().unwrap();
        self.run(etcd.crash_and_restart()).await;
        self.etcd = Some(etcd);
    }

    /// Replaces etcd with a new cluster restored from `snapshot`, and updates the service's view of
    /// the cluster. `source` is the ID of the backup that the snapshot came from.
    pub(super) async fn restore_member(&mut self, snapshot: &[u8], source: &str) {
        let mut etcd = self.etcd.take().unwrap();
        let token = format!("restored-{}", self.now_ms());
        self.run(etcd.restore(snapshot, &token)).await;
        let restored = samples::view_of_etcd(&etcd, self.relay.port, self.now_ms()).await;
        self.etcd = Some(etcd);
        self.edit_view(|view| {
            (view.id, view.started_at_ms) = (restored.id, restored.started_at_ms);
            view.origin = ClusterOrigin::Backup(source.to_owned());
            view.members = restored.members;
        });
    }

    async fn kv_client(&self) -> KvClient {
        kv_client(self.etcd.as_ref().unwrap()).await
    }

    pub(super) async fn put(&self, key: &str, value: &str) {
        self.kv_client().await.put(key, value, None).await.unwrap();
    }

    pub(super) async fn delete_prefix(&self, prefix: &str) {
        let all = DeleteOptions::new().with_prefix();
        self.kv_client()
            .await
            .delete(prefix, Some(all))
            .await
            .unwrap();
    }

    pub(super) async fn count_keys(&self, prefix: &str) -> usize {
        let all = GetOptions::new().with_prefix();
        self.kv_client()
            .await
            .get(prefix, Some(all))
            .await
            .unwrap()
            .kvs()
            .len()
    }

    /// Sleeps for one real millisecond, advances the simulated clock, and checks that no job is
    /// overdue.
    async fn tick(&self) {
        spawn_blocking(|| std::thread::sleep(Duration::from_millis(1)))
            .await
            .unwrap();
        let backups = &self.scheduler.backups;
        let copied = backups
            .full
            .attempt()
            .map_or(0, |backup| backup.copied_bytes);
        let has_copied = self.copied_bytes.replace(copied) < copied;
        let step = if has_copied && self.relay.is_slow() {
            CHUNK_TRANSFER_TIME
        } else if self.store_faults.is_delaying() {
            Duration::from_secs(1)
        } else {
            TICK
        };
        self.relay.release_chunk();
        advance(step).await;
        self.check_jobs();
    }

    fn check_jobs(&self) {
        let overdue = self.scheduler.backups.env.jobs.overdue();
        assert_eq!(overdue, [], "every job here is working");
        for (name, task) in &self.scheduler.tasks {
            assert!(!task.is_finished(), "the task {name} has ended");
        }
    }

    /// Advances the simulated clock until `work` completes, and returns its output.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let (started, mut work) = (std::time::Instant::now(), Box::pin(work));
        loop {
            assert!(
                started.elapsed() < REAL_TIME_LIMIT,
                "it does not end: {:?}",
                self.scheduler.backups.warnings()
            );
            let mut tick = pin!(self.tick());
            tokio::select! {
                biased;
                output = &mut work => return output,
                () = &mut tick => {}
            }
        }
    }

    pub(super) async fn run_until(
        &self,
        description: &str,
        condition: impl Fn() -> bool,
    ) {
        let started = std::time::Instant::now();
        while !condition() {
            assert!(
                started.elapsed() < REAL_TIME_LIMIT,
                "timed out waiting for {description}: {:?}",
                self.scheduler.backups.warnings()
            );
            self.tick().await;
        }
    }

    /// Runs `command` up to five times, because a request to etcd can time out on a busy machine. A
    /// real refusal occurs on every attempt, and fails the test.
    pub(super) async fn retry<T, E: Debug>(
        &self,
        description: &str,
        command: impl AsyncFn() -> Result<T, E>,
    ) -> T {
        let mut errors = Vec::new();
        while errors.len() < 5 {
            match self.run(command()).await {
                Ok(output) => return output,
                Err(error) => errors.push(error),
            }
            self.run(sleep(Duration::from_secs(1))).await;
        }
        panic!("{description} is refused: {errors:#?}");
    }

    /// Advances the clock by `time`, runs the backup and the verification that become due, and
    /// checks that all expected backups are still restorable.
    pub(super) async fn pass_time(&mut self, time: Duration) {
        self.settle().await;
        advance(time).await;
        self.settle().await;
        self.check_expectations().await;
    }

    /// Runs until all background jobs are idle. Simulates the agent for each verification, which
    /// takes up to 50 minutes of simulated time.
    pub(super) async fn settle(&mut self) {
        let backups = self.backups();
        let (jobs, verifier) = (&backups.env.jobs, &backups.verifier);
        loop {
            // A job may start the next job shortly after it ends, so wait for several idle ticks in
            // a row.
            let idle_ticks = Cell::new(0);
            self.run_until("the end of all jobs", || {
                let is_idle = jobs.are_idle() && !backups.full.is_running();
                idle_ticks.set(if is_idle { idle_ticks.get() + 1 } else { 0 });
                idle_ticks.get() > 20
            })
            .await;
            let Some(id) = verifier.being_verified() else {
                return;
            };
            let has_ended = || verifier.being_verified().as_ref() != Some(&id);
            let agent = &backups.cluster;
            self.run_until("a verifying task", || {
                agent.pending_verification().is_some() || has_ended()
            })
            .await;
            let Some(task) = agent.pending_verification() else {
                continue;
            };
            agent.start_verification();
            self.run(sleep(5 * TICK)).await;
            if jobs.are_idle() {
                advance(self.rng.u32(0..50) * MINUTE).await;
                self.check_jobs();
            }
            let restored = if self.reports_backups_damaged {
                Verified::Damaged {
                    why: "bad page".to_owned(),
                }
            } else {
                Verified::Restored(DataSeen {
                    revision: i64::MAX,
                    content: None,
                })
            };
            agent.end_verification(restored);
            self.run_until("the end of a verification", || {
                has_ended() || agent.pending_verification() > Some(task)
            })
            .await;
        }
    }

    pub(super) fn expect_kept(&mut self, id: &str, time: Duration, why: &'static str) {
        let until_ms = self.now_ms() + milliseconds(time);
        self.expectations.push(Expectation {
            id: id.to_owned(),
            until_ms,
            why,
        });
    }

    /// Stops expecting a backup and its recovery points to be kept, for example because the
    /// operator has deleted the backup or its volume.
    pub(super) fn stop_expecting_backup(&mut self, backup: &str) {
        self.expectations
            .retain(|expectation| backup_id::split(&expectation.id).0 != backup);
    }

    pub(super) fn forget_expectation(&mut self, why: &str) {
        self.expectations
            .retain(|expectation| expectation.why != why);
    }

    /// Checks that every backup and recovery point that is expected to be kept is still restorable.
    /// First adds expectations for the current pins and for the restore that `status` advises.
    async fn check_expectations(&mut self) {
        let backups = self.backups();
        let overview = self
            .retry("backup list", async || backups.list().await)
            .await;
        self.retry("a listing of the segments", async || {
            backups.repository.list_segments(Duration::ZERO).await
        })
        .await;
        let (catalog, now_ms) = (backups.repository.catalog(), self.now_ms());
        for pin in &overview.pins {
            assert!(
                !overview.list.deleted_next.contains(&pin.backup)
                    || pin.ends_at_ms <= overview.list.next_at_ms
            );
            let id = pin.revision.map_or(pin.backup.clone(), |revision| {
                Point::Revision(revision).id(&pin.backup)
            });
            let until_ms = pin.ends_at_ms.unwrap_or(now_ms + 1);
            self.expectations.push(Expectation {
                id,
                until_ms,
                why: "`backup list` shows its pin",
            });
        }
        if let Some(advised) = self.advised_restore() {
            self.expect_kept(&advised, 12 * HOUR, "`status` has advised it");
        }

        self.expectations
            .retain(|expectation| expectation.until_ms > now_ms);
        for expectation in &self.expectations {
            let (backup, point, _) = backup_id::parse(&expectation.id).unwrap();
            let base = catalog.get(backup).unwrap_or_else(|| {
                panic!(
                    "{} is deleted, although {}",
                    expectation.id, expectation.why
                )
            });
            assert_eq!(catalog.defect(&base.manifest), None, "{expectation:?}");
            if let Some(Point::Revision(revision)) = point {
                let timeline =
                    catalog.timeline(&base.manifest.cluster_id, View::Restorable);
                assert!(
                    timeline
                        .segment_chain(base.manifest.revision, revision)
                        .is_some(),
                    "segments are deleted: {expectation:?}"
                );
            }
        }
        if let Some(archive) = &self.upgrade_archive {
            let exists = std::path::Path::new(archive).exists();
            assert_eq!(
                backups.facts().lacks_archive(archive),
                !exists,
                "`status` names it while it exists"
            );
        }
        let pins = backups.repository.pins();
        let unpinned = overview
            .list
            .backups
            .iter()
            .filter(|backup| !pins.has_backup(&backup.id));
        assert!(unpinned.count() <= MAX_UNPINNED_BACKUPS, "{overview:#?}");
    }
}

async fn kv_client(etcd: &Etcd) -> KvClient {
    let url = format!("http://127.0.0.1:{}", etcd.port);
    etcd_client::Client::connect([url], None)
        .await
        .unwrap()
        .kv_client()
}
