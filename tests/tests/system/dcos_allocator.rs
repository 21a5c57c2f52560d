//! Tests with a Mesos master whose allocator makes offers as on DC/OS.

use etcd_api::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::Service;
use etcd_tests::service::{is_healthy, pod};
use serde_json::json;

use crate::shell::Shell;

async fn set_quota(service: &mut Service, mem: u32) {
    let quota = json!({"role": "etcd-role", "limits": {"mem": {"value": mem}}});
    let call = json!({"type": "UPDATE_QUOTA", "update_quota": {"force": false, "quota_configs": [quota]}});
    service.cluster.master().call(&call).await.unwrap();
}

#[tokio::test]
async fn a_member_grows_without_a_free_cpu_and_a_quota_is_named() {
    // A member and its executor use all CPUs of an agent, and 288 MB of memory.
    let options = ClusterOptions::of(vec![Host::new().cpus(1.1); 2])
        .master_flag("--min_allocatable_resources=cpus:0.01;mem:32;ports:1");
    let mut service = Service::on(options).await.unwrap();
    service.set_option("node", "count", json!(1));
    set_quota(&mut service, 400).await;
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("dcos-etcd update start --set node.mem=320 --wait --timeout 90");

    let progress =
        shell.run("! dcos-etcd pod replace etcd-0 --elsewhere --wait --timeout 20 2>&1");
    assert!(progress.contains("Raise the Mesos quota"), "{progress}");
    let names_quota = |status: &ServiceStatus| {
        status.next_step().is_some_and(|step| {
            step.cause.contains("leaves 48 MB of mem of the 352 needed")
                && step.advice.contains("quota of role etcd-role")
        })
    };
    service
        .wait_for("the next step names the quota", names_quota)
        .await
        .unwrap();
    let preview = shell.run("dcos-etcd update start --dry-run --set node.mem=400");
    assert!(preview.contains("- a larger quota"), "{preview}");
    set_quota(&mut service, 2000).await;
    let has_moved = |now: &ServiceStatus| {
        is_healthy(now) && pod(now, "etcd-0").unwrap().host != before.pods[0].host
    };
    service
        .wait_for("the member has moved", has_moved)
        .await
        .unwrap();
}
