//! Tests that a compaction at the chosen safe revision keeps all current values, whatever the last
//! transactions were.

use etcd_admin::MemberClient;
use etcd_client::{Client, DeleteOptions, GetOptions, Txn, TxnOp};

use etcd_keys::compaction::{CompactionError, SafeRevisionSearch};

use crate::keys::{revision, start};
use crate::servers::START_LIMIT;

#[derive(Clone, Copy, Debug)]
enum Write {
    Put(&'static str),
    Delete(&'static str),
    /// Deletes all keys and puts this one, in one transaction.
    ReplaceAll(&'static str),
}

async fn write(client: &mut Client, write: Write) {
    let put = |key: &str| TxnOp::put(key, "value", None);
    let operations = match write {
        Write::Put(key) => vec![put(key)],
        Write::Delete(key) => vec![TxnOp::delete(key, None)],
        Write::ReplaceAll(key) => {
            let all = DeleteOptions::new().with_from_key();
            vec![TxnOp::delete("a", Some(all)), put(key)]
        }
    };
    client.txn(Txn::new().and_then(operations)).await.unwrap();
}

async fn all_keys(client: &mut Client) -> Vec<Vec<u8>> {
    let all = GetOptions::new().with_all_keys();
    let response = client.get([], Some(all)).await.unwrap();
    let keys = response.kvs().iter();
    keys.map(|pair| pair.key().to_vec()).collect()
}

async fn search_snapshot(
    member: &MemberClient,
    requested_revision: i64,
) -> Result<i64, CompactionError> {
    let mut search = SafeRevisionSearch::new(requested_revision);
    let mut snapshot = member.snapshot().await.unwrap();
    while let Some(piece) = snapshot.next().await.unwrap() {
        search.feed(&piece);
    }
    search.finish()
}

#[tokio::test]
async fn a_revision_that_deletes_and_puts_a_key_is_not_compacted_at() {
    use Write::{Delete, Put, ReplaceAll};
    let (cluster, mut client) = start().await;
    let member = cluster.members[0].client().await;
    // Each case has the writes, the number of revisions that the caller wants to keep, and the
    // number of further revisions that must be kept for safety.
    let cases: [(&[Write], i64, i64); 7] = [
        (&[Put("a"), Put("b")], 0, 0),
        (&[Put("a"), Put("a")], 0, 0),
        (&[Put("a"), Delete("a")], 0, 0),
        (&[Put("a"), ReplaceAll("c")], 0, 0),
        (&[Put("a"), ReplaceAll("a")], 0, 1),
        (&[Put("a"), ReplaceAll("a"), ReplaceAll("a")], 0, 2),
        (&[Put("a"), ReplaceAll("a"), Put("b")], 1, 1),
    ];
    for (writes, kept, skipped) in cases {
        for next in writes {
            write(&mut client, *next).await;
        }
        let before = all_keys(&mut client).await;
        let requested_revision = revision(&mut client).await - kept;
        let safe = search_snapshot(&member, requested_revision).await.unwrap();
        assert_eq!(safe, requested_revision - skipped, "{writes:?}");
        member.compact_and_clear(safe, START_LIMIT).await.unwrap();
        assert_eq!(all_keys(&mut client).await, before, "{writes:?}");
    }

    for _ in 0..16 {
        write(&mut client, ReplaceAll("a")).await;
    }
    let newest = revision(&mut client).await;
    assert_eq!(
        search_snapshot(&member, newest).await,
        Err(CompactionError::NoSafeRevision(newest))
    );
}
