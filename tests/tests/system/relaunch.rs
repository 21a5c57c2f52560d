//! Tests that a planned restart hard-links the binaries from the previous sandbox instead of
//! fetching them, unless they have changed. The restore of a lost cluster links them too.

use std::fs;
use std::os::unix::fs::MetadataExt;

use etcd_api::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::Service;

use crate::emptied_volumes::empty;
use crate::shell::Shell;

#[tokio::test]
async fn only_unchanged_binaries_are_linked() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", 1.into());
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");
    let sandbox = || service.processes("etcd").unwrap().remove(0).1;
    fs::write(sandbox().join("etcdctl"), "changed").unwrap();
    for links in [1, 2] {
        shell.run("dcos-etcd pod restart etcd-0 --wait");
        for file in ["etcd-executor", "etcd", "etcdctl"] {
            assert_eq!(
                fs::metadata(sandbox().join(file)).unwrap().nlink(),
                links,
                "{file}"
            );
        }
    }
    let events = shell.run("dcos-etcd events");
    assert!(!events.contains("TASK_FAILED"), "{events}");
}

#[tokio::test]
async fn the_restore_of_a_lost_cluster_links_its_binaries() {
    // Give the agent its own disk, because an executor offers its binaries for reuse only if 15% of
    // the disk is free.
    let hosts = ClusterOptions::of([Host::new().own_work_disk()]);
    let mut service = Service::on(hosts).await.unwrap();
    service.set_option("node", "count", 1.into());
    service.set_option("backup", "verify", false.into());
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("dcos-etcd backup create");
    empty(&service, 0);
    // After four failures, the backoff delays the next launch by seconds. The restore must not meet
    // an executor that is still checking the volume, which has not offered its binaries yet.
    let is_backing_off = |status: &ServiceStatus| status.pods[0].failures.in_a_row >= 4;
    service
        .wait_for("the volume was checked", is_backing_off)
        .await
        .unwrap();

    shell.run("dcos-etcd restore latest --yes --wait");
    let sandbox = service.processes("etcd").unwrap().remove(0).1;
    assert_eq!(fs::metadata(sandbox.join("etcd")).unwrap().nlink(), 2);
}
