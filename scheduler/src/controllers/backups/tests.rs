//! Tests the backup service against a real etcd, together with the scheduler's etcd client, state
//! store and reporters.

mod breaker;
mod full_database;
mod planner;
mod reports;

use std::sync::Arc;
use std::time::Duration;

use etcd_api::keys::{PartialRestore, PartialState, PrefixOrder};
use etcd_backup::Manifest;
use etcd_backup_service::BackupService;
use etcd_launch::{ClusterId, MemberId};
use etcd_planner::model::effect::{CompactionScope, Outcome};
use etcd_planner::{Effect, EffectId, Event};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::client::Client;
use crate::adapters::store::Store;
use crate::cycle::effects::{self, EtcdAccess};
use crate::etcd_process::{Etcd, etcdctl, wait_until};
use crate::samples::{self, BackupWiring};
use crate::state::clock::{self, Clock};
use crate::state::facts::{self, Fact, FactSender};
use crate::state::published::Published;

/// The test fixture: a healthy cluster whose three pods all point to the same etcd process, and a
/// backup service that retains two backups.
struct BackupFixture {
    etcd: Etcd,
    published: watch::Sender<Arc<Published>>,
    wiring: BackupWiring,
    backups: Arc<BackupService>,
    store_directory: TempDir,
    _state_directory: TempDir,
}

impl BackupFixture {
    async fn new() -> Self {
        let etcd = Etcd::start("ours").await;
        let status = etcd.client.status().await.unwrap();
        let mut published = samples::published(&samples::healthy_model());
        published.state.edit_cluster().edit_incarnation().cluster_id =
            ClusterId(status.cluster_id);
        for slot in published.state.edit_slots().values_mut() {
            let placement = slot.edit_placement();
            (placement.address, placement.needs.client_port) =
                ("127.0.0.1".into(), etcd.port);
        }
        for probe in published.probes.values_mut() {
            probe.answer.as_mut().unwrap().member_id = MemberId(status.member_id);
        }
        let published = watch::Sender::new(Arc::new(published));

        let [state_directory, store_directory] =
            [(); 2].map(|()| tempfile::tempdir().unwrap());
        let store = Arc::new(Store::open(state_directory.path()).unwrap());
        let mut wiring =
            BackupWiring::new(state_directory.path(), &store, published.subscribe());
        let breaker = Breaker::open(
            &store,
            published.subscribe(),
            Default::default(),
            Clock::system(),
        )
        .unwrap();
        wiring.members = Client::new(
            published.subscribe(),
            FactSender::without_loop(),
            store.fence(),
            breaker,
        );
        let backup = &mut wiring.options.backup;
        backup.store = Some(format!("file://{}", store_directory.path().display()));
        (backup.schedule, backup.verify, backup.continuous) =
            (String::new(), false, false);
        (
            backup.keep_last,
            backup.keep_hourly,
            backup.keep_daily,
            backup.keep_weekly,
            backup.keep_monthly,
        ) = (2, 0, 0, 0, 0);
        BackupFixture {
            etcd,
            published,
            backups: wiring.start(),
            wiring,
            store_directory,
            _state_directory: state_directory,
        }
    }

    fn publish(&self, change: impl FnOnce(&mut Published)) {
        self.published
            .send_modify(|published| change(Arc::make_mut(published)));
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.etcd.port)
    }

    fn cluster_id(&self) -> String {
        self.published.borrow().cluster_id()
    }

    async fn back_up(&self) -> Manifest {
        let running = self.backups.create("alice", None).await.unwrap();
        running.result().await.unwrap().manifest
    }

    fn prefix_restore(&self) -> PartialRestore {
        self.backups.facts().prefix_restore.unwrap()
    }

    /// Compacts all history, as the first step of `defragment --free-space` does.
    async fn compact(&self, is_automatic: bool) -> Outcome {
        let scope = CompactionScope::Round {
            since: clock::monotonic(),
            keep_revisions: 0,
            is_automatic,
        };
        let access = EtcdAccess {
            published: self.published.subscribe(),
            members: self.wiring.members.clone(),
            readers: Default::default(),
            secrets: Default::default(),
            backups: Arc::clone(&self.backups),
        };
        let (facts, mut received) = facts::channel();
        let effect = Effect::Compact { scope };
        Box::pin(effects::ask_etcd(
            EffectId(1),
            effect,
            vec![self.url()],
            access,
            facts,
            Arc::default(),
        ))
        .await;
        let Some(Fact::Event(Event::EffectDone { outcome, .. })) = received.recv().await
        else {
            panic!("the compaction has no result");
        };
        outcome
    }
}
