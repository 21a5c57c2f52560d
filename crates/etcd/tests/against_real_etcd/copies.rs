//! What a copy of the data has, and says about itself.

use std::time::{Duration, Instant};

use etcd_admin::pages::{self, Contents, Pages};
use etcd_client::Client;

use crate::servers::{START_LIMIT, TestCluster, etcd_version};

pub(crate) async fn copied(cluster: &TestCluster) -> Vec<u8> {
    let client = cluster.members[0].client().await;
    let mut stream = client.snapshot().await.unwrap();
    let mut copy = Vec::new();
    while let Some(piece) = stream.next().await.unwrap() {
        copy.extend(piece);
    }
    copy
}

fn looked_into(copy: &[u8]) -> Result<Contents, String> {
    let mut pages = Pages::default();
    copy.chunks(3000).for_each(|piece| pages.feed(piece));
    pages.finish().map_err(|why| why.to_string())
}

#[tokio::test]
async fn a_copy_names_its_live_data_its_version_and_whether_it_has_users() {
    let cluster = TestCluster::start("copies", 1).await;
    let member = &cluster.members[0];
    let client = Client::connect([&member.client_url], None).await.unwrap();
    let mut kv = client.kv_client();
    for number in 0..2000 {
        let value = vec![number as u8; if number % 500 == 0 { 100_000 } else { 1000 }];
        kv.put(format!("key-{number:04}"), value, None)
            .await
            .unwrap();
    }
    let full = copied(&cluster).await;
    let length = pages::database_length(&full).unwrap();
    assert_eq!(length + 32, full.len() as u64);
    let contents = looked_into(&full).unwrap();
    assert!(contents.live_bytes > length / 2, "{contents:?} of {length}");
    assert!(contents.live_bytes <= length, "{contents:?} of {length}");
    assert!(!contents.has_users);
    let version = etcd_version();
    let expected = format!("{}.{}.0", version.major, version.minor);
    assert_eq!(contents.cluster_version, Some(expected));

    // What was deleted leaves free pages.
    let all = etcd_client::DeleteOptions::new().with_prefix();
    let deleted = kv.delete("key-", Some(all)).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    let operator = member.client().await;
    operator
        .compact_and_clear(revision, START_LIMIT)
        .await
        .unwrap();
    let deadline = Instant::now() + START_LIMIT;
    loop {
        kv.put("x", "y", None).await.unwrap();
        let copy = copied(&cluster).await;
        if looked_into(&copy).unwrap().live_bytes < length / 10 {
            assert!(copy.len() as u64 >= length);
            break;
        }
        assert!(Instant::now() < deadline, "nothing is free");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    operator
        .enable_authentication(Some("secret"))
        .await
        .unwrap();
    // Clients without a name get no copy any more. etcd may write its own file meanwhile.
    let database = member.data_dir.join("member/snap/db");
    let deadline = Instant::now() + START_LIMIT;
    let has_users = || {
        let contents = looked_into(&std::fs::read(&database).unwrap());
        contents.is_ok_and(|contents| contents.has_users)
    };
    while !has_users() {
        assert!(Instant::now() < deadline, "the users are not on");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
