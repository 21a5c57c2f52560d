//! The workers together on paused time, with a real etcd and store. The test stands in for the verifying agent.

mod default_schedule;
mod encryption;
mod full_database;
mod full_store;
mod jwts;
mod missing_backups;
mod prefix_restore;
mod store_faults;
mod weeks;

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::keys::PrefixOrder;
use etcd_backup::Manifest;
use etcd_launch::verification::{DataSeen, Verified};
use etcd_launch::{ClusterId, MemberId};
use etcd_planner::model::state::Cluster;
use etcd_planner::{Event, Timestamp};
use futures_util::stream::BoxStream;
use mesos_v1::v1;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::adapters::members::client::Client;
use crate::adapters::members::client::tests::Etcd;
use crate::controllers::jobs::Job;
use crate::samples;
use crate::state::clock::Clock;
use crate::state::commands::Actor;
use crate::state::facts::{self, FactReceiver};
use crate::state::published::Published;
use crate::told::events::EventLog;

const MINUTE: Duration = Duration::from_secs(60);

struct Service {
    backups: Arc<Backups>,
    options: Options,
    _published: watch::Sender<Arc<Published>>,
    _events: FactReceiver,
    _state: TempDir,
}

fn url(store: &TempDir) -> Option<String> {
    Some(format!("file://{}", store.path().display()))
}

/// A healthy cluster that has formed at `calendar`. All three pods are this one etcd, which is reached at `port`.
async fn published_on(etcd: &Etcd, port: u16, calendar: Timestamp) -> Published {
    let status = etcd.client.status().await.unwrap();
    let mut published = samples::published(&samples::healthy_model());
    let cluster = published.state.edit_cluster().edit_incarnation();
    cluster.cluster_id = ClusterId(status.cluster_id);
    cluster.since = calendar;
    for slot in published.state.edit_slots().values_mut() {
        let placement = slot.edit_placement();
        (placement.address, placement.needs.client_port) = ("127.0.0.1".into(), port);
    }
    for probe in published.probes.values_mut() {
        probe.answer.as_mut().unwrap().member_id = MemberId(status.member_id);
    }
    published
}

impl Service {
    /// The service starts `age` after the samples' time.
    async fn new(etcd: &Etcd, store: &TempDir, age: Duration) -> Self {
        let calendar = samples::NOW.plus(age);
        let published = published_on(etcd, etcd.port, calendar).await;
        let state = tempfile::tempdir().unwrap();
        let mut options = samples::options_in(state.path());
        let backup = &mut options.backup;
        (backup.store, backup.schedule, backup.verify) =
            (url(store), "3600".into(), true);
        (
            backup.keep_last,
            backup.keep_hourly,
            backup.keep_daily,
            backup.keep_weekly,
            backup.keep_monthly,
        ) = (2, 0, 0, 0, 0);

        let (sender, published) = watch::channel(Arc::new(published));
        let (results, events) = facts::channel();
        let members = Client::without_store(&published);
        let log = Arc::new(EventLog::starting("test", calendar));
        let mut context =
            Context::new(&options, published, members, results, log, Arc::default());
        context.clock = Clock::simulated(calendar);
        Service {
            backups: Arc::new(Backups::with_context(
                &options,
                &Default::default(),
                context,
            )),
            options,
            _published: sender,
            _events: events,
            _state: state,
        }
    }

    fn ids(&self) -> Vec<String> {
        let catalog = self.backups.repository.catalog();
        catalog
            .listing()
            .backups
            .iter()
            .map(|entry| entry.manifest.id.clone())
            .collect()
    }

    async fn report_verification(&self, result: &Verified) {
        let verifier = &self.backups.verifier;
        until("a verification", || verifier.verifying_task().is_some()).await;
        self.backups.verifier.note_status(&v1::TaskStatus {
            task_id: v1::TaskId {
                value: verifier.verifying_task().unwrap().0,
            },
            state: v1::TaskState::TaskFinished.into(),
            data: Some(serde_json::to_vec(result).unwrap().into()),
            ..v1::TaskStatus::default()
        });
        until("its end", || verifier.verifying_task().is_none()).await;
    }
}

/// Waits in real time.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let started = std::time::Instant::now();
    while !holds() {
        assert!(started.elapsed() < MINUTE, "timed out waiting for {what}");
        spawn_blocking(|| std::thread::sleep(Duration::from_millis(5)))
            .await
            .unwrap();
        advance(Duration::from_micros(100)).await;
    }
}

#[tokio::test]
async fn backups_are_taken_verified_and_deleted_hour_by_hour() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = Service::new(&etcd, &store, Duration::ZERO).await;
    let backups = &service.backups;
    // While a blocking task runs, paused time does not jump over the waits for etcd.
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
    // Damaged backups displace no intact one.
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
        taken.extend(service.ids().pop());
        assert_eq!(backups.is_newest_verified(), Some(*result == intact));
        assert!(
            kept.iter()
                .all(|number| service.ids().contains(&taken[*number])),
            "{kept:?} of {taken:?}: {:?}",
            service.ids()
        );

        backups.schedule.take_if_due().await;
        assert_eq!(service.ids().last(), taken.last(), "none is due");
    }
    // Bad backups do not count against `keep_last`.
    assert_eq!(service.ids(), taken[2..]);
    assert_eq!(backups.warnings(), [""; 0]);
}

#[tokio::test]
async fn a_rebuild_from_the_former_store_learns_where_the_backups_went() {
    let (former, next) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (lost_etcd, new_etcd) = tokio::join!(Etcd::start("lost"), Etcd::start("new"));
    let mut lost = Service::new(&lost_etcd, &former, Duration::ZERO).await;
    lost.backups
        .before_update(TargetId("t".into()))
        .await
        .unwrap();
    let last = lost.ids().pop().unwrap();
    lost.options.backup.store = url(&next);
    lost.backups
        .reconfigure(&lost.options, &Default::default())
        .await;
    lost.backups.list().await.unwrap();
    assert_eq!(lost.backups.repository.moved_condition(), None);

    let rebuilt = Service::new(&new_etcd, &former, 60 * MINUTE).await.backups;
    let refusal = rebuilt
        .restore
        .check_stored(LATEST, Default::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains(&url(&next).unwrap()), "{refusal}");
    assert!(rebuilt.repository.moved_condition().is_some());
    assert!(
        rebuilt
            .monitor
            .show(LATEST)
            .await
            .unwrap()
            .skips_recoverable_data
    );
    assert!(
        !rebuilt
            .monitor
            .show(&last)
            .await
            .unwrap()
            .skips_recoverable_data
    );
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_io_never_returns_is_overdue_and_then_cancelled_or_abandoned() {
    for (is_deleted, expected) in [(true, "cancel"), (false, "no progress for 30 min")] {
        let state = tempfile::tempdir().unwrap();
        let backups =
            samples::backups(state.path(), samples::published(&samples::healthy_model()));
        let reservation = backups.full.reserve("alice", &Job::default()).unwrap();
        let backup = reservation.backup.clone();
        let copy = backups.full.supervise(reservation, |_, job| async move {
            sleep(4 * MINUTE).await;
            job.progress();
            pending().await
        });
        let operator = async {
            sleep(8 * MINUTE).await;
            assert_eq!(backups.context.jobs.overdue().count(), 0);
            sleep(2 * MINUTE).await;
            let overdue = backups.context.jobs.overdue().next().unwrap().to_string();
            assert!(
                overdue.contains(&format!("`backup delete {}`", backup.id)),
                "{overdue}"
            );
            if is_deleted {
                backups.delete(&backup.id).await.unwrap();
            }
        };
        let error = tokio::join!(copy, operator).0.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(backups.context.jobs.overdue().count(), 0);
        backups
            .full
            .reserve("the next one", &Job::default())
            .unwrap();
    }
}
