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
    pages.finish()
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

/// Nothing is acknowledged that a later copy does not have.
#[expect(deprecated, reason = "released items keep their tests")]
#[tokio::test]
async fn clients_are_shut_out_between_two_writes() {
    let cluster = TestCluster::start("holding", 3).await;
    let operator = cluster.members[1].client().await;
    let mut writers = Vec::new();
    for member in &cluster.members {
        let client = Client::connect([&member.client_url], None).await.unwrap();
        writers.push(tokio::spawn(async move {
            let mut kv = client.kv_client();
            let mut last = 0;
            loop {
                match kv.put("key", "value", None).await {
                    Ok(answer) => last = answer.header().unwrap().revision(),
                    Err(_) => return last,
                }
            }
        }));
    }
    let started = Instant::now();
    while operator.status().await.unwrap().revision < 50 {
        assert!(started.elapsed() < START_LIMIT, "clients write nothing");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let held = operator.hold_writes().await.unwrap();
    let mut newest = 0;
    for writer in writers {
        newest = newest.max(writer.await.unwrap());
    }
    assert_eq!(newest, held, "all writes with an answer, and no other");
    let client = Client::connect([&cluster.members[0].client_url], None).await;
    let mut kv = client.unwrap().kv_client();
    kv.delete("key", None).await.unwrap_err();
    assert_eq!(operator.hold_writes().await.unwrap(), held);
    copied(&cluster).await;

    // It is no alarm of a member, so the scheduler clears it when nothing is restored.
    let alarms = operator.alarms().await.unwrap();
    let [(member_id, "CORRUPT")] = alarms.as_slice() else {
        panic!("{alarms:?}");
    };
    let members = operator.members().await.unwrap();
    assert!(members.iter().all(|it| it.id != *member_id) && *member_id != 0);
    operator.disarm(*member_id, "CORRUPT").await.unwrap();
    kv.delete("key", None).await.unwrap();
}
