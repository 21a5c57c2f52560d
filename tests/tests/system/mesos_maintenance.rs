//! Tests of Mesos' maintenance windows and agent draining: members leave the agent or pause and
//! come back, while clients keep working.

use std::time::{SystemTime, UNIX_EPOCH};

use etcd_api::ServiceStatus;
use etcd_tests::UnderClients;
use etcd_tests::service::{is_healthy, member_ids, pod};
use etcd_tests::under_clients::has_another_member;
use serde_json::{Value, json};

async fn call_master(service: &UnderClients, call: &Value) {
    let url = format!("http://{}/api/v1", service.cluster.master_address());
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = client.post(url).header("Content-Type", "application/json");
    let answer = request.body(call.to_string()).send().await.unwrap();
    let status = answer.status();
    assert!(
        status.is_success(),
        "{status} {}",
        answer.text().await.unwrap()
    );
}

fn update_schedule_call(windows: &Value) -> Value {
    json!({"type": "UPDATE_MAINTENANCE_SCHEDULE",
        "update_maintenance_schedule": {"schedule": {"windows": windows}}})
}

/// There is no spare agent to move the leader to, so its etcd is stopped for the duration of the
/// maintenance window.
#[tokio::test]
async fn the_leader_stops_for_a_window() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let before = service.before.clone();
    let leader = before.leader.clone().unwrap().pod.unwrap();
    let host = pod(&before, &leader).unwrap().host.clone().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let start = u64::try_from(now.as_nanos()).unwrap() + 5_000_000_000;
    let window = json!({"machine_ids": [{"hostname": host, "ip": host}],
        "unavailability": {"start": {"nanoseconds": start}}});
    call_master(&service, &update_schedule_call(&json!([window]))).await;
    let is_stopped = |status: &ServiceStatus| {
        let waiting = pod(status, &leader).unwrap().waiting.as_ref();
        let others = status.pods.iter().filter(|pod| pod.healthy).count();
        others == 2 && waiting.is_some_and(|waiting| waiting.code == "paused")
    };
    let what = "its etcd has stopped";
    let stopped = service.wait_for(what, is_stopped).await.unwrap();
    assert_ne!(stopped.leader.unwrap().pod, Some(leader));
    let agents = service.dcos_etcd("agent list").await.unwrap();
    assert!(agents.contains("from 20"), "{agents}");
    // Cancel the maintenance, so that the member returns. The test schedules no second window,
    // because a second stopped member would lose the quorum.
    call_master(&service, &update_schedule_call(&json!([]))).await;
    let (after, longest_gap) = service.wait_until_well().await.unwrap();
    println!("longest gap {} ms", longest_gap.as_millis());
    assert_eq!(member_ids(&after), member_ids(&before));
}

/// Mesos kills the member's task as soon as its agent is drained, and the member moves to a spare
/// agent.
#[tokio::test]
async fn the_member_of_a_drained_agent_moves() {
    let mut service = UnderClients::on_agents(4).await.unwrap();
    let before = service.before.clone();
    let host = pod(&before, "etcd-1").unwrap().host.clone().unwrap();
    let agent_id = service.agent_id(&host).await.unwrap().value;
    let drain = json!({"type": "DRAIN_AGENT", "drain_agent": {
        "agent_id": {"value": agent_id}, "max_grace_period": {"seconds": 10}}});
    call_master(&service, &drain).await;
    let has_moved =
        |status: &ServiceStatus| has_another_member(status, "etcd-1", &before);
    let moved = service
        .wait_for("etcd-1 has moved", has_moved)
        .await
        .unwrap();
    assert_ne!(pod(&moved, "etcd-1").unwrap().host, Some(host));
    assert!(is_healthy(&moved));
    service.wait_until_well().await.unwrap();
}
