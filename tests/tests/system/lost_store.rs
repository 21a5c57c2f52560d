//! Tests in which the scheduler's state store and the Mesos framework are lost together with some
//! hosts. The scheduler uses the remaining volumes, and the documented commands bring the data
//! back.

use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::{Service, etcd};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::json;

/// Kills the scheduler, tears down the framework with all its members, marks `hosts` as gone with
/// their volumes, and deletes the state store.
async fn lose_framework_and_store(
    service: &mut Service,
    status: &ServiceStatus,
    hosts: &[&str],
) {
    service.kill_scheduler().unwrap();
    let master = service.cluster.master_address().to_string();
    let mesos = OperatorClient::new(master.parse().unwrap(), &Access::default()).unwrap();
    let value = status.framework_id.clone().unwrap();
    mesos.teardown(v1::FrameworkId { value }).await.unwrap();
    lose_hosts_and_store(service, hosts).await;
}

async fn lose_hosts_and_store(service: &mut Service, hosts: &[&str]) {
    for host in hosts {
        service.mark_agent_gone(host).await.unwrap();
    }
    // Wait until the agents that were marked gone have stopped their members, because the cluster
    // keeps its quorum until then. The peer port is the last one that etcd closes.
    let since = Instant::now();
    for host in hosts {
        while TcpStream::connect((*host, 2380)).is_ok() {
            let waited = since.elapsed();
            assert!(
                waited < Duration::from_secs(60),
                "etcd still runs on {host}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    std::fs::remove_dir_all(service.root().join("scheduler")).unwrap();
}

fn hosts(status: &ServiceStatus) -> Vec<&str> {
    let hosts = status.pods.iter().filter_map(|pod| pod.host.as_deref());
    hosts.collect()
}

fn waiting_reason(status: &ServiceStatus) -> &str {
    let waiting = status.waiting.as_ref();
    waiting.map_or("", |waiting| &waiting.text)
}

/// Two of the three volumes survive with all data, and the third member is recreated on another
/// agent.
#[tokio::test]
async fn one_host_is_lost_with_it() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    etcd::put(&before, "before", "the loss").await.unwrap();
    lose_framework_and_store(&mut service, &before, &hosts(&before)[1..2]).await;
    service.cluster.add_agent().unwrap();
    service.start_scheduler(None).unwrap();
    let has_three_healthy_members =
        |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 3;
    let after = service
        .wait_for("three members serve", has_three_healthy_members)
        .await
        .unwrap();
    assert_eq!(after.cluster.cluster_id, before.cluster.cluster_id);
    assert_ne!(hosts(&after)[1], hosts(&before)[1]);
    let value = etcd::get(&after, "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("the loss"));
}

/// The data is recovered from a backup. One old volume is left, and its reservation blocks the etcd
/// ports of its agent until the operator releases it.
#[tokio::test]
async fn most_hosts_are_lost_with_it() {
    let mut service = Service::on_agents(3).await.unwrap();
    let backups = service.root().join("backups");
    std::fs::create_dir(&backups).unwrap();
    let store = format!("file://{}", backups.display());
    service.set_option("backup", "store", json!(store));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    etcd::put(&before, "before", "the loss").await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    lose_framework_and_store(&mut service, &before, &hosts(&before)[1..]).await;
    for _ in 0..2 {
        service.cluster.add_agent().unwrap();
    }

    service.start_scheduler(None).unwrap();
    let is_reported = |status: &ServiceStatus| {
        let text = waiting_reason(status);
        text.contains("no agent shows the volume of etcd-1, etcd-2")
            && text.contains("run `debug reservations --release`")
    };
    let what = "the status names the command";
    service.wait_for(what, is_reported).await.unwrap();
    let release_output = operator.run("debug reservations --release --yes").await;
    let release_output = release_output.unwrap();
    assert!(
        release_output.out.contains(hosts(&before)[0]),
        "{release_output:?}"
    );
    let new = service.wait_until_healthy().await.unwrap();
    assert_ne!(new.cluster.cluster_id, before.cluster.cluster_id);
    operator.succeed("backup list").await.unwrap();
    operator.succeed("restore latest --yes").await.unwrap();
    let is_restored = |status: &ServiceStatus| {
        is_healthy(status) && status.cluster.cluster_id != new.cluster.cluster_id
    };
    let what = "the backup is restored";
    let after = service.wait_for(what, is_restored).await.unwrap();
    let value = etcd::get(&after, "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("the loss"));
}

#[tokio::test]
async fn most_hosts_are_lost_and_the_last_volume_is_used() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    etcd::put(&before, "before", "the loss").await.unwrap();
    lose_framework_and_store(&mut service, &before, &hosts(&before)[1..]).await;
    for _ in 0..2 {
        service.cluster.add_agent().unwrap();
    }
    service.start_scheduler(None).unwrap();
    let shell = crate::shell::Shell::for_service(&service, "");
    for command in ["plan start recovery", "reseed etcd-0"] {
        let advice = format!("`{command}`");
        shell.wait_for("dcos-etcd status --json", |status| status.contains(&advice));
        let consent = if command.starts_with("reseed") {
            "--yes"
        } else {
            ""
        };
        shell.run(&format!("dcos-etcd {command} {consent}"));
    }
    let value = etcd::get(&shell.healthy(3), "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("the loss"));
}

/// After `status` has shown the remaining volume, the operator sets `service.new_cluster` to
/// bootstrap an empty cluster instead.
#[tokio::test]
async fn a_new_cluster_takes_the_place_of_what_was_shown() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    lose_framework_and_store(&mut service, &before, &hosts(&before)[1..]).await;
    for _ in 0..2 {
        service.cluster.add_agent().unwrap();
    }
    service.start_scheduler(None).unwrap();
    // Wait for this message first, because until it appears the master may still be waiting for its
    // agents.
    let is_reported = |status: &ServiceStatus| {
        waiting_reason(status).contains("no agent shows the volume")
    };
    service.wait_for("it is shown", is_reported).await.unwrap();
    service.kill_scheduler().unwrap();
    service.set_option("service", "new_cluster", json!(true));
    service.start_scheduler(None).unwrap();
    let after = service.wait_until_healthy().await.unwrap();
    assert_ne!(after.cluster.cluster_id, before.cluster.cluster_id);
    assert!(hosts(&after).contains(&hosts(&before)[0]));
}

/// One member survives the loss of the state store. It has no quorum, and its volume cannot be
/// released until the member is stopped.
#[tokio::test]
async fn the_last_member_is_stopped_as_the_status_says() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    service.kill_scheduler().unwrap();
    lose_hosts_and_store(&mut service, &hosts(&before)[1..]).await;
    for _ in 0..2 {
        service.cluster.add_agent().unwrap();
    }
    service.start_scheduler(None).unwrap();
    let is_reported = |status: &ServiceStatus| waiting_reason(status).contains("`curl ");
    let what = "the status names the command";
    let status = service.wait_for(what, is_reported).await.unwrap();
    let command = waiting_reason(&status)
        .split('`')
        .find(|it| it.starts_with("curl "));
    let master = service.cluster.master_address().to_string();
    let teardown_command = command.unwrap().replace("MASTER:5050", &master);
    let output = Command::new("sh")
        .args(["-c", &teardown_command])
        .output()
        .unwrap();
    assert!(output.status.success(), "{teardown_command}: {output:?}");

    let has_stopped = |status: &ServiceStatus| {
        let reason = waiting_reason(status);
        reason.contains("no backup has, run `debug reservations --release`")
    };
    let what = "only the volume is left";
    service.wait_for(what, has_stopped).await.unwrap();
    let operator = service.command_line().unwrap();
    let release_output = operator.run("debug reservations --release --yes").await;
    let release_output = release_output.unwrap();
    assert!(
        release_output.out.contains(hosts(&before)[0]),
        "{release_output:?}"
    );
    let after = service.wait_until_healthy().await.unwrap();
    assert_ne!(after.cluster.cluster_id, before.cluster.cluster_id);
}

/// The state is lost twice with `node.count` set to 1. The first time the cluster has three
/// members, and the second time it has been scaled in to one. Only the data on the volumes lets the
/// scheduler tell the two cases apart.
#[tokio::test]
async fn the_volumes_of_a_scale_in_do_not_count_as_members() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    etcd::put(&before, "key", "of three").await.unwrap();
    let operator = service.command_line().unwrap();

    service.set_option("node", "count", json!(1));
    lose_quorum_and_store(&mut service, &before).await;
    let asks_for_three =
        |status: &ServiceStatus| waiting_reason(status).contains("node.count = 3");
    service
        .wait_for("it asks for three members", asks_for_three)
        .await
        .unwrap();
    operator
        .succeed("update start --set node.count=3")
        .await
        .unwrap();
    let has_all = |status: &ServiceStatus| {
        is_healthy(status) && member_ids(status) == member_ids(&before)
    };
    service
        .wait_for("all three are adopted", has_all)
        .await
        .unwrap();

    let scale_in =
        "update start --set node.count=1 --set service.allow_scale_in=true --wait";
    operator.succeed(scale_in).await.unwrap();
    let has_one = |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 1;
    let single = service
        .wait_for("one member is left", has_one)
        .await
        .unwrap();
    etcd::put(&single, "key", "of one").await.unwrap();
    // The executor writes `guard.json` whenever it starts etcd, so the file's modification time
    // shows whether a removed member was started again.
    let guard_files = ["etcd-1", "etcd-2"].map(|pod| {
        let agent = service.agent_of(&before, pod).unwrap();
        service.volume_on(agent).unwrap().join("guard.json")
    });
    let last_starts = || {
        guard_files
            .each_ref()
            .map(|guard| guard.metadata().unwrap().modified().unwrap())
    };
    let started = last_starts();

    lose_quorum_and_store(&mut service, &single).await;
    let after = service
        .wait_for("the member serves", has_one)
        .await
        .unwrap();
    assert_eq!(
        etcd::get(&after, "key").await.unwrap().as_deref(),
        Some("of one")
    );
    assert_eq!(last_starts(), started);
    let volumes = operator.succeed("volume list").await.unwrap();
    assert_eq!(
        volumes.matches("run `plan resume decommission").count(),
        2,
        "{volumes}"
    );
}

/// Stops all members, and starts the scheduler with an empty state store.
async fn lose_quorum_and_store(service: &mut Service, status: &ServiceStatus) {
    lose_framework_and_store(service, status, &[]).await;
    let deadline = Instant::now() + Duration::from_secs(60);
    while !service.processes("etcd").unwrap().is_empty() {
        assert!(Instant::now() < deadline, "etcd still runs");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    service.start_scheduler(None).unwrap();
}
