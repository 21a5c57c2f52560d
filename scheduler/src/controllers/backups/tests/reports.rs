//! Tests the metrics and events that the scheduler derives from the backup service's facts.

use std::fs;

use super::*;
use crate::controllers::backups::reports::BackupReporter;

fn reporter(site: &BackupFixture) -> BackupReporter {
    BackupReporter {
        backups: Arc::clone(&site.backups),
        breaker: site.wiring.members.breaker.clone(),
        events: Arc::clone(&site.wiring.events),
        metrics: Arc::clone(&site.wiring.metrics),
        announced: Default::default(),
    }
}

fn metrics(site: &BackupFixture, reporter: &BackupReporter) -> String {
    reporter.publish();
    reporter
        .metrics
        .page(&site.published.borrow(), &[])
        .unwrap()
}

/// Returns the labels and values of all series of the metric `etcd_scheduler_backup_trouble`.
fn troubles(site: &BackupFixture, reporter: &BackupReporter) -> String {
    let metrics = metrics(site, reporter);
    let troubles = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("etcd_scheduler_backup_trouble"));
    troubles.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_refused_delete_has_a_metric_and_one_event() {
    let site = BackupFixture::new().await;
    let reporter = reporter(&site);
    let oldest = site.back_up().await;
    site.back_up().await;
    // Replaces the archive with a directory, so that retention fails to delete it.
    let archive = site.backups.open_store().await.unwrap().location(&oldest);
    fs::remove_file(&archive).unwrap();
    fs::create_dir(&archive).unwrap();
    site.back_up().await;

    for _ in 0..2 {
        assert_eq!(troubles(&site, &reporter), "{kind=\"not_deleted\"} 1");
    }
    let warning = site.backups.facts().warnings()[0].to_string();
    let events = site.wiring.events.after(None, 20).events;
    let announced = events
        .iter()
        .filter(|event| event.why.as_ref() == Some(&warning));
    assert_eq!(announced.count(), 1, "{events:?}");

    fs::remove_dir(&archive).unwrap();
    site.back_up().await;
    assert_eq!(troubles(&site, &reporter), "");
}

#[tokio::test]
async fn a_worse_backup_has_a_metric_until_the_better_one_is_deleted() {
    let site = BackupFixture::new().await;
    let reporter = reporter(&site);
    etcdctl(&site.etcd, &["put", "key", "value"]);
    let good = site.back_up().await;
    etcdctl(&site.etcd, &["del", "key"]);
    site.back_up().await;
    assert_eq!(troubles(&site, &reporter), "{kind=\"worse\"} 1");

    site.backups.delete(&good.id).await.unwrap();
    assert_eq!(troubles(&site, &reporter), "");
    let events = site.wiring.events.after(None, 20).events;
    let deleted = format!("backup {} was deleted", good.id);
    assert!(
        events.iter().any(|event| event.text == deleted),
        "{events:?}"
    );
}

#[tokio::test]
async fn a_backup_from_the_future_is_not_the_newest_in_the_metrics() {
    const MINUTE_MS: u64 = 60_000;
    let site = BackupFixture::new().await;
    let (reporter, now_ms) = (reporter(&site), clock::now().0);
    let store = site.backups.open_store().await.unwrap();
    let (ahead_ms, newest_ms) = (
        now_ms + 10 * 365 * 24 * 60 * MINUTE_MS,
        now_ms - 15 * MINUTE_MS,
    );
    for (revision, begun_at_ms) in [(6, ahead_ms), (7, newest_ms)] {
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            cluster_id: site.cluster_id(),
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
    site.backups.refresh().await.unwrap();

    assert_eq!(troubles(&site, &reporter).matches("ahead").count(), 1);
    let newest = format!("newest_backup_timestamp_seconds {}", newest_ms / 1000);
    assert!(metrics(&site, &reporter).contains(&newest));
}

#[tokio::test]
async fn a_failed_backup_has_one_event_and_outlasts_the_scheduler() {
    let site = BackupFixture::new().await;
    site.publish(|published| published.status.health.healthy.clear());
    let running = site.backups.create("alice", None).await.unwrap();
    let failed = format!("backup {} failed", running.backup.id);
    assert!(running.result().await.is_err());
    reporter(&site).publish();

    let events = site.wiring.events.after(None, 20).events;
    let texts: Vec<_> = events[1..].iter().map(|event| &event.text).collect();
    assert_eq!(texts, [&failed]);
    let attempt = site.wiring.start().facts().attempt.unwrap();
    assert_eq!(attempt.error.as_deref(), Some("no follower is healthy"));
}
