//! Implements the backup service's `Cluster` trait. Every request to etcd goes through the
//! scheduler's shared client and its safety checks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{CallLimits, EtcdError, MemberStatus};
use etcd_backup_service::{
    Cluster, ClusterView, Donors, Member, MemberSnapshot, RequestLimits,
    VerificationError, VerificationRequest,
};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::{Content, Verified};
use etcd_planner::Timestamp;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;

use super::verification::VerificationTasks;
use super::view;
use crate::adapters::members::breaker::Initiator;
use crate::adapters::members::client::{self, Client, Connection};
use crate::adapters::members::reading::Readers;
use crate::adapters::members::snapshots;
use crate::state::freshness;
use crate::state::published::{Published, PublishedReceiver};

const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ManagedCluster {
    published: PublishedReceiver,
    members: Client,
    readers: Readers,
    verification: Arc<VerificationTasks>,
    /// A cache of the last `ClusterView`, with the published state from which it was built.
    last: Mutex<(Arc<Published>, Arc<ClusterView>)>,
}

impl ManagedCluster {
    pub(crate) fn new(
        published: PublishedReceiver,
        members: Client,
        readers: Readers,
        verification: Arc<VerificationTasks>,
    ) -> Self {
        let first = Arc::clone(&published.borrow());
        let view = Arc::new(view::cluster_view(&first));
        ManagedCluster {
            published,
            members,
            readers,
            verification,
            last: Mutex::new((first, view)),
        }
    }
}

#[async_trait]
impl Cluster for ManagedCluster {
    fn view(&self) -> Arc<ClusterView> {
        let (source, view) = &mut *self.last.lock();
        let latest = Arc::clone(&self.published.borrow());
        if !Arc::ptr_eq(source, &latest) {
            *view = Arc::new(view::cluster_view(&latest));
            *source = latest;
        }
        Arc::clone(view)
    }

    async fn changed(&self, seen: &Arc<ClusterView>) {
        let mut published = self.published.clone();
        published.mark_unchanged();
        while Arc::ptr_eq(&self.view(), seen) {
            if published.changed().await.is_err() {
                // The event loop has ended, so the view will never change again.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn wait_for_probes(&self) {
        freshness::wait_for_probes(&self.published).await;
    }

    async fn connect(
        &self,
        url: &str,
        limits: RequestLimits,
    ) -> Result<Box<dyn Member>, EtcdError> {
        let connection = match limits {
            RequestLimits::Short => self.members.connect(url).await?,
            RequestLimits::Default => {
                self.members
                    .connect_with(url, CallLimits::default())
                    .await?
            }
        };
        Ok(Box::new(CheckedMember(connection)))
    }

    async fn snapshot(
        &self,
        donors: Donors,
        initiator: etcd_backup_service::Initiator,
    ) -> Result<MemberSnapshot, String> {
        let initiator = match initiator {
            etcd_backup_service::Initiator::Service => Initiator::Scheduler,
            etcd_backup_service::Initiator::Operator(at_ms) => Initiator::Operator {
                asked_at: Timestamp(at_ms),
            },
            etcd_backup_service::Initiator::DryRun => Initiator::DryRun,
        };
        let published = snapshots::source_candidates(&self.published).await;
        let begun = snapshots::begin_any(
            &published,
            &self.members,
            &self.readers,
            donors,
            initiator,
        );
        let (source, begun, reading) = begun.await?;
        let rest = stream::try_unfold(begun.stream, async |mut stream| {
            Ok(stream.next().await?.map(|piece| (piece, stream)))
        });
        Ok(MemberSnapshot {
            source,
            length: begun.length,
            revision: begun.revision,
            version: begun.version,
            pieces: stream::iter([Ok(begun.first)]).chain(rest).boxed(),
            defragmentation_guard: Box::new(reading),
        })
    }

    async fn write_counters(&self, url: &str) -> Option<WriteCounters> {
        WriteCounters::parse(
            &client::metrics(&self.members.tls, url, METRICS_TIMEOUT).await?,
        )
    }

    async fn verify(
        &self,
        request: VerificationRequest,
    ) -> Result<Verified, VerificationError> {
        self.verification.run(request).await
    }
}

struct CheckedMember(Connection);

#[async_trait]
impl Member for CheckedMember {
    async fn status(&self) -> Result<MemberStatus, EtcdError> {
        self.0.status().await
    }

    async fn linearizable_read(&self) -> Result<i64, EtcdError> {
        self.0.linearizable_read().await
    }

    async fn check_retained(&self, revision: i64) -> Result<(), EtcdError> {
        self.0.check_retained(revision).await
    }

    async fn count_keys(&self, revision: i64) -> Result<u64, EtcdError> {
        self.0.count_keys(revision).await
    }

    async fn content(&self, revision: i64) -> Result<Content, EtcdError> {
        self.0.content(revision).await
    }

    async fn lease_ids(&self) -> Result<BTreeSet<i64>, EtcdError> {
        self.0.lease_ids().await
    }

    async fn granted_ttl(&self, lease: i64) -> Result<Option<i64>, EtcdError> {
        self.0.granted_ttl(lease).await
    }

    async fn are_keys_leased(&self, keys: &[(Vec<u8>, i64)]) -> Result<bool, EtcdError> {
        self.0.are_keys_leased(keys).await
    }

    async fn users(&self) -> Result<Vec<(String, bool)>, EtcdError> {
        self.0.users().await
    }

    async fn write_unchanged(
        &self,
        writes: &[Write],
    ) -> Result<Result<(), KeyRemark>, EtcdError> {
        self.0.write_unchanged(writes).await
    }

    async fn authentication(&self) -> Result<AuthStatus, EtcdError> {
        self.0.authentication().await
    }

    async fn watch(
        &self,
        start_revision: i64,
        backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> Result<(Watch, BoxFuture<'static, ()>), EtcdError> {
        let (watch, permit) = self
            .0
            .watch(start_revision, backlog_bytes, max_response_bytes)
            .await?;
        Ok((watch, Box::pin(permit.succeeded())))
    }
}
