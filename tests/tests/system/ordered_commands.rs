//! Tests a replacement, a rolling update and a scale-out, each with one injected failure, while
//! clients run whose request histories are checked.
//!
//! The three share one cluster to keep CI fast. The tier of long tests covers the other failures of
//! each operation.

use etcd_api::ServiceStatus;
use etcd_api::status::Role;
use etcd_local::Signal;
use etcd_tests::service::{is_healthy, member_ids, pod, task_ids};
use etcd_tests::{Service, UnderClients, etcd, programs};
use serde_json::json;

#[tokio::test]
async fn each_ends_well_after_a_failure() {
    let mut service = Service::on_agents(5).await.unwrap();
    let directory = programs::etcd_that_refuses(service.root()).unwrap();
    service.set_option("scheduler", "etcd_dir", json!(directory));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();

    replace_while_the_scheduler_crashes(&mut service).await;
    update_with_options_that_fail(&mut service).await;
    grow_while_a_learner_dies(&mut service).await;
    service.wait_until_well().await.unwrap();
}

/// Runs a command, and returns once the scheduler has crashed at the failpoint.
async fn crash_during(service: &mut UnderClients, command: &str, failpoint: &str) {
    service.kill_scheduler().unwrap();
    service.start_scheduler(Some(failpoint)).unwrap();
    service.wait_until_healthy().await.unwrap();
    // The scheduler may crash before it answers.
    service.command_line().unwrap().run(command).await.unwrap();
    service.wait_until_crash(failpoint).await.unwrap();
}

/// Waits until both the scheduler and etcd list exactly `count` members, all of them voters.
async fn wait_for_voters(service: &mut UnderClients, count: usize) -> ServiceStatus {
    let is_done =
        |status: &ServiceStatus| is_healthy(status) && status.pods.len() == count;
    let status = service.wait_for("all members vote", is_done).await.unwrap();
    service.members_are(&status);
    let list = etcd::client(&status)
        .await
        .unwrap()
        .member_list()
        .await
        .unwrap();
    let learners: Vec<bool> = list
        .members()
        .iter()
        .map(etcd_client::Member::is_learner)
        .collect();
    assert_eq!(learners, vec![false; count]);
    status
}

/// Replaces a member, and crashes the scheduler while the old and the new member are both voters.
async fn replace_while_the_scheduler_crashes(service: &mut UnderClients) {
    let before = service.before.clone();
    crash_during(service, "pod replace etcd-2", "after-promote").await;
    service.start_scheduler(None).unwrap();
    let after = wait_for_voters(service, 3).await;
    let is_same = |name| {
        pod(&before, name).unwrap().member_id == pod(&after, name).unwrap().member_id
    };
    assert_eq!(
        ["etcd-0", "etcd-1", "etcd-2"].map(is_same),
        [true, true, false]
    );
}

/// Starts an update with which the first member fails to start, so that it is rolled back. A
/// corrected update then restarts all members.
async fn update_with_options_that_fail(service: &mut UnderClients) {
    let before = service.status().await.unwrap();
    let count_restarted = |status: &ServiceStatus| {
        let old = task_ids(&before);
        task_ids(status)
            .iter()
            .filter(|task| !old.contains(task))
            .count()
    };
    let update = |heartbeat: u32| {
        format!("update start --set etcd.heartbeat_interval={heartbeat}")
    };

    service.dcos_etcd(&update(13)).await.unwrap();
    let failed = service.wait_until_said("plan status update", "the update failed on");
    failed.await.unwrap();
    let rolled_back = service.wait_until_healthy().await.unwrap();
    assert_eq!(
        count_restarted(&rolled_back),
        1,
        "the others are not touched"
    );

    service
        .dcos_etcd(&format!("{} --wait", update(90)))
        .await
        .unwrap();
    let after = wait_for_voters(service, 3).await;
    assert_eq!(count_restarted(&after), 3);
    assert_eq!(member_ids(&after), member_ids(&before));
}

/// Scales out to five members, and kills the first new member while it is still a learner.
async fn grow_while_a_learner_dies(service: &mut UnderClients) {
    let voters = service.processes("etcd-executor").unwrap();
    crash_during(service, "update start --set node.count=5", "before-promote").await;
    let executors = service.processes("etcd-executor").unwrap();
    let learners: Vec<_> = executors
        .iter()
        .filter(|executor| !voters.contains(executor))
        .collect();
    assert_eq!(learners.len(), 1, "{executors:?}");
    service.signal(learners[0].0, Signal::KILL).unwrap();

    service.start_scheduler(None).unwrap();
    let after = wait_for_voters(service, 5).await;
    assert!(after.pods.iter().all(|pod| pod.role == Role::Voter));
}
