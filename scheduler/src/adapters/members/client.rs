//! The client through which the scheduler sends all of its requests to members.
//!
//! * The cluster ID in each gRPC response header is compared with the ID in the persisted state.
//!   While the state has no ID, the first response on a connection sets the expected ID. A mismatch
//!   is an error, and is also reported to the planner as a probe result.
//! * A request that changes something, or whose cost grows with the data, is sent only on a
//!   connection whose member has identified itself, and only if its row in the table in
//!   [`requests`] allows it.

mod requests;
mod versions;
mod without_grpc;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use etcd_admin::member::ClientIdentity;
use etcd_admin::{CallLimits, EtcdError, MemberClient, MemberStatus};
use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::MemberAnswer;
use tokio::sync::OnceCell;

use self::requests::{Access, Cost, RequestRule};
use self::versions::Versions;
pub(super) use self::versions::is_password_change_unsafe;
pub(crate) use self::without_grpc::{certificate_of, metrics};
use super::breaker::{Breaker, Initiator, RequestPermit};
use super::probing::running_members;
use super::tls::MemberTls;
use super::{host_errors, max_db_size_in_use};
use crate::adapters::store::Fence;
use crate::state::clock;
use crate::state::facts::{Fact, FactSender};
use crate::state::published::{Published, PublishedReceiver};

/// The timeouts of probes. The planner treats a member that does not answer within them as down,
/// and the next round of probes tries again.
const PROBE_TIMEOUTS: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(3),
    hash: Duration::from_secs(3),
};

/// Opens connections to members. The default client has no access to the service's state, so it
/// expects no particular cluster ID and knows no etcd versions.
#[derive(Clone, Default)]
pub(crate) struct Client {
    /// The service's published state and the channel to its event loop, if this client has them.
    service: Option<(PublishedReceiver, FactSender)>,
    fence: Fence,
    pub(crate) breaker: Breaker,
    initiator: Initiator,
    pub(crate) tls: MemberTls,
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.breaker.fmt(formatter)
    }
}

impl Client {
    pub(crate) fn new(
        published: PublishedReceiver,
        facts: FactSender,
        fence: Fence,
        breaker: Breaker,
    ) -> Self {
        Client {
            service: Some((published, facts)),
            fence,
            breaker,
            ..Client::default()
        }
    }

    pub(crate) fn with_tls(self, tls: MemberTls) -> Self {
        Client { tls, ..self }
    }

    /// Returns a copy of this client whose requests the circuit breaker attributes to `initiator`.
    pub(crate) fn on_behalf_of(&self, initiator: Initiator) -> Self {
        Client {
            initiator,
            ..self.clone()
        }
    }

    /// Returns a client for members of a cluster that is not in the persisted state.
    pub(crate) fn for_unknown_cluster(&self) -> Self {
        Client::default().with_tls(self.tls.clone())
    }

    /// Returns a client for tests, without a leader lock, a circuit breaker or an event loop.
    #[cfg(test)]
    pub(crate) fn without_store(published: &PublishedReceiver) -> Self {
        Client::new(
            published.clone(),
            FactSender::without_loop(),
            Fence::default(),
            Breaker::default(),
        )
    }

    /// Sends an observation of the members to the planner. `at` is the time at which the requests
    /// behind the observation began.
    pub(crate) async fn report(&self, at: MonotonicTime, observation: Observation) {
        if let Some((_, facts)) = &self.service {
            facts.observe(at, observation).await;
        }
    }

    /// Creates a connection with the short timeouts of a probe. It connects lazily, on its first
    /// request.
    pub(crate) async fn connect(&self, url: &str) -> Result<Connection, EtcdError> {
        self.connect_with(url, PROBE_TIMEOUTS).await
    }

    pub(crate) async fn connect_with(
        &self,
        url: &str,
        limits: CallLimits,
    ) -> Result<Connection, EtcdError> {
        let etcd = MemberClient::connect_with(url, self.tls.for_url(url), limits).await;
        Ok(self.bind_to_expected_cluster(
            etcd.inspect_err(|error| host_errors::report(self, error))?,
        ))
    }

    /// Like [`Client::connect`], but trusts the CAs in `trusted` instead of those in the
    /// scheduler's CA file.
    pub(super) async fn connect_trusting(
        &self,
        url: &str,
        trusted: &[u8],
        identity: Option<&ClientIdentity>,
    ) -> Result<Connection, EtcdError> {
        Ok(self.bind_to_expected_cluster(
            MemberClient::connect_trusting(url, trusted, identity, PROBE_TIMEOUTS)
                .await?,
        ))
    }

    fn bind_to_expected_cluster(&self, etcd: MemberClient) -> Connection {
        let expected = self.expected_cluster();
        Connection {
            client: self.clone(),
            etcd: etcd.bound_to(expected.map(|id| id.0)),
            expected_cluster: expected,
            identity: OnceCell::new(),
        }
    }

    fn published(&self) -> Option<Arc<Published>> {
        self.service
            .as_ref()
            .map(|(published, _)| published.borrow().clone())
    }

    /// Returns the cluster ID that members must report. It is never outdated, because a bootstrap,
    /// restore, reseed or rollback persists the new ID before it launches a member.
    fn expected_cluster(&self) -> Option<ClusterId> {
        let published = self.published()?;
        published.state.cluster().id()
    }
}

/// A connection to one member. Its request methods are defined in [`requests`].
pub(crate) struct Connection {
    client: Client,
    etcd: MemberClient,
    expected_cluster: Option<ClusterId>,
    /// The status with which the member has identified itself. Once it is set, the connection never
    /// reconnects, so that requests cannot reach another etcd process.
    identity: OnceCell<MemberStatus>,
}

impl Connection {
    pub(crate) fn url(&self) -> &str {
        self.etcd.endpoint()
    }

    /// Whether the service still has the cluster that this connection was opened for.
    pub(super) fn is_current(&self) -> bool {
        self.expected_cluster == self.client.expected_cluster()
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the status with which the member has identified itself. The first call requests it,
    /// and binds the connection to that etcd process.
    pub(super) async fn member(&self) -> Result<&MemberStatus, EtcdError> {
        let status = self.identity.get_or_try_init(|| self.etcd.pin()).await;
        status.inspect_err(|error| self.report_error(error))
    }

    /// Returns the database quota in bytes with which the member runs.
    pub(super) fn quota(&self) -> Option<u64> {
        let published = self.client.published()?;
        let slot = self
            .pod(&published)
            .and_then(|pod| published.state.slots().get(pod));
        let quota = slot.and_then(etcd_planner::health::alarms::quota);
        Some(quota.unwrap_or(published.target.tuning.quota_backend_bytes))
    }

    /// Returns the free bytes on the member's volume, as its executor last reported them. Set-aside
    /// data that could be deleted does not count as free, since it would not be deleted in time.
    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        let published = self.client.published()?;
        published
            .members
            .get(&self.pod(&published)?)?
            .disk_free_bytes
    }

    fn pod(&self, published: &Published) -> Option<SlotName> {
        let mut members = running_members(published).into_iter();
        members
            .find(|(_, url)| url == self.url())
            .map(|(pod, _)| pod)
    }

    async fn send<T>(
        &self,
        rule: RequestRule,
        request: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        let permit = self.admit(rule, None).await?;
        let answer = request
            .await
            .inspect_err(|error| self.report_error(error))?;
        permit.succeeded().await;
        Ok(answer)
    }

    /// Checks a request against its `rule` before it is sent: the member's identity, the etcd
    /// versions, the circuit breaker and the leader lock. `bytes` is how much data the request
    /// reads, and `None` means the whole database.
    async fn admit(
        &self,
        rule: RequestRule,
        bytes: Option<u64>,
    ) -> Result<RequestPermit, EtcdError> {
        if (rule.access, rule.cost) == (Access::Read, Cost::Constant) {
            return Ok(RequestPermit::default());
        }
        let member = Box::pin(self.member()).await?;
        let published = self.client.published();
        let versions = published
            .as_deref()
            .map_or_else(Versions::unknown, Versions::of);
        (rule.safety)(member, &versions).map_err(not_sent)?;
        let mut permit = RequestPermit::default();
        if let (Cost::Grows(request), Some(published)) = (rule.cost, &published)
            && let Some(pod) = self.pod(published)
        {
            let bytes = bytes.unwrap_or_else(|| max_db_size_in_use(published));
            let admitted = self.client.breaker.admit(
                request,
                pod,
                self.url(),
                bytes,
                self.client.initiator,
            );
            permit = Box::pin(admitted).await.map_err(not_sent)?;
        }
        if rule.access != Access::Read {
            self.client.fence.check().map_err(not_sent)?;
        }
        Ok(permit)
    }

    fn report_error(&self, error: &EtcdError) {
        host_errors::report(&self.client, error);
        if let Some(answer) = answer_of_other_cluster(error)
            && let Some((published, facts)) = &self.client.service
            && let Some(pod) = self.pod(&published.borrow())
        {
            let probe = Observation::Probe(pod, Ok(answer));
            // If the event loop's queue is full, this observation is dropped, and the next probe
            // reports the mismatch.
            facts.try_send(Fact::Observation(clock::monotonic_time(), probe));
        }
    }
}

fn not_sent(reason: impl ToString) -> EtcdError {
    EtcdError::NotSent {
        reason: reason.to_string(),
    }
}

/// If the error is an answer from another cluster, returns a probe result with only that cluster's
/// and member's IDs. Nothing else from the answer is passed on.
pub(super) fn answer_of_other_cluster(error: &EtcdError) -> Option<MemberAnswer> {
    let EtcdError::OtherCluster {
        cluster_id,
        member_id,
        ..
    } = error
    else {
        return None;
    };
    Some(MemberAnswer {
        cluster_id: ClusterId(*cluster_id),
        member_id: MemberId(*member_id),
        version: String::new(),
        storage_version: None,
        downgrade_to: None,
        leader: None,
        raft_term: 0,
        raft_index: 0,
        raft_applied_index: 0,
        db_size_bytes: 0,
        db_size_in_use_bytes: 0,
        is_learner: false,
        errors: Vec::new(),
        linearizable: false,
        members: Vec::new(),
    })
}

#[cfg(test)]
mod tests;
