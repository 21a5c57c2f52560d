//! Tests of the whole backup service on paused tokio time, with a real etcd and a real store. The
//! tests themselves play the Mesos task that verifies backups.

mod default_schedule;
mod encryption;
#[path = "../tests/fixtures/etcd_process.rs"]
mod etcd_process;
mod full_store;
mod jwts;
mod missing_backups;
mod persisted;
mod prefix_restore;
mod sample_tests;
pub(crate) mod samples;
mod sandboxes;
mod service_helpers;
pub(crate) mod stand_ins;
mod store_faults;
mod weeks;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::What;
use etcd_api::backup_id::LATEST;
use etcd_api::backups::BackupState;
use etcd_api::keys::PrefixOrder;
use etcd_backup::Manifest;
use etcd_config::{GivenOptions, Options};
use etcd_launch::ClusterId;
use etcd_launch::verification::{DataSeen, Verified};
use futures_util::stream::BoxStream;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{advance, sleep};

use self::etcd_process::{Etcd, etcdctl, wait_until};
use self::stand_ins::{Clock, Instance, StandInHost, StandInStateStore};
use crate::full::BackupRequest;
use crate::{
    BackgroundTask, BackupError, BackupService, ClusterView, Job, JobKind, LockNotHeld,
    Upload,
};

const MINUTE: Duration = Duration::from_secs(60);

struct TestService {
    backups: Instance,
    options: Options,
    view: watch::Sender<Arc<ClusterView>>,
    _state: TempDir,
}

fn file_url(store: &TempDir) -> Option<String> {
    Some(format!("file://{}", store.path().display()))
}

fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap()
}

impl TestService {
    /// Creates a service whose clock starts `age` after `samples::NOW_MS`.
    async fn new(etcd: &Etcd, store: &TempDir, age: Duration) -> Self {
        let wall_clock_ms = samples::NOW_MS + milliseconds(age);
        let view = watch::Sender::new(Arc::new(
            samples::view_of_etcd(etcd, etcd.port, wall_clock_ms).await,
        ));
        let state = tempfile::tempdir().unwrap();
        let mut options = samples::options_in(state.path());
        let backup = &mut options.backup;
        (backup.store, backup.schedule, backup.verify) =
            (file_url(store), "3600".into(), true);
        (
            backup.keep_last,
            backup.keep_hourly,
            backup.keep_daily,
            backup.keep_weekly,
            backup.keep_monthly,
        ) = (2, 0, 0, 0, 0);

        let host = StandInHost::new(Clock::starting_at(wall_clock_ms), &Arc::default());
        TestService {
            backups: Instance::start(&options, &view, host),
            options,
            view,
            _state: state,
        }
    }

    /// Simulates a restart: replaces the service with a new one that uses the current `options`.
    /// `prepare` can modify the new host first.
    fn restart(&mut self, prepare: impl FnOnce(&mut StandInHost)) {
        let mut host = StandInHost::new(self.backups.host.clock, &Arc::default());
        prepare(&mut host);
        self.backups = Instance::start(&self.options, &self.view, host);
    }

    fn backup_ids(&self) -> Vec<String> {
        let catalog = self.backups.repository.catalog();
        catalog
            .listing()
            .backups
            .iter()
            .map(|entry| entry.manifest.id.clone())
            .collect()
    }

    async fn report_verification(&self, result: &Verified) {
        let backups = &self.backups;
        poll_until("a verification", || {
            backups.cluster.pending_verification().is_some()
        })
        .await;
        backups.cluster.end_verification(result.clone());
        poll_until("its end", || backups.verifier.being_verified().is_none()).await;
    }
}

/// Polls in real time until `condition` returns `true`, while tokio's clock is paused. Panics after a
/// minute.
async fn poll_until(description: &str, condition: impl Fn() -> bool) {
    let started = std::time::Instant::now();
    while !condition() {
        assert!(
            started.elapsed() < MINUTE,
            "timed out waiting for {description}"
        );
        spawn_blocking(|| std::thread::sleep(Duration::from_millis(5)))
            .await
            .unwrap();
        advance(Duration::from_micros(100)).await;
    }
}

#[tokio::test]
async fn backups_are_taken_verified_and_deleted_hour_by_hour() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = TestService::new(&etcd, &store, Duration::ZERO).await;
    let backups = &service.backups;
    // Keep a blocking task running, so that tokio does not auto-advance the paused clock while the
    // test waits for etcd.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    spawn_blocking(move || ended.recv());
    tokio::time::pause();

    let intact = Verified::Restored(DataSeen {
        revision: 1,
        content: None,
    });
    let damaged = Verified::Damaged {
        why: "bad page".into(),
    };
    let mut taken = Vec::new();
    // A damaged backup must not cause retention to delete an intact backup.
    for (result, kept) in [
        (&intact, &[0][..]),
        (&intact, &[0, 1]),
        (&damaged, &[1, 2]),
        (&damaged, &[1, 3]),
        (&intact, &[1, 4]),
        (&intact, &[4, 5]),
    ] {
        advance(60 * MINUTE).await;
        backups.schedule.take_if_due().await;
        service.report_verification(result).await;
        taken.extend(service.backup_ids().pop());
        assert_eq!(
            backups.facts().is_newest_verified(),
            Some(*result == intact)
        );
        assert!(
            kept.iter()
                .all(|number| service.backup_ids().contains(&taken[*number])),
            "{kept:?} of {taken:?}: {:?}",
            service.backup_ids()
        );

        backups.schedule.take_if_due().await;
        assert_eq!(service.backup_ids().last(), taken.last(), "none is due");
    }
    // Bad backups do not count against `keep_last`.
    assert_eq!(service.backup_ids(), taken[2..]);
    assert_eq!(backups.warnings(), [""; 0]);
}

#[tokio::test]
async fn a_rebuild_from_the_former_store_learns_where_the_backups_went() {
    let (former, next) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (lost_etcd, new_etcd) = tokio::join!(Etcd::start("lost"), Etcd::start("new"));
    let mut lost = TestService::new(&lost_etcd, &former, Duration::ZERO).await;
    lost.backups.create_before_upgrade("t").await.unwrap();
    let last = lost.backup_ids().pop().unwrap();
    lost.options.backup.store = file_url(&next);
    lost.backups
        .reconfigure(&lost.options.backup, &Default::default())
        .await;
    lost.backups.backup_list().await.unwrap();
    assert_eq!(lost.backups.facts().moved_store, None);

    let service = TestService::new(&new_etcd, &former, 60 * MINUTE).await;
    let rebuilt = &service.backups;
    let refusal = rebuilt
        .restore
        .check_stored(LATEST, Default::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains(&file_url(&next).unwrap()), "{refusal}");
    assert!(rebuilt.facts().moved_store.is_some());
    assert!(rebuilt.show(LATEST).await.unwrap().skips_recoverable_data);
    assert!(!rebuilt.show(&last).await.unwrap().skips_recoverable_data);
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_io_never_returns_is_overdue_and_then_cancelled_or_abandoned() {
    for (is_deleted, expected) in [(true, "cancel"), (false, "no progress for 30 min")] {
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), samples::healthy_view());
        let reservation = backups.full.reserve("alice", &Job::default()).unwrap();
        let backup = reservation.backup.clone();
        let copy = backups.full.supervise(reservation, |_, job| async move {
            sleep(4 * MINUTE).await;
            job.report_progress();
            pending().await
        });
        let operator = async {
            sleep(8 * MINUTE).await;
            assert_eq!(backups.facts().overdue_jobs, []);
            sleep(2 * MINUTE).await;
            let overdue = backups.facts().overdue_jobs;
            assert_eq!(overdue[0].kind, JobKind::Backup(backup.id.clone()));
            if is_deleted {
                backups.delete(&backup.id).await.unwrap();
            }
        };
        let error = tokio::join!(copy, operator).0.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(backups.facts().overdue_jobs, []);
        backups
            .full
            .reserve("the next one", &Job::default())
            .unwrap();
    }
}

#[tokio::test]
async fn work_is_cancelled_before_its_next_step_and_while_it_waits() {
    for wait in [Duration::from_millis(2), Duration::MAX] {
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), samples::healthy_view());
        assert_eq!(backups.env.while_locked(async { 7 }).await, Ok(7));
        let work = backups.env.while_locked(async {
            backups.host.lose_lock();
            sleep(wait).await;
        });
        let result = tokio::time::timeout(MINUTE, work).await;
        assert_eq!(result, Ok(Err(LockNotHeld)));
    }
}

#[tokio::test]
async fn a_failed_round_is_reported() {
    let state = tempfile::tempdir().unwrap();
    // The comparison fails, because no member is healthy enough to send a snapshot.
    let backups = samples::backups(state.path(), samples::unhealthy_view());
    assert_eq!(backups.facts().comparison_error, None);
    let round = backups
        .compare_members(vec![etcd_launch::SlotName::of(0)])
        .await;
    assert_eq!(backups.facts().comparison_error, Some(round.unwrap_err()));
    backups.clear_comparison_error();
    assert_eq!(backups.facts().comparison_error, None);
}
