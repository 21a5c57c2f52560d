//! Tests of a backup store in a directory that has run out of space.

use etcd_admin::pages::sample::database;
use etcd_backup::Manifest;
use etcd_backup::catalog::Trigger;
use futures_util::{StreamExt, stream};

use super::*;
use crate::decision::SpaceClaim;
use crate::full::RetentionMode;

/// Writes five backups of 1 MB. Returns their IDs.
pub(super) async fn write_five_backups(service: &TestService) -> Vec<String> {
    let env = &service.backups.env;
    let store = service.backups.repository.store().await.unwrap();
    let mut data = vec![0; 1 << 20];
    aws_lc_rs::rand::fill(&mut data).unwrap();
    let mut ids = Vec::new();
    for second in 0..5 {
        let begun_at_ms = samples::NOW_MS + second * 1000;
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            cluster_id: env.cluster_id(),
            begun_at_ms,
            ..Manifest::default()
        };
        let mut writing = store
            .begin(&manifest.cluster_id, begun_at_ms, 1 << 20)
            .unwrap();
        writing.put(&data).await.unwrap();
        ids.push(writing.finish(manifest).await.unwrap().id);
    }
    ids
}

/// Starts a service whose store is in the state directory, with a disk limit that leaves
/// `megabytes` for backups.
async fn service_with_space(
    etcd: &Etcd,
    state: &TempDir,
    megabytes: u64,
    is_default_store: bool,
) -> TestService {
    let mut service = TestService::new(etcd, state, 60 * MINUTE).await;
    let options = &mut service.options;
    options.scheduler.state_dir = state.path().to_owned();
    options.scheduler.disk.0 = 128 + megabytes;
    options.backup.verify = false;
    if is_default_store {
        options.backup.store = None;
        std::fs::create_dir(state.path().join("backups")).unwrap();
    }
    service.restart(|_| {});
    service
}

#[tokio::test]
async fn no_pin_ends_for_space_and_the_failure_names_the_deletion() {
    let etcd = Etcd::start("ours").await;
    for is_default_store in [false, true] {
        let state = tempfile::tempdir().unwrap();
        let service = service_with_space(&etcd, &state, 4, is_default_store).await;
        let (backups, old_ids) = (&service.backups, write_five_backups(&service).await);
        for id in &old_ids {
            backups.repository.pin_restore_source(id);
        }
        let running = backups
            .full
            .submit(BackupRequest::regular("alice"))
            .unwrap();
        assert!(matches!(
            running.result().await,
            Err(BackupError::DiskLimit { .. })
        ));
        assert_eq!(service.backup_ids(), old_ids);
        assert!(backups.warnings()[0].contains("`backup delete ID`"));
    }
}

#[tokio::test]
async fn the_default_store_gives_up_its_oldest_unpinned_backup_but_not_to_the_schedule() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, true).await;
    let (backups, old_ids) = (&service.backups, write_five_backups(&service).await);
    backups.repository.pin_restore_source(&old_ids[0]);
    let back_up = async |trigger, retention| {
        let request = BackupRequest {
            trigger,
            retention,
            ..BackupRequest::regular("alice")
        };
        backups.full.submit(request).unwrap().result().await
    };

    // No old backup is deleted by a space check, by a backup of the default schedule, or by a
    // backup with `RetentionMode::Never`.
    let store = backups.repository.store().await.unwrap();
    let claim = SpaceClaim::Snapshot(Trigger::Request);
    backups
        .retention
        .check_can_make_space(&store, 0, claim, None)
        .await
        .unwrap();
    for (trigger, retention) in [
        (Trigger::DefaultSchedule, RetentionMode::Always),
        (Trigger::Request, RetentionMode::Never),
    ] {
        assert!(matches!(
            back_up(trigger, retention).await,
            Err(BackupError::DiskLimit { .. })
        ));
    }
    assert_eq!(service.backup_ids(), old_ids);

    let new = back_up(Trigger::Request, RetentionMode::WhenFull)
        .await
        .unwrap()
        .manifest
        .id;
    assert_eq!(
        service.backup_ids(),
        [&old_ids[..1], &old_ids[3..], &[new]].concat()
    );
}

#[tokio::test]
async fn a_restore_does_not_count_on_the_space_of_its_source() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let (backups, old_ids) = (&service.backups, write_five_backups(&service).await);
    // With an empty database, the safety backup itself needs no space.
    backups
        .cluster
        .edit_view(|view| view.members.file_bytes = 0);
    // Pin the two oldest backups, so that only the third is expired and unpinned.
    for id in &old_ids[..2] {
        backups.repository.pin_restore_source(id);
    }
    let check = |source| Box::pin(backups.restore.check_can_save(Some(source), true));
    let point = format!("{}_r7", old_ids[2]);
    check(old_ids[4].as_str()).await.unwrap();
    for source in [&old_ids[2], &point] {
        let refused = check(source.as_str()).await;
        assert!(
            matches!(refused, Err(BackupError::NoSpaceForSafetyBackup { .. })),
            "{source}"
        );
    }
}

#[tokio::test]
async fn expired_backups_give_way_to_a_safety_upload_but_not_to_an_import() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let (backups, old_ids) = (&service.backups, write_five_backups(&service).await);
    backups.repository.ensure_listed().await.unwrap();
    let snapshot = database(30, 10, false);
    let upload = |data: &[u8]| Upload {
        data: stream::iter([Ok(Bytes::copy_from_slice(data))]).boxed(),
        length: None,
    };
    let truncated = &snapshot[..snapshot.len() / 2];

    let refused = Box::pin(backups.full.import(upload(truncated), "alice", false)).await;
    assert_eq!(service.backup_ids(), old_ids);
    assert!(matches!(refused, Err(BackupError::DiskLimit { .. })));
    let refused = Box::pin(backups.full.inspect(upload(truncated))).await;
    assert!(matches!(refused, Err(BackupError::DiskLimit { .. })));

    let volume = samples::volume_upload(ClusterId(1), None);
    backups
        .store_volume(volume, upload(&snapshot))
        .await
        .unwrap();
    let ids = service.backup_ids();
    assert_eq!((ids.len(), &ids[..2]), (3, &old_ids[3..]));
}

#[tokio::test]
async fn a_full_store_deletes_what_has_expired() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let old_ids = write_five_backups(&service).await;
    let request = BackupRequest {
        retention: RetentionMode::WhenFull,
        ..BackupRequest::regular("alice")
    };
    let running = service.backups.full.submit(request).unwrap();
    let new = running.result().await.unwrap().manifest.id;
    assert_eq!(service.backup_ids(), [&old_ids[3..], &[new]].concat());
}

#[tokio::test]
async fn the_default_store_keeps_what_the_operator_has_set() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let mut service = service_with_space(&etcd, &state, 100, true).await;
    service.options.backup = etcd_config::BackupOptions {
        verify: false,
        ..Default::default()
    };
    let backups = &service.backups;
    // 7 is the default of `keep_last`, but the default store keeps that many backups only if the
    // operator sets the option explicitly.
    let text = br#"{"backup": {"keep_last": 7}}"#;
    let given = GivenOptions::parse(text, &etcd_config::load::Origin::Request).unwrap();
    for (given, expected) in [(given, 7), (GivenOptions::default(), 3)] {
        backups.reconfigure(&service.options.backup, &given).await;
        for _ in 0..8 {
            let running = backups
                .full
                .submit(BackupRequest::regular("alice"))
                .unwrap();
            running.result().await.unwrap();
        }
        assert_eq!(service.backup_ids().len(), expected);
    }
}

#[tokio::test]
async fn a_restore_names_the_backups_to_delete_unless_the_cluster_is_down_or_none_would_help()
 {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 5, true).await;
    let (backups, old_ids) = (&service.backups, write_five_backups(&service).await);
    for id in &old_ids[..3] {
        backups.repository.pin_restore_source(id);
    }
    let set_database = |megabytes: u64| {
        backups
            .cluster
            .edit_view(|view| view.members.file_bytes = megabytes << 20)
    };
    let set_healthy = |is_healthy| {
        backups
            .cluster
            .edit_view(|view| view.members.is_any_healthy = is_healthy)
    };
    let check = || Box::pin(backups.restore.check_can_save(Some(&old_ids[4]), false));

    set_database(1);
    let refusal = check().await.unwrap_err().to_string();
    let (unpinned, pinned) = (&old_ids[3], &old_ids[2]);
    assert!(
        refusal.contains(&format!("`backup delete ID` for {unpinned}, {pinned}. Before that, keep a copy of {pinned} with")),
        "{refusal}"
    );

    // No deletion of backups frees enough space for a 50 MB database, so the replaced data stays on
    // the volumes.
    set_database(50);
    let warning = check().await.unwrap().unwrap();
    assert!(warning.contains("stays on the volumes"), "{warning}");

    set_database(1);
    set_healthy(false);
    check().await.unwrap();
    set_healthy(true);

    for id in [unpinned, pinned] {
        backups.delete(id).await.unwrap();
    }
    check().await.unwrap();
}
