//! A prefix restore while etcd has raised NOSPACE, and its history is compacted.

use etcd_api::keys::{KeyRemark, PartialRestore, PartialState};
use etcd_client::{AlarmAction, AlarmType};
use etcd_planner::model::effect::{CompactionScope, Outcome};
use etcd_planner::{Effect, EffectId};

use super::prefix_restore::{etcdctl, wait_until};
use super::*;
use crate::cycle::effects;

/// A cluster at NOSPACE, and a restore of `/app/` that has not written a key yet.
struct FullCluster {
    etcd: Etcd,
    store: TempDir,
    state: Arc<Store>,
    service: Service,
    /// They never see the end of the alarm, so they write nothing.
    former_schedulers: Vec<Service>,
    _state_directory: TempDir,
}

impl FullCluster {
    /// The backup has the keys `a` to `e`. At the preview, only `d` and `e` exist, with other values. A client then
    /// creates and deletes `b`. `in_use` is what the probes report, in bytes.
    async fn new(in_use: u64) -> Self {
        let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
        let state_directory = tempfile::tempdir().unwrap();
        let state = Arc::new(Store::open(state_directory.path()).unwrap());
        let service = Service::new(&etcd, &store, Duration::ZERO).await;
        for key in ["/app/a", "/app/b", "/app/c", "/app/d", "/app/e"] {
            etcdctl(&etcd, &["put", key, "saved"]);
        }
        let backups = &service.backups;
        let backup = backups.full.submit(BackupRequest::regular("alice"));
        let backup = backup.unwrap().result().await.unwrap().manifest.id;
        etcdctl(&etcd, &["del", "/app/a", "/app/d"]);
        for key in ["/app/d", "/app/e"] {
            etcdctl(&etcd, &["put", key, "wrong"]);
        }
        let order = PrefixOrder {
            backup,
            prefix: "/app/".to_owned(),
            cluster_id: backups.context.cluster_id(),
            revision: etcd.client.status().await.unwrap().revision,
            ..PrefixOrder::default()
        };
        etcdctl(&etcd, &["put", "/app/b", "theirs"]);
        etcdctl(&etcd, &["del", "/app/b"]);
        // A compaction keeps a tombstone at its own revision.
        etcdctl(&etcd, &["put", "/other", "1"]);
        etcdctl(&etcd, &["put", "/other/next", "1"]);

        let url = format!("http://127.0.0.1:{}", etcd.port);
        let mut client = etcd_client::Client::connect([url], None).await.unwrap();
        let mut options = etcd_client::AlarmOptions::new();
        options.with_member(etcd.client.status().await.unwrap().member_id);
        let alarm =
            client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(options));
        alarm.await.unwrap();
        let cluster = FullCluster {
            etcd,
            store,
            state,
            service,
            former_schedulers: Vec::new(),
            _state_directory: state_directory,
        };
        cluster.probe(in_use).await;
        let restore = &cluster.service.backups.prefix_restore;
        let state = Arc::clone(&cluster.state);
        let begun = restore.begin_partial_restore(state, order, Actor::named("alice"));
        begun.await.unwrap();
        wait_until("the restore to wait for the alarm", || {
            let restore = cluster.restore();
            assert_eq!(restore.state, PartialState::Running, "{restore:?}");
            restore.why.is_some_and(|why| why.contains("NOSPACE alarm"))
        })
        .await;
        cluster
    }

    fn restore(&self) -> PartialRestore {
        let restore = &self.service.backups.prefix_restore;
        restore.partial_restore().unwrap()
    }

    /// Publishes etcd's alarms as the prober does.
    async fn probe(&self, in_use: u64) {
        let errors = self.etcd.client.status().await.unwrap().errors;
        self.service._published.send_modify(|published| {
            for probe in Arc::make_mut(published).probes.values_mut() {
                let answer = probe.answer.as_mut().unwrap();
                answer.errors.clone_from(&errors);
                answer.db_size_in_use_bytes = in_use;
            }
        });
    }

    async fn restart_scheduler(&mut self) {
        let next = Service::new(&self.etcd, &self.store, MINUTE).await;
        let former = std::mem::replace(&mut self.service, next);
        self.former_schedulers.push(former);
        self.probe(0).await;
        let restore = &self.service.backups.prefix_restore;
        restore.resume_partial_restore(&self.state).await;
    }

    /// Compacts all history, as the first step of `defragment --free-space` does.
    async fn compact(&self) {
        let backups = Arc::clone(&self.service.backups);
        let scope = CompactionScope::Round {
            since: backups.context.clock.monotonic(),
            keep_revisions: 0,
            is_automatic: true,
        };
        let urls = vec![format!("http://127.0.0.1:{}", self.etcd.port)];
        let (results, mut events) = mpsc::channel(1);
        let (id, effect) = (EffectId(1), Effect::Compact { scope });
        Box::pin(effects::ask_etcd(
            id,
            effect,
            urls,
            backups,
            results,
            Arc::default(),
        ))
        .await;
        let Some(Event::EffectDone { outcome, .. }) = events.recv().await else {
            panic!("the compaction has no result");
        };
        assert_eq!(outcome, Outcome::Done);
        assert_eq!(self.restore().state, PartialState::Running);
    }

    /// Clears the alarm, and returns the restore at its end with the keys and values under its prefix.
    async fn end(&self) -> (PartialRestore, String) {
        etcdctl(&self.etcd, &["alarm", "disarm"]);
        self.probe(0).await;
        wait_until("the end of the restore", || {
            self.restore().state != PartialState::Running
        })
        .await;
        let keys = etcdctl(&self.etcd, &["get", "--prefix", "/app/"]);
        (self.restore(), keys.trim().replace('\n', " "))
    }
}

fn named(restore: &PartialRestore) -> Vec<(KeyRemark, String)> {
    let lists = restore.keys.named.iter();
    lists.map(|it| (it.why, it.keys.join(" "))).collect()
}

#[tokio::test]
async fn a_restore_ends_complete_and_leaves_out_what_a_client_has_deleted() {
    // etcd refuses the first transaction, or the restore's own check of the quota does.
    for in_use in [0, 2 << 30] {
        let cluster = FullCluster::new(in_use).await;
        cluster.probe(0).await;
        cluster.compact().await;
        let (restore, keys) = cluster.end().await;
        assert_eq!(restore.state, PartialState::Complete, "{restore:?}");
        assert_eq!(keys, "/app/a saved /app/c saved /app/d saved /app/e saved");
        assert_eq!(named(&restore), [(KeyRemark::Changed, "/app/b".into())]);
    }
}

#[tokio::test]
async fn recorded_deletions_outlast_restarts_and_further_compactions() {
    let mut cluster = FullCluster::new(0).await;
    cluster.compact().await;
    for key in ["/app/d", "/other"] {
        etcdctl(&cluster.etcd, &["del", key]);
    }
    cluster.restart_scheduler().await;
    cluster.compact().await;
    cluster.restart_scheduler().await;
    let (restore, keys) = cluster.end().await;
    assert_eq!(restore.state, PartialState::Complete, "{restore:?}");
    assert_eq!(keys, "/app/a saved /app/c saved /app/e saved");
    assert_eq!(
        named(&restore),
        [(KeyRemark::Changed, "/app/b /app/d".into())]
    );
}

#[tokio::test]
async fn after_a_compaction_without_a_record_the_restore_fails_and_revives_nothing() {
    let cluster = FullCluster::new(0).await;
    let revision = cluster.etcd.client.status().await.unwrap().revision;
    etcdctl(
        &cluster.etcd,
        &["compaction", "--physical", &(revision - 1).to_string()],
    );
    // The scheduler's own compaction comes too late to record anything.
    cluster.compact().await;
    let (restore, keys) = cluster.end().await;
    assert_eq!(restore.state, PartialState::Failed);
    assert_eq!(
        restore.progress(),
        "2 of 2 keys written; 3 keys are missing"
    );
    assert_eq!(keys, "/app/d saved /app/e saved");
}
