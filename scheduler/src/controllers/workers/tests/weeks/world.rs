//! One service on paused time, and what must hold for it at every step.
//!
//! etcd and the disk take real time, so the clock cannot jump while they work. It runs a few times faster than the real one
//! while a job is active, and jumps only when all jobs wait, or after a stand-in has shown that it holds up a job.

use std::cell::Cell;
use std::fmt::Debug;
use std::pin::pin;

use etcd_api::backup_id::{self, Point};
use etcd_backup::catalog::View;
use etcd_client::{DeleteOptions, GetOptions, KvClient};
use etcd_planner::Timestamp;
use etcd_planner::view::volumes::Row;

use super::stand_ins::{FaultyStore, Line};
use super::*;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::memory_bytes;
use crate::adapters::store::{Entry, Fence};
use crate::start::supervisor::Supervisor;
use crate::start::tasks;
use crate::state::facts::FactSender;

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

pub(super) struct World {
    pub(super) random: fastrand::Rng,
    pub(super) line: Line,
    pub(super) store: Arc<FaultyStore>,
    /// The verifying agent finds each new backup damaged.
    pub(super) are_uploads_damaged: bool,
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
    published: watch::Sender<Arc<Published>>,
    state: Arc<Store>,
    /// As the planner knows them.
    volumes: Vec<Row>,
    directories: Vec<TempDir>,
}

pub(super) struct StateCopy {
    backup_state: serde_json::Value,
    volumes: Vec<Row>,
}

struct Scheduler {
    backups: Arc<Backups>,
    supervisor: Supervisor,
}

/// A backup or recovery point that has to stay restorable.
#[derive(Debug)]
struct Promise {
    id: String,
    until: Timestamp,
    why: &'static str,
}

impl Site {
    fn publish_volumes(&self) {
        self.published.send_modify(|published| {
            Arc::make_mut(published).volumes.clone_from(&self.volumes)
        });
    }

    async fn start_scheduler(&self, store: &Arc<FaultyStore>) -> Scheduler {
        let published = self.published.subscribe();
        let (results, events) = facts::channel();
        let breaker = Breaker::open(
            &self.state,
            published.clone(),
            Default::default(),
            self.clock.clone(),
        )
        .unwrap();
        let client = Client::new(
            published.clone(),
            FactSender::without_loop(),
            Fence::default(),
            breaker.clone(),
        );
        let log = Arc::new(EventLog::starting("test", self.clock.now()));
        let mut context = Context::new(
            &self.options,
            published,
            client,
            results,
            log,
            Arc::default(),
        );
        context.clock = self.clock.clone();
        self.publish_volumes();
        let faults = Arc::clone(store);
        context.store_layer = Arc::new(move |store| faults.around(store));
        let backups =
            Arc::new(Backups::open(&self.options, context, &self.state).unwrap());

        let supervisor = Supervisor::default();
        backups
            .prefix_restore
            .resume_partial_restore(&self.state)
            .await;
        tasks::register_backups(&supervisor, &backups, &self.state);
        supervisor.spawn("breaker", &breaker, Breaker::watch);
        backups.context.jobs.spawn(async move {
            let mut events = events;
            while events.recv().await.is_some() {}
        });
        Scheduler {
            backups,
            supervisor,
        }
    }
}

impl World {
    pub(super) async fn start(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let etcd = Etcd::start("ours").await;
        let line = Line::to(etcd.port).await;
        let mut published = published_on(&etcd, line.port, samples::NOW).await;
        published.target.program.version = None;
        // The breaker ignores smaller databases.
        let in_use = memory_bytes(&published) / 48;
        for probe in published.probes.values_mut() {
            probe.answer.as_mut().unwrap().db_size_in_use_bytes = in_use;
        }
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
        options.backup.store = url(&backups);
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
            clock: Clock::simulated(samples::NOW),
            options,
            published: watch::Sender::new(Arc::new(published)),
            state: Arc::new(Store::open(state.path()).unwrap()),
            volumes: Vec::new(),
            directories: vec![state, backups],
        };
        let store = Arc::<FaultyStore>::default();
        World {
            random,
            line,
            scheduler: site.start_scheduler(&store).await,
            store,
            are_uploads_damaged: false,
            etcd: Some(etcd),
            site,
            promises: Vec::new(),
            copied_bytes: Cell::default(),
            _no_auto_advance: no_auto_advance,
        }
    }

    pub(super) fn backups(&self) -> Arc<Backups> {
        Arc::clone(&self.scheduler.backups)
    }

    pub(super) fn state_store(&self) -> Arc<Store> {
        Arc::clone(&self.site.state)
    }

    pub(super) fn now(&self) -> Timestamp {
        self.site.clock.now()
    }

    pub(super) fn etcd(&self) -> &Etcd {
        self.etcd.as_ref().unwrap()
    }

    pub(super) fn change_volumes(&mut self, change: impl FnOnce(&mut Vec<Row>)) {
        change(&mut self.site.volumes);
        self.site.publish_volumes();
    }

    /// The next scheduler gets an empty state directory and state store.
    pub(super) fn discard_state(&mut self) {
        let directory = tempfile::tempdir().unwrap();
        self.site.state = Arc::new(Store::open(directory.path()).unwrap());
        self.site.options.scheduler.state_dir = directory.path().to_owned();
        self.site.directories.push(directory);
    }

    /// What a backup of the state store would have now.
    pub(super) async fn copy_state(&mut self) -> StateCopy {
        self.settle().await;
        self.run(self.backups().persist()).await;
        StateCopy {
            backup_state: Entry::read(&self.site.state, "backup-state").unwrap(),
            volumes: self.site.volumes.clone(),
        }
    }

    pub(super) async fn return_to_state(&mut self, copy: StateCopy) {
        self.settle().await;
        self.kill_scheduler().await;
        let entry = serde_json::json!({"format": 1, "value": copy.backup_state});
        self.site
            .state
            .put_sample("backup-state", &entry.to_string());
        self.site.volumes = copy.volumes;
        self.restart_scheduler().await;
    }

    pub(super) fn age(&self) -> Duration {
        self.site.clock.now().since(samples::NOW)
    }

    pub(super) fn publish(&self, change: impl FnOnce(&mut Published)) {
        self.site
            .published
            .send_modify(|published| change(Arc::make_mut(published)));
    }

    pub(super) async fn kill_scheduler(&mut self) {
        self.scheduler.supervisor = Supervisor::default();
        self.scheduler.backups.context.jobs.abort_all();
        tokio::task::yield_now().await;
    }

    /// The next scheduler has the same state store.
    pub(super) async fn restart_scheduler(&mut self) {
        self.kill_scheduler().await;
        self.scheduler = self.site.start_scheduler(&self.store).await;
        let repository = Arc::clone(&self.scheduler.backups.repository);
        self.run_until("the first listing", || repository.listing_age().is_some())
            .await;
    }

    pub(super) async fn crash_member(&mut self) {
        let mut etcd = self.etcd.take().unwrap();
        self.run(etcd.crash()).await;
        self.etcd = Some(etcd);
    }

    /// Starts a new cluster with the data of a snapshot, and publishes its IDs.
    pub(super) async fn restore_member(&mut self, snapshot: &[u8]) {
        let mut etcd = self.etcd.take().unwrap();
        let token = format!("restored-{}", self.now().0);
        self.run(etcd.restore(snapshot, &token)).await;
        let restored = published_on(&etcd, self.line.port, self.now()).await;
        let member_id = MemberId(etcd.client.status().await.unwrap().member_id);
        self.etcd = Some(etcd);
        self.publish(|published| {
            let cluster = restored.state.cluster().incarnation().unwrap().clone();
            *published.state.edit_cluster() =
                match published.state.restore().filter(|it| it.is_under_way()) {
                    Some(restore) => Cluster::joining(cluster, restore.clone()),
                    None => Cluster::formed(cluster),
                };
            for probe in published.probes.values_mut() {
                probe.answer.as_mut().unwrap().member_id = member_id;
            }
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
        let overdue: Vec<_> = self.scheduler.backups.context.jobs.overdue().collect();
        assert_eq!(overdue, [], "every job here is working");
        assert_eq!(
            *self.scheduler.supervisor.faults().borrow(),
            Default::default()
        );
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
        let (jobs, verifier) = (&backups.context.jobs, &backups.verifier);
        loop {
            // One job starts the next a moment after its own end.
            let idle_ticks = Cell::new(0);
            self.run_until("the end of all jobs", || {
                let is_idle = jobs.are_idle() && !backups.full.is_running();
                idle_ticks.set(if is_idle { idle_ticks.get() + 1 } else { 0 });
                idle_ticks.get() > 20
            })
            .await;
            let Some(task) = verifier.verifying_task() else {
                return;
            };
            let mut status = v1::TaskStatus {
                task_id: v1::TaskId {
                    value: task.0.clone(),
                },
                state: v1::TaskState::TaskRunning.into(),
                ..v1::TaskStatus::default()
            };
            backups.verifier.note_status(&status);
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
            status.state = v1::TaskState::TaskFinished.into();
            status.data = Some(serde_json::to_vec(&restored).unwrap().into());
            backups.verifier.note_status(&status);
            self.run_until("the end of a verification", || {
                verifier.verifying_task().as_ref() != Some(&task)
            })
            .await;
        }
    }

    pub(super) fn expect_kept(&mut self, id: &str, time: Duration, why: &'static str) {
        let until = self.site.clock.now().plus(time);
        self.promises.push(Promise {
            id: id.to_owned(),
            until,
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
            .retry("backup list", async || backups.monitor.overview().await)
            .await;
        self.retry("a listing of the segments", async || {
            backups.repository.list_segments(Duration::ZERO).await
        })
        .await;
        let (catalog, now) = (backups.repository.catalog(), self.site.clock.now());
        for pin in &overview.pins {
            assert!(
                !overview.list.deleted_next.contains(&pin.backup)
                    || pin.ends_at_ms <= overview.list.next_at_ms
            );
            let id = pin.revision.map_or(pin.backup.clone(), |revision| {
                Point::Revision(revision).id(&pin.backup)
            });
            let until = Timestamp(pin.ends_at_ms.unwrap_or(now.0 + 1));
            self.promises.push(Promise {
                id,
                until,
                why: "`backup list` shows its pin",
            });
        }
        if let Some(advised) = self.advised_restore() {
            self.expect_kept(&advised, 12 * HOUR, "`status` has advised it");
        }

        self.promises.retain(|promise| promise.until > now);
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
        if let Some(snapshot) = self.site.published.borrow().state.snapshot() {
            let exists = std::path::Path::new(&snapshot.path).exists();
            assert_eq!(
                backups.repository.lacks(snapshot),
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
