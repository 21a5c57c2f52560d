//! Makes sure that all answers to a client come from one cluster.
//!
//! A channel reconnects silently, and an address can lead to another etcd from one call to the next: through a NAT
//! rule, a reused IP address or a proxy.

use std::sync::{Arc, OnceLock};

use crate::EtcdError;
use crate::member::{MemberClient, MemberStatus};

/// The first fields of etcd's `ResponseHeader`.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct Sender {
    #[prost(uint64, tag = 1)]
    cluster_id: u64,
    #[prost(uint64, tag = 2)]
    member_id: u64,
}

/// The result of a call.
pub(crate) trait HasSender {
    fn sender(&self) -> Option<Sender> {
        None
    }
}

macro_rules! with_header {
    ($($response:ident)+) => {$(
        impl HasSender for etcd_client::$response {
            fn sender(&self) -> Option<Sender> {
                self.header().map(|header| Sender {
                    cluster_id: header.cluster_id(),
                    member_id: header.member_id(),
                })
            }
        }
    )+};
}

with_header! {
    AlarmResponse AuthDisableResponse AuthEnableResponse AuthenticateResponse CompactionResponse
    DefragmentResponse DowngradeResponse GetResponse HashKvResponse LeaseGrantResponse LeaseLeasesResponse LeaseTimeToLiveResponse
    MemberAddResponse MemberListResponse MemberPromoteResponse MemberRemoveResponse MemberUpdateResponse
    MoveLeaderResponse RoleAddResponse RoleGetResponse SnapshotResponse StatusResponse TxnResponse UserAddResponse
    UserChangePasswordResponse UserDeleteResponse UserGetResponse UserGrantRoleResponse UserListResponse
}

// The messages of a stream are checked as they arrive.
impl HasSender for etcd_client::SnapshotStreaming {}
impl<Message> HasSender for tonic::Streaming<Message> {}
// The results of several calls, in `safe_compaction_revision` and `external`. Checked calls surround them.
impl HasSender for bool {}
impl<Item> HasSender for std::collections::BTreeSet<Item> {}

/// The expected cluster ID, once it is known. The default accepts every cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterCheck(Option<Arc<OnceLock<u64>>>);

impl ClusterCheck {
    pub(crate) fn validate(
        &self,
        endpoint: &str,
        answer: &impl HasSender,
    ) -> Result<(), EtcdError> {
        // etcd leaves the header of some answers empty.
        let sender = answer.sender().filter(|sender| sender.cluster_id != 0);
        let (Some(expected), Some(sender)) = (&self.0, sender) else {
            return Ok(());
        };
        if *expected.get_or_init(|| sender.cluster_id) == sender.cluster_id {
            return Ok(());
        }
        Err(EtcdError::OtherCluster {
            endpoint: endpoint.to_owned(),
            cluster_id: sender.cluster_id,
            member_id: sender.member_id,
        })
    }
}

impl MemberClient {
    /// Turns each answer of another cluster into [`EtcdError::OtherCluster`]. Without an ID, the first answer
    /// names the cluster.
    #[must_use]
    pub fn bound_to(mut self, cluster_id: Option<u64>) -> Self {
        let expected = cluster_id.map_or_else(OnceLock::new, OnceLock::from);
        self.cluster_check = ClusterCheck(Some(Arc::new(expected)));
        self
    }

    /// The member's status, and from then on no reconnection: later calls of this client and its clones reach the
    /// process that has given it, or fail. For a call that changes something, a check of its answer is too late.
    ///
    /// # Errors
    ///
    /// As [`MemberClient::status`].
    pub async fn pin(&self) -> Result<MemberStatus, EtcdError> {
        self.pinning.pin();
        self.status().await
    }
}
