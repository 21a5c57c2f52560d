//! The only way from the scheduler to a member.
//!
//! * Each gRPC answer with a header is compared with the cluster ID of the persisted state. Until that has one, the first answer on
//!   a connection names the cluster. A mismatch is an error, and reaches the planner as a probe.
//! * A request that changes something, or whose cost grows with the data, is sent only on a connection whose member
//!   has identified itself, and only if its row in [`requests`] allows it.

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

use self::requests::{Access, Cost, Rule};
use self::versions::Versions;
pub(super) use self::versions::is_password_change_unsafe;
pub(crate) use self::without_grpc::{certificate_of, metrics};
use super::breaker::{Breaker, Initiator, Permit};
use super::probing::running_members;
use super::tls::MemberTls;
use super::{host_errors, used_bytes};
use crate::adapters::store::Fence;
use crate::state::clock;
use crate::state::facts::{Fact, FactSender};
use crate::state::published::{Published, PublishedReceiver};

/// A member that does not answer within these is as good as down for the planner; the next round asks again.
const QUICK: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(3),
    hash: Duration::from_secs(3),
};

/// Opens connections to members. The default knows no service: no cluster ID, and no versions.
#[derive(Clone, Default)]
pub(crate) struct Client {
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

    /// A copy of this client, whose requests the breaker attributes to `initiator`.
    pub(crate) fn on_behalf_of(&self, initiator: Initiator) -> Self {
        Client {
            initiator,
            ..self.clone()
        }
    }

    /// A client for members of a cluster that the persisted state does not know.
    pub(crate) fn for_unknown_cluster(&self) -> Self {
        Client::default().with_tls(self.tls.clone())
    }

    /// A client without a lock, a breaker or an event loop.
    #[cfg(test)]
    pub(crate) fn without_store(published: &PublishedReceiver) -> Self {
        Client::new(
            published.clone(),
            FactSender::without_loop(),
            Fence::default(),
            Breaker::default(),
        )
    }

    /// Tells the planner what was seen of the members, in requests that began `at` that time.
    pub(crate) async fn report(&self, at: MonotonicTime, observation: Observation) {
        if let Some((_, facts)) = &self.service {
            facts.observe(at, observation).await;
        }
    }

    /// A connection with the short time limits of a probe. It is opened at its first request.
    pub(crate) async fn connect(&self, url: &str) -> Result<Connection, EtcdError> {
        self.connect_with(url, QUICK).await
    }

    pub(crate) async fn connect_with(
        &self,
        url: &str,
        limits: CallLimits,
    ) -> Result<Connection, EtcdError> {
        let etcd = MemberClient::connect_with(url, self.tls.for_url(url), limits).await;
        Ok(self.bind(etcd.inspect_err(|error| host_errors::report(self, error))?))
    }

    /// As [`Client::connect`], with other CAs than the scheduler's own file has.
    pub(super) async fn connect_trusting(
        &self,
        url: &str,
        trusted: &[u8],
        identity: Option<&ClientIdentity>,
    ) -> Result<Connection, EtcdError> {
        Ok(self
            .bind(MemberClient::connect_trusting(url, trusted, identity, QUICK).await?))
    }

    fn bind(&self, etcd: MemberClient) -> Connection {
        let expected = self.expected_cluster();
        Connection {
            client: self.clone(),
            etcd: etcd.bound_to(expected.map(|id| id.0)),
            expected,
            member: OnceCell::new(),
        }
    }

    fn published(&self) -> Option<Arc<Published>> {
        self.service
            .as_ref()
            .map(|(published, _)| published.borrow().clone())
    }

    /// A bootstrap, restore, reseed or rollback persists the new ID before it launches a member.
    fn expected_cluster(&self) -> Option<ClusterId> {
        let published = self.published()?;
        published.state.cluster().id()
    }
}

/// A connection to one member. [`requests`] has its methods.
pub(crate) struct Connection {
    client: Client,
    etcd: MemberClient,
    expected: Option<ClusterId>,
    /// Once this is set, the connection is not opened again.
    member: OnceCell<MemberStatus>,
}

impl Connection {
    pub(crate) fn url(&self) -> &str {
        self.etcd.endpoint()
    }

    /// Whether the service still has the cluster that this was opened for.
    pub(super) fn is_current(&self) -> bool {
        self.expected == self.client.expected_cluster()
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The status with which the member at the other end has identified itself.
    pub(super) async fn member(&self) -> Result<&MemberStatus, EtcdError> {
        let status = self.member.get_or_try_init(|| self.etcd.pin()).await;
        status.inspect_err(|error| self.report_error(error))
    }

    /// The quota in bytes with which the member runs.
    pub(super) fn quota(&self) -> Option<u64> {
        let published = self.client.published()?;
        let slot = self
            .pod(&published)
            .and_then(|pod| published.state.slots().get(pod));
        let quota = slot.and_then(etcd_planner::health::alarms::quota);
        Some(quota.unwrap_or(published.target.tuning.quota_backend_bytes))
    }

    /// The free bytes on the member's volume, as its executor has last reported them. Replaced data that could be deleted
    /// does not count, since nothing deletes it in time.
    pub(super) fn free_disk(&self) -> Option<u64> {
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
        rule: Rule,
        request: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        let permit = self.admit(rule, None).await?;
        let answer = request
            .await
            .inspect_err(|error| self.report_error(error))?;
        permit.succeeded().await;
        Ok(answer)
    }

    /// Applies a row of the table. Without `bytes`, a costly request reads the whole database.
    async fn admit(&self, rule: Rule, bytes: Option<u64>) -> Result<Permit, EtcdError> {
        if (rule.access, rule.cost) == (Access::Read, Cost::Constant) {
            return Ok(Permit::default());
        }
        let member = Box::pin(self.member()).await?;
        let published = self.client.published();
        let versions = published
            .as_deref()
            .map_or_else(Versions::unknown, Versions::of);
        (rule.safety)(member, &versions).map_err(not_sent)?;
        let mut permit = Permit::default();
        if let (Cost::Grows(request), Some(published)) = (rule.cost, &published)
            && let Some(pod) = self.pod(published)
        {
            let bytes = bytes.unwrap_or_else(|| used_bytes(published));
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
            // If the event loop is behind, the next probe tells it.
            facts.try_send(Fact::Observation(clock::monotonic_time(), probe));
        }
    }
}

fn not_sent(reason: impl ToString) -> EtcdError {
    EtcdError::NotSent {
        reason: reason.to_string(),
    }
}

/// Who has answered, and nothing of what it said.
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
