//! Tests of backups that disappear from the store without the scheduler deleting them, and that
//! later reappear.

use etcd_backup::catalog::Warning;

use super::*;

async fn back_up(service: &TestService) -> String {
    let request = BackupRequest {
        verify: false,
        ..BackupRequest::regular("alice")
    };
    let running = service.backups.full.submit(request).unwrap();
    running.result().await.unwrap().manifest.id
}

#[tokio::test]
async fn empty_backups_from_a_store_that_looked_empty_do_not_displace_the_one_with_keys()
{
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = TestService::new(&etcd, &store, Duration::ZERO).await;
    let (backups, moved_folder) = (&service.backups, store.path().join("away"));
    etcdctl(&etcd, &["put", "key", "value"]);
    let good = back_up(&service).await;
    let folder = store
        .path()
        .join(&backups.env.service_name)
        .join(backups.env.cluster_id())
        .join(&good);

    std::fs::rename(&folder, &moved_folder).unwrap();
    backups.repository.list().await.unwrap();
    let missing = Warning::Missing(vec![good.clone()]);
    assert!(backups.facts().warnings().contains(&missing));
    etcdctl(&etcd, &["del", "key"]);
    for _ in 0..3 {
        back_up(&service).await;
    }

    std::fs::rename(&moved_folder, &folder).unwrap();
    let newest = back_up(&service).await;
    assert_eq!(service.backup_ids()[0], good);
    assert!(matches!(
        backups.facts().warnings()[..],
        [Warning::SuspectedDataLoss { .. }]
    ));

    backups.repository.accept(&newest).await.unwrap();
    back_up(&service).await;
    assert!(!service.backup_ids().contains(&good));
    assert_eq!(backups.warnings(), [""; 0]);
}

#[tokio::test]
async fn an_archive_without_a_manifest_is_not_complete() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = TestService::new(&etcd, &store, Duration::ZERO).await;
    let id = back_up(&service).await;
    let cluster = store
        .path()
        .join(&service.backups.env.service_name)
        .join(service.backups.env.cluster_id());
    std::fs::remove_file(cluster.join(&id).join("manifest.json")).unwrap();
    let listed = service.backups.backup_list().await.unwrap().backups;
    assert_eq!(listed[0].state, BackupState::Failed);
}
