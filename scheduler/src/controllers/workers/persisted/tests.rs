use std::fs;

use etcd_api::backups::BackupState;
use etcd_backup::Manifest;
use etcd_backup::catalog::View;
use etcd_backup::store::Segment;
use etcd_keys::changes::{Batch, Change, FORMAT};
use futures_util::StreamExt;
use tempfile::TempDir;

use super::*;
use crate::adapters::store::Fence;
use crate::adapters::store::fence::tests::StandInLock;
use crate::controllers::jobs::Job;
use crate::samples;

const FORMAT_1: &str = r#"{"format": 1, "value": {
    "stores": {"s3://old": 5},
    "attempt": {"id": "20261229-080000", "state": "failed", "by": "alice", "begun_at_ms": 7,
        "copied_bytes": 0, "database_bytes": 9, "error": "access denied", "content": null},
    "not_verified": ["20261229-070000", "was not verified: no agent"],
    "store": "URL",
    "continuous": {
        "verified": ["20261229-070000", {"at_ms": 8, "revision": 6, "error": "keys differ"}],
        "baselines": {"http://a:2379": [{"started_ms": 1, "revision": 2, "puts": 3, "put_bytes": 4,
            "deletes": 5, "keys": 6, "snapshots_received": 7}]},
        "skip": {"cluster_id": "c1", "after": {"revision": 6, "until_ms": 200},
            "until": {"revision": 9, "until_ms": 300}, "attempts_left": 3},
        "damaged": ["c1/0000000000000000005-6-90-200-71.gz"]}}}"#;

/// One state store, for schedulers on several hosts.
struct Site {
    root: TempDir,
    state: Arc<Store>,
}

impl Site {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let state = Arc::new(Store::open(&root.path().join("state")).unwrap());
        Site { root, state }
    }

    fn url(&self, store: &str) -> String {
        let directory = self.root.path().join(store);
        fs::create_dir_all(&directory).unwrap();
        format!("file://{}", directory.display())
    }

    /// A scheduler on a new host.
    fn scheduler(&self, store: &str) -> Arc<Backups> {
        let host = tempfile::tempdir_in(&self.root).unwrap().keep();
        let backups =
            samples::backups(&host, samples::published(&samples::healthy_model()));
        let mut options = samples::options();
        options.backup.store = Some(self.url(store));
        options.backup.continuous = true;
        Arc::new(
            Backups::open(&options, Context::clone(&backups.context), &self.state)
                .unwrap(),
        )
    }
}

/// Completes a backup in the store, unknown to the scheduler.
async fn upload(backups: &Backups, id: &str) -> Manifest {
    let manifest = Manifest {
        id: id.to_owned(),
        cluster_id: backups.context.cluster_id(),
        ..Manifest::default()
    };
    let writing = backups
        .repository
        .store()
        .await
        .unwrap()
        .begin_for(&manifest)
        .unwrap();
    writing.finish(manifest).await.unwrap()
}

#[test]
fn format_1_is_read_whole() {
    let site = Site::new();
    let sample = FORMAT_1.replace("URL", &site.url("a"));
    site.state.put_sample(KEY, &sample);
    let backups = site.scheduler("a");
    assert_eq!(
        backups.warnings(),
        [
            "The last backup failed: access denied",
            "The continuous backup is not verified: keys differ",
        ]
    );
    let sample: serde_json::Value = serde_json::from_str(&sample).unwrap();
    let rewritten = serde_json::to_value(backups.to_persisted()).unwrap();
    for field in ["stores", "not_verified", "continuous"] {
        assert_eq!(rewritten[field], sample["value"][field]);
    }
    assert_eq!(
        site.scheduler("b")
            .verifier
            .verified_moment("20261229-070000"),
        None
    );
    site.state.put_sample(KEY, r#"{"format": 2}"#);
    assert_eq!(site.scheduler("a").warnings(), [""; 0]);
}

#[test]
fn the_time_of_the_last_id_is_read() {
    let site = Site::new();
    let sample = r#"{"format": 1, "value": {"last_begun_at_ms": 7}}"#;
    site.state.put_sample(KEY, sample);
    assert_eq!(site.scheduler("a").full.last_begun_at_ms(), 7);
}

#[test]
fn the_entry_with_pins_is_converted() {
    let site = Site::new();
    let sample = r#"{"format": 1, "value": [
        {"backup": "20261229-070000", "reason": "restore_source", "ends_at_ms": 9, "revision": 7},
        {"backup": "20261229-080000", "reason": "before_upgrade", "ends_at_ms": 9,
            "etcd_version": "3.5.36", "target_id": "t1"},
        {"backup": "20261229-090000", "reason": "before_key_loss"}]}"#;
    site.state.put_sample("backup-pins", sample);
    site.state.upgrade_backup_state(1000).unwrap();
    let held = site.scheduler("a").repository.held_pins().clone();
    assert_eq!(
        serde_json::to_value(held).unwrap()["unwritten"],
        serde_json::json!([
            {"backup": "20261229-070000", "reason": "restore_source", "ends_at_ms": 9, "revision": 7},
            {"backup": "20261229-080000", "reason": "before_upgrade", "ends_at_ms": 9, "target_id": "t1"},
            {"backup": "20261229-090000", "reason": "before_key_loss", "ends_at_ms": 86_401_000}
        ])
    );
}

#[tokio::test]
async fn another_host_lists_the_earlier_store() {
    let site = Site::new();
    let first = site.scheduler("a");
    let backup = first.full.reserve("alice", &Job::default()).unwrap();
    first
        .full
        .supervise(backup, async |backup, _| {
            Ok(upload(&first, &backup.id).await)
        })
        .await
        .unwrap();
    first.persist().await;
    let listed = site.scheduler("b").list().await.unwrap().backups;
    assert_eq!(listed[0].earlier_store, Some(site.url("a")));
}

#[tokio::test]
async fn no_id_is_given_again_before_the_first_listing() {
    let site = Site::new();
    let first = site.scheduler("a");
    // Each ID is a second after the one before, so the last is ahead of the clock.
    let mut last_id = String::new();
    for _ in 0..10 {
        let reservation = first.full.reserve("alice", &Job::default()).unwrap();
        let write = async |backup: Backup, _| Ok(upload(&first, &backup.id).await);
        last_id = first.full.supervise(reservation, write).await.unwrap().id;
    }
    first.persist().await;

    let second = site.scheduler("a");
    let reservation = second.full.reserve("alice", &Job::default()).unwrap();
    assert!(reservation.backup.id > last_id, "{reservation:?}");
}

#[tokio::test]
async fn an_interrupted_backup_has_failed_unless_the_store_has_it() {
    for expected in [BackupState::Failed, BackupState::Complete] {
        let site = Site::new();
        let first = site.scheduler("a");
        let id = first
            .full
            .reserve("alice", &Job::default())
            .unwrap()
            .backup
            .id;
        first.persist().await;
        if expected == BackupState::Complete {
            upload(&first, &id).await;
        }
        let second = site.scheduler("a");
        assert_eq!(second.list().await.unwrap().backups[0].state, expected);
        let events = second.context.events.after(None, 10).events;
        let is_reported = events
            .iter()
            .any(|event| event.text == format!("backup {id} failed"));
        assert_eq!(is_reported, expected == BackupState::Failed);
    }
}

#[tokio::test]
async fn a_segment_stays_damaged_on_another_host_until_it_is_repaired() {
    let site = Site::new();
    let first = site.scheduler("a");
    let store = first.repository.store().await.unwrap();
    let mut content = Vec::new();
    Batch {
        format: FORMAT,
        changes: vec![Change::default()],
        ..Batch::default()
    }
    .append_to(&mut content);
    let packed = store
        .pack_segment(Segment::default(), &[&content])
        .await
        .unwrap();
    store.put_segment("c1", &packed).await.unwrap();
    let file = store
        .segment_directory()
        .unwrap()
        .join("c1")
        .join(packed.segment.name());
    fs::write(file, vec![0; packed.segment.bytes as usize]).unwrap();
    first
        .repository
        .batches(&store, "c1", vec![packed.segment])
        .count()
        .await;
    first.persist().await;

    let second = site.scheduler("a");
    let is_damaged = || {
        second
            .repository
            .catalog()
            .timeline("c1", View::Stored)
            .segments[0]
            .is_damaged
    };
    second.repository.know_segments().await.unwrap();
    assert!(is_damaged());
    store.put_segment("c1", &packed).await.unwrap();
    second.repository.reread_damaged_segments().await;
    assert!(!is_damaged());
}

#[tokio::test]
async fn nothing_is_written_or_deleted_without_the_lock() {
    let site = Site::new();
    let lock = Arc::new(StandInLock::default());
    let mut context = Context::clone(&site.scheduler("a").context);
    context.fence = Fence(Some(lock.clone()));
    let backups =
        Backups::with_context(&samples::options(), &Default::default(), context);
    let manifest = upload(&backups, "20261229-080000").await;
    let store = backups.repository.store().await.unwrap();
    let packed = store.pack_segment(Segment::default(), &[]).await.unwrap();
    lock.lose();
    for result in [
        store.put_segment("c1", &packed).await,
        store.delete_segment("c1", &packed.segment).await,
        store.begin_for(&manifest).map(drop),
        store.update(&manifest).await,
        store.delete(&manifest).await,
        store.try_writing().await,
    ] {
        assert!(result.unwrap_err().to_string().contains("its lock"));
    }
    assert_eq!(store.list().await.unwrap(), [manifest]);
}

#[tokio::test]
async fn a_save_is_awaited_also_after_a_restart_of_its_task() {
    let site = Site::new();
    let mut context = Context::clone(&site.scheduler("a").context);
    let (results, _events) = crate::state::facts::channel();
    context.results = results;
    let backups =
        Arc::new(Backups::open(&samples::options(), context, &site.state).unwrap());
    for source in ["20261229-070000", "20261229-080000"] {
        let task = tokio::spawn(Arc::clone(&backups).keep_persisted());
        tokio::task::yield_now().await;
        backups.repository.pin_restore_source(source);
        backups.context.persist().await;
        assert_eq!(
            Entry::<Persisted>::read(&site.state, KEY).unwrap().pins,
            *backups.repository.held_pins()
        );
        task.abort();
        task.await.unwrap_err();
    }
}
