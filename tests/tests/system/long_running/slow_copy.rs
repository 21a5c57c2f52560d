//! A learner whose snapshot transfer takes longer than the timeout for stalled learners must not be
//! replaced.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::status::Role;
use etcd_local::cluster::ClusterOptions;
use etcd_tests::service::is_healthy;
use etcd_tests::{Service, etcd};
use serde_json::json;
use tokio::task::JoinSet;

/// How long the transfer is throttled. It exceeds the 300 s after which a learner without progress
/// is replaced.
const THROTTLE_DURATION: Duration = Duration::from_secs(315);

#[tokio::test]
async fn it_is_not_begun_anew() {
    let options = ClusterOptions::with_agents(2).with_host_networks();
    let mut service = Service::on(options).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("node", "mem", json!(256));
    service.set_option("node", "disk", json!(1_200));
    service.set_option("etcd", "quota", json!(256));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    // Write 80 MB, in more Raft entries than etcd retains for followers, so that the learner needs
    // a snapshot.
    let mut clients = JoinSet::new();
    for number in 0..10 {
        let mut client = etcd::client(&before).await.unwrap();
        clients.spawn(async move {
            for key in 0..200 {
                client
                    .put(format!("{number}/{key}"), vec![b'x'; 40_000], None)
                    .await
                    .unwrap();
            }
        });
    }
    clients.join_all().await;

    let (network, root) = (
        service.cluster.lease().network().unwrap(),
        service.root().to_owned(),
    );
    let host = before.pods[0].address.as_ref().unwrap().parse().unwrap();
    network
        .limit_peer_bandwidth(host, Some(200_000), &root)
        .unwrap();
    service
        .command_line()
        .unwrap()
        .succeed("pod replace etcd-0")
        .await
        .unwrap();
    let is_learner = |status: &ServiceStatus| status.pods[0].role == Role::Learner;
    let copying = service
        .wait_for("the copy begins", is_learner)
        .await
        .unwrap();
    let (learner, started) = (&copying.pods[0].member_id, Instant::now());
    // Wait in two halves, since a single `wait_for` times out after 300 s.
    for until in [THROTTLE_DURATION / 2, THROTTLE_DURATION] {
        let is_over =
            |status: &ServiceStatus| !is_learner(status) || started.elapsed() > until;
        let status = service.wait_for("time has passed", is_over).await.unwrap();
        assert!(
            is_learner(&status),
            "after {:?}: {status:#?}",
            started.elapsed()
        );
    }

    network.limit_peer_bandwidth(host, None, &root).unwrap();
    let is_done = |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 1;
    let after = service.wait_for("it is replaced", is_done).await.unwrap();
    assert_eq!(after.pods[0].member_id, *learner);
    assert!(etcd::get(&after, "9/199").await.unwrap().is_some());
}
