//! Tests how a restored cluster treats auth tokens that were issued before the restore.

use std::fs;

use etcd_client::{Client, ConnectOptions};
use etcd_keys::pages::Pages;
use tokio::time::{sleep, timeout};

use crate::copies::copied;
use crate::servers::{START_LIMIT, TestCluster};

#[tokio::test]
async fn an_old_token_is_rejected_at_once_after_a_restore() {
    let mut cluster = TestCluster::start("tokens", 1).await;
    let url = cluster.members[0].client_url.clone();
    let mut client = Client::connect([&url], None).await.unwrap();
    for _ in 0..100 {
        client.put("key", "value", None).await.unwrap();
    }
    let data = copied(&cluster).await;
    let contents = Pages::read(&data[..]).unwrap().finish().unwrap();
    assert!(
        contents.applied_index > 100 && contents.applied_term > 1,
        "{contents:?}"
    );
    let snapshot = cluster.directory.path().join("snapshot");
    fs::write(&snapshot, data).unwrap();
    let log_in = async |cluster: &TestCluster| {
        let member = cluster.members[0].client().await;
        member
            .enable_authentication(Some("password"))
            .await
            .unwrap();
        assert!(member.requires_login().await.unwrap());
        let options = ConnectOptions::new().with_user("root", "password");
        Client::connect([&url], Some(options)).await.unwrap()
    };
    let mut old_client = log_in(&cluster).await;

    cluster.restore_first(&snapshot).await;
    etcd_admin::advance_raft_index(&cluster.members[0].data_dir, 1 << 47).unwrap();
    // Start twice, so that the second start replays a WAL that has entries after the jump of the
    // Raft index.
    cluster.start_all().await;
    cluster.members[0].kill().await;
    cluster.start_all().await;

    let mut new_client = log_in(&cluster).await;
    assert_eq!(
        new_client.get("key", None).await.unwrap().kvs()[0].version(),
        100
    );
    let rejected = async {
        while !old_client
            .get("key", None)
            .await
            .unwrap_err()
            .to_string()
            .contains("invalid auth token")
        {
            sleep(START_LIMIT / 600).await;
        }
    };
    timeout(START_LIMIT, rejected)
        .await
        .expect("the old token hangs");
}
