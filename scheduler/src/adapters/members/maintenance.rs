//! What is asked of etcd to look after a database.

use std::time::Duration;

use etcd_admin::known_bugs::triggered_by_defragmentation;
use etcd_admin::{EtcdError, MemberClient};
use etcd_launch::{EtcdVersion, MemberId};
use etcd_planner::alarm::AlarmKind;

/// Defragments a member's database, if the member is the one that is meant.
pub(crate) async fn defragment(
    client: &MemberClient,
    member_id: MemberId,
    limit: Duration,
) -> Result<(), String> {
    let status = client.status().await.map_err(|error| error.to_string())?;
    let found = MemberId(status.member_id);
    if found != member_id {
        return Err(format!("member {found} answers at this address"));
    }
    let version = EtcdVersion::parse(&status.version);
    if let Some(bug) = version.and_then(triggered_by_defragmentation)
        && !takes_no_writes(client).await
    {
        return Err(format!(
            "defragmentation can damage data with etcd {}: {bug}. Update etcd first",
            status.version
        ));
    }
    let defragmented = client.defragment(limit).await;
    defragmented.map_err(|error| error.to_string())
}

/// Whether the cluster refuses writes. The known bugs need writes during
/// defragmentation.
async fn takes_no_writes(client: &MemberClient) -> bool {
    let alarms = client.alarms().await.unwrap_or_default();
    let full = AlarmKind::NoSpace.as_str();
    alarms.iter().any(|(_, alarm)| *alarm == full)
}

/// Forgets all revisions but the newest ones, and waits until the member that is asked
/// has cleared them away.
pub(crate) async fn compact(
    client: &MemberClient,
    keep_revisions: u64,
    limit: Duration,
) -> Result<(), EtcdError> {
    let newest = client.linearizable_read().await?;
    let keep = i64::try_from(keep_revisions).unwrap_or(i64::MAX);
    let revision = newest.saturating_sub(keep);
    if revision <= 0 {
        return Ok(());
    }
    let compacted = async {
        let revision = client.safe_compaction_revision(revision, limit).await?;
        client.compact_and_clear(revision, limit).await
    };
    match compacted.await {
        // Another client did it, or this scheduler before its restart.
        Ok(()) | Err(EtcdError::Compacted) => Ok(()),
        Err(error) => Err(error),
    }
}
