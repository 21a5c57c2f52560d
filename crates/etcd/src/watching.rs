//! The etcd calls that the continuous backup needs. `etcd-client` neither exposes the fragment flag
//! of a watch response nor has `AuthStatus`, so these two calls define their own protobuf messages
//! (etcd: `rpc.proto`).

use std::sync::Arc;
use std::time::Duration;

use etcd_client::GetOptions;
use futures_util::stream;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};
use tonic_prost::ProstCodec;

use crate::EtcdError;
use crate::channel::connect_lazily;
use crate::cluster_check::{HasSender, Sender};
use crate::member::MemberClient;

/// The size limit of an unfragmented watch response. After a larger one, the watch is reopened with
/// fragmentation.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
const FRAGMENT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Message)]
struct WatchRequest {
    #[prost(message, tag = 1)]
    create: Option<CreateWatch>,
}

#[derive(Message)]
struct CreateWatch {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    range_end: Vec<u8>,
    #[prost(int64, tag = 3)]
    start_revision: i64,
    #[prost(bool, tag = 8)]
    fragment: bool,
}

#[derive(Message)]
struct WatchResponse {
    #[prost(message, tag = 1)]
    header: Option<Sender>,
    #[prost(bool, tag = 4)]
    canceled: bool,
    #[prost(int64, tag = 5)]
    compact_revision: i64,
    #[prost(string, tag = 6)]
    cancel_reason: String,
    /// Whether the last revision may continue in the next response.
    #[prost(bool, tag = 7)]
    fragment: bool,
    #[prost(message, repeated, tag = 11)]
    events: Vec<Event>,
}

#[derive(Message)]
struct Event {
    #[prost(bytes, tag = 2)]
    record: Vec<u8>,
}

#[derive(Message)]
struct AuthStatusResponse {
    #[prost(message, tag = 1)]
    header: Option<Sender>,
    #[prost(bool, tag = 2)]
    is_enabled: bool,
    #[prost(uint64, tag = 3)]
    revision: u64,
}

impl HasSender for WatchResponse {
    fn sender(&self) -> Option<Sender> {
        self.header
    }
}

impl HasSender for AuthStatusResponse {
    fn sender(&self) -> Option<Sender> {
        self.header
    }
}

async fn ready_grpc_client(
    channel: Channel,
) -> Result<Grpc<Channel>, etcd_client::Error> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await?;
    Ok(grpc)
}

/// The response of etcd's `AuthStatus` call.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthStatus {
    #[prost(bool, tag = 2)]
    pub is_enabled: bool,
    /// The auth revision, which grows with each change of a user, role or password.
    #[prost(uint64, tag = 3)]
    pub revision: u64,
}

/// A revision number, and the encoded `KeyValue` of each event in that revision.
pub type Revision = (i64, Vec<Vec<u8>>);

/// A watch on all keys. It waits for events without a timeout, so its owner has to check that the
/// member is still alive.
///
/// Without fragmentation, one response can contain 1,000 values of the maximum size. But the time
/// that etcd needs to build a fragment is quadratic in its number of events (etcd:
/// `sendFragments`), so a large range delete would take minutes. Fragmentation is therefore used
/// only to catch up, and after a response that was too large.
pub struct Watch {
    client: MemberClient,
    /// The open response stream, and whether it was requested with fragmentation.
    responses: Option<(Streaming<WatchResponse>, bool)>,
    next_revision: i64,
    fragments_until: i64,
    /// If set, a response with more bytes than this ends the watch with an error.
    max_bytes: Option<usize>,
    /// The last revision of a fragmented response, whose events may continue in the next response.
    incomplete_revision: Option<Revision>,
}

impl MemberClient {
    /// Watches all keys from `start_revision` on. Responses are fragmented up to the revision
    /// `fragments_until`.
    #[must_use]
    pub fn watch_all(&self, start_revision: i64, fragments_until: i64) -> Watch {
        Watch {
            client: self.clone(),
            responses: None,
            next_revision: start_revision,
            fragments_until,
            max_bytes: None,
            incomplete_revision: None,
        }
    }

    /// Watches all keys without fragmentation, so that the caller's memory and the member's CPU
    /// time are bounded. A response above `max_bytes` ends the watch with [`WatchError::TooLarge`].
    #[must_use]
    pub fn watch_bounded(&self, start_revision: i64, max_bytes: usize) -> Watch {
        Watch {
            max_bytes: Some(max_bytes),
            ..self.watch_all(start_revision, 0)
        }
    }

    /// Checks that the member has not compacted its history beyond `revision`.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`] if it has.
    pub async fn check_not_compacted(&self, revision: i64) -> Result<(), EtcdError> {
        let mut kv = self.client.kv_client();
        let options = GetOptions::new().with_count_only().with_serializable();
        let read = kv.get([0], Some(options.with_revision(revision)));
        self.bounded("read", self.limits.local, read)
            .await
            .map(drop)
    }

    async fn open_watch(
        &self,
        start_revision: i64,
        fragment: bool,
        max_bytes: usize,
    ) -> Result<Streaming<WatchResponse>, EtcdError> {
        let create = Some(CreateWatch {
            key: vec![0],
            range_end: vec![0],
            start_revision,
            fragment,
        });
        // The request stream ends after one request, and etcd keeps watching nevertheless. A
        // request stream that stayed open would keep the watch alive on the member after the
        // response stream is dropped.
        let requests = stream::iter([WatchRequest { create }]);
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let limit = if fragment { usize::MAX } else { max_bytes };
        let open = async {
            let channel = connect_lazily(&self.transport, Arc::default());
            let mut grpc = ready_grpc_client(channel)
                .await?
                .max_decoding_message_size(limit);
            let codec = ProstCodec::default();
            Ok(grpc
                .streaming(Request::new(requests), path, codec)
                .await?
                .into_inner())
        };
        self.bounded("watch", self.limits.local, open).await
    }

    /// Returns whether authentication is enabled, and the auth revision. The call commits a Raft
    /// entry.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], or [`EtcdError::Permission`] for any user other than `root`.
    pub async fn auth_status(&self) -> Result<AuthStatus, EtcdError> {
        let path = PathAndQuery::from_static("/etcdserverpb.Auth/AuthStatus");
        let request = async {
            let (mut grpc, codec) = (
                ready_grpc_client(self.channel.clone()).await?,
                ProstCodec::default(),
            );
            Ok(grpc
                .unary(Request::new(()), path, codec)
                .await?
                .into_inner())
        };
        let AuthStatusResponse {
            is_enabled,
            revision,
            ..
        } = self
            .bounded("auth status", self.limits.quorum, request)
            .await?;
        Ok(AuthStatus {
            is_enabled,
            revision,
        })
    }

    /// Returns the TTL in seconds with which a lease was granted, or `None` if it has expired or
    /// was revoked.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], [`EtcdError::TimedOut`].
    pub async fn granted_ttl(&self, lease: i64) -> Result<Option<i64>, EtcdError> {
        let mut leases = self.client.lease_client();
        let request = leases.time_to_live(lease, None);
        let answer = self
            .bounded("lease timetolive", self.limits.quorum, request)
            .await?;
        Ok(Some(answer.granted_ttl()).filter(|it| *it > 0))
    }
}

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// A response exceeded the size limit, or the member did not send a fragment in time.
    #[error("the changes were too large for a watch")]
    TooLarge,
    /// The call to the member failed, for example with [`EtcdError::Compacted`] if the next
    /// revision is compacted.
    #[error(transparent)]
    Member(#[from] EtcdError),
}

impl Watch {
    /// Waits for the next watch response, and returns the revisions that it completes, which may be
    /// none.
    ///
    /// # Errors
    ///
    /// If the watch has ended.
    pub async fn next(&mut self) -> Result<Vec<Revision>, WatchError> {
        let fragment = self.next_revision <= self.fragments_until;
        let mut responses = match self.responses.take() {
            Some((open, has_fragments)) if has_fragments == fragment => open,
            _ => {
                self.incomplete_revision = None;
                let max_bytes = self.max_bytes.unwrap_or(MAX_RESPONSE_BYTES);
                self.client
                    .open_watch(self.next_revision, fragment, max_bytes)
                    .await?
            }
        };
        let limit = if fragment {
            FRAGMENT_TIMEOUT
        } else {
            Duration::MAX
        };
        let response = tokio::time::timeout(limit, responses.message()).await;
        let response = match response.map_err(|_| WatchError::TooLarge)? {
            Err(why) if why.code() == Code::OutOfRange && !fragment => {
                if self.max_bytes.is_some() {
                    return Err(WatchError::TooLarge);
                }
                self.fragments_until = self.next_revision;
                return Ok(Vec::new());
            }
            response => response.map_err(|why| {
                EtcdError::from_client(self.client.endpoint(), "watch", why.into())
            })?,
        };
        self.responses = Some((responses, fragment));
        Ok(self.take_complete_revisions(response)?)
    }

    fn take_complete_revisions(
        &mut self,
        response: Option<WatchResponse>,
    ) -> Result<Vec<Revision>, EtcdError> {
        let watch_error = |message: &str| EtcdError::Other {
            endpoint: self.client.endpoint().to_owned(),
            call: "watch",
            message: message.to_owned(),
        };
        let response =
            response.ok_or_else(|| watch_error("the member closed the stream"))?;
        self.client
            .cluster_check
            .validate(self.client.endpoint(), &response)?;
        if response.compact_revision > 0 {
            return Err(EtcdError::Compacted);
        }
        if response.canceled {
            return Err(watch_error(&response.cancel_reason));
        }
        let mut revisions = Vec::from_iter(self.incomplete_revision.take());
        for Event { record } in response.events {
            let revision = etcd_keys::changes::revision_of(&record);
            let revision =
                revision.ok_or_else(|| watch_error("an event cannot be decoded"))?;
            match revisions.last_mut() {
                Some((last, records)) if *last == revision => records.push(record),
                _ => revisions.push((revision, vec![record])),
            }
        }
        if response.fragment {
            self.incomplete_revision = revisions.pop();
        }
        self.next_revision = revisions.last().map_or(self.next_revision, |it| it.0 + 1);
        Ok(revisions)
    }
}
