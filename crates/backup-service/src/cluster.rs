//! What the service needs of the etcd cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{EtcdError, MemberStatus};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::{Content, Verified};
use etcd_launch::{ClusterId, EtcdVersion, MemberId, SlotName};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

/// The cluster whose backups the service keeps.
///
/// The implementation chooses the members, and protects them from requests that could harm them.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Returns what is known of the cluster now. This must not block.
    fn view(&self) -> Arc<ClusterView>;

    /// Returns once [`Self::view`] gives another value than `seen`.
    async fn changed(&self, seen: &Arc<ClusterView>);

    /// Waits a few seconds at most, until the view no longer lacks members that have only not been checked yet.
    async fn wait_for_probes(&self);

    /// Opens a connection to the member with this client URL.
    async fn connect(
        &self,
        url: &str,
        limits: RequestLimits,
    ) -> Result<Box<dyn Member>, EtcdError>;

    /// Begins a snapshot on the best of the `donors`. The error says why none gives one.
    async fn snapshot(
        &self,
        donors: Donors,
        initiator: Initiator,
    ) -> Result<MemberSnapshot, String>;

    /// Reads how much the member with this client URL has written. `None` if its metrics do not tell in time.
    async fn write_counters(&self, url: &str) -> Option<WriteCounters>;

    /// Restores a backup into a temporary etcd on another machine, and reports what that etcd has found.
    async fn verify(
        &self,
        request: VerificationRequest,
    ) -> Result<Verified, VerificationError>;
}

/// A connection to one member. Each method is the request of the same name in [`etcd_admin::MemberClient`].
#[async_trait]
#[expect(
    missing_docs,
    reason = "the client of etcd-admin documents each request"
)]
pub trait Member: Send + Sync {
    async fn status(&self) -> Result<MemberStatus, EtcdError>;
    async fn linearizable_read(&self) -> Result<i64, EtcdError>;
    async fn check_retained(&self, revision: i64) -> Result<(), EtcdError>;
    async fn count_keys(&self, revision: i64) -> Result<u64, EtcdError>;
    async fn content(&self, revision: i64) -> Result<Content, EtcdError>;
    async fn lease_ids(&self) -> Result<BTreeSet<i64>, EtcdError>;
    async fn granted_ttl(&self, lease: i64) -> Result<Option<i64>, EtcdError>;
    async fn are_keys_leased(&self, keys: &[(Vec<u8>, i64)]) -> Result<bool, EtcdError>;
    async fn users(&self) -> Result<Vec<(String, bool)>, EtcdError>;
    async fn write_unchanged(
        &self,
        writes: &[Write],
    ) -> Result<Result<(), KeyRemark>, EtcdError>;

    /// Tells whether authentication is enabled. The revision is 0 on versions of etcd that cannot be asked for it safely.
    async fn authentication(&self) -> Result<AuthStatus, EtcdError>;

    /// Watches all keys. The member first loads the `backlog_bytes` of changes since `start_revision` into its memory, which
    /// can kill it. So the caller awaits the returned future once the watch has caught up, and drops it otherwise.
    async fn watch(
        &self,
        start_revision: i64,
        backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> Result<(Watch, BoxFuture<'static, ()>), EtcdError>;
}

/// How long the requests on a connection may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestLimits {
    /// A member that does not answer within a few seconds counts as down.
    Short,
    /// The requests may read or write much data.
    Default,
}

/// Who has asked for a request that is costly for a member. After a member has died under such a request, only an
/// operator's later command may repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initiator {
    /// The service acts by itself, or for a client that only reads.
    Service,
    /// An operator gave a command at this time of [`Host::monotonic_ms`](crate::Host::monotonic_ms).
    Operator(u64),
    /// An operator previews a repair.
    DryRun,
}

/// Which members may provide a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Donors {
    /// Only this member may, if it is healthy, and even if it leads.
    Only(SlotName),
    /// The members that have every acknowledged write may.
    Healthy,
    /// After the loss of the quorum, the members that are left may too.
    Left,
}

/// A member that can be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEndpoint {
    /// The member's pod.
    pub pod: SlotName,
    /// The ID that has to answer at the URL.
    pub member_id: MemberId,
    /// The cluster that has to answer at the URL.
    pub cluster_id: ClusterId,
    /// The member's client URL.
    pub url: String,
}

/// A snapshot that a member has begun to send.
pub struct MemberSnapshot {
    /// The member that sends it.
    pub source: MemberEndpoint,
    /// The length of the whole snapshot in bytes.
    pub length: u64,
    /// The snapshot has at least this revision.
    pub revision: i64,
    /// The member's etcd version.
    pub version: String,
    /// The data. The stream ends without an error only if the checksum is right.
    pub pieces: BoxStream<'static, Result<Vec<u8>, EtcdError>>,
    /// The member is not defragmented until this is dropped.
    pub reading: Box<dyn Send + Sync>,
}

/// Asks for the test restore of a backup.
#[derive(Clone, Debug)]
pub struct VerificationRequest {
    /// The backup's ID.
    pub backup: String,
    /// The revision that the restored data has to reach.
    pub revision: i64,
    /// The size of the unpacked database.
    pub database_bytes: u64,
    /// How long to look for a machine with enough resources.
    pub start_within: Duration,
}

/// Why a verification has no result. Each variant has the cause in words for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    /// No machine had the resources in time.
    #[error("{0}")]
    NotStarted(String),
    /// The test restore has ended with an error, which a damaged archive can cause too.
    #[error("{0}")]
    Failed(String),
    /// The test restore has not ended in time.
    #[error("{0}")]
    TimedOut(String),
}

/// What is known of the cluster at one moment. The default describes a service that has no cluster yet.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The ID that the members report.
    pub id: Option<ClusterId>,
    /// When the cluster with this ID began, in milliseconds since 1970.
    pub started_at_ms: Option<u64>,
    /// The data with which it began.
    pub origin: ClusterOrigin,
    /// Whether it has had a quorum, so that clients may have written.
    pub is_formed: bool,
    /// When a scheduler that had lost its state last took it over, in milliseconds since 1970.
    pub adopted_at_ms: Option<u64>,
    /// Whether a plan is running, which may stop a member.
    pub has_running_plan: bool,
    /// Whether an operator has stopped it, and its members do not serve again yet. No backup is due or expires then.
    pub is_stopped: bool,
    /// Whether it is being uninstalled.
    pub is_uninstalling: bool,
    /// The newest restore of all data.
    pub restore: RestoreView,
    /// The health and the sizes of the members.
    pub members: MembersView,
    /// The configuration that the members are to have.
    pub etcd: EtcdSettings,
    /// The backups that have the data of retained volumes. Retention must not delete them.
    pub volume_backups: BTreeSet<String>,
}

/// The data with which a cluster began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClusterOrigin {
    /// It began without data.
    #[default]
    Empty,
    /// It is being restored from the backup or recovery point with this ID.
    Backup(String),
    /// It is being started from the data of a member of this cluster.
    Cluster(ClusterId),
    /// It began with data whose source is no longer known.
    Unknown,
}

/// The newest restore of all data. The default means that there is none.
#[derive(Clone, Debug, Default)]
pub struct RestoreView {
    /// Whether it has yet to end.
    pub is_running: bool,
    /// Whether it waits for the check of its source.
    pub is_checking: bool,
    /// Whether all data is lost, so that reading the archive beforehand would only prolong the outage.
    pub may_skip_check: bool,
    /// Whether the members prepare the restored data while they still serve.
    pub is_staging: bool,
    /// The backup or recovery point that its check has chosen.
    pub source: Option<String>,
}

/// The health and the sizes of the members.
#[derive(Clone, Debug, Default)]
pub struct MembersView {
    /// Whether the scheduler has seen a member serve with a quorum.
    pub is_any_healthy: bool,
    /// Whether anybody has seen a voter serve, even one that the scheduler cannot reach.
    pub is_any_serving: bool,
    /// The healthy members, the best one first and the leader last.
    pub reachable: Vec<MemberEndpoint>,
    /// The client URLs of all members that run.
    pub running_urls: Vec<String>,
    /// Why none of the [`Donors::Healthy`] can provide a snapshot now.
    pub snapshot_obstacle: Option<String>,
    /// The smallest memory limit of a member.
    pub memory_bytes: u64,
    /// The most data that a member has, with its history.
    pub used_bytes: u64,
    /// The size of the largest database file.
    pub file_bytes: u64,
    /// Whether a member can hash all keys without stalling its clients.
    pub can_hash_keys: bool,
    /// Whether a member reports the NOSPACE alarm.
    pub has_no_space_alarm: bool,
    /// How full the database of each answering member is.
    pub databases: Vec<DatabaseUsage>,
}

/// How full the database of one member is.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseUsage {
    /// The member's pod.
    pub pod: SlotName,
    /// The size of the file in bytes, which etcd compares with the quota.
    pub file: u64,
    /// The bytes of that file that are in use.
    pub in_use: u64,
    /// The quota in bytes with which the member runs.
    pub quota: u64,
}

/// The configuration that the members are to have.
#[derive(Clone, Debug, Default)]
pub struct EtcdSettings {
    /// `None` if the version of the binaries is unknown.
    pub version: Option<EtcdVersion>,
    /// Why these binaries cannot restore a snapshot.
    pub restore_obstacle: Option<&'static str>,
    /// `etcd.quota` in bytes.
    pub quota_bytes: u64,
    /// `etcd.max_request_bytes`, or 0 for etcd's default.
    pub max_request_bytes: u64,
    /// Whether the members have certificates.
    pub has_certificates: bool,
    /// Whether clients need a certificate.
    pub requires_client_certificates: bool,
    /// Whether the options enable authentication.
    pub wants_authentication: bool,
    /// Whether the scheduler has enabled authentication, or cannot tell whether that has taken effect.
    pub may_have_authentication: bool,
    /// Whether the scheduler sets the password of `root`.
    pub has_managed_root_password: bool,
    /// Whether the members give JWTs to the clients that log in.
    pub issues_jwts: bool,
    /// Whether the first cluster starts from `backup.restore_from`.
    pub bootstraps_from_snapshot: bool,
}

impl ClusterView {
    /// Whether a restore is about to replace all data, and saves the current data by itself.
    pub(crate) fn prepares_restore(&self) -> bool {
        self.restore.is_staging || self.restore.is_checking
    }

    pub(crate) fn supports_continuous_backup(&self) -> bool {
        self.etcd
            .version
            .is_none_or(EtcdVersion::supports_continuous_backup)
    }
}
