//! Implements the backup service's `Cluster` trait. Every request to etcd goes through the
//! scheduler's shared client and its safety checks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{CallLimits, EtcdError, MemberStatus};
use etcd_backup_service::{
    Cluster, ClusterView, Donors, Member, MemberSnapshot, RequestTimeouts,
    VerificationError, VerificationRequest,
};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::{Content, Verified};
use etcd_planner::Timestamp;
use futures_util::FutureExt;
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
    cached_view: Mutex<(Arc<Published>, Arc<ClusterView>)>,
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
            cached_view: Mutex::new((first, view)),
        }
    }
}

impl Cluster for ManagedCluster {
    fn view(&self) -> Arc<ClusterView> {
        let (source, view) = &mut *self.cached_view.lock();
        let latest = Arc::clone(&self.published.borrow());
        if !Arc::ptr_eq(source, &latest) {
            *view = Arc::new(view::cluster_view(&latest));
            *source = latest;
        }
        Arc::clone(view)
    }

    fn changed<'a>(&'a self, last_view: &'a Arc<ClusterView>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut published = self.published.clone();
            published.mark_unchanged();
            while Arc::ptr_eq(&self.view(), last_view) {
                if published.changed().await.is_err() {
                    // The event loop has ended, so the view will never change again.
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    fn wait_for_probes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            freshness::wait_for_probes(&self.published).await;
        })
    }

    fn connect<'a>(
        &'a self,
        url: &'a str,
        limits: RequestTimeouts,
    ) -> BoxFuture<'a, Result<Box<dyn Member>, EtcdError>> {
        Box::pin(async move {
            let connection = match limits {
                RequestTimeouts::Short => self.members.connect(url).await?,
                RequestTimeouts::Default => {
                    self.members
                        .connect_with(url, CallLimits::default())
                        .await?
                }
            };
            Ok(Box::new(MemberConnection(connection)) as Box<dyn Member>)
        })
    }

    fn snapshot(
        &self,
        donors: Donors,
        initiator: etcd_backup_service::Initiator,
    ) -> BoxFuture<'_, Result<MemberSnapshot, String>> {
        Box::pin(async move {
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
            let (source, begun, read_guard) = begun.await?;
            let rest = stream::try_unfold(begun.stream, async |mut stream| {
                Ok(stream.next().await?.map(|chunk| (chunk, stream)))
            });
            Ok(MemberSnapshot {
                source,
                length: begun.length,
                revision: begun.revision,
                version: begun.version,
                chunks: stream::iter([Ok(begun.first)]).chain(rest).boxed(),
                defragmentation_guard: Box::new(read_guard),
            })
        })
    }

    fn write_counters<'a>(
        &'a self,
        url: &'a str,
    ) -> BoxFuture<'a, Option<WriteCounters>> {
        Box::pin(async move {
            WriteCounters::parse(
                &client::metrics(&self.members.tls, url, METRICS_TIMEOUT).await?,
            )
        })
    }

    fn verify(
        &self,
        request: VerificationRequest,
    ) -> BoxFuture<'_, Result<Verified, VerificationError>> {
        Box::pin(self.verification.run(request))
    }
}

/// A connection to one member, whose requests go through the scheduler's safety checks.
struct MemberConnection(Connection);

impl Member for MemberConnection {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, EtcdError>> {
        Box::pin(self.0.status())
    }

    fn linearizable_read(&self) -> BoxFuture<'_, Result<i64, EtcdError>> {
        Box::pin(self.0.linearizable_read())
    }

    fn check_retained(&self, revision: i64) -> BoxFuture<'_, Result<(), EtcdError>> {
        Box::pin(self.0.check_not_compacted(revision))
    }

    fn count_keys(&self, revision: i64) -> BoxFuture<'_, Result<u64, EtcdError>> {
        Box::pin(self.0.count_keys(revision))
    }

    fn content(&self, revision: i64) -> BoxFuture<'_, Result<Content, EtcdError>> {
        Box::pin(self.0.content(revision))
    }

    fn lease_ids(&self) -> BoxFuture<'_, Result<BTreeSet<i64>, EtcdError>> {
        Box::pin(self.0.lease_ids())
    }

    fn granted_ttl(&self, lease: i64) -> BoxFuture<'_, Result<Option<i64>, EtcdError>> {
        Box::pin(self.0.granted_ttl(lease))
    }

    fn are_keys_leased<'a>(
        &'a self,
        keys: &'a [(Vec<u8>, i64)],
    ) -> BoxFuture<'a, Result<bool, EtcdError>> {
        Box::pin(self.0.are_keys_leased(keys))
    }

    fn users(&self) -> BoxFuture<'_, Result<Vec<(String, bool)>, EtcdError>> {
        Box::pin(self.0.users())
    }

    fn write_unchanged<'a>(
        &'a self,
        writes: &'a [Write],
    ) -> BoxFuture<'a, Result<Result<(), KeyRemark>, EtcdError>> {
        Box::pin(self.0.write_if_unchanged(writes))
    }

    fn authentication(&self) -> BoxFuture<'_, Result<AuthStatus, EtcdError>> {
        Box::pin(self.0.authentication())
    }

    fn watch(
        &self,
        start_revision: i64,
        backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> BoxFuture<'_, Result<(Watch, BoxFuture<'static, ()>), EtcdError>> {
        Box::pin(async move {
            let (watch, permit) = self
                .0
                .watch(start_revision, backlog_bytes, max_response_bytes)
                .await?;
            Ok((watch, permit.succeeded().boxed()))
        })
    }
}
