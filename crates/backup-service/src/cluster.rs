//! The interface through which the backup service observes and accesses the etcd cluster.
//!
//! The methods here and in `host.rs` spell out their boxed futures. `#[async_trait]` would add lifetime
//! bounds to each of them, with which the compiler proves `Send` again for the whole etcd client.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{EtcdError, MemberStatus};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::{Content, Verified};
use etcd_launch::{ClusterId, EtcdVersion, MemberId, SlotName};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

/// The etcd cluster that the backup service backs up.
///
/// The implementation chooses which member serves a request, and protects the members from requests
/// that could harm them.
pub trait Cluster: Send + Sync {
    /// Returns the latest known state of the cluster. This must not block.
    fn view(&self) -> Arc<ClusterView>;

    /// Waits until [`Self::view`] returns a different value than `last_view`.
    fn changed<'a>(&'a self, last_view: &'a Arc<ClusterView>) -> BoxFuture<'a, ()>;

    /// Waits, for a few seconds at most, until every member has been probed. Before that, the view
    /// may omit a healthy member only because it has not been probed yet.
    fn wait_for_probes(&self) -> BoxFuture<'_, ()>;

    /// Opens a connection to the member with this client URL.
    fn connect<'a>(
        &'a self,
        url: &'a str,
        limits: RequestTimeouts,
    ) -> BoxFuture<'a, Result<Box<dyn Member>, EtcdError>>;

    /// Starts a snapshot on the most suitable member that `donors` allows. The error explains why
    /// no member can provide a snapshot.
    fn snapshot(
        &self,
        donors: Donors,
        initiator: Initiator,
    ) -> BoxFuture<'_, Result<MemberSnapshot, String>>;

    /// Reads the write counters from the metrics of the member with this client URL. Returns `None`
    /// if the member does not report them in time.
    fn write_counters<'a>(&'a self, url: &'a str)
    -> BoxFuture<'a, Option<WriteCounters>>;

    /// Verifies a backup by restoring it into a temporary etcd on another machine, and returns what
    /// that etcd contains.
    fn verify(
        &self,
        request: VerificationRequest,
    ) -> BoxFuture<'_, Result<Verified, VerificationError>>;
}

/// A connection to one etcd member. Each method sends the request of the same name in
/// [`etcd_admin::MemberClient`].
pub trait Member: Send + Sync {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, EtcdError>>;
    fn linearizable_read(&self) -> BoxFuture<'_, Result<i64, EtcdError>>;
    fn check_retained(&self, revision: i64) -> BoxFuture<'_, Result<(), EtcdError>>;
    fn count_keys(&self, revision: i64) -> BoxFuture<'_, Result<u64, EtcdError>>;
    fn content(&self, revision: i64) -> BoxFuture<'_, Result<Content, EtcdError>>;
    fn lease_ids(&self) -> BoxFuture<'_, Result<BTreeSet<i64>, EtcdError>>;
    fn granted_ttl(&self, lease: i64) -> BoxFuture<'_, Result<Option<i64>, EtcdError>>;
    fn are_keys_leased<'a>(
        &'a self,
        keys: &'a [(Vec<u8>, i64)],
    ) -> BoxFuture<'a, Result<bool, EtcdError>>;
    fn users(&self) -> BoxFuture<'_, Result<Vec<(String, bool)>, EtcdError>>;
    fn write_unchanged<'a>(
        &'a self,
        writes: &'a [Write],
    ) -> BoxFuture<'a, Result<Result<(), KeyRemark>, EtcdError>>;

    /// Returns whether authentication is enabled, and the auth revision. The revision is 0 on etcd
    /// versions where it cannot be queried safely.
    fn authentication(&self) -> BoxFuture<'_, Result<AuthStatus, EtcdError>>;

    /// Watches all keys from `start_revision` on.
    ///
    /// The member first loads the `backlog_bytes` of changes since that revision into memory, which
    /// can kill it. The returned future reports to the circuit breaker that the member has survived
    /// this. The caller must await it once the watch has caught up, and drop it otherwise.
    fn watch(
        &self,
        start_revision: i64,
        backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> BoxFuture<'_, Result<(Watch, BoxFuture<'static, ()>), EtcdError>>;
}

/// The timeouts for the requests on a connection to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestTimeouts {
    /// Timeouts of a few seconds. A member that does not answer in that time counts as down.
    Short,
    /// The client's default timeouts, for requests that may read or write a lot of data.
    Default,
}

/// Who initiated a request that is expensive for a member, such as a snapshot.
///
/// After a member has died during such a request, the circuit breaker suspends the request, because
/// it could kill the next member too. Only a later command of an operator may repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initiator {
    /// The backup service acts on its own, or for a read-only client.
    Service,
    /// An operator gave a command. The value is the time of the command, from
    /// [`Host::monotonic_ms`](crate::Host::monotonic_ms).
    Operator(u64),
    /// An operator previews a repair, such as a prefix restore, with a dry run.
    DryRun,
}

/// Which members may provide a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Donors {
    /// Only the given member, if it is healthy. It may be the leader.
    Only(SlotName),
    /// The healthy members, which have every acknowledged write.
    Healthy,
    /// The healthy members or, after the loss of the quorum, any member that still runs.
    HealthyOrSurviving,
}

/// The address and the expected identity of an etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEndpoint {
    pub pod: SlotName,
    /// The member ID that the server at `url` must report.
    pub member_id: MemberId,
    /// The cluster ID that the server at `url` must report.
    pub cluster_id: ClusterId,
    /// The member's client URL.
    pub url: String,
}

/// A snapshot that a member has started to stream.
pub struct MemberSnapshot {
    /// The member that sends the snapshot.
    pub source: MemberEndpoint,
    /// The length of the whole snapshot in bytes.
    pub length: u64,
    /// A lower bound for the snapshot's revision.
    pub revision: i64,
    /// The etcd version of the sending member.
    pub version: String,
    /// The snapshot data. The stream ends without an error only if the checksum matches.
    pub chunks: BoxStream<'static, Result<Vec<u8>, EtcdError>>,
    /// A guard that keeps the sending member from being defragmented until it is dropped.
    pub defragmentation_guard: Box<dyn Send + Sync>,
}

/// A request to verify a backup by restoring it into a temporary etcd.
#[derive(Clone, Debug)]
pub struct VerificationRequest {
    /// The backup's ID.
    pub backup: String,
    /// The revision that the restored data has to reach.
    pub revision: i64,
    /// The size of the unpacked database.
    pub database_bytes: u64,
    /// How long to wait for a machine with enough resources for the temporary etcd.
    pub start_timeout: Duration,
}

/// Why a backup verification ended without a result. Each variant holds a message for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    /// No machine had enough resources in time.
    #[error("{0}")]
    NotStarted(String),
    /// The test restore failed. A damaged archive is one possible cause.
    #[error("{0}")]
    Failed(String),
    /// The test restore did not finish in time.
    #[error("{0}")]
    TimedOut(String),
}

/// The known state of the etcd cluster at one point in time. The default value describes a service
/// that has no cluster yet.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The cluster ID that the members report.
    pub id: Option<ClusterId>,
    /// When the cluster with the current ID was bootstrapped, in milliseconds since 1970.
    pub started_at_ms: Option<u64>,
    pub origin: ClusterOrigin,
    /// Whether the cluster has ever had a quorum, so that clients may have written to it.
    pub is_formed: bool,
    /// When a scheduler that had lost its persisted state last adopted this cluster, in
    /// milliseconds since 1970.
    pub adopted_at_ms: Option<u64>,
    /// Whether a plan is running, which may stop a member.
    pub has_running_plan: bool,
    /// Whether an operator has stopped the cluster, and its members are not serving again yet.
    /// During that time, no backup becomes due and none expires.
    pub is_stopped: bool,
    pub is_uninstalling: bool,
    pub restore: RestoreView,
    pub members: MembersView,
    pub etcd: EtcdSettings,
    /// The IDs of the backups that hold the data of retained volumes. Retention must not delete
    /// them.
    pub volume_backups: BTreeSet<String>,
}

/// The data from which a cluster was bootstrapped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClusterOrigin {
    /// The cluster started without data.
    #[default]
    Empty,
    /// The cluster is being restored from the backup or recovery point with this ID.
    Backup(String),
    /// The cluster is being started from the data of a member of the cluster with this ID, in a
    /// reseed or a rollback.
    Cluster(ClusterId),
    /// The cluster started with data whose source is no longer known.
    Unknown,
}

/// The state of the most recent full restore of the cluster. The default value means that there was
/// none.
#[derive(Clone, Debug, Default)]
pub struct RestoreView {
    pub is_running: bool,
    /// Whether the restore is waiting for its source backup to be checked.
    pub is_checking: bool,
    /// Whether the restore may skip the check of its archive. That is the case if all data is lost,
    /// because reading the archive first would only prolong the outage.
    pub may_skip_check: bool,
    /// Whether the members are preparing the restored data while they still serve the current data.
    pub is_staging: bool,
    /// The ID of the backup or recovery point to restore, once the check of the source has chosen
    /// it.
    pub source: Option<String>,
}

/// The health and the database sizes of the cluster's members.
#[derive(Clone, Debug, Default)]
pub struct MembersView {
    /// Whether the scheduler has seen a member serve with a quorum.
    pub is_any_healthy: bool,
    /// Whether any voter is known to serve. This includes a voter that only its executor can reach.
    pub is_any_serving: bool,
    /// The healthy members, with the most up-to-date follower first and the leader last.
    pub healthy_endpoints: Vec<MemberEndpoint>,
    /// The client URLs of all running members.
    pub running_urls: Vec<String>,
    /// Why no healthy member can provide a snapshot now, or `None` if one of the
    /// [`Donors::Healthy`] can.
    pub snapshot_obstacle: Option<String>,
    /// The smallest memory limit among the members.
    pub memory_bytes: u64,
    /// The largest database size in use among the members, including old revisions.
    pub used_bytes: u64,
    /// The size of the largest database file.
    pub file_bytes: u64,
    /// Whether a member can hash all keys without stalling its clients.
    pub can_hash_keys: bool,
    /// Whether a member reports the NOSPACE alarm.
    pub has_no_space_alarm: bool,
    /// The database usage of each member that responds.
    pub databases: Vec<DatabaseUsage>,
}

/// The database size of one member, and its quota.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseUsage {
    pub pod: SlotName,
    /// The size of the database file in bytes, which etcd compares with the quota.
    pub file_bytes: u64,
    /// The number of bytes of the database file that are in use.
    pub used_bytes: u64,
    /// The quota in bytes with which the member runs.
    pub quota_bytes: u64,
}

/// The parts of the members' target configuration that matter for backups and restores.
#[derive(Clone, Debug, Default)]
pub struct EtcdSettings {
    /// The version of the etcd binaries, or `None` if it is unknown.
    pub version: Option<EtcdVersion>,
    /// Why the etcd binaries cannot restore a snapshot, or `None` if they can.
    pub restore_obstacle: Option<&'static str>,
    /// `etcd.quota` in bytes.
    pub quota_bytes: u64,
    /// `etcd.max_request_bytes`, or 0 for etcd's default.
    pub max_request_bytes: u64,
    /// Whether the members have TLS certificates.
    pub has_certificates: bool,
    pub requires_client_certificates: bool,
    /// Whether the options enable authentication.
    pub is_auth_configured: bool,
    /// Whether authentication may be enabled: the scheduler has enabled it, or does not know
    /// whether its request has taken effect.
    pub may_have_authentication: bool,
    /// Whether the scheduler sets the password of etcd's `root` user.
    pub has_managed_root_password: bool,
    /// Whether the members issue JWTs to clients that authenticate.
    pub issues_jwts: bool,
    /// Whether the initial cluster is bootstrapped from the snapshot in `backup.restore_from`.
    pub bootstraps_from_snapshot: bool,
}

impl ClusterView {
    /// Whether a restore is about to replace all data. Such a restore saves the current data
    /// itself, so no other backup is needed.
    pub(crate) fn is_preparing_restore(&self) -> bool {
        self.restore.is_staging || self.restore.is_checking
    }

    pub(crate) fn supports_continuous_backup(&self) -> bool {
        self.etcd
            .version
            .is_none_or(EtcdVersion::supports_continuous_backup)
    }
}
