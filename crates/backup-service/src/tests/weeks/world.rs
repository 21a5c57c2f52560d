//! One service on paused time, and what must hold for it at every step.
//!
//! etcd and the disk take real time, so the clock cannot jump while they work. It runs a few times faster than the real one
//! while a job is active, and jumps only when all jobs wait, or after a stand-in has shown that it holds up a job.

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

use super::faults::{FaultyStore, Line};
use super::*;
use crate::ClusterOrigin;
use crate::tests::stand_ins::AgentFaults;

pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Simulated time for each real millisecond.
const TICK: Duration = Duration::from_millis(4);
/// For each piece of a snapshot on the slow line. A member's silence ends a snapshot after 30 s.
const PIECE_TIME: Duration = Duration::from_secs(20);
/// Real time.
const PATIENCE: Duration = Duration::from_secs(120);
/// Retention keeps one backup of each kind, trigger and quality, the newest verified one, and one base for the window.
const MOST_UNPINNED_BACKUPS: usize = 12;

/// Where the backups are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreKind {
    /// `backup.store` names a directory.
    Directory,
    /// `backup.store` is not set, and the state directory is in a sandbox.
    DefaultInSandbox,
}

pub(super) struct World {
    pub(super) random: fastrand::Rng,
    pub(super) line: Line,
    pub(super) store: Arc<FaultyStore>,
    /// The verifying agent finds each new backup damaged.
    pub(super) are_uploads_damaged: bool,
    /// The archive that `status` names as the one from before an upgrade.
    pub(super) upgrade_archive: Option<String>,
    /// Taken out while it restarts.
    etcd: Option<Etcd>,
    site: Site,
    scheduler: Scheduler,
    promises: Vec<Promise>,
    copied_bytes: Cell<u64>,
    /// While a blocking task runs, paused time does not jump over the waits for etcd.
    _no_auto_advance: std::sync::mpsc::Sender<()>,
}

/// What outlasts a scheduler.
struct Site {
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

/// A backup or recovery point that has to stay restorable.
#[derive(Debug)]
struct Promise {
    id: String,
    until_ms: u64,
    why: &'static str,
}

impl Site {
    fn start_scheduler(&self, store: &Arc<FaultyStore>) -> Scheduler {
        let mut host = StandInHost::new(self.clock, &self.state);
        host.sandbox_machine.clone_from(&self.sandbox_machine);
        host.agent_faults = Arc::clone(&self.agent_faults);
        let faults = Arc::clone(store);
        host.store_layer = Box::new(move |store| faults.around(store));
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

impl World {
    pub(super) async fn start(seed: u64, store: StoreKind) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let etcd = Etcd::start("ours").await;
        let line = Line::to(etcd.port).await;
        let view = samples::view_on(&etcd, line.port, samples::NOW_MS).await;
        // A snapshot of this has enough pieces to outlast a job's deadline on the slow line.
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
            StoreKind::Directory => options.backup.store = url(&backups),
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
        let site = Site {
            clock: Clock::starting_at(samples::NOW_MS),
            options,
            view: watch::Sender::new(Arc::new(view)),
            state: Arc::default(),
            sandbox_machine,
            agent_faults: Arc::default(),
            directories: vec![state, backups],
        };
        let store = Arc::<FaultyStore>::default();
        World {
            random,
            line,
            scheduler: site.start_scheduler(&store),
            store,
            are_uploads_damaged: false,
            upgrade_archive: None,
            etcd: Some(etcd),
            site,
            promises: Vec::new(),
            copied_bytes: Cell::default(),
            _no_auto_advance: no_auto_advance,
        }
    }

    pub(super) fn backups(&self) -> Instance {
        self.scheduler.backups.clone()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.site.clock.now_ms()
    }

    pub(super) fn etcd(&self) -> &Etcd {
        self.etcd.as_ref().unwrap()
    }

    pub(super) fn edit_view(&self, edit: impl FnOnce(&mut ClusterView)) {
        self.scheduler.backups.cluster.edit_view(edit);
    }

    /// The next scheduler gets an empty state directory and state store.
    pub(super) fn discard_state(&mut self) {
        self.site.state = Arc::default();
        self.leave_state_directory();
    }

    /// The next scheduler gets an empty state directory. Returns the former one.
    pub(super) fn leave_state_directory(&mut self) -> PathBuf {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = &mut self.site.options.scheduler.state_dir;
        let former = std::mem::replace(state_dir, directory.path().to_owned());
        self.site.directories.push(directory);
        former
    }

    pub(super) fn set_agent_faults(&self, faults: AgentFaults) {
        *self.site.agent_faults.lock() = faults;
    }

    /// What a backup of the state store would have now.
    pub(super) async fn copy_state(&mut self) -> StateCopy {
        self.settle().await;
        self.run(self.backups().persist()).await;
        StateCopy {
            backup_state: self.site.state.backup_state.read().unwrap(),
            volume_backups: self.site.view.borrow().volume_backups.clone(),
        }
    }

    pub(super) async fn return_to_state(&mut self, copy: StateCopy) {
        self.settle().await;
        self.kill_scheduler().await;
        self.site.state.backup_state.write(&copy.backup_state);
        self.edit_view(|view| view.volume_backups = copy.volume_backups);
        self.restart_scheduler().await;
    }

    pub(super) fn age(&self) -> Duration {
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

    /// The next scheduler has the same state store.
    pub(super) async fn restart_scheduler(&mut self) {
        self.kill_scheduler().await;
        self.scheduler = self.site.start_scheduler(&self.store);
        let repository = Arc::clone(&self.scheduler.backups.repository);
        self.run_until("the first listing", || repository.listing_age().is_some())
            .await;
    }

    pub(super) async fn crash_member(&mut self) {
        let mut etcd = self.etcd.take().unwrap();
        self.run(etcd.crash()).await;
        self.etcd = Some(etcd);
    }

    /// Starts a new cluster with the snapshot of the backup `source`, and shows it in the view.
    pub(super) async fn restore_member(&mut self, snapshot: &[u8], source: &str) {
        let mut etcd = self.etcd.take().unwrap();
        let token = format!("restored-{}", self.now_ms());
        self.run(etcd.restore(snapshot, &token)).await;
        let restored = samples::view_on(&etcd, self.line.port, self.now_ms()).await;
        self.etcd = Some(etcd);
        self.edit_view(|view| {
            (view.id, view.started_at_ms) = (restored.id, restored.started_at_ms);
            view.origin = ClusterOrigin::Backup(source.to_owned());
            view.members = restored.members;
        });
    }

    async fn keys(&self) -> KvClient {
        kv_client(self.etcd.as_ref().unwrap()).await
    }

    pub(super) async fn put(&self, key: &str, value: &str) {
        self.keys().await.put(key, value, None).await.unwrap();
    }

    pub(super) async fn delete_prefix(&self, prefix: &str) {
        let all = DeleteOptions::new().with_prefix();
        self.keys().await.delete(prefix, Some(all)).await.unwrap();
    }

    pub(super) async fn count(&self, prefix: &str) -> usize {
        let all = GetOptions::new().with_prefix();
        self.keys()
            .await
            .get(prefix, Some(all))
            .await
            .unwrap()
            .kvs()
            .len()
    }

    /// Lets one real millisecond pass.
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
        let step = if has_copied && self.line.is_slow() {
            PIECE_TIME
        } else if self.store.is_delaying() {
            Duration::from_secs(1)
        } else {
            TICK
        };
        self.line.release_piece();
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

    /// Runs the clock until `work` has ended.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let (started, mut work) = (std::time::Instant::now(), Box::pin(work));
        loop {
            assert!(
                started.elapsed() < PATIENCE,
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

    pub(super) async fn run_until(&self, what: &str, holds: impl Fn() -> bool) {
        let started = std::time::Instant::now();
        while !holds() {
            assert!(
                started.elapsed() < PATIENCE,
                "timed out waiting for {what}: {:?}",
                self.scheduler.backups.warnings()
            );
            self.tick().await;
        }
    }

    /// On a busy machine, a request to etcd can time out. A refusal repeats itself, and fails the test.
    pub(super) async fn retry<T, E: Debug>(
        &self,
        what: &str,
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
        panic!("{what} is refused: {errors:#?}");
    }

    /// Lets time pass, with the backup and the verification that are then due.
    pub(super) async fn pass(&mut self, time: Duration) {
        self.settle().await;
        advance(time).await;
        self.settle().await;
        self.check_promises().await;
    }

    /// Returns when no job is left. Plays the agent for each verification, which takes up to 50 minutes.
    pub(super) async fn settle(&mut self) {
        let backups = self.backups();
        let (jobs, verifier) = (&backups.env.jobs, &backups.verifier);
        loop {
            // One job starts the next a moment after its own end.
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
                agent.verification().is_some() || has_ended()
            })
            .await;
            let Some(task) = agent.verification() else {
                continue;
            };
            agent.start_verification();
            self.run(sleep(5 * TICK)).await;
            if jobs.are_idle() {
                advance(self.random.u32(0..50) * MINUTE).await;
                self.check_jobs();
            }
            let restored = if self.are_uploads_damaged {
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
                has_ended() || agent.verification() > Some(task)
            })
            .await;
        }
    }

    pub(super) fn expect_kept(&mut self, id: &str, time: Duration, why: &'static str) {
        let until_ms = self.now_ms() + milliseconds(time);
        self.promises.push(Promise {
            id: id.to_owned(),
            until_ms,
            why,
        });
    }

    /// The operator has deleted this backup, or its volume.
    pub(super) fn forget(&mut self, backup: &str) {
        self.promises
            .retain(|promise| backup_id::split(&promise.id).0 != backup);
    }

    pub(super) fn forget_promise(&mut self, why: &str) {
        self.promises.retain(|promise| promise.why != why);
    }

    /// Compares the store's files with what was promised, and notes what is promised now.
    async fn check_promises(&mut self) {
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
            self.promises.push(Promise {
                id,
                until_ms,
                why: "`backup list` shows its pin",
            });
        }
        if let Some(advised) = self.advised_restore() {
            self.expect_kept(&advised, 12 * HOUR, "`status` has advised it");
        }

        self.promises.retain(|promise| promise.until_ms > now_ms);
        for promise in &self.promises {
            let (backup, point, _) = backup_id::parse(&promise.id).unwrap();
            let base = catalog.get(backup).unwrap_or_else(|| {
                panic!("{} is deleted, although {}", promise.id, promise.why)
            });
            assert_eq!(catalog.defect(&base.manifest), None, "{promise:?}");
            if let Some(Point::Revision(revision)) = point {
                let timeline =
                    catalog.timeline(&base.manifest.cluster_id, View::Restorable);
                assert!(
                    timeline.chain(base.manifest.revision, revision).is_some(),
                    "segments are deleted: {promise:?}"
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
        assert!(unpinned.count() <= MOST_UNPINNED_BACKUPS, "{overview:#?}");
    }
}

async fn kv_client(etcd: &Etcd) -> KvClient {
    let url = format!("http://127.0.0.1:{}", etcd.port);
    etcd_client::Client::connect([url], None)
        .await
        .unwrap()
        .kv_client()
}
