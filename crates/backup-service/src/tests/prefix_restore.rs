//! Tests which backups remain in the store after a prefix restore, with `backup.keep_last=1`.

use etcd_api::keys::PartialState;
use tokio::task::JoinHandle;

use super::*;
use crate::full::RetentionMode;

const HOUR: Duration = Duration::from_secs(3600);

/// A test fixture with a cluster that has lost all keys, one backup from before the loss (`good`),
/// and one from after it.
struct Fixture {
    etcd: Etcd,
    store: TempDir,
    state: Arc<StandInStateStore>,
    service: TestService,
    persist_task: JoinHandle<()>,
    good_backup_id: String,
}

async fn start_scheduler(
    etcd: &Etcd,
    store: &TempDir,
    state: &Arc<StandInStateStore>,
    age: Duration,
) -> (TestService, JoinHandle<()>) {
    let mut service = TestService::new(etcd, store, age).await;
    service.options.backup.keep_last = 1;
    service.options.backup.verify = false;
    service.restart(|host| host.state = Arc::clone(state));
    let persisting =
        tokio::spawn(Arc::clone(&service.backups).run(BackgroundTask::State));
    (service, persisting)
}

async fn back_up(service: &TestService) -> String {
    let running = service
        .backups
        .full
        .submit_when_idle(BackupRequest::regular("alice"));
    running.await.unwrap().result().await.unwrap().manifest.id
}

impl Fixture {
    async fn new() -> Self {
        let etcd = Etcd::start("ours").await;
        let store = tempfile::tempdir().unwrap();
        let state = Arc::default();
        let (service, persisting) =
            start_scheduler(&etcd, &store, &state, Duration::ZERO).await;
        for key in ["/shop/a", "/shop/b", "/billing/a"] {
            etcdctl(&etcd, &["put", key, "value"]);
        }
        let good = back_up(&service).await;
        etcdctl(&etcd, &["del", "--prefix", "/"]);
        back_up(&service).await;
        let fixture = Fixture {
            etcd,
            store,
            state,
            service,
            persist_task: persisting,
            good_backup_id: good,
        };
        assert!(fixture.warns_of_loss());
        fixture
    }

    async fn restart_scheduler(&mut self, age: Duration) {
        self.persist_task.abort();
        (self.service, self.persist_task) =
            start_scheduler(&self.etcd, &self.store, &self.state, age).await;
    }

    /// Restores `prefix` from the good backup, and waits until the restore and any backup that
    /// follows it have ended.
    async fn restore(&self, prefix: &str) {
        let backups = &self.service.backups;
        let order = PrefixOrder {
            backup: self.good_backup_id.clone(),
            prefix: prefix.to_owned(),
            cluster_id: backups.env.cluster_id(),
            revision: self.etcd.client.status().await.unwrap().revision,
            ..PrefixOrder::default()
        };
        backups.begin_prefix_restore(order, "alice").await.unwrap();
        // The restore's task holds the only other reference, so the count drops to 1 when that task
        // ends.
        wait_until("the end of the restore", || {
            Arc::strong_count(&backups.prefix_restore) == 1
        })
        .await;
        let ended = backups.prefix_restore.partial_restore().unwrap();
        assert_eq!(ended.state, PartialState::Complete, "{ended:?}");
    }

    fn warns_of_loss(&self) -> bool {
        let warnings = self.service.backups.warnings();
        warnings
            .iter()
            .any(|warning| warning.contains("may lack data"))
    }

    fn has_good_backup(&self) -> bool {
        self.service.backup_ids().contains(&self.good_backup_id)
    }
}

#[tokio::test]
async fn the_warning_and_the_source_outlast_the_restore_of_one_prefix() {
    let fixture = Fixture::new().await;
    fixture.restore("/shop/").await;
    assert!(fixture.has_good_backup());
    assert!(fixture.warns_of_loss());
    fixture.restore("/billing/").await;
    assert!(etcdctl(&fixture.etcd, &["get", "/billing/a"]).contains("value"));
}

#[tokio::test]
async fn a_restore_of_all_keys_ends_the_warning_and_deletes_nothing() {
    let fixture = Fixture::new().await;
    // Take two more backups, with keys and without, so that the store has backups besides the
    // restore's source that any retention run would delete.
    for key in ["/new/a", "/new/b", "/new/c"] {
        etcdctl(&fixture.etcd, &["put", key, "value"]);
    }
    let full = &fixture.service.backups.full;
    let request = BackupRequest {
        retention: RetentionMode::WhenFull,
        verify: false,
        ..BackupRequest::regular("alice")
    };
    full.submit(request.clone())
        .unwrap()
        .result()
        .await
        .unwrap();
    etcdctl(&fixture.etcd, &["del", "--prefix", "/"]);
    full.submit(request).unwrap().result().await.unwrap();
    assert!(fixture.warns_of_loss());

    let before = fixture.service.backup_ids();
    fixture.restore("").await;
    assert!(!fixture.warns_of_loss());
    let after = fixture.service.backup_ids();
    assert!(
        before.iter().all(|id| after.contains(id)),
        "{before:?} {after:?}"
    );
}

#[tokio::test]
async fn retention_keeps_the_source_for_a_day_across_restarts() {
    let mut fixture = Fixture::new().await;
    // Accept the backup from after the key loss. Otherwise the source would stay pinned for longer,
    // as the last backup before the loss.
    let suspect_id = fixture.service.backup_ids().pop().unwrap();
    fixture
        .service
        .backups
        .repository
        .accept(&suspect_id)
        .await
        .unwrap();
    fixture.restore("/shop/").await;
    for (age, is_kept) in [(23 * HOUR, true), (25 * HOUR, false)] {
        fixture.restart_scheduler(age).await;
        let deleted_next = fixture
            .service
            .backups
            .backup_list()
            .await
            .unwrap()
            .deleted_next;
        back_up(&fixture.service).await;
        assert_eq!(fixture.has_good_backup(), is_kept, "{age:?}");
        assert_eq!(
            deleted_next.contains(&fixture.good_backup_id),
            !is_kept,
            "{age:?}"
        );
    }
}

#[tokio::test]
async fn an_operator_can_delete_the_source() {
    let fixture = Fixture::new().await;
    fixture.restore("/shop/").await;
    fixture
        .service
        .backups
        .delete(&fixture.good_backup_id)
        .await
        .unwrap();
    assert!(!fixture.has_good_backup());
}
