//! Tests of hosts that reboot with new IP addresses, as after a move to another network, or with
//! new Mesos agent IDs.

use etcd_api::ServiceStatus;
use etcd_local::Signal;
use etcd_tests::service::{PATIENCE, is_healthy, member_ids, task_ids};
use etcd_tests::{Service, UnderClients, etcd};

/// Reboots the host of agent `number` with the address `host_number` in the test cluster's IP
/// range, and returns the new IP address.
async fn move_host(service: &mut Service, number: usize, host_number: u8) -> String {
    let address = service.cluster.lease().address(host_number, 5051);
    let agent = &mut service.cluster.agents()[number];
    agent.host_reboot().unwrap();
    let change = |config: &mut etcd_local::mesos::AgentConfig| config.address = address;
    agent.restart_with(change).await.unwrap();
    address.ip().to_string()
}

#[tokio::test]
async fn one_host_then_all() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let before = service.before.clone();
    etcd::put(&before, "before", "the move").await.unwrap();
    let address = move_host(&mut service, 1, 101).await;
    let has_moved = |status: &ServiceStatus| {
        let mut pods = status.pods.iter();
        is_healthy(status) && pods.any(|pod| pod.address.as_ref() == Some(&address))
    };
    let after = service.wait_for("it is there", has_moved).await.unwrap();
    // The member on the moved host has kept its ID and its data.
    assert_eq!(member_ids(&after), member_ids(&before));
    let endpoints = service.dcos_etcd("endpoints api").await.unwrap();
    assert!(endpoints.contains(&address), "{endpoints}");
    service.wait_until_well().await.unwrap();

    etcd::put(&after, "last", "acknowledged").await.unwrap();
    for (number, to) in [110, 111, 112].into_iter().enumerate() {
        move_host(&mut service, number, to).await;
    }
    let printed = service.wait_until_said("status", "`reseed etcd-").await;
    let printed = printed.unwrap();
    let (_, command) = printed.split_once('`').unwrap();
    let (command, _) = command.split_once('`').unwrap();
    let command = format!("{command} --yes");
    service.dcos_etcd(&command).await.unwrap();
    let last = service.wait_until_healthy().await.unwrap();
    for (key, value) in [("before", "the move"), ("last", "acknowledged")] {
        let found = etcd::get(&last, key).await.unwrap();
        assert_eq!(found.as_deref(), Some(value));
    }
}

/// The scheduler survives the power cut, and has offers suppressed when the master and all agents
/// go down.
#[tokio::test]
async fn all_return_from_a_power_cut_with_new_ids() {
    let mut service = Service::start().await.unwrap();
    let is_idle = |status: &ServiceStatus| {
        is_healthy(status) && status.mesos.offers_suppressed == Some(true)
    };
    let before = service.wait_for("it is at rest", is_idle).await.unwrap();
    etcd::put(&before, "before", "the power cut").await.unwrap();
    service.cluster.master().kill(Signal::KILL).unwrap();
    for agent in service.cluster.agents() {
        agent.host_reboot().unwrap();
        std::fs::remove_file(agent.work_dir().join("meta/slaves/latest")).unwrap();
    }
    let master = service.cluster.master();
    master.wait_until_ended(PATIENCE).await.unwrap();
    let is_cut_off = |status: &ServiceStatus| status.mesos.offers_suppressed.is_none();
    service.wait_for("it is cut off", is_cut_off).await.unwrap();
    service.cluster.master().start_again().unwrap();
    // Start the agents only after the scheduler has resubscribed, so that it cannot learn their new
    // IDs from a chance offer.
    let is_subscribed = |status: &ServiceStatus| !is_cut_off(status);
    service
        .wait_for("it is subscribed", is_subscribed)
        .await
        .unwrap();
    for agent in service.cluster.agents() {
        agent.start_again().unwrap();
    }
    let is_back = |status: &ServiceStatus| {
        is_healthy(status)
            && task_ids(status)
                .iter()
                .all(|it| !task_ids(&before).contains(it))
    };
    let after = service.wait_for("all are back", is_back).await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    let value = etcd::get(&after, "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("the power cut"));
}
