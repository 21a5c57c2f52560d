//! A test double for the scheduler's access to a real etcd. The test sets the cluster view, and
//! plays the Mesos task that verifies backups.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{CallLimits, EtcdError, MemberClient, MemberStatus};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::{Content, Verified};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::StandInHost;
use crate::{
    Cluster, ClusterView, Donors, Initiator, Member, MemberEndpoint, MemberSnapshot,
    RequestTimeouts, VerificationError, VerificationRequest,
};

/// The URL of an unreachable member. Requests to it fail at once, without opening a connection.
pub(crate) const ABSENT_URL: &str = "http://absent.invalid";

// These timeouts are the same as in the real scheduler.
const SHORT_LIMITS: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(3),
    hash: Duration::from_secs(3),
};
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
const SNAPSHOT_START_TIMEOUT: Duration = Duration::from_secs(12);
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, PartialEq)]
enum Verification {
    None,
    NotStarted,
    Running,
    Ended(Verified),
}

/// Ends a verification when the guard is dropped, which also happens if the service cancels the
/// verification's job.
struct EndGuard<'a>(&'a watch::Sender<Verification>);

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        self.0.send_replace(Verification::None);
    }
}

pub(crate) struct StandInCluster {
    view: watch::Sender<Arc<ClusterView>>,
    host: Arc<StandInHost>,
    verification: watch::Sender<Verification>,
    verification_count: AtomicU64,
}

impl StandInCluster {
    pub(super) fn new(
        view: watch::Sender<Arc<ClusterView>>,
        host: Arc<StandInHost>,
    ) -> Self {
        StandInCluster {
            view,
            host,
            verification: watch::Sender::new(Verification::None),
            verification_count: AtomicU64::new(0),
        }
    }

    pub(crate) fn edit_view(&self, edit: impl FnOnce(&mut ClusterView)) {
        self.view.send_modify(|view| {
            let mut edited = ClusterView::clone(view);
            edit(&mut edited);
            *view = Arc::new(edited);
        });
    }

    /// Returns the sequence number of the verification that the service is waiting for, if any.
    pub(crate) fn pending_verification(&self) -> Option<u64> {
        let is_awaited = *self.verification.borrow() != Verification::None;
        is_awaited.then(|| self.verification_count.load(Ordering::Relaxed))
    }

    pub(crate) fn start_verification(&self) {
        self.advance_verification(Verification::Running);
    }

    pub(crate) fn end_verification(&self, result: Verified) {
        self.advance_verification(Verification::Ended(result));
    }

    fn advance_verification(&self, next: Verification) {
        self.verification.send_modify(|current| {
            if matches!(current, Verification::NotStarted | Verification::Running) {
                *current = next;
            }
        });
    }

    /// Connects to the member at `url`. The client accepts responses only from the cluster in the
    /// current view.
    async fn open(
        &self,
        url: &str,
        limits: CallLimits,
    ) -> Result<MemberClient, EtcdError> {
        if url == ABSENT_URL {
            return Err(EtcdError::Unreachable {
                endpoint: url.to_owned(),
                detail: "connection refused".to_owned(),
            });
        }
        let etcd = MemberClient::connect_with(url, None, limits).await?;
        Ok(etcd.bound_to(self.view().id.map(|id| id.0)))
    }

    async fn begin_snapshot(
        &self,
        source: &MemberEndpoint,
    ) -> Result<MemberSnapshot, EtcdError> {
        let etcd = self.open(&source.url, SHORT_LIMITS).await?;
        let status = etcd.pin().await?;
        if (status.cluster_id, status.member_id)
            != (source.cluster_id.0, source.member_id.0)
        {
            return Err(EtcdError::BadEndpoint {
                endpoint: source.url.clone(),
                detail: "another member answers at this address".to_owned(),
            });
        }
        let revision = etcd.linearizable_read().await?;
        let mut snapshot = etcd.snapshot().await?;
        let first = snapshot.next().await?.unwrap_or_default();
        let length = snapshot.length();
        let rest = stream::try_unfold(snapshot, async |mut snapshot| {
            Ok(snapshot.next().await?.map(|chunk| (chunk, snapshot)))
        });
        Ok(MemberSnapshot {
            source: source.clone(),
            length,
            revision,
            version: status.version,
            chunks: stream::iter([Ok(first)]).chain(rest).boxed(),
            defragmentation_guard: Box::new(etcd),
        })
    }
}

impl Cluster for StandInCluster {
    fn view(&self) -> Arc<ClusterView> {
        Arc::clone(&self.view.borrow())
    }

    fn changed<'a>(&'a self, last_view: &'a Arc<ClusterView>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut views = self.view.subscribe();
            views
                .wait_for(|view| !Arc::ptr_eq(view, last_view))
                .await
                .unwrap();
        })
    }

    fn wait_for_probes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {})
    }

    fn connect<'a>(
        &'a self,
        url: &'a str,
        limits: RequestTimeouts,
    ) -> BoxFuture<'a, Result<Box<dyn Member>, EtcdError>> {
        Box::pin(async move {
            let limits = match limits {
                RequestTimeouts::Short => SHORT_LIMITS,
                RequestTimeouts::Default => CallLimits::default(),
            };
            let etcd = self.open(url, limits).await?;
            Ok(Box::new(StandInMember {
                etcd,
                host: Arc::clone(&self.host),
            }) as Box<dyn Member>)
        })
    }

    fn snapshot(
        &self,
        donors: Donors,
        _: Initiator,
    ) -> BoxFuture<'_, Result<MemberSnapshot, String>> {
        Box::pin(async move {
            let view = self.view();
            if let Some(why) = &view.members.snapshot_obstacle {
                return Err(why.clone());
            }
            let is_donor = |member: &&MemberEndpoint| match donors {
                Donors::Only(pod) => member.pod == pod,
                Donors::Healthy | Donors::HealthyOrSurviving => true,
            };
            let Some(source) = view.members.healthy_endpoints.iter().find(is_donor)
            else {
                return Err("no follower is healthy".to_owned());
            };
            match timeout(
                SNAPSHOT_START_TIMEOUT,
                Box::pin(self.begin_snapshot(source)),
            )
            .await
            {
                Ok(begun) => begun.map_err(|error| format!("{}: {error}", source.pod)),
                Err(_) => Err(format!(
                    "{}: no answer within {SNAPSHOT_START_TIMEOUT:?}",
                    source.pod
                )),
            }
        })
    }

    fn write_counters<'a>(
        &'a self,
        url: &'a str,
    ) -> BoxFuture<'a, Option<WriteCounters>> {
        Box::pin(async move {
            if url == ABSENT_URL {
                return None;
            }
            let client = etcd_resolver::http_client()
                .no_proxy()
                .timeout(METRICS_TIMEOUT)
                .tls_certs_only([]);
            let answer = client
                .build()
                .unwrap()
                .get(format!("{url}/metrics"))
                .send()
                .await
                .ok()?;
            WriteCounters::parse(&answer.text().await.ok()?)
        })
    }

    fn verify(
        &self,
        request: VerificationRequest,
    ) -> BoxFuture<'_, Result<Verified, VerificationError>> {
        Box::pin(async move {
            self.verification_count.fetch_add(1, Ordering::Relaxed);
            let earlier = self.verification.send_replace(Verification::NotStarted);
            assert!(
                earlier == Verification::None,
                "the service verifies one backup at a time"
            );
            let _end = EndGuard(&self.verification);
            let mut stages = self.verification.subscribe();

            let started = stages.wait_for(|stage| *stage != Verification::NotStarted);
            if timeout(request.start_timeout, started).await.is_err() {
                return Err(VerificationError::NotStarted(
                    "no agent had the resources".to_owned(),
                ));
            }
            let ended = stages.wait_for(|stage| *stage != Verification::Running);
            drop(timeout(VERIFICATION_TIMEOUT, ended).await);
            match &*self.verification.borrow() {
                Verification::Ended(result) => Ok(result.clone()),
                _ => Err(VerificationError::TimedOut(format!(
                    "it took longer than {VERIFICATION_TIMEOUT:?}"
                ))),
            }
        })
    }
}

struct StandInMember {
    etcd: MemberClient,
    host: Arc<StandInHost>,
}

impl Member for StandInMember {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, EtcdError>> {
        Box::pin(self.etcd.status())
    }

    fn linearizable_read(&self) -> BoxFuture<'_, Result<i64, EtcdError>> {
        Box::pin(self.etcd.linearizable_read())
    }

    fn check_retained(&self, revision: i64) -> BoxFuture<'_, Result<(), EtcdError>> {
        Box::pin(self.etcd.check_not_compacted(revision))
    }

    fn count_keys(&self, revision: i64) -> BoxFuture<'_, Result<u64, EtcdError>> {
        Box::pin(self.etcd.count_keys(revision))
    }

    fn content(&self, revision: i64) -> BoxFuture<'_, Result<Content, EtcdError>> {
        Box::pin(self.etcd.content(revision))
    }

    fn lease_ids(&self) -> BoxFuture<'_, Result<BTreeSet<i64>, EtcdError>> {
        Box::pin(self.etcd.lease_ids())
    }

    fn granted_ttl(&self, lease: i64) -> BoxFuture<'_, Result<Option<i64>, EtcdError>> {
        Box::pin(self.etcd.granted_ttl(lease))
    }

    fn are_keys_leased<'a>(
        &'a self,
        keys: &'a [(Vec<u8>, i64)],
    ) -> BoxFuture<'a, Result<bool, EtcdError>> {
        Box::pin(self.etcd.are_keys_leased(keys))
    }

    fn users(&self) -> BoxFuture<'_, Result<Vec<(String, bool)>, EtcdError>> {
        Box::pin(self.etcd.users())
    }

    fn write_unchanged<'a>(
        &'a self,
        writes: &'a [Write],
    ) -> BoxFuture<'a, Result<Result<(), KeyRemark>, EtcdError>> {
        Box::pin(async move {
            self.etcd.pin().await?;
            self.host
                .check_lock()
                .map_err(|reason| EtcdError::NotSent { reason })?;
            self.etcd.write_if_unchanged(writes).await
        })
    }

    fn authentication(&self) -> BoxFuture<'_, Result<AuthStatus, EtcdError>> {
        Box::pin(self.etcd.auth_status())
    }

    fn watch(
        &self,
        start_revision: i64,
        _backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> BoxFuture<'_, Result<(Watch, BoxFuture<'static, ()>), EtcdError>> {
        Box::pin(async move {
            self.etcd.pin().await?;
            let watch = self.etcd.watch_bounded(start_revision, max_response_bytes);
            Ok((watch, ready(()).boxed()))
        })
    }
}
