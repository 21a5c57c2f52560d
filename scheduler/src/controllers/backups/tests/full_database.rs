//! Tests a prefix restore that waits because etcd has raised the NOSPACE alarm, while etcd's
//! history is compacted.

use etcd_api::keys::KeyRemark;
use etcd_client::{AlarmAction, AlarmType};

use super::*;

/// A cluster with an active NOSPACE alarm, and a restore of the prefix `/app/` that has not written
/// any key yet.
struct NoSpaceCluster {
    fixture: BackupFixture,
    /// The backup services of the schedulers before each restart. They never see that the alarm is
    /// cleared, so they write no keys.
    former_schedulers: Vec<Arc<BackupService>>,
}

impl NoSpaceCluster {
    /// Sets up the cluster and starts the restore. The backup has the keys `a` to `e`. At the
    /// revision of the restore's preview, only `d` and `e` exist, with other values. After that, a
    /// client creates and deletes `b`. `in_use_bytes` is the database size in use that the probes
    /// report, in bytes.
    async fn new(in_use_bytes: u64) -> Self {
        let fixture = BackupFixture::new().await;
        let etcd = &fixture.etcd;
        for key in ["/app/a", "/app/b", "/app/c", "/app/d", "/app/e"] {
            etcdctl(etcd, &["put", key, "saved"]);
        }
        let backup = fixture.back_up().await.id;
        etcdctl(etcd, &["del", "/app/a", "/app/d"]);
        for key in ["/app/d", "/app/e"] {
            etcdctl(etcd, &["put", key, "wrong"]);
        }
        let order = PrefixOrder {
            backup,
            prefix: "/app/".to_owned(),
            cluster_id: fixture.cluster_id(),
            revision: etcd.client.status().await.unwrap().revision,
            ..PrefixOrder::default()
        };
        etcdctl(etcd, &["put", "/app/b", "theirs"]);
        etcdctl(etcd, &["del", "/app/b"]);
        // Advances the revision past the deletion, because a compaction keeps a tombstone that has
        // the compaction's own revision.
        etcdctl(etcd, &["put", "/other", "1"]);
        etcdctl(etcd, &["put", "/other/next", "1"]);

        let mut client = etcd_client::Client::connect([fixture.url()], None)
            .await
            .unwrap();
        let mut options = etcd_client::AlarmOptions::new();
        options.with_member(etcd.client.status().await.unwrap().member_id);
        let alarm =
            client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(options));
        alarm.await.unwrap();
        let cluster = NoSpaceCluster {
            fixture,
            former_schedulers: Vec::new(),
        };
        cluster.publish_probes(in_use_bytes).await;
        let begun = cluster.fixture.backups.begin_prefix_restore(order, "alice");
        begun.await.unwrap();
        wait_until("the restore to wait for the alarm", || {
            let restore = cluster.prefix_restore();
            assert_eq!(restore.state, PartialState::Running, "{restore:?}");
            restore.why.is_some_and(|why| why.contains("NOSPACE alarm"))
        })
        .await;
        cluster
    }

    fn prefix_restore(&self) -> PartialRestore {
        self.fixture.prefix_restore()
    }

    /// Publishes etcd's current alarms in the probe results, as the scheduler's prober does, with
    /// `in_use_bytes` as the database size in use.
    async fn publish_probes(&self, in_use_bytes: u64) {
        let errors = self.fixture.etcd.client.status().await.unwrap().errors;
        self.fixture.publish(|published| {
            for probe in published.probes.values_mut() {
                let answer = probe.answer.as_mut().unwrap();
                answer.errors.clone_from(&errors);
                answer.db_size_in_use_bytes = in_use_bytes;
            }
        });
    }

    async fn restart_scheduler(&mut self) {
        let fixture = &mut self.fixture;
        // The former scheduler keeps the last state that was published to it.
        let current = Arc::clone(&fixture.published.borrow());
        fixture.published = watch::Sender::new(current);
        fixture.wiring.published = fixture.published.subscribe();
        let former = std::mem::replace(&mut fixture.backups, fixture.wiring.start());
        self.former_schedulers.push(former);
        self.publish_probes(0).await;
        let stored = self.fixture.wiring.store.partial_restore().unwrap();
        self.fixture.backups.resume_prefix_restore(Ok(stored));
    }

    async fn compact(&self) {
        assert_eq!(self.fixture.compact(true).await, Outcome::Done);
        assert_eq!(self.prefix_restore().state, PartialState::Running);
    }

    /// Clears the alarm and waits until the restore ends. Returns the restore, and the keys and
    /// values under its prefix.
    async fn disarm_and_finish(&self) -> (PartialRestore, String) {
        etcdctl(&self.fixture.etcd, &["alarm", "disarm"]);
        self.publish_probes(0).await;
        wait_until("the end of the restore", || {
            self.prefix_restore().state != PartialState::Running
        })
        .await;
        let keys = etcdctl(&self.fixture.etcd, &["get", "--prefix", "/app/"]);
        (self.prefix_restore(), keys.trim().replace('\n', " "))
    }
}

fn keys_by_remark(restore: &PartialRestore) -> Vec<(KeyRemark, String)> {
    let lists = restore.keys.named.iter();
    lists.map(|it| (it.why, it.keys.join(" "))).collect()
}

#[tokio::test]
async fn a_restore_ends_complete_and_leaves_out_what_a_client_has_deleted() {
    // With 0 bytes in use, etcd refuses the first transaction. With 2 GiB, the restore's own quota
    // check stops the restore before it writes.
    for in_use_bytes in [0, 2 << 30] {
        let cluster = Box::pin(NoSpaceCluster::new(in_use_bytes)).await;
        cluster.publish_probes(0).await;
        cluster.compact().await;
        let (restore, keys) = cluster.disarm_and_finish().await;
        assert_eq!(restore.state, PartialState::Complete, "{restore:?}");
        assert_eq!(keys, "/app/a saved /app/c saved /app/d saved /app/e saved");
        assert_eq!(
            keys_by_remark(&restore),
            [(KeyRemark::Changed, "/app/b".into())]
        );
    }
}

#[tokio::test]
async fn recorded_deletions_outlast_restarts_and_further_compactions() {
    let mut cluster = Box::pin(NoSpaceCluster::new(0)).await;
    cluster.compact().await;
    for key in ["/app/d", "/other"] {
        etcdctl(&cluster.fixture.etcd, &["del", key]);
    }
    cluster.restart_scheduler().await;
    cluster.compact().await;
    cluster.restart_scheduler().await;
    let (restore, keys) = cluster.disarm_and_finish().await;
    assert_eq!(restore.state, PartialState::Complete, "{restore:?}");
    assert_eq!(keys, "/app/a saved /app/c saved /app/e saved");
    assert_eq!(
        keys_by_remark(&restore),
        [(KeyRemark::Changed, "/app/b /app/d".into())]
    );
}

#[tokio::test]
async fn after_a_compaction_without_a_record_the_restore_fails_and_revives_nothing() {
    let cluster = Box::pin(NoSpaceCluster::new(0)).await;
    let revision = cluster.fixture.etcd.client.status().await.unwrap().revision;
    etcdctl(
        &cluster.fixture.etcd,
        &["compaction", "--physical", &(revision - 1).to_string()],
    );
    // The history is compacted already, so the scheduler's own compaction comes too late to record
    // which keys clients have deleted.
    cluster.compact().await;
    let (restore, keys) = cluster.disarm_and_finish().await;
    assert_eq!(restore.state, PartialState::Failed);
    assert_eq!(
        restore.progress(),
        "2 of 2 keys written; 3 keys are missing"
    );
    assert_eq!(keys, "/app/d saved /app/e saved");
}
