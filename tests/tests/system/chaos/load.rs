//! Heavy write and delete load for the chaos tests. Faults are injected meanwhile, so requests may
//! fail.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, DeleteOptions, Txn, TxnOp};
use futures_util::{StreamExt, stream};
use tokio::time::timeout;

const TIME_LIMIT: Duration = Duration::from_secs(45);
/// The size of each request. At this size, the Raft entries that etcd retains fit into a quarter of
/// a member's memory, so client load alone never causes a restart.
const REQUEST_BYTES: usize = 16_000;

/// Sends `count` transactions, or as many as `TIME_LIMIT` allows, and returns how many succeeded.
async fn send(
    client: &Client,
    count: usize,
    request: impl Fn(usize) -> Vec<TxnOp>,
) -> usize {
    let succeeded = AtomicUsize::new(0);
    let all = stream::iter(0..count).for_each_concurrent(16, async |number| match client
        .kv_client()
        .txn(Txn::new().and_then(request(number)))
        .await
    {
        Ok(_) => drop(succeeded.fetch_add(1, Ordering::Relaxed)),
        Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
    });
    let _ = timeout(TIME_LIMIT, all).await;
    succeeded.into_inner()
}

pub(super) async fn write_burst(client: &Client, megabytes: usize) -> String {
    let put = |number| {
        vec![TxnOp::put(
            format!("burst/{}", number % 10),
            [7; REQUEST_BYTES],
            None,
        )]
    };
    let written = send(client, (megabytes << 20) / REQUEST_BYTES, put).await;
    format!(
        "clients have written {} MB",
        (written * REQUEST_BYTES) >> 20
    )
}

pub(super) async fn range_delete(client: &Client, keys: usize) -> String {
    const KEYS_PER_REQUEST: usize = REQUEST_BYTES / 250;
    let puts = |number| {
        (0..KEYS_PER_REQUEST)
            .map(|key| TxnOp::put(format!("range/{number}/{key:0220}"), "", None))
            .collect()
    };
    send(client, keys / KEYS_PER_REQUEST, puts).await;
    match client
        .kv_client()
        .delete("range/", Some(DeleteOptions::new().with_prefix()))
        .await
    {
        Ok(response) => {
            format!("a client has deleted {} keys at once", response.deleted())
        }
        Err(error) => format!("a range delete has failed: {error}"),
    }
}
