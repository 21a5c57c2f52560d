//! Tests that a scheduler on another host continues correctly from the persisted state.

use std::fs;

use etcd_api::backups::Backup;
use etcd_backup::catalog::View;
use etcd_backup::store::Segment;
use etcd_keys::changes::{Batch, Change, FORMAT};
use futures_util::StreamExt;

use super::*;

const FORMAT_1_SAMPLE: &str = r#"{"format": 1, "value": {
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

/// A test fixture with one state store, which schedulers on several hosts share.
struct Fixture {
    root: TempDir,
    state: Arc<StandInStateStore>,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Fixture {
            root,
            state: Arc::default(),
        }
    }

    fn url(&self, store: &str) -> String {
        let directory = self.root.path().join(store);
        fs::create_dir_all(&directory).unwrap();
        format!("file://{}", directory.display())
    }

    /// Starts a scheduler with an empty state directory, as on a new host.
    fn scheduler(&self, store: &str) -> Instance {
        let host = tempfile::tempdir_in(&self.root).unwrap().keep();
        let mut options = samples::options_in(&host);
        options.backup.store = Some(self.url(store));
        options.backup.continuous = true;
        samples::backups_with_state(&options, samples::healthy_view(), &self.state)
    }

    /// Writes the `value` of a sample JSON entry to the state store, and returns that value.
    fn put_sample(&self, entry: &str) -> serde_json::Value {
        let mut entry: serde_json::Value = serde_json::from_str(entry).unwrap();
        self.state.backup_state.write(&entry["value"]);
        entry["value"].take()
    }
}

/// Writes a complete backup directly to the store, without the scheduler's knowledge.
async fn upload(backups: &BackupService, id: &str) -> Manifest {
    let manifest = Manifest {
        id: id.to_owned(),
        cluster_id: backups.env.cluster_id(),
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
    let fixture = Fixture::new();
    let sample = fixture.put_sample(&FORMAT_1_SAMPLE.replace("URL", &fixture.url("a")));
    let backups = fixture.scheduler("a");
    assert_eq!(
        backups.warnings(),
        [
            "The last backup failed: access denied",
            "The continuous backup is not verified: keys differ",
        ]
    );

    let rewritten = serde_json::to_value(backups.env.to_persisted()).unwrap();
    for field in ["stores", "not_verified", "continuous"] {
        assert_eq!(rewritten[field], sample[field]);
    }
    assert_eq!(
        fixture.scheduler("b").env.state().verification.comparison,
        None
    );
}

#[test]
fn the_time_of_the_last_id_is_read() {
    let fixture = Fixture::new();
    let sample = r#"{"format": 1, "value": {"last_begun_at_ms": 7}}"#;
    fixture.put_sample(sample);
    assert_eq!(fixture.scheduler("a").env.state().attempt.begun_at_ms, 7);
}

#[tokio::test]
async fn another_host_lists_the_earlier_store() {
    let fixture = Fixture::new();
    let first = fixture.scheduler("a");
    let backup = first.full.reserve("alice", &Job::default()).unwrap();
    first
        .full
        .supervise(backup, async |backup, _| {
            Ok(upload(&first, &backup.id).await)
        })
        .await
        .unwrap();
    first.persist().await;
    let listed = fixture.scheduler("b").backup_list().await.unwrap().backups;
    assert_eq!(listed[0].earlier_store, Some(fixture.url("a")));
}

#[tokio::test]
async fn no_id_is_given_again_before_the_first_listing() {
    let fixture = Fixture::new();
    let first = fixture.scheduler("a");
    // Each backup ID is at least a second after the previous ID, so the last ID is ahead of the
    // clock.
    let mut last_id = String::new();
    for _ in 0..10 {
        let reservation = first.full.reserve("alice", &Job::default()).unwrap();
        let write = async |backup: Backup, _| Ok(upload(&first, &backup.id).await);
        last_id = first.full.supervise(reservation, write).await.unwrap().id;
    }
    first.persist().await;

    let second = fixture.scheduler("a");
    let reservation = second.full.reserve("alice", &Job::default()).unwrap();
    assert!(reservation.backup.id > last_id, "{reservation:?}");
}

#[tokio::test]
async fn an_interrupted_backup_has_failed_unless_the_store_has_it() {
    for expected in [BackupState::Failed, BackupState::Complete] {
        let fixture = Fixture::new();
        let first = fixture.scheduler("a");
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
        let second = fixture.scheduler("a");
        assert_eq!(
            second.backup_list().await.unwrap().backups[0].state,
            expected
        );
        let is_reported = second.host.events().contains(&What::BackupFailed { id });
        assert_eq!(is_reported, expected == BackupState::Failed);
    }
}

#[tokio::test]
async fn a_segment_stays_damaged_on_another_host_until_it_is_repaired() {
    let fixture = Fixture::new();
    let first = fixture.scheduler("a");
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
        .read_batches(&store, "c1", vec![packed.segment])
        .count()
        .await;
    first.persist().await;

    let second = fixture.scheduler("a");
    let is_damaged = || {
        second
            .repository
            .catalog()
            .timeline("c1", View::Stored)
            .segments[0]
            .is_damaged
    };
    second.repository.list_segments_if_stale().await.unwrap();
    assert!(is_damaged());
    store.put_segment("c1", &packed).await.unwrap();
    second.repository.reread_damaged_segments().await;
    assert!(!is_damaged());
}

#[tokio::test]
async fn nothing_is_written_or_deleted_without_the_lock() {
    let fixture = Fixture::new();
    let backups = samples::backups(fixture.root.path(), samples::healthy_view());
    let manifest = upload(&backups, "20261229-080000").await;
    let store = backups.repository.store().await.unwrap();
    let packed = store.pack_segment(Segment::default(), &[]).await.unwrap();
    backups.host.lose_lock();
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
    let fixture = Fixture::new();
    let backups = fixture.scheduler("a");
    for source in ["20261229-070000", "20261229-080000"] {
        let task = tokio::spawn(Arc::clone(&backups).run(BackgroundTask::State));
        tokio::task::yield_now().await;
        backups.repository.pin_restore_source(source);
        backups.env.persist().await;
        assert_eq!(fixture.state.saved().pins, *backups.repository.held_pins());
        task.abort();
        task.await.unwrap_err();
    }
}
