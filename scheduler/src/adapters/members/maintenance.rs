//! What is asked of etcd to look after a database.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_admin::EtcdError;
use etcd_keys::compaction::{CompactionError, SafeRevisionSearch};
use etcd_launch::MemberId;
use etcd_planner::model::effect::CompactionScope;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::client::Connection;
use super::growth::SnapshotPurpose;
use super::snapshots::GuardedStream;

/// How long a [`SnapshotConsumer`] may delay a compaction in all. Clients may be unable to write meanwhile.
const CONSUMER_DELAY_LIMIT: Duration = Duration::from_secs(30);

/// Work that needs the history which a compaction is about to delete. It gets the snapshot that the compaction reads
/// anyway, so it sees every revision that is compacted, however many deletions follow.
pub(crate) struct SnapshotConsumer {
    pieces: mpsc::Sender<Bytes>,
    /// The rest of the work. It is polled only after the whole snapshot has passed its checksum.
    rest: BoxFuture<'static, ()>,
    /// How much longer the compaction waits for it.
    remaining: Duration,
}

impl SnapshotConsumer {
    pub(crate) fn new(pieces: mpsc::Sender<Bytes>, rest: BoxFuture<'static, ()>) -> Self {
        SnapshotConsumer {
            pieces,
            rest,
            remaining: CONSUMER_DELAY_LIMIT,
        }
    }

    async fn feed(&mut self, piece: Vec<u8>) {
        if self.remaining.is_zero() {
            return;
        }
        let began = Instant::now();
        // A consumer that has stopped reading reports why when it is finished.
        let sent = timeout(self.remaining, self.pieces.send(piece.into())).await;
        self.remaining = match sent {
            Ok(_) => self.remaining.saturating_sub(began.elapsed()),
            Err(_) => Duration::ZERO,
        };
    }

    async fn finish(self) {
        drop(self.pieces);
        // Without time left, it has missed a piece.
        if self.remaining.is_zero() || timeout(self.remaining, self.rest).await.is_err() {
            warn!(
                limit = ?CONSUMER_DELAY_LIMIT,
                "compacting before the prefix restore has recorded deleted keys"
            );
        }
    }
}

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

/// How long a member may take to remove compacted revisions from a database with so many bytes in use.
///
/// etcd goes through all records up to the revision in batches of 1,000, each with a commit and a pause of 10 ms (etcd:
/// `scheduleCompaction`). A GiB has up to 20 million records, and a batch is allowed 30 ms.
pub(crate) fn compaction_limit(used_bytes: u64) -> Duration {
    const AT_LEAST: Duration = Duration::from_secs(300);
    const SECONDS_PER_GIB: u64 = 600;
    AT_LEAST + Duration::from_secs((used_bytes >> 20) * SECONDS_PER_GIB / 1024)
}

/// Forgets the revisions in `scope`, and waits until the member that is asked
/// has cleared them away. The outer error holds for all members.
pub(crate) async fn compact(
    client: &Arc<Connection>,
    scope: CompactionScope,
    limit: Duration,
    consumer: Option<SnapshotConsumer>,
) -> Result<Result<(), EtcdError>, String> {
    let compacted = match safe_revision(client, scope, consumer).await {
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
    mut consumer: Option<SnapshotConsumer>,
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
    client.check_not_compacted(wanted - 1).await?;
    let (mut snapshot, first, _) =
        GuardedStream::open(Arc::clone(client), SnapshotPurpose::Compaction).await?;
    let mut search = SafeRevisionSearch::new(wanted);
    let mut next = Some(first);
    while let Some(piece) = next {
        search.feed(&piece);
        if let Some(consumer) = &mut consumer {
            consumer.feed(piece).await;
        }
        next = snapshot.next().await?;
    }
    if let Some(consumer) = consumer {
        consumer.finish().await;
    }
    Ok(Some(search.finish()))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[test]
    fn a_large_database_gets_more_time_for_its_compaction() {
        let seconds =
            [0, 512 << 20, 8 << 30].map(|bytes| compaction_limit(bytes).as_secs());
        assert_eq!(seconds, [300, 600, 5100]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_consumer_that_hangs_delays_the_compaction_once() {
        for pieces in [1, 100] {
            let (sender, _unread) = mpsc::channel(1);
            let mut consumer = SnapshotConsumer::new(sender, Box::pin(pending()));
            let began = Instant::now();
            for _ in 0..pieces {
                consumer.feed(vec![0]).await;
            }
            consumer.finish().await;
            assert_eq!(began.elapsed().as_secs(), 30, "{pieces}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_consumer_that_has_missed_a_piece_stores_nothing() {
        let (sender, _unread) = mpsc::channel(1);
        let (store, mut stored) = tokio::sync::oneshot::channel();
        let rest = Box::pin(async move { store.send(()).unwrap() });
        let mut consumer = SnapshotConsumer::new(sender, rest);
        consumer.feed(vec![0]).await;
        consumer.feed(vec![1]).await;
        consumer.finish().await;
        assert!(stored.try_recv().is_err());
    }
}
