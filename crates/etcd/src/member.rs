//! A client for one member.
//!
//! Administration needs to know *which* member answers, since sizes, hashes and the known
//! leader differ between members. So each client has exactly one client URL, without load
//! balancing. Every call has a time limit, also if the member is stopped, hangs or is
//! unreachable.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Channel, Client, ConnectOptions, GetOptions, MemberAddOptions};
use etcd_launch::spec::bare_host;
use etcd_launch::verification::Content;
use rustls::client::danger::ServerCertVerifier;
use tonic::transport::{ClientTlsConfig, Endpoint, Identity};

use crate::EtcdError;
use crate::channel::{Pinning, connect_lazily};
use crate::cluster_check::{ClusterCheck, HasSender};
use crate::trust;
use crate::trust::Verification;

/// The time limits for each kind of call. The defaults below give the reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// For the TCP connection and the TLS handshake.
    pub connect: Duration,
    /// For calls that need only this member.
    pub local: Duration,
    /// For calls that need a quorum.
    pub quorum: Duration,
    /// For reading all keys once.
    pub hash: Duration,
}

/// Members are in one data centre, or a few milliseconds apart. If a connection takes two
/// seconds, more waiting does not help.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// A member answers status calls from memory. Three seconds are enough for a short disk
/// or CPU problem, and do not delay the other members' checks for long.
const LOCAL_LIMIT: Duration = Duration::from_secs(3);
/// etcd gives up on its quorum after five seconds plus two election timeouts (seven
/// seconds by default), and then returns the reason. The client waits a little longer,
/// since that reason is more helpful than a timeout.
const QUORUM_LIMIT: Duration = Duration::from_secs(8);
/// A hash reads every key, at about a second per gigabyte. etcd's suggested maximum is
/// eight gigabytes, and the disk may be busy.
const HASH_LIMIT: Duration = Duration::from_secs(60);

impl Default for CallLimits {
    fn default() -> Self {
        CallLimits {
            connect: CONNECT_LIMIT,
            local: LOCAL_LIMIT,
            quorum: QUORUM_LIMIT,
            hash: HASH_LIMIT,
        }
    }
}

/// PEM files for a TLS connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificates of the authorities that may have signed the member's certificate.
    pub ca: PathBuf,
    /// The client's certificate and key, if the member requires them.
    pub identity: Option<ClientIdentity>,
}

/// The client's certificate, for members that check it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The certificate, followed by intermediate ones if needed.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

/// The status of a member, as it reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its cluster's id.
    pub cluster_id: u64,
    /// Its own id.
    pub member_id: u64,
    /// The version of its program, such as `3.5.30`.
    pub version: String,
    /// The oldest minor version that could read its data, such as `3.6.0`. Reported from
    /// 3.6 on, once the member knows it.
    pub storage_version: Option<String>,
    /// The target version of a downgrade, such as `3.5.0`. Reported from 3.6 on.
    pub downgrade_to: Option<String>,
    /// Size of the database file, in bytes.
    pub db_size: u64,
    /// The part of the file with live data, in bytes. A defragmentation frees the rest.
    pub db_size_in_use: u64,
    /// The leader that this member knows. `None` without quorum.
    pub leader: Option<u64>,
    /// The raft term that this member knows.
    pub raft_term: u64,
    /// The index of the last raft entry that this member knows as committed.
    pub raft_index: u64,
    /// The index of the last raft entry that it has applied.
    pub raft_applied_index: u64,
    /// The newest revision of its keys.
    pub revision: i64,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// The problems that it reports: alarms, no leader.
    pub errors: Vec<String>,
}

/// One entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name. Empty until the member has started for the first time.
    pub name: String,
    /// The URLs for its peers.
    pub peer_urls: Vec<String>,
    /// The URLs for clients. Empty until the member has started for the first time.
    pub client_urls: Vec<String>,
    /// Whether it is a learner.
    pub is_learner: bool,
}

impl Member {
    fn from_client(member: &etcd_client::Member) -> Self {
        Member {
            id: member.id(),
            name: member.name().to_owned(),
            peer_urls: member.peer_urls().to_vec(),
            client_urls: member.client_urls().to_vec(),
            is_learner: member.is_learner(),
        }
    }
}

/// The hash of a member's data at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The hash. Hashes can be compared only if the revision and the compaction revision
    /// are equal.
    pub hash: u32,
    /// The revision of the last compaction. Older revisions are deleted.
    pub compact_revision: i64,
}

/// The key for checking the quorum. etcd refuses an empty key. This one sorts before
/// every other key, and this software never writes it. It does not matter whether it
/// exists.
const QUORUM_PROBE_KEY: &[u8] = b"\0";

/// A client for one member. Cheap to clone.
#[derive(Clone)]
pub struct MemberClient {
    endpoint: String,
    pub(crate) limits: CallLimits,
    pub(crate) client: Client,
    /// For calls that the library lacks.
    pub(crate) channel: tonic::transport::Channel,
    /// For a watch, which has a connection of its own.
    pub(crate) transport: Box<Endpoint>,
    pub(crate) pinning: Arc<Pinning>,
    pub(crate) cluster_check: ClusterCheck,
}

impl std::fmt::Debug for MemberClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberClient")
            .field("endpoint", &self.endpoint)
            .finish()
    }
}

impl MemberClient {
    /// Creates a client for the member at `client_url`, such as `http://127.0.0.2:2379`.
    /// See [`MemberClient::connect_with`].
    ///
    /// # Errors
    ///
    /// As [`MemberClient::connect_with`].
    pub async fn connect(
        client_url: &str,
        tls: Option<&TlsFiles>,
    ) -> Result<Self, EtcdError> {
        Self::connect_with(client_url, tls, CallLimits::default()).await
    }

    /// Creates a client with other limits.
    ///
    /// The first call opens the connection, and a later call opens it again if it broke.
    /// So the member does not have to run yet.
    ///
    /// # Errors
    ///
    /// [`EtcdError::TlsFile`] if a file cannot be read. [`EtcdError::BadEndpoint`] if the
    /// URL is invalid, is `http://` with TLS files, or `https://` without them.
    pub async fn connect_with(
        client_url: &str,
        tls: Option<&TlsFiles>,
        limits: CallLimits,
    ) -> Result<Self, EtcdError> {
        Self::build(client_url, tls, limits, Verification::Required).await
    }

    /// The same for an etcd that is the caller's own child process, whatever certificate it presents.
    ///
    /// # Errors
    ///
    /// As [`MemberClient::connect_with`].
    pub async fn connect_to_child(
        client_url: &str,
        tls: Option<&TlsFiles>,
        limits: CallLimits,
    ) -> Result<Self, EtcdError> {
        Self::build(client_url, tls, limits, Verification::Skipped).await
    }

    /// The same with the trusted certificates as PEM text, for a member with TLS.
    ///
    /// # Errors
    ///
    /// As [`MemberClient::connect_with`].
    pub async fn connect_trusting(
        client_url: &str,
        trusted: &[u8],
        identity: Option<&ClientIdentity>,
        limits: CallLimits,
    ) -> Result<Self, EtcdError> {
        let verifier = Self::verifier(client_url, trusted, Verification::Required)?;
        let tls = Some((verifier, identity));
        Box::pin(Self::open(client_url, tls, limits, ConnectOptions::new())).await
    }

    async fn build(
        client_url: &str,
        tls: Option<&TlsFiles>,
        limits: CallLimits,
        verification: Verification,
    ) -> Result<Self, EtcdError> {
        Self::validate_scheme(client_url, tls.is_some())?;
        let mut secure = None;
        if let Some(files) = tls {
            let known =
                Self::verifier(client_url, &read_pem(&files.ca).await?, verification)?;
            secure = Some((known, files.identity.as_ref()));
        }
        Box::pin(Self::open(
            client_url,
            secure,
            limits,
            ConnectOptions::new(),
        ))
        .await
    }

    fn verifier(
        client_url: &str,
        trusted: &[u8],
        verification: Verification,
    ) -> Result<Arc<dyn ServerCertVerifier>, EtcdError> {
        trust::verifier(trusted, verification).map_err(|detail| EtcdError::BadEndpoint {
            endpoint: client_url.to_owned(),
            detail,
        })
    }

    /// On a mismatch, the library would silently use the other scheme.
    fn validate_scheme(client_url: &str, has_tls: bool) -> Result<(), EtcdError> {
        let detail = match (client_url.split_once("://"), has_tls) {
            (Some(("http", _)), false) | (Some(("https", _)), true) => return Ok(()),
            (Some(("http" | "https", _)), _) => {
                "https:// goes with tls files, http:// without"
            }
            _ => "expected http:// or https://",
        };
        Err(EtcdError::BadEndpoint {
            endpoint: client_url.to_owned(),
            detail: detail.to_owned(),
        })
    }

    pub(crate) async fn open(
        client_url: &str,
        tls: Option<(Arc<dyn ServerCertVerifier>, Option<&ClientIdentity>)>,
        limits: CallLimits,
        options: ConnectOptions,
    ) -> Result<Self, EtcdError> {
        let bad_endpoint = |detail: String| EtcdError::BadEndpoint {
            endpoint: client_url.to_owned(),
            detail,
        };
        Self::validate_scheme(client_url, tls.is_some())?;
        let mut transport = Endpoint::from_shared(client_url.to_owned())
            .map_err(|error| bad_endpoint(error.to_string()))?
            .connect_timeout(limits.connect);
        if let Some((known, identity)) = tls {
            let config = ClientTlsConfig::new()
                .domain_name(bare_host(transport.uri().host().unwrap_or_default()));
            let config = match identity {
                Some(own) => {
                    let certificate = read_pem(&own.certificate).await?;
                    let key = read_pem(&own.key).await?;
                    config.identity(Identity::from_pem(certificate, key))
                }
                None => config,
            };
            transport = transport
                .tls_config_with_verifier(config, known)
                .map_err(|error| bad_endpoint(error.to_string()))?;
        }
        let pinning = Arc::<Pinning>::default();
        let channel = connect_lazily(&transport, Arc::clone(&pinning));
        let client =
            Client::from_channel(Channel::Tonic(channel.clone()), Some(options)).await;
        let client = client.map_err(|error| bad_endpoint(error.to_string()))?;
        Ok(MemberClient {
            endpoint: client_url.to_owned(),
            limits,
            client,
            channel,
            transport: Box::new(transport),
            pinning,
            cluster_check: ClusterCheck::default(),
        })
    }

    /// The client URL that this client calls.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The member's own status. Needs no quorum.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Unreachable`], [`EtcdError::TimedOut`].
    pub async fn status(&self) -> Result<MemberStatus, EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let answer = self
            .bounded("status", self.limits.local, maintenance.status())
            .await?;
        let header = answer.header().ok_or_else(|| self.no_header("status"))?;
        let storage_version = Some(answer.storage_version()).filter(|it| !it.is_empty());
        let downgrade = answer.downgrade_info().filter(|it| it.enabled());
        Ok(MemberStatus {
            cluster_id: header.cluster_id(),
            member_id: header.member_id(),
            version: answer.version().to_owned(),
            storage_version: storage_version.map(str::to_owned),
            downgrade_to: downgrade.map(|it| it.target_version().to_owned()),
            db_size: byte_count(answer.db_size()),
            db_size_in_use: byte_count(answer.raft_used_db_size()),
            leader: Some(answer.leader()).filter(|id| *id != 0),
            raft_term: answer.raft_term(),
            raft_index: answer.raft_index(),
            raft_applied_index: answer.raft_applied_index(),
            revision: header.revision(),
            is_learner: answer.is_learner(),
            errors: answer.errors().to_vec(),
        })
    }

    /// The members of the cluster, at least as new as the call.
    ///
    /// etcd 3.4 answers from the member's own copy, and the client library asks newer
    /// versions for the same. So this does a linearizable read on the same member first.
    /// After that read, the member has applied everything that was committed, including
    /// membership changes. Newer versions do the same internally for a linearizable list.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`] or [`EtcdError::TimedOut`] without a quorum,
    /// [`EtcdError::LearnerCannotServe`] from a learner.
    pub async fn members(&self) -> Result<Vec<Member>, EtcdError> {
        self.linearizable_read().await?;
        self.members_as_this_one_knows().await
    }

    /// The members in this member's own copy of the list, which may be old. Needs no
    /// quorum.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Unreachable`], [`EtcdError::TimedOut`],
    /// [`EtcdError::LearnerCannotServe`].
    pub async fn members_as_this_one_knows(&self) -> Result<Vec<Member>, EtcdError> {
        let mut cluster = self.client.cluster_client();
        let answer = self
            .bounded("member list", self.limits.local, cluster.member_list())
            .await?;
        Ok(answer.members().iter().map(Member::from_client).collect())
    }

    /// Does a linearizable read of a key that is normally missing. This proves that the
    /// member can reach a quorum. Returns the newest revision.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`] or [`EtcdError::TimedOut`] without a quorum.
    pub async fn linearizable_read(&self) -> Result<i64, EtcdError> {
        let mut kv = self.client.kv_client();
        let read = kv.get(QUORUM_PROBE_KEY, Some(GetOptions::new().with_count_only()));
        let answer = self
            .bounded("linearizable read", self.limits.quorum, read)
            .await?;
        let header = answer
            .header()
            .ok_or_else(|| self.no_header("linearizable read"))?;
        Ok(header.revision())
    }

    /// Whether the member serves clients: a quorum confirms a read. That can be seen without a login,
    /// since etcd asks its quorum before it looks at the user.
    ///
    /// # Errors
    ///
    /// As [`MemberClient::linearizable_read`], without [`EtcdError::Permission`].
    pub async fn serves(&self) -> Result<(), EtcdError> {
        match self.linearizable_read().await {
            Ok(_) | Err(EtcdError::Permission { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Adds a learner with this peer URL.
    ///
    /// # Errors
    ///
    /// [`EtcdError::UnhealthyCluster`], [`EtcdError::TooManyLearners`],
    /// [`EtcdError::MemberExists`]; see [`EtcdError::may_have_happened`].
    pub async fn add_learner(&self, peer_url: &str) -> Result<Member, EtcdError> {
        let mut cluster = self.client.cluster_client();
        let options = MemberAddOptions::new().with_is_learner();
        let add = cluster.member_add([peer_url.to_owned()], Some(options));
        let answer = self.bounded("member add", self.limits.quorum, add).await?;
        let member = answer
            .member()
            .ok_or_else(|| self.no_header("member add"))?;
        Ok(Member::from_client(member))
    }

    /// Removes a member for good. Its id can never be used again.
    ///
    /// # Errors
    ///
    /// [`EtcdError::MemberNotFound`] if it was removed before,
    /// [`EtcdError::UnhealthyCluster`] if too few members would remain; see
    /// [`EtcdError::may_have_happened`].
    pub async fn remove(&self, member_id: u64) -> Result<(), EtcdError> {
        let mut cluster = self.client.cluster_client();
        let remove = cluster.member_remove(member_id);
        self.change("member remove", remove).await
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    ///
    /// [`EtcdError::LearnerNotReady`] while it is behind, [`EtcdError::NotALearner`] if
    /// it votes already, [`EtcdError::MemberNotFound`]; see
    /// [`EtcdError::may_have_happened`].
    pub async fn promote(&self, member_id: u64) -> Result<(), EtcdError> {
        let mut cluster = self.client.cluster_client();
        let promote = cluster.member_promote(member_id);
        self.change("member promote", promote).await
    }

    /// Changes the peer URLs of a member. (Do not use this for a learner before 3.5.31
    /// and 3.6.12, where it made the learner a voter.)
    ///
    /// # Errors
    ///
    /// [`EtcdError::MemberNotFound`], [`EtcdError::MemberExists`] if another member has
    /// the URL; see [`EtcdError::may_have_happened`].
    pub async fn update_peer_urls(
        &self,
        member_id: u64,
        peer_urls: &[String],
    ) -> Result<(), EtcdError> {
        let mut cluster = self.client.cluster_client();
        let update = cluster.member_update(member_id, peer_urls);
        self.change("member update", update).await
    }

    /// Moves the leadership from this member, which must be the leader, to another voter.
    /// Returns when that voter leads.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NotLeader`], [`EtcdError::BadTransferTarget`],
    /// [`EtcdError::NoQuorum`] if the voter does not become leader in time.
    pub async fn move_leader(&self, target_member_id: u64) -> Result<(), EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let transfer = maintenance.move_leader(target_member_id);
        self.change("move leader", transfer).await
    }

    /// Computes the hash of the member's data up to `revision`. 0 means the newest.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`], [`EtcdError::FutureRevision`].
    pub async fn hash_kv(&self, revision: i64) -> Result<KvHash, EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let hash = maintenance.hash_kv(revision);
        let answer = self.bounded("hash kv", self.limits.hash, hash).await?;
        Ok(KvHash {
            hash: answer.hash(),
            compact_revision: answer.compact_version(),
        })
    }

    /// The number of keys at `revision`.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`], [`EtcdError::FutureRevision`], [`EtcdError::NoQuorum`].
    pub async fn count_keys(&self, revision: i64) -> Result<u64, EtcdError> {
        let options = GetOptions::new().with_all_keys().with_count_only();
        let mut kv = self.client.kv_client();
        let count = kv.get("", Some(options.with_revision(revision)));
        let answer = self.bounded("count", self.limits.hash, count).await?;
        Ok(u64::try_from(answer.count()).unwrap_or_default())
    }

    /// All keys at `revision`.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`], [`EtcdError::FutureRevision`], [`EtcdError::NoQuorum`].
    pub async fn content(&self, revision: i64) -> Result<Content, EtcdError> {
        let keys = self.count_keys(revision).await?;
        let KvHash {
            hash,
            compact_revision,
        } = self.hash_kv(revision).await?;
        Ok(Content {
            keys,
            hash,
            compact_revision,
        })
    }

    /// Runs a call that changes something, which needs a quorum.
    pub(crate) async fn change<Answer: HasSender>(
        &self,
        call: &'static str,
        answer: impl Future<Output = Result<Answer, etcd_client::Error>>,
    ) -> Result<(), EtcdError> {
        let answer = self.bounded(call, self.limits.quorum, answer).await;
        answer.map(drop)
    }

    /// Runs one call with a time limit, checks who has answered, and converts its error.
    pub(crate) async fn bounded<Answer: HasSender>(
        &self,
        call: &'static str,
        limit: Duration,
        answer: impl Future<Output = Result<Answer, etcd_client::Error>>,
    ) -> Result<Answer, EtcdError> {
        // The futures of generated code are large. In a box they do not enlarge the
        // callers' futures.
        match tokio::time::timeout(limit, Box::pin(answer)).await {
            Ok(Ok(answer)) => self
                .cluster_check
                .validate(&self.endpoint, &answer)
                .map(|()| answer),
            Ok(Err(error)) => Err(EtcdError::from_client(&self.endpoint, call, error)),
            Err(_) => {
                let endpoint = self.endpoint.clone();
                Err(EtcdError::TimedOut {
                    endpoint,
                    call,
                    limit,
                })
            }
        }
    }

    fn no_header(&self, call: &'static str) -> EtcdError {
        EtcdError::Other {
            endpoint: self.endpoint.clone(),
            call,
            message: "an answer without the header that says who answers".to_owned(),
        }
    }
}

/// etcd sends sizes as signed numbers, but they are never negative.
fn byte_count(bytes: i64) -> u64 {
    u64::try_from(bytes).unwrap_or(0)
}

pub(crate) async fn read_pem(path: &Path) -> Result<Vec<u8>, EtcdError> {
    tokio::fs::read(path)
        .await
        .map_err(|source| EtcdError::TlsFile {
            path: path.to_owned(),
            source,
        })
}
