//! Tests of recovery in the setup that the manual recommends: MOUNT disks, and a user other than
//! root. On ext4, a MOUNT volume has a `lost+found` directory that this user cannot read.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use etcd_api::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Disk, Host};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::json;

use crate::hidden_faults::wait_for_advice;
use crate::shell::Shell;

const DISK: &str = "data";

fn volume(service: &Service, host: usize) -> PathBuf {
    service
        .root()
        .join(format!("mesos-agent-{}/disks/{DISK}", host + 1))
}

/// Asserts that each member's volume still has a `lost+found` that only root can read. Mesos
/// deletes that directory when it destroys a volume, and without it the test would prove nothing.
#[track_caller]
fn assert_lost_and_found(service: &mut Service, status: &ServiceStatus) {
    for host in service.hosts_of(status) {
        let volume = volume(service, host);
        let directory = fs::metadata(volume.join("lost+found")).unwrap();
        assert_eq!((directory.uid(), directory.mode() & 0o777), (0, 0o700));
        assert_ne!(fs::metadata(volume.join("member")).unwrap().uid(), 0);
    }
}

async fn assert_value(status: &ServiceStatus, expected: &str) {
    let value = etcd::get(status, "key").await.unwrap();
    assert_eq!(value.as_deref(), Some(expected));
}

async fn wait_for_new_cluster(
    service: &mut Service,
    before: &ServiceStatus,
) -> ServiceStatus {
    let is_new = |status: &ServiceStatus| {
        is_healthy(status) && status.cluster.cluster_id != before.cluster.cluster_id
    };
    service
        .wait_for("a new cluster serves", is_new)
        .await
        .unwrap()
}

async fn replace(service: &mut Service, shell: &Shell) {
    let before = service.wait_until_healthy().await.unwrap();
    assert_lost_and_found(service, &before);
    etcd::put(&before, "key", "before the backup")
        .await
        .unwrap();
    shell.run("dcos-etcd pod replace etcd-2 --wait");
    let after = service.wait_until_healthy().await.unwrap();
    assert_ne!(member_ids(&after), member_ids(&before));
    assert_lost_and_found(service, &after);
    assert_value(&after, "before the backup").await;
}

async fn restore(service: &mut Service, shell: &Shell) {
    let before = service.status().await.unwrap();
    shell.run("dcos-etcd backup create");
    etcd::put(&before, "key", "after the backup").await.unwrap();
    shell.run("dcos-etcd restore latest --yes --wait");
    let after = wait_for_new_cluster(service, &before).await;
    assert_lost_and_found(service, &after);
    assert_value(&after, "before the backup").await;
}

/// Starts a restore, and damages the staged databases after the members have stopped, so that only
/// a rollback can bring the service back.
async fn roll_back(service: &mut Service, shell: &Shell) {
    shell.wait_for("dcos-etcd plan status restore", |plan| {
        plan.starts_with("restore") && plan.lines().all(|line| line.contains("COMPLETE"))
    });
    service.kill_scheduler().unwrap();
    service.start_scheduler(Some("before-launch")).unwrap();
    let before = shell.healthy(3);
    etcd::put(&before, "key", "in no backup").await.unwrap();
    // The scheduler may crash before it responds, so the command's exit code is ignored.
    shell.output("timeout 15 dcos-etcd restore latest --yes");
    service.wait_until_crash("before-launch").await.unwrap();
    for host in service.hosts_of(&before) {
        let volume = volume(service, host);
        shell.run(&format!(
            "cd '{}'; echo damaged | tee staged-*/member/snap/db",
            volume.display()
        ));
    }
    service.start_scheduler(None).unwrap();
    shell.wait_for("dcos-etcd plan stop restore && echo stopped", |output| {
        output.contains("stopped")
    });
    let after = wait_for_new_cluster(service, &before).await;
    assert_lost_and_found(service, &after);
    assert_value(&after, "in no backup").await;
}

async fn reseed(service: &mut Service, shell: &Shell) {
    let before = service.status().await.unwrap();
    etcd::put(&before, "key", "on the survivor").await.unwrap();
    let survivor = before.pods[0].client_url.as_ref().unwrap();
    shell.run(&format!("etcdctl --endpoints {survivor} get key"));
    let hosts = service.hosts_of(&before);
    for host in &hosts[1..] {
        let member = service.process_on("etcd", *host).unwrap();
        service.signal(member, Signal::STOP).unwrap();
    }
    for host in &hosts[1..] {
        let member = service.process_on("etcd", *host).unwrap();
        fs::remove_dir_all(volume(service, *host).join("member")).unwrap();
        service.signal(member, Signal::KILL).unwrap();
    }
    wait_for_advice(service, "`reseed etcd-0`").await;
    shell.run("dcos-etcd reseed etcd-0 --yes");
    let after = wait_for_new_cluster(service, &before).await;
    assert_value(&after, "on the survivor").await;
}

#[tokio::test]
async fn nobody_replaces_restores_rolls_back_and_reseeds() {
    let hosts = (0..4).map(|_| Host::new().disk(Disk::ext4(DISK, 1024)));
    let mut service = Service::on(ClusterOptions::of(hosts)).await.unwrap();
    service.set_option("service", "user", json!("nobody"));
    service.set_option("node", "disk_type", json!("MOUNT"));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");

    replace(&mut service, &shell).await;
    restore(&mut service, &shell).await;
    roll_back(&mut service, &shell).await;
    reseed(&mut service, &shell).await;

    // A successful retry can hide a failed launch, so check the scheduler's log too.
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    let denied = log.lines().find(|line| line.contains("Permission denied"));
    assert_eq!(denied, None);
}
