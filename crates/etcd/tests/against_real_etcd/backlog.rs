//! Tests for changes that a watch has missed: estimating their size from metrics, and reading them
//! from a snapshot.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_admin::counters::WriteCounters;
use etcd_admin::watching::WatchError;
use etcd_client::{CompactionOptions, DeleteOptions};
use etcd_keys::history::History;
use tokio::time::{sleep, timeout};

use crate::copies::copied;
use crate::keys::{lease_options, revision, start};
use crate::servers::{START_LIMIT, TestCluster};

fn metrics(cluster: &TestCluster) -> String {
    let address = cluster.members[0].client_url.trim_start_matches("http://");
    let mut connection = TcpStream::connect(address).unwrap();
    connection.set_read_timeout(Some(START_LIMIT)).unwrap();
    connection
        .write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")
        .unwrap();
    let mut page = String::new();
    connection.read_to_string(&mut page).unwrap();
    page
}

fn counters(cluster: &TestCluster) -> WriteCounters {
    WriteCounters::parse(&metrics(cluster)).unwrap()
}

#[tokio::test]
async fn a_dropped_watch_ends_on_the_member() {
    let (cluster, mut client) = start().await;
    let has_watcher =
        || metrics(&cluster).contains("\netcd_debugging_mvcc_watcher_total 1\n");
    let member = cluster.members[0].client().await;
    let mut watch = member.watch_bounded(2, 4_000);
    client.put("key", "", None).await.unwrap();
    timeout(START_LIMIT, watch.next()).await.unwrap().unwrap();
    assert!(has_watcher());
    drop(watch);
    let ended = async {
        while has_watcher() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(START_LIMIT, ended)
        .await
        .expect("the member still has the watcher");
}

#[tokio::test]
async fn counters_measure_puts_and_range_deletes_across_compactions() {
    let (mut cluster, mut client) = start().await;
    let first = counters(&cluster);
    for number in 0..20 {
        client
            .put(format!("key/{}", number % 10), vec![7; 100_000], None)
            .await
            .unwrap();
    }
    let written = revision(&mut client).await;
    client
        .compact(written, Some(CompactionOptions::new().with_physical()))
        .await
        .unwrap();
    let second = counters(&cluster);
    assert_eq!(second.revision, written);
    assert_eq!(second.bytes_since(&first), Some(20 * 100_305));
    client
        .delete("key/", Some(DeleteOptions::new().with_prefix()))
        .await
        .unwrap();
    assert_eq!(counters(&cluster).bytes_since(&second), Some(10 * 600));
    cluster.members[0].kill().await;
    cluster.start_all().await;
    assert_eq!(counters(&cluster).bytes_since(&first), None);
}

#[tokio::test]
async fn a_watch_and_a_snapshot_yield_the_same_changes_up_to_a_large_range_delete() {
    const LIMIT: usize = 4_000;
    let (cluster, mut client) = start().await;
    let member = cluster.members[0].client().await;
    let lease = client.lease_grant(7777, None).await.unwrap().id();
    let mut watch = member.watch_bounded(2, LIMIT);
    let mut watched = Vec::new();
    for number in 1..=10 {
        client
            .put(format!("key/{number:0500}"), "", lease_options(lease))
            .await
            .unwrap();
        while watched.len() < number {
            watched.extend(timeout(START_LIMIT, watch.next()).await.unwrap().unwrap());
        }
    }
    client
        .delete("key/", Some(DeleteOptions::new().with_prefix()))
        .await
        .unwrap();
    let ended = timeout(START_LIMIT, watch.next()).await.unwrap();
    assert!(matches!(ended, Err(WatchError::TooLarge)), "{ended:?}");

    client.compact(3, None).await.unwrap();
    member.check_not_compacted(3).await.unwrap();
    assert!(matches!(
        member.check_not_compacted(2).await,
        Err(EtcdError::Compacted)
    ));
    let mut snapshot = tempfile::tempfile().unwrap();
    snapshot.write_all(&copied(&cluster).await).unwrap();
    let history = History::open(&snapshot).unwrap();
    assert_eq!(history.leases[&lease], 7777);
    for (revisions, expected, is_complete) in [
        (4..=9, &watched[2..8], true),
        (4..=12, &watched[2..], false),
        (3..=9, &[], false),
    ] {
        let mut read = Vec::new();
        let result = history.scan(revisions, LIMIT, &mut |revision, records| {
            read.push((revision, records));
            Ok(())
        });
        assert_eq!((&read[..], result.is_ok()), (expected, is_complete));
    }
}
