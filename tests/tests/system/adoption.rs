//! The state store is lost while the members are running, and the next scheduler adopts them.

use etcd_api::ServiceStatus;
use etcd_tests::service::{is_healthy, member_ids, task_ids};
use etcd_tests::under_clients::has_another_member;
use etcd_tests::{Service, UnderClients, etcd};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::json;

use crate::neighbours::beside;

/// Kills the scheduler, deletes everything that it stored on its host, and starts it again.
pub(crate) fn lose_state(service: &mut Service) {
    service.kill_scheduler().unwrap();
    std::fs::remove_dir_all(service.root().join("scheduler")).unwrap();
    service.start_scheduler(None).unwrap();
}

fn was_taken_over(status: &ServiceStatus) -> bool {
    let mut warnings = status.warnings.iter();
    warnings.any(|warning| warning.contains("had lost its state, and took over"))
}

#[tokio::test]
async fn at_rest_beside_a_second_service_in_the_same_role() {
    let mut service = Service::on_agents(3).await.unwrap();
    let mut second = beside(&service.cluster, "etcd-b");
    second.set_option("service", "role", json!("etcd-role"));
    second.start_scheduler(None).unwrap();
    service.start_scheduler(None).unwrap();
    let neighbour = second.wait_until_healthy().await.unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let before = service.before.clone();

    lose_state(&mut service);
    let is_adopted =
        |status: &ServiceStatus| is_healthy(status) && was_taken_over(status);
    let after = service
        .wait_for("it is taken over", is_adopted)
        .await
        .unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    assert_eq!(task_ids(&after), task_ids(&before));
    assert_eq!(after.framework_id, before.framework_id);
    let (_, events) = service.get("/v1/events").await.unwrap();
    let expected = "the scheduler took over etcd-0, etcd-1, etcd-2 without its state";
    assert!(events.contains(expected), "{events}");

    service.dcos_etcd("pod replace etcd-1").await.unwrap();
    let is_replaced =
        |status: &ServiceStatus| has_another_member(status, "etcd-1", &before);
    let what = "etcd-1 is replaced";
    service.wait_for(what, is_replaced).await.unwrap();
    // Restart the two members that were not replaced. They must come back on their own volumes.
    let restart = "plan start rolling-restart";
    service.dcos_etcd(restart).await.unwrap();
    let are_options_known =
        |status: &ServiceStatus| is_healthy(status) && !was_taken_over(status);
    service
        .wait_for("all options are known", are_options_known)
        .await
        .unwrap();
    let (last, _) = service.wait_until_well().await.unwrap();
    for pod in [0, 2] {
        assert_eq!(last.pods[pod].member_id, before.pods[pod].member_id);
    }
    let now = second.status().await.unwrap();
    assert_eq!(task_ids(&now), task_ids(&neighbour));
}

/// The framework was torn down, and all members have ended.
#[tokio::test]
async fn volumes_are_taken_back_after_a_teardown() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    etcd::put(&before, "before", "the teardown").await.unwrap();
    service.kill_scheduler().unwrap();
    let master = service.cluster.master_address().to_string();
    let mesos = OperatorClient::new(master.parse().unwrap(), &Access::default()).unwrap();
    let value = before.framework_id.clone().unwrap();
    mesos.teardown(v1::FrameworkId { value }).await.unwrap();

    lose_state(&mut service);
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    assert_ne!(after.framework_id, before.framework_id);
    let value = etcd::get(&after, "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("the teardown"));
    let operator = service.command_line().unwrap();
    operator.succeed("pod replace etcd-1").await.unwrap();
    let is_replaced =
        |status: &ServiceStatus| has_another_member(status, "etcd-1", &before);
    let what = "etcd-1 is replaced";
    service.wait_for(what, is_replaced).await.unwrap();
}

/// The state is lost in the middle of a replacement, a rolling restart and a restore. Each time,
/// the service must become healthy again and accept the next command.
#[tokio::test]
async fn in_the_middle_of_a_change() {
    let mut service = Service::on_agents(4).await.unwrap();
    let backups = service.root().join("backups");
    std::fs::create_dir(&backups).unwrap();
    let store = format!("file://{}", backups.display());
    service.set_option("backup", "store", json!(store));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    service.dcos_etcd("backup create").await.unwrap();
    service
        .wait_until_said("backup list", "complete")
        .await
        .unwrap();
    let has_three_healthy_members =
        |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 3;
    for (command, failpoint) in [
        // The state is lost while the new member is running but is not a voter yet.
        ("pod replace etcd-1", "after-launch"),
        // The state is lost while the old member has been removed from the cluster but is still
        // running.
        ("pod replace etcd-1", "after-remove-member"),
        // The state is lost while one member is stopped.
        ("plan start rolling-restart", "before-launch"),
        // The state is lost while all members are stopped.
        ("restore latest --yes", "before-launch"),
    ] {
        println!("{command}, {failpoint}");
        service.kill_scheduler().unwrap();
        service.start_scheduler(Some(failpoint)).unwrap();
        service
            .wait_for("it is at rest", has_three_healthy_members)
            .await
            .unwrap();
        // The scheduler may die before it can answer.
        let _ = service.command_line().unwrap().run(command).await;
        service.wait_until_crash(failpoint).await.unwrap();
        lose_state(&mut service);
        let status = service
            .wait_for("three members serve", has_three_healthy_members)
            .await
            .unwrap();
        service.members_are(&status);
    }
    let before = service.status().await.unwrap();
    service.dcos_etcd("pod replace etcd-2").await.unwrap();
    let is_replaced =
        |status: &ServiceStatus| has_another_member(status, "etcd-2", &before);
    let what = "etcd-2 is replaced";
    service.wait_for(what, is_replaced).await.unwrap();
    service.wait_until_well().await.unwrap();
}
