//! Simulates several weeks of operating the backup service, on paused tokio time.
//!
//! The service, etcd and the store are real. The scheduler, the executors, the slow network link
//! and the store's faults are simulated. A seed shuffles the episodes and chooses the pauses
//! between them. The simulated operator relies only on what `status` and `backup list` report, and
//! `world.rs` checks after each step that all of this is still true.
//!
//! `ETCD_BACKUP_SEEDS=1..21` runs other seeds.

mod faults;
mod recovery;
mod sandboxes;
mod world;

use etcd_api::backups::PinReason;
use etcd_api::keys::PartialState;
use etcd_backup::catalog::Warning;
use futures_util::FutureExt;

use self::sandboxes::{BackupFile, Outage};
use self::world::{DAY, HOUR, Simulation, StoreKind};
use super::*;

/// The key prefixes that a simulated accident deletes, each with its number of keys. Six of the ten
/// keys are under the first prefix, so restoring it brings back more than half of the keys.
const PREFIXES: [(&str, usize); 2] = [("/app/shop/", 6), ("/app/billing/", 4)];

#[derive(Clone, Copy, Debug)]
enum Episode {
    Upgrade,
    RestoreEachPrefixAfterLoss,
    RestoreAllKeysAfterLoss,
    IgnoreLossForDays,
    RestoreFromOldBackup,
    /// A prefix is restored over a slow connection to etcd.
    RestoreOverSlowLine,
    FreeSpaceAfterCrash,
    RestoreAfterCrash,
    SlowStore,
    FullStore,
    RestartDuringRestore,
    RetainVolume,
    RestoreCluster,
    RestoreClusterAfterLoss,
    LoseState,
    /// The scheduler's persisted state is rolled back to an earlier copy.
    OlderState,
    DamagedUploads,
    StoreLooksEmpty,
    /// The cluster is restored several times in a row.
    RunOfRestores,
    /// The scheduler moves to a new sandbox while one file of the previous sandbox cannot be
    /// downloaded.
    FailingFile(BackupFile, Outage),
}

const EPISODES: [Episode; 19] = [
    Episode::Upgrade,
    Episode::RestoreEachPrefixAfterLoss,
    Episode::RestoreAllKeysAfterLoss,
    Episode::IgnoreLossForDays,
    Episode::RestoreFromOldBackup,
    Episode::RestoreOverSlowLine,
    Episode::FreeSpaceAfterCrash,
    Episode::RestoreAfterCrash,
    Episode::SlowStore,
    Episode::FullStore,
    Episode::RestartDuringRestore,
    Episode::RetainVolume,
    Episode::RestoreCluster,
    Episode::RestoreClusterAfterLoss,
    Episode::LoseState,
    Episode::OlderState,
    Episode::DamagedUploads,
    Episode::StoreLooksEmpty,
    Episode::RunOfRestores,
];

/// The episodes for the run with the default store. None of them loses the scheduler's state,
/// because the default store would be lost with it.
const DEFAULT_STORE_EPISODES: [Episode; 7] = [
    Episode::RestoreEachPrefixAfterLoss,
    Episode::RetainVolume,
    Episode::RunOfRestores,
    Episode::FailingFile(BackupFile::Archive, Outage::Temporary),
    Episode::FailingFile(BackupFile::Archive, Outage::Permanent),
    Episode::FailingFile(BackupFile::Manifest, Outage::Temporary),
    Episode::FailingFile(BackupFile::Manifest, Outage::Permanent),
];

#[test]
fn what_is_pinned_or_advised_stays_and_no_working_job_is_overdue() {
    run_seeds(StoreKind::Directory, &EPISODES);
}

#[test]
fn the_default_store_keeps_what_is_pinned_through_restores_and_sandboxes() {
    run_seeds(StoreKind::DefaultInSandbox, &DEFAULT_STORE_EPISODES);
}

fn run_seeds(store: StoreKind, episodes: &[Episode]) {
    let seeds = std::env::var("ETCD_BACKUP_SEEDS").unwrap_or("0..1".to_owned());
    let (first, end) = seeds
        .split_once("..")
        .expect("ETCD_BACKUP_SEEDS is a range");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(Box::pin(simulate_weeks(
            seed,
            store,
            episodes.to_vec(),
        )));
    }
}

async fn simulate_weeks(seed: u64, store: StoreKind, mut episodes: Vec<Episode>) {
    let mut simulation = Box::pin(Simulation::start(seed, store)).await;
    simulation.rng.shuffle(&mut episodes);
    for episode in episodes {
        eprintln!(
            "{store:?}, seed {seed}, hour {}: {episode:?}",
            simulation.elapsed().as_secs() / 3600
        );
        simulation.write_all_keys().await;
        simulation.pass_time(5 * HOUR).await;
        Box::pin(simulation.run_episode(episode)).await;
        if simulation.rng.u8(..3) == 0 {
            simulation.restart_scheduler().await;
        }
        let hours = simulation.rng.u32(5..24);
        simulation.pass_time(hours * HOUR).await;
    }

    // Wait until all pins have expired, so that only the backups within the retention counts
    // remain. The pins on backups of retained volumes that a lost state had recorded never expire,
    // so the operator deletes these backups.
    for pause in [2 * DAY, 14 * DAY, 5 * HOUR] {
        simulation.write_all_keys().await;
        simulation.pass_time(pause).await;
    }
    let backups = simulation.backups();
    let pins = backups
        .repository
        .pins()
        .for_listed_backups(&backups.repository.catalog());
    assert_eq!(
        pins.is_empty(),
        store == StoreKind::DefaultInSandbox,
        "{pins:?}"
    );
    for pin in pins {
        assert_eq!(
            (pin.reason, pin.ends_at_ms),
            (PinReason::RetainedVolume, None)
        );
        simulation.run(backups.delete(&pin.backup)).await.unwrap();
    }
    let catalog = simulation.backups().repository.catalog();
    let segments: usize = catalog.listing().segments.values().map(Vec::len).sum();
    assert_eq!(
        simulation
            .backups()
            .repository
            .pins()
            .for_listed_backups(&catalog),
        []
    );
    assert!(
        catalog.listing().backups.len() <= 8,
        "{:#?}",
        catalog.listing().backups
    );
    assert!(segments <= 6, "{segments} segments");
}

impl Simulation {
    async fn run_episode(&mut self, episode: Episode) {
        let [(shop, _), (billing, _)] = PREFIXES;
        match episode {
            Episode::Upgrade => self.upgrade().await,
            Episode::RestoreEachPrefixAfterLoss => {
                let advised_source = self.lose_keys().await;
                self.restore_prefix(&advised_source, shop).await;
                self.pass_time(5 * HOUR).await;
                self.pass_time(5 * HOUR).await;
                self.restore_prefix(&advised_source, billing).await;
            }
            Episode::RestoreAllKeysAfterLoss => {
                let advised_source = self.lose_keys().await;
                self.restore_prefix(&advised_source, "").await;
            }
            Episode::IgnoreLossForDays => {
                let advised_source = self.lose_keys().await;
                for _ in 0..2 {
                    self.put("/bulk/counter", &self.elapsed().as_secs().to_string())
                        .await;
                    self.pass_time(2 * DAY).await;
                }
                self.restore_prefix(&advised_source, "/app/").await;
            }
            Episode::RestoreFromOldBackup => {
                let source = self.newest_backup();
                self.restore_prefix(&source, shop).await;
                for _ in 0..3 {
                    self.write_all_keys().await;
                    self.pass_time(7 * HOUR).await;
                }
                self.restore_prefix(&source, billing).await;
            }
            Episode::RestoreOverSlowLine => {
                let (source, began) = (self.newest_backup(), self.elapsed());
                self.relay.set_slow(true);
                self.restore_prefix(&source, shop).await;
                self.relay.set_slow(false);
                assert!(self.elapsed() - began > 6 * MINUTE, "the line was not slow");
            }
            Episode::FreeSpaceAfterCrash => {
                self.crash_member_during_backup().await;
                self.compact_history().await;
            }
            Episode::RestoreAfterCrash => {
                let source = self.newest_backup();
                self.crash_member_during_backup().await;
                self.restore_prefix(&source, billing).await;
            }
            Episode::SlowStore => {
                let source = self.newest_backup();
                self.store_faults.set_slow(true);
                self.restore_prefix(&source, shop).await;
                self.restart_scheduler().await;
                self.pass_time(5 * HOUR).await;
                self.store_faults.set_slow(false);
            }
            Episode::FullStore => self.recover_from_full_store().await,
            Episode::RestartDuringRestore => {
                let source = self.newest_backup();
                self.begin_restore(&source, shop).await;
                self.restart_scheduler().await;
                self.finish_restore(&source, shop).await;
            }
            Episode::RetainVolume => {
                let saved = Box::pin(self.save_retained_volume()).await;
                // Without a pin, the safety backup of this restore would displace the backup of the
                // retained volume.
                self.restore_prefix(&self.newest_backup(), shop).await;
                self.restart_scheduler().await;
                self.pass_time(2 * DAY).await;
                self.release_volume(&saved);
            }
            Episode::RestoreCluster => {
                self.restore_cluster(&self.newest_backup()).await;
            }
            Episode::RunOfRestores => Box::pin(self.restore_repeatedly()).await,
            Episode::FailingFile(file, outage) => {
                Box::pin(self.change_sandbox_while_file_fails(file, outage)).await
            }
            Episode::RestoreClusterAfterLoss => {
                let advised_source = self.lose_keys().await;
                self.restore_cluster(&advised_source).await;
            }
            Episode::LoseState => {
                Box::pin(self.save_retained_volume()).await;
                let source = self.newest_backup();
                self.restore_prefix(&source, shop).await;
                self.lose_state().await;
                self.pass_time(5 * HOUR).await;
                self.restart_scheduler().await;
                self.pass_time(5 * HOUR).await;
                self.restore_prefix(&source, billing).await;
            }
            Episode::OlderState => {
                let older = self.copy_state().await;
                Box::pin(self.save_retained_volume()).await;
                let source = self.newest_backup();
                self.restore_prefix(&source, shop).await;
                Box::pin(self.roll_back_state(older)).await;
                // Without a pin, the safety backup of this restore would displace the backup of the
                // retained volume.
                self.restore_prefix(&self.newest_backup(), billing).await;
                self.pass_time(5 * HOUR).await;
            }
            Episode::DamagedUploads => {
                let good = self.newest_backup();
                self.reports_backups_damaged = true;
                self.expect_kept(&good, 11 * HOUR, "no later backup is good");
                for _ in 0..2 {
                    self.pass_time(5 * HOUR).await;
                }
                self.reports_backups_damaged = false;
                self.forget_expectation("no later backup is good");
            }
            Episode::StoreLooksEmpty => {
                Box::pin(self.lose_keys_while_store_looks_empty()).await
            }
        }
    }

    async fn lose_keys_while_store_looks_empty(&mut self) {
        self.settle().await;
        let (backups, good) = (self.backups(), self.newest_backup());
        self.store_faults.hide_backups_up_to(Some(good.clone()));
        self.retry("a listing", async || backups.repository.list().await)
            .await;
        assert!(
            backups
                .facts()
                .warnings()
                .iter()
                .any(|warning| matches!(warning, Warning::Missing(_)))
        );
        self.delete_prefix("/app/").await;
        for _ in 0..2 {
            advance(5 * HOUR).await;
            self.settle().await;
        }
        self.store_faults.hide_backups_up_to(None);
        self.expect_kept(&good, 9 * HOUR, "no later backup has its keys");
        let advised_source = self.lose_keys().await;
        self.restore_prefix(&advised_source, "").await;
    }

    async fn write_all_keys(&mut self) {
        let value = self.elapsed().as_secs().to_string();
        for (prefix, count) in PREFIXES {
            for number in 0..count {
                self.put(&format!("{prefix}{number}"), &value).await;
            }
        }
    }

    fn newest_backup(&self) -> String {
        let catalog = self.backups().repository.catalog();
        catalog.newest_backup().unwrap().id.clone()
    }

    async fn upgrade(&mut self) {
        let backups = self.backups();
        let stored = self
            .retry("the backup before an upgrade", async || {
                backups.create_before_upgrade("upgrade").await
            })
            .await;
        self.expect_kept(&stored.manifest.id, 13 * DAY, "it precedes an upgrade");
        self.upgrade_archive = Some(stored.location);
    }

    /// Deletes the application's keys, waits for the warning about lost keys, and returns the
    /// backup or recovery point that the warning recommends for a restore.
    async fn lose_keys(&mut self) -> String {
        self.delete_prefix("/app/").await;
        // The warning may take several backups, because a backup has no key count if the member was
        // too slow to count the keys.
        for _ in 0..5 {
            self.pass_time(5 * HOUR).await;
            if let Some(advised_source) = self.advised_restore() {
                return advised_source;
            }
        }
        panic!("no warning of the lost keys");
    }

    fn advised_restore(&self) -> Option<String> {
        self.backups()
            .facts()
            .warnings()
            .into_iter()
            .find_map(|warning| match warning {
                Warning::SuspectedDataLoss { restore, .. } => {
                    restore.split(' ').next().map(str::to_owned)
                }
                _ => None,
            })
    }

    async fn restore_prefix(&mut self, source: &str, prefix: &str) {
        self.begin_restore(source, prefix).await;
        self.finish_restore(source, prefix).await;
    }

    async fn begin_restore(&mut self, source: &str, prefix: &str) {
        if prefix.starts_with("/app/") {
            self.delete_prefix(&format!("{prefix}0")).await;
        }
        let backups = self.backups();
        let order = PrefixOrder {
            backup: source.to_owned(),
            prefix: prefix.to_owned(),
            only_missing: true,
            cluster_id: backups.env.cluster_id(),
            ..PrefixOrder::default()
        };
        let job = Job::default();
        let preview = self
            .retry("a restore's preview", async || {
                backups.prefix_restore.preview(order.clone(), &job).await
            })
            .await;
        let begun = backups.begin_prefix_restore(preview.order, "alice");
        self.run(begun).await.unwrap();
    }

    async fn finish_restore(&mut self, source: &str, prefix: &str) {
        let backups = self.backups();
        let restore = || backups.prefix_restore.partial_restore().unwrap();
        self.run_until("the end of the restore", || {
            restore().state != PartialState::Running
        })
        .await;
        assert_eq!(restore().state, PartialState::Complete, "{:?}", restore());
        for (key_prefix, count) in PREFIXES {
            if key_prefix.starts_with(prefix) {
                assert_eq!(
                    self.count_keys(key_prefix).await,
                    count,
                    "{key_prefix} from {source}"
                );
            }
        }
        self.expect_kept(source, 23 * HOUR, "a restore has read it");
        self.expect_kept(
            &restore().saved_as.unwrap(),
            13 * DAY,
            "it has the values from before a prefix restore",
        );
    }

    async fn crash_member_during_backup(&mut self) {
        let backups = self.backups();
        let state = || backups.full.attempt().map(|backup| backup.state);
        let is_copying = || {
            backups.full.attempt().is_some_and(|backup| {
                backup.state == BackupState::Running && backup.copied_bytes > 0
            })
        };
        // Try several times, because the rest of the snapshot may already be in the socket buffers,
        // so that the backup succeeds despite the crash.
        for _ in 0..5 {
            self.relay.set_slow(true);
            self.run_until("a snapshot", || {
                let _ = backups.create("alice", None).now_or_never();
                is_copying()
            })
            .await;
            self.crash_member().await;
            self.relay.set_slow(false);
            self.run_until("the end of the backup", || {
                state() != Some(BackupState::Running)
            })
            .await;
            if state() == Some(BackupState::Failed) {
                return;
            }
        }
        panic!("no crash has interrupted a backup");
    }

    /// Compacts all of etcd's history, including revisions that the continuous backup may not have
    /// recorded yet after the crash.
    async fn compact_history(&mut self) {
        let member = &self.etcd().client;
        self.retry("a compaction", async || {
            let revision = member.linearizable_read().await?;
            match member.compact_and_clear(revision, MINUTE).await {
                Err(etcd_admin::EtcdError::Compacted) => Ok(()),
                compacted => compacted,
            }
        })
        .await;
    }

    /// Lets the store run full. The operator frees space by deleting a pinned backup, after which
    /// scheduled backups must resume.
    async fn recover_from_full_store(&mut self) {
        let source = self.newest_backup();
        self.restore_prefix(&source, PREFIXES[0].0).await;
        self.settle().await;
        self.store_faults.set_full(true);
        self.pass_time(5 * HOUR).await;
        let backups = self.backups();
        assert!(
            backups
                .facts()
                .warnings()
                .iter()
                .any(|warning| matches!(warning, Warning::Failed(_)))
        );
        self.run(backups.delete(&source)).await.unwrap();
        self.stop_expecting_backup(&source);
        self.store_faults.set_full(false);
        self.pass_time(2 * HOUR).await;
        assert!(self.newest_backup() > source);
    }
}
