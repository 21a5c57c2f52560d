//! Checks that all responses that a client receives come from the same etcd cluster.
//!
//! A channel reconnects silently, and an address can lead to another etcd from one call to the
//! next: through a NAT rule, a reused IP address or a proxy.

use std::sync::{Arc, OnceLock};

use crate::EtcdError;
use crate::member::{MemberClient, MemberStatus};

/// The cluster and member that sent a response: the first fields of etcd's `ResponseHeader`.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct Sender {
    #[prost(uint64, tag = 1)]
    cluster_id: u64,
    #[prost(uint64, tag = 2)]
    member_id: u64,
}

/// A response that may identify the cluster and member that sent it.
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

// A stream has no header of its own. Its messages are checked as they arrive.
impl HasSender for etcd_client::SnapshotStreaming {}
impl<Message> HasSender for tonic::Streaming<Message> {}
// Results that are combined from several calls, as in `external`, have no header. The calls before
// and after them are checked.
impl HasSender for bool {}
impl<Item> HasSender for std::collections::BTreeSet<Item> {}

/// Holds the cluster ID that responses must have, once that ID is known. The default value accepts
/// every cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterCheck(Option<Arc<OnceLock<u64>>>);

impl ClusterCheck {
    pub(crate) fn validate(
        &self,
        endpoint: &str,
        answer: &impl HasSender,
    ) -> Result<(), EtcdError> {
        // etcd leaves the header of some responses empty, and these cannot be checked.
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
    /// Makes every response from a cluster other than `cluster_id` fail with
    /// [`EtcdError::OtherCluster`]. With `None`, the first response determines the expected
    /// cluster.
    #[must_use]
    pub fn bound_to(mut self, cluster_id: Option<u64>) -> Self {
        let expected = cluster_id.map_or_else(OnceLock::new, OnceLock::from);
        self.cluster_check = ClusterCheck(Some(Arc::new(expected)));
        self
    }

    /// Disables reconnection, and returns the member's status. Later calls on this client and its
    /// clones either reach the etcd process that returned this status, or fail.
    ///
    /// Use this before a mutating call. Checking the cluster ID in that call's response would be
    /// too late, because the wrong cluster would already have been changed.
    ///
    /// # Errors
    ///
    /// As [`MemberClient::status`].
    pub async fn pin(&self) -> Result<MemberStatus, EtcdError> {
        self.pinning.pin();
        self.status().await
    }
}
