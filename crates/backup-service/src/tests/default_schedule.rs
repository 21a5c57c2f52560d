//! Tests of the default schedule, which takes backups if `backup.schedule` is not set.

use etcd_api::backups::Backup;

use super::*;

const HALF_DAY: Duration = Duration::from_secs(12 * 3600);

async fn service_with_default_schedule(
    etcd: &Etcd,
    store: &TempDir,
    age: Duration,
) -> TestService {
    let mut service = TestService::new(etcd, store, age).await;
    service.options.backup.schedule = etcd_config::BackupOptions::default().schedule;
    service
        .backups
        .reconfigure(&service.options.backup, &Default::default())
        .await;
    service
}

/// Pauses tokio's clock, and starts a blocking task that keeps the clock from auto-advancing while
/// the test waits for etcd. The task ends when the returned sender is dropped.
fn pause_time() -> std::sync::mpsc::Sender<()> {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    spawn_blocking(move || ended.recv());
    tokio::time::pause();
    running
}

#[tokio::test]
async fn a_cluster_gets_backups_once_it_has_a_write_and_full_agents_are_no_warning() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_default_schedule(&etcd, &store, Duration::ZERO).await;
    let (backups, _paused) = (&service.backups, pause_time());
    advance(HALF_DAY + 20 * MINUTE).await;
    backups.schedule.take_if_due().await;
    assert_eq!(
        (service.backup_ids().len(), backups.warnings().len()),
        (0, 0)
    );

    etcdctl(&etcd, &["put", "key", "value"]);
    advance(HALF_DAY + 6 * MINUTE).await;
    backups.schedule.take_if_due().await;
    assert_eq!(service.backup_ids().len(), 1);

    // No agent has resources for the verification task, so it never starts.
    assert!(backups.verifier.being_verified().is_some());
    poll_until("the wait for an agent", || {
        backups.cluster.pending_verification().is_some()
    })
    .await;
    advance(2 * MINUTE).await;
    poll_until("the end of the verification", || {
        backups.verifier.being_verified().is_none()
    })
    .await;
    advance(2 * 60 * MINUTE).await;
    backups.schedule.take_if_due().await;
    assert_eq!(backups.verifier.being_verified(), None);
    assert_eq!(backups.warnings(), [""; 0]);
}

#[tokio::test]
async fn in_a_new_installation_latest_stays_the_earlier_ones_backup() {
    let store = tempfile::tempdir().unwrap();
    let (lost_etcd, new_etcd) = tokio::join!(Etcd::start("lost"), Etcd::start("new"));
    etcdctl(&lost_etcd, &["put", "key", "precious"]);
    let lost = TestService::new(&lost_etcd, &store, Duration::ZERO).await;
    lost.backups.create_before_upgrade("t").await.unwrap();

    for key in ["a", "b", "c"] {
        etcdctl(&new_etcd, &["put", key, "new"]);
    }
    let new = service_with_default_schedule(&new_etcd, &store, 60 * MINUTE).await;
    let _paused = pause_time();
    advance(HALF_DAY).await;
    new.backups.schedule.take_if_due().await;
    assert_eq!(new.backup_ids().len(), 2);
    let Backup { id, .. } = new.backups.show(LATEST).await.unwrap();
    assert_eq!([id], *lost.backup_ids());
}
