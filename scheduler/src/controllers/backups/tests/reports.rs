//! Tests the metrics and events that the scheduler derives from the backup service's facts.

use std::fs;

use super::*;
use crate::controllers::backups::reports::BackupReporter;

fn reporter(fixture: &BackupFixture) -> BackupReporter {
    BackupReporter {
        backups: Arc::clone(&fixture.backups),
        breaker: fixture.wiring.members.breaker.clone(),
        events: Arc::clone(&fixture.wiring.events),
        metrics: Arc::clone(&fixture.wiring.metrics),
        announced_codes: Default::default(),
    }
}

fn metrics(fixture: &BackupFixture, reporter: &BackupReporter) -> String {
    reporter.publish();
    reporter
        .metrics
        .page(&fixture.published.borrow(), &[])
        .unwrap()
}

/// Returns the labels and values of all series of the metric `etcd_scheduler_backup_trouble`.
fn trouble_series(fixture: &BackupFixture, reporter: &BackupReporter) -> String {
    let metrics = metrics(fixture, reporter);
    let troubles = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("etcd_scheduler_backup_trouble"));
    troubles.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_refused_delete_has_a_metric_and_one_event() {
    let fixture = BackupFixture::new().await;
    let reporter = reporter(&fixture);
    let oldest = fixture.back_up().await;
    fixture.back_up().await;
    // Replaces the archive with a directory, so that retention fails to delete it.
    let archive = fixture
        .backups
        .open_store()
        .await
        .unwrap()
        .location(&oldest);
    fs::remove_file(&archive).unwrap();
    fs::create_dir(&archive).unwrap();
    fixture.back_up().await;

    for _ in 0..2 {
        assert_eq!(
            trouble_series(&fixture, &reporter),
            "{kind=\"not_deleted\"} 1"
        );
    }
    let warning = fixture.backups.facts().warnings()[0].to_string();
    let events = fixture.wiring.events.after(None, 20).events;
    let announced = events
        .iter()
        .filter(|event| event.why.as_ref() == Some(&warning));
    assert_eq!(announced.count(), 1, "{events:?}");

    fs::remove_dir(&archive).unwrap();
    fixture.back_up().await;
    assert_eq!(trouble_series(&fixture, &reporter), "");
}

#[tokio::test]
async fn a_worse_backup_has_a_metric_until_the_better_one_is_deleted() {
    let fixture = BackupFixture::new().await;
    let reporter = reporter(&fixture);
    etcdctl(&fixture.etcd, &["put", "key", "value"]);
    let good = fixture.back_up().await;
    etcdctl(&fixture.etcd, &["del", "key"]);
    fixture.back_up().await;
    assert_eq!(trouble_series(&fixture, &reporter), "{kind=\"worse\"} 1");

    fixture.backups.delete(&good.id).await.unwrap();
    assert_eq!(trouble_series(&fixture, &reporter), "");
    let events = fixture.wiring.events.after(None, 20).events;
    let deleted = format!("backup {} was deleted", good.id);
    assert!(
        events.iter().any(|event| event.text == deleted),
        "{events:?}"
    );
}

#[tokio::test]
async fn a_backup_from_the_future_is_not_the_newest_in_the_metrics() {
    const MINUTE_MS: u64 = 60_000;
    let fixture = BackupFixture::new().await;
    let (reporter, now_ms) = (reporter(&fixture), clock::now().0);
    let store = fixture.backups.open_store().await.unwrap();
    let (ahead_ms, newest_ms) = (
        now_ms + 10 * 365 * 24 * 60 * MINUTE_MS,
        now_ms - 15 * MINUTE_MS,
    );
    for (revision, begun_at_ms) in [(6, ahead_ms), (7, newest_ms)] {
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            cluster_id: fixture.cluster_id(),
            revision,
            begun_at_ms,
            ..Manifest::default()
        };
        store
            .begin_for(&manifest)
            .unwrap()
            .finish(manifest)
            .await
            .unwrap();
    }
    fixture.backups.refresh_listing().await.unwrap();

    assert_eq!(
        trouble_series(&fixture, &reporter).matches("ahead").count(),
        1
    );
    let newest = format!("newest_backup_timestamp_seconds {}", newest_ms / 1000);
    assert!(metrics(&fixture, &reporter).contains(&newest));
}

#[tokio::test]
async fn a_failed_backup_has_one_event_and_outlasts_the_scheduler() {
    let fixture = BackupFixture::new().await;
    fixture.publish(|published| published.status.health.healthy.clear());
    let running = fixture.backups.create("alice", None).await.unwrap();
    let failed = format!("backup {} failed", running.backup.id);
    assert!(running.result().await.is_err());
    reporter(&fixture).publish();

    let events = fixture.wiring.events.after(None, 20).events;
    let texts: Vec<_> = events[1..].iter().map(|event| &event.text).collect();
    assert_eq!(texts, [&failed]);
    let attempt = fixture.wiring.start().facts().attempt.unwrap();
    assert_eq!(attempt.error.as_deref(), Some("no follower is healthy"));
}
