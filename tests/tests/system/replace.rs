//! `pod replace` on real Mesos with real etcd, under clients whose histories are
//! checked: no acknowledged write is lost, nothing is left behind.

use std::time::Instant;

use etcd_api::status::{PodStatus, ServiceStatus};
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::witness::Witness;
use etcd_tests::{Service, etcd};

use crate::scale::{agents_with_reservations, hosts};

const MEMBERS: usize = 3;

async fn deployed_on(agents: u8) -> Service {
    let mut service = Service::on_agents(agents).await.unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    service
}

/// Asks for the replacement; it is taken.
async fn replace(service: &Service, pod: &str) {
    let (code, body) = service
        .post(&format!("/v1/pod/{pod}/replace"))
        .await
        .unwrap();
    assert_eq!(code.as_u16(), 200, "{body}");
    assert!(body.contains(&format!("{pod}-node")), "{body}");
}

/// Waits until nobody leaves any more, and the pod is a voter under another id.
async fn wait_until_replaced(
    service: &mut Service,
    pod: &str,
    before: &ServiceStatus,
) -> ServiceStatus {
    let id = |status: &ServiceStatus| {
        let mut pods = status.pods.iter();
        pods.find(|found| found.name == pod)
            .and_then(|found| found.member_id.clone())
    };
    let old = id(before);
    let replaced = |status: &ServiceStatus| {
        is_healthy(status) && status.pods.len() == MEMBERS && id(status) != old
    };
    let what = format!("{pod} is another member");
    service.wait_for(&what, replaced).await.unwrap()
}

/// Waits until Mesos has reservations only on the hosts of the members.
async fn wait_until_nothing_is_left_behind(service: &mut Service) {
    let members = hosts(&service.status().await.unwrap());
    assert_eq!(members.len(), MEMBERS, "{members:?}");
    let started = Instant::now();
    loop {
        let holding = agents_with_reservations(service).await;
        if holding == members {
            return;
        }
        assert!(started.elapsed() < PATIENCE, "{holding:?}, not {members:?}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn each_member_in_turn_under_writing_clients() {
    let mut service = deployed_on(4).await;
    let first = service.status().await.unwrap();
    let witness = Witness::start(&first).await.unwrap();
    etcd::put(&first, "before", "all").await.unwrap();
    for pod in ["etcd-0", "etcd-1", "etcd-2"] {
        let before = service.status().await.unwrap();
        replace(&service, pod).await;
        let after = wait_until_replaced(&mut service, pod, &before).await;
        witness.members_are(&after);
        wait_until_nothing_is_left_behind(&mut service).await;
    }
    let last = service.status().await.unwrap();
    let (old, new) = (member_ids(&first), member_ids(&last));
    assert!(old.iter().all(|id| !new.contains(id)), "{old:?} {new:?}");
    let value = etcd::get(&last, "before").await.unwrap();
    assert_eq!(value.as_deref(), Some("all"));
    let testimony = witness.finish().await.unwrap();
    println!("{}", testimony.summary());
    testimony.check().unwrap();
}

#[tokio::test]
async fn the_scheduler_is_killed_meanwhile() {
    let mut service = deployed_on(4).await;
    let led = |status: &ServiceStatus| status.leader.is_some();
    let before = service.wait_for("one leads", led).await.unwrap();
    let leader = before.pods.iter().find(|pod| pod.leader).unwrap();
    let witness = Witness::start(&before).await.unwrap();
    // At every effect of it, in their order.
    let mut asked = false;
    for failpoint in [
        "after-revive",
        "after-reserve",
        "after-decline",
        "before-add-learner",
        "after-add-learner",
        "after-launch",
        "after-reconcile-all",
        "after-reconcile",
        "after-promote",
        "after-move-leader",
        "after-remove-member",
        "after-kill",
        "after-release",
        "after-suppress",
    ] {
        if failpoint == "after-move-leader" {
            let leaves = |pod: &PodStatus| pod.name.ends_with("-leaving");
            service.crash_at_handover(failpoint, leaves).await.unwrap();
            continue;
        }
        // Members can tell of the new leader before the old one has answered: then the scheduler
        // has gone on to the removal, and crashed after both.
        let removed = "issued effect=remove";
        if failpoint == "after-remove-member" && service.end_of_log().contains(removed) {
            continue;
        }
        service.kill_scheduler().unwrap();
        service.start_scheduler(Some(failpoint)).unwrap();
        if !asked {
            let at_rest = |status: &ServiceStatus| {
                is_healthy(status) && status.mesos.offers_suppressed == Some(true)
            };
            service.wait_for("nobody waits", at_rest).await.unwrap();
            let path = format!("/v1/pod/{}/replace", leader.name);
            // Taken, though the scheduler may die before it can say so.
            if let Ok((code, body)) = service.post(&path).await {
                assert_eq!(code.as_u16(), 200, "{body}");
            }
            asked = true;
        }
        service.wait_until_crash(failpoint).await.unwrap();
    }
    service.start_scheduler(None).unwrap();
    wait_until_replaced(&mut service, &leader.name, &before).await;
    wait_until_nothing_is_left_behind(&mut service).await;
    let testimony = witness.finish().await.unwrap();
    testimony.check().unwrap();
}
