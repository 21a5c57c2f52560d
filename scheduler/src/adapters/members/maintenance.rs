//! What is asked of etcd to look after a database.

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_keys::compaction::{CompactionError, SafeRevisionSearch};
use etcd_launch::MemberId;
use etcd_planner::model::effect::CompactionScope;

use super::client::Connection;
use super::snapshots::GuardedStream;

/// The share of the quota at which the snapshot before a compaction ends. A nearly full database is the usual
/// reason to compact, so it is higher than for a backup.
const SNAPSHOT_LIMIT_PERCENT: u64 = 99;

/// Defragments a member's database, if the member is the one that is meant.
pub(crate) async fn defragment(
    client: &Connection,
    member_id: MemberId,
    limit: Duration,
) -> Result<(), String> {
    let status = client.member().await.map_err(|error| error.to_string())?;
    let found = MemberId(status.member_id);
    if found != member_id {
        return Err(format!("member {found} answers at this address"));
    }
    let defragmented = client.defragment(limit).await;
    defragmented.map_err(|error| error.to_string())
}

/// Forgets the revisions in `scope`, and waits until the member that is asked
/// has cleared them away. The outer error holds for all members.
pub(crate) async fn compact(
    client: &Arc<Connection>,
    scope: CompactionScope,
    limit: Duration,
) -> Result<Result<(), EtcdError>, String> {
    let compacted = match safe_revision(client, scope).await {
        Ok(None) => Ok(()),
        Ok(Some(found)) => {
            let revision = found.map_err(|error| error.to_string())?;
            client.compact_and_clear(revision, limit).await
        }
        Err(error) => Err(error),
    };
    Ok(match compacted {
        // Another client did it, or this scheduler before its restart.
        Err(EtcdError::Compacted) => Ok(()),
        compacted => compacted,
    })
}

/// `None` if there are no more revisions than are to be kept.
async fn safe_revision(
    client: &Arc<Connection>,
    scope: CompactionScope,
) -> Result<Option<Result<i64, CompactionError>>, EtcdError> {
    let newest = client.linearizable_read().await?;
    let wanted = match scope {
        CompactionScope::Round { keep_revisions, .. } => {
            newest.saturating_sub_unsigned(keep_revisions)
        }
        // The search needs a snapshot that has the revision.
        CompactionScope::Before { revision } => revision.min(newest),
    };
    // Revision 1 is the empty store.
    if wanted <= 1 {
        return Ok(None);
    }
    client.check_retained(wanted - 1).await?;
    let (mut snapshot, first, _) =
        GuardedStream::open(Arc::clone(client), SNAPSHOT_LIMIT_PERCENT).await?;
    let mut search = SafeRevisionSearch::new(wanted);
    search.feed(&first);
    while let Some(piece) = snapshot.next().await? {
        search.feed(&piece);
    }
    Ok(Some(search.finish()))
}
