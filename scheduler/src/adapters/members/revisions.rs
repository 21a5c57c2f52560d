//! Finds the range of revisions that etcd still has. etcd's status reports only the newest
//! revision.

use etcd_admin::EtcdError;
use etcd_launch::ClusterId;

use super::client::{Client, Connection};
use super::snapshots;
use crate::state::published::Published;

/// The inclusive range of revisions that can be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revisions {
    pub(crate) cluster_id: ClusterId,
    pub(crate) oldest: i64,
    pub(crate) newest: i64,
}

/// Reads etcd's range of revisions repeatedly. It keeps its connection and its last result, so that
/// a read usually costs only two small requests.
#[derive(Default)]
pub(crate) struct RevisionReader {
    connection: Option<Connection>,
    last: Option<Revisions>,
}

impl RevisionReader {
    /// Returns the current range of revisions, or `None` if no member is healthy.
    pub(crate) async fn read(
        &mut self,
        client: &Client,
        published: &Published,
    ) -> Result<Option<Revisions>, EtcdError> {
        let sources = snapshots::watchable(published);
        let Some(best) = sources.first() else {
            return Ok(None);
        };
        let last = self.last.filter(|last| last.cluster_id == best.cluster_id);
        let is_usable = |connection: &Connection| {
            last.is_some()
                && connection.is_current()
                && sources.iter().any(|it| it.url == connection.url())
        };
        let connection = match self.connection.take().filter(is_usable) {
            Some(connection) => connection,
            None => client.connect(&best.url).await?,
        };
        let newest = connection.linearizable_read().await?;
        let previous_oldest = last.map_or(1, |last| last.oldest).min(newest);
        self.last = Some(Revisions {
            cluster_id: best.cluster_id,
            oldest: oldest_revision(&connection, previous_oldest, newest).await?,
            newest,
        });
        self.connection = Some(connection);
        Ok(self.last)
    }
}

/// Finds the oldest revision that is not compacted, by binary search between `earlier`, the oldest
/// revision at an earlier time, and `newest`.
async fn oldest_revision(
    connection: &Connection,
    earlier: i64,
    newest: i64,
) -> Result<i64, EtcdError> {
    if is_retained(connection, earlier).await? {
        return Ok(earlier);
    }
    let (mut compacted, mut retained) = (earlier, newest);
    while retained - compacted > 1 {
        let middle = compacted.midpoint(retained);
        if is_retained(connection, middle).await? {
            retained = middle;
        } else {
            compacted = middle;
        }
    }
    // Check the result again, because a compaction during the search would make it end at a
    // revision that was never the compaction point.
    connection.check_not_compacted(retained).await?;
    Ok(retained)
}

async fn is_retained(connection: &Connection, revision: i64) -> Result<bool, EtcdError> {
    match connection.check_not_compacted(revision).await {
        Ok(()) => Ok(true),
        Err(EtcdError::Compacted) => Ok(false),
        Err(error) => Err(error),
    }
}
