//! Tests the different ways in which operators write option values.

use etcd_config::GivenOptions;
use etcd_config::load::{Origin, cleared, read_limited};
use serde_json::{Map, Value, json};

/// Returns the parsed options as JSON, or the error messages.
fn parse_to_text(document: &[u8]) -> String {
    GivenOptions::parse(document, &Origin::Request)
        .map_or_else(|errors| errors.to_string(), |it| it.to_json().to_string())
}

#[test]
fn zookeeper_urls() {
    for (given, expected) in [
        ("zk://a:1,b,[::1]/mesos", "zk://a:1,b:2181,[::1]:2181/mesos"),
        ("ZK://a:1, b:2/mesos", "zk://a:1,b:2/mesos"),
        ("a:2181/mesos", "starts with zk://"),
        ("zookeeper://a:2181/mesos", "starts with zk://"),
        ("file:///etc/mesos/zk", "write the content of that file"),
        (
            "zk://me:hunter2@a:1/mesos",
            "scheduler.zookeeper_credentials",
        ),
    ] {
        for option in ["masters", "zookeeper"] {
            let found = parse_to_text(
                json!({"scheduler": {option: given}}).to_string().as_bytes(),
            );
            assert!(
                found.contains(expected) && !found.contains("hunter2"),
                "{given}: {found}"
            );
        }
    }
}

#[test]
fn oversized_documents_get_one_error() {
    let endless = read_limited(std::io::repeat(b' ')).unwrap();
    assert_eq!(
        parse_to_text(&endless),
        "cannot read the request: options may have at most 1 MB"
    );
    let keys: Map<String, Value> =
        (0..20_000).map(|n| (format!("key{n}"), json!(1))).collect();
    assert_eq!(
        parse_to_text(json!({"node": keys}).to_string().as_bytes()),
        "cannot read the request: options may have at most 300 keys"
    );
}

#[test]
fn an_empty_value_clears_an_option() {
    assert_eq!(cleared("backup.store"), "");
    assert_eq!(cleared("etcd.quota"), 2048);
    assert_eq!(cleared("backup.verify"), true);
    assert_eq!(cleared("service.user"), "root");
}
