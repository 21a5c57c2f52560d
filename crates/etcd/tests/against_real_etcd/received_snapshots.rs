//! Tests a follower that has fallen so far behind that it receives a snapshot instead of log
//! entries.

use etcd_admin::MemberStatus;
use rustix::process::Signal;

use crate::log_ends::put;
use crate::servers::{TestCluster, etcd_version};

/// Until another entry is committed, the follower does not count the snapshot as applied, and
/// rejects writes. Listing the alarms commits an entry without changing anything.
#[tokio::test]
async fn writes_are_refused_until_the_next_entry() {
    let mut cluster = TestCluster::prepare("received-snapshots", 3);
    for member in &mut cluster.members {
        member.extra_flags.push("--snapshot-count=50".to_owned());
    }
    cluster.start_all().await;
    let (leader, follower) = cluster.leader_and_follower().await;
    // Wait for the entry that the leader commits when it sets the cluster version. On a busy
    // machine, that entry could otherwise be committed while the follower receives the snapshot.
    let version = etcd_version().minor_version();
    let version_log_line =
        format!(r#""cluster version is updated","cluster-version":"{version}""#);
    let has_cluster_version =
        |_: &MemberStatus| cluster.members[leader].log().contains(&version_log_line);
    cluster
        .wait_until(
            leader,
            "has the version of the cluster",
            has_cluster_version,
        )
        .await;
    cluster.members[follower].signal(Signal::STOP);
    // Write more than the 5000 entries that the leader keeps for slow followers.
    put(&cluster, leader, 6000, 10).await;
    let leader_status = cluster.wait_until(leader, "answers", |_| true).await;
    cluster.members[follower].signal(Signal::CONT);
    let received = cluster
        .wait_until(follower, "has received the snapshot", |status| {
            status.raft_index >= leader_status.raft_index
        })
        .await;
    assert!(received.raft_applied_index < 1000, "{received:?}");
    let url = &cluster.members[follower].client_url;
    let mut client = etcd_client::Client::connect([url], None).await.unwrap();
    let refused = client.put("key", "value", None).await.unwrap_err();
    assert!(
        refused.to_string().contains("too many requests"),
        "{refused}"
    );

    let client_of_leader = cluster.members[leader].client().await;
    assert_eq!(client_of_leader.alarms().await.unwrap(), []);
    cluster
        .wait_until(follower, "has applied the entry", |status| {
            status.raft_applied_index > leader_status.raft_index
        })
        .await;
    client.put("key", "value", None).await.unwrap();
}
