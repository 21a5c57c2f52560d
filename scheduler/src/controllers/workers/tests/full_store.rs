//! Backups in a directory that the pins after an adoption have filled.

use etcd_admin::pages::sample::database;
use etcd_backup::Manifest;
use futures_util::{StreamExt, stream};

use super::*;
use crate::controllers::backups::full::RetentionMode;

/// Writes five backups of 1 MB, and adopts the service after them. Returns their IDs.
pub(super) async fn adopt_with_backups(service: &Service) -> Vec<String> {
    let context = &service.backups.context;
    let store = service.backups.repository.store().await.unwrap();
    let mut data = vec![0; 1 << 20];
    aws_lc_rs::rand::fill(&mut data).unwrap();
    let mut ids = Vec::new();
    for second in 0..5 {
        let begun_at_ms = samples::NOW.0 + second * 1000;
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            cluster_id: context.cluster_id(),
            begun_at_ms,
            ..Manifest::default()
        };
        let mut writing = store
            .begin(&manifest.cluster_id, begun_at_ms, 1 << 20)
            .unwrap();
        writing.put(&data).await.unwrap();
        ids.push(writing.finish(manifest).await.unwrap().id);
    }
    let Service {
        _published: published,
        ..
    } = service;
    published.send_modify(|published| {
        Arc::make_mut(published).record.adopted = Some(samples::NOW.plus(MINUTE));
    });
    ids
}

/// The store is in the state directory, whose limit leaves it `megabytes`.
async fn service_with_space(
    etcd: &Etcd,
    state: &TempDir,
    megabytes: u64,
    is_own_disk: bool,
) -> Service {
    let mut service = Service::new(etcd, state, 60 * MINUTE).await;
    let options = &mut service.options;
    options.scheduler.state_dir = state.path().to_owned();
    options.scheduler.disk.0 = 128 + megabytes;
    options.backup.verify = false;
    if is_own_disk {
        options.backup.store = None;
        std::fs::create_dir(state.path().join("backups")).unwrap();
    }
    let old = &service.backups.context;
    let mut context = Context::new(
        options,
        old.published.clone(),
        old.readers.clone(),
        old.results.clone(),
        old.events.clone(),
        Arc::default(),
    );
    context.clock = old.clock.clone();
    service.backups =
        Arc::new(Backups::with_context(options, &Default::default(), context));
    service
}

#[tokio::test]
async fn the_oldest_pins_of_a_state_loss_yield_until_the_backup_fits() {
    let etcd = Etcd::start("ours").await;
    // The own disk keeps three, and makes room with two. So its third backup had not expired at the adoption.
    for (is_own_disk, order, left) in [(false, [0, 1], 2), (true, [2, 0], 1)] {
        let state = tempfile::tempdir().unwrap();
        let service = service_with_space(&etcd, &state, 4, is_own_disk).await;
        let (backups, old) = (&service.backups, adopt_with_backups(&service).await);
        let back_up = async |retention| {
            let request = BackupRequest {
                retention,
                ..BackupRequest::regular("alice")
            };
            backups.full.submit(request).unwrap().result().await
        };

        // Neither a check, nor a backup that may delete nothing, nor one that would never fit costs a pin.
        backups.repository.ensure_listed().await.unwrap();
        let store = backups.repository.store().await.unwrap();
        backups
            .retention
            .check_can_make_space(&store, 0, None)
            .await
            .unwrap();
        let refused = back_up(RetentionMode::Never).await;
        assert!(matches!(refused, Err(NoBackup::DiskLimit { .. })));
        let refused = backups
            .retention
            .make_space(&store, 20 << 20, None, &Job::default())
            .await;
        assert!(matches!(refused, Err(NoBackup::DiskLimit { .. })));
        assert_eq!(service.ids(), old);

        let new = back_up(RetentionMode::Always).await.unwrap().manifest.id;
        assert_eq!(
            service.ids(),
            [&old[left..=left], &old[3..], &[new]].concat()
        );
        let events = backups.context.events.after(None, 100).events;
        let yielded: Vec<String> = events
            .into_iter()
            .filter(|event| {
                event
                    .why
                    .as_ref()
                    .is_some_and(|why| why.starts_with("the store is full, so its pin"))
            })
            .map(|event| event.text.clone())
            .collect();
        assert_eq!(
            yielded,
            order.map(|index| format!("backup {} was deleted", old[index]))
        );
    }
}

#[tokio::test]
async fn a_restore_does_not_count_on_the_space_of_its_source() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let (backups, old) = (&service.backups, adopt_with_backups(&service).await);
    let Service {
        _published: published,
        ..
    } = &service;
    // The safety backup itself needs no space then.
    published.send_modify(|published| Arc::make_mut(published).probes.clear());
    // Only the third one can yield.
    for id in &old[..2] {
        backups.repository.pin_restore_source(id);
    }
    let check = |source| Box::pin(backups.restore.check_can_save(Some(source)));
    let point = format!("{}_r7", old[2]);
    check(old[4].as_str()).await.unwrap();
    for source in [&old[2], &point] {
        let refused = check(source.as_str()).await;
        assert!(
            matches!(refused, Err(NoBackup::DiskLimit { .. })),
            "{source}"
        );
    }
}

#[tokio::test]
async fn pins_yield_to_a_safety_upload_but_not_to_an_import() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let (backups, old) = (&service.backups, adopt_with_backups(&service).await);
    backups.repository.ensure_listed().await.unwrap();
    let whole = database(30, 10, false);
    let upload = |data: &[u8]| Upload {
        data: stream::iter([Ok(Bytes::copy_from_slice(data))]).boxed(),
        length: None,
    };
    let truncated = &whole[..whole.len() / 2];

    let refused = Box::pin(backups.import(upload(truncated), "alice", false)).await;
    assert_eq!(service.ids(), old);
    assert!(matches!(refused, Err(NoBackup::DiskLimit { .. })));
    let refused = Box::pin(backups.full.inspect(upload(truncated))).await;
    assert!(matches!(refused, Err(NoBackup::DiskLimit { .. })));

    let expected = backups.full.expect_upload(ClusterId(1), None);
    Box::pin(Arc::clone(&backups.full).receive(expected, upload(&whole))).await;
    let ids = service.ids();
    assert_eq!((ids.len(), &ids[..3]), (4, &old[2..]));
}

#[tokio::test]
async fn a_full_store_deletes_what_has_expired() {
    let (etcd, state) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = service_with_space(&etcd, &state, 4, false).await;
    let old = adopt_with_backups(&service).await;
    let Service {
        _published: published,
        ..
    } = &service;
    published.send_modify(|published| Arc::make_mut(published).record.adopted = None);
    let request = BackupRequest {
        retention: RetentionMode::WhenFull,
        ..BackupRequest::regular("alice")
    };
    let running = service.backups.full.submit(request).unwrap();
    let new = running.result().await.unwrap().manifest.id;
    assert_eq!(service.ids(), [&old[3..], &[new]].concat());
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
    // The default's value, which counts only if it is given.
    let text = br#"{"backup": {"keep_last": 7}}"#;
    let given = GivenOptions::parse(text, &etcd_config::load::Origin::Request).unwrap();
    for (given, expected) in [(given, 7), (GivenOptions::default(), 3)] {
        backups.reconfigure(&service.options, &given).await;
        for _ in 0..8 {
            let running = backups
                .full
                .submit(BackupRequest::regular("alice"))
                .unwrap();
            running.result().await.unwrap();
        }
        assert_eq!(service.ids().len(), expected);
    }
}
