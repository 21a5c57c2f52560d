//! What is asked of the members' etcd beside the planner's steps.

pub(crate) mod growth;
pub mod hashing;
pub mod maintenance;
pub(crate) mod metrics_page;
mod next_entry;
pub mod probing;
pub mod reading;
pub mod snapshots;
pub(crate) mod tls;
pub mod trials;
pub mod users;

use std::time::Duration;

use etcd_admin::{CallLimits, EtcdError, MemberClient};

/// A member that does not answer within these is as good as down for the planner; the next
/// round asks again.
const LIMITS: CallLimits = CallLimits {
    connect: Duration::from_secs(1),
    local: Duration::from_secs(2),
    quorum: Duration::from_secs(3),
    hash: Duration::from_secs(3),
};

pub(crate) async fn connect(url: &str) -> Result<MemberClient, EtcdError> {
    MemberClient::connect_with(url, tls::for_url(url), LIMITS).await
}
