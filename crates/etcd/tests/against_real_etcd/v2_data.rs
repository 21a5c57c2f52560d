//! Tests the detection of v2 API data. etcd 3.5 is the last version with that API.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use etcd_admin::has_v2_data;
use etcd_client::Client;

use crate::servers::{START_LIMIT, TestCluster, etcd_version};

/// Writes a key through the v2 API.
fn put(url: &str, key: &str) {
    let host = url.strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(host).unwrap();
    write!(
        connection,
        "PUT /v2/keys/{key} HTTP/1.0\r\nHost: {host}\r\ncontent-length: 7\r\n\
         content-type: application/x-www-form-urlencoded\r\n\r\nvalue=x"
    )
    .unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("201 Created"), "{answer}");
}

#[tokio::test]
async fn it_is_found_in_the_log_and_in_the_state() {
    assert!(
        etcd_version().accepts_enable_v2(),
        "this test needs etcd 3.5"
    );
    let mut cluster = TestCluster::prepare("v2", 1);
    let flags = ["--enable-v2=true", "--snapshot-count=20"];
    cluster.members[0].extra_flags = flags.map(str::to_owned).to_vec();
    cluster.start_all().await;
    let member = &cluster.members[0];
    let client = Client::connect([&member.client_url], None).await.unwrap();
    let snap_file_count = || {
        let files = std::fs::read_dir(member.data_dir.join("member/snap")).unwrap();
        let names = files.flatten().map(|file| file.file_name());
        names
            .filter(|name| name.to_string_lossy().ends_with(".snap"))
            .count()
    };
    // Puts keys until etcd has written another `*.snap` file with its v2 store.
    let write_snap_file = async || {
        let (before, started) = (snap_file_count(), Instant::now());
        while snap_file_count() == before {
            assert!(started.elapsed() < START_LIMIT, "{}", member.log_tail());
            client.kv_client().put("a", "GET /1/a", None).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let is_found = || has_v2_data(&member.data_dir).unwrap();
    assert!(!is_found(), "etcd's own requests do not count");
    write_snap_file().await;
    assert!(!is_found(), "etcd's own data does not count");
    put(&member.client_url, "hello");
    assert!(is_found(), "in the log");
    write_snap_file().await;
    assert!(is_found(), "in the state");
}
