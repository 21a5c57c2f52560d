//! How far the member's log has come while its executor lives.
//!
//! The launch spec has only the position from before the launch. But an older copy can take
//! the place of the data at any time, and etcd may be started again on it years later.

use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_admin::member::MemberClient;
use etcd_launch::LogPosition;

/// An older copy is accepted if it lacks only what came since the last look. The scheduler probes as often,
/// so the executor notices the same gaps in service.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Load balancers should get a member back soon after it serves.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Follows the log of a member that answers, for as long as it is polled.
///
/// Each look has a connection of its own, so that renewed certificates are used.
pub(crate) async fn follow(
    connect: impl AsyncFn() -> Result<MemberClient, EtcdError>,
    note_serves: impl Fn(bool),
    reached: &mut Option<LogPosition>,
) -> ! {
    let mut is_rejected = false;
    loop {
        let looked = match connect().await {
            Ok(client) => proven_position(&client).await,
            Err(error) => Err(error),
        };
        // Our own failure is no reason to take the member from its clients. etcd may close the connection
        // before its alert is read, so a broken connection changes nothing.
        is_rejected = match &looked {
            Err(error) if error.is_client_tls_failure() => true,
            Err(EtcdError::Unreachable { .. }) => is_rejected,
            _ => false,
        };
        if !is_rejected {
            note_serves(looked.is_ok());
        }
        let pause = if looked.is_ok() {
            LOOK_EVERY
        } else {
            RETRY_AFTER
        };
        if let Ok(Some(position)) = looked {
            *reached = Some(reached.unwrap_or_default().or_later(position));
        }
        tokio::time::sleep(pause).await;
    }
}

/// A position that is on the member's disk. etcd may report an index before its own log has
/// it, but never returns a linearizable read before that. `None` if etcd tells its position only to
/// users that the executor does not have.
async fn proven_position(
    client: &MemberClient,
) -> Result<Option<LogPosition>, EtcdError> {
    let status = match client.status().await {
        Ok(status) => Some(status),
        Err(EtcdError::Permission { .. }) => None,
        Err(error) => return Err(error),
    };
    client.serves().await?;
    Ok(status.map(|status| LogPosition {
        term: status.raft_term,
        index: status.raft_index,
    }))
}
