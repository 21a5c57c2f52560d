//! Tests that the scheduler's state can move from a local file to ZooKeeper, and that a standby
//! then takes over with all options that were set after the installation.

use std::fs;
use std::time::{Duration, Instant};

use etcd_tests::service::task_ids;
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper};
use serde_json::json;

use crate::shell::Shell;

#[tokio::test]
async fn it_takes_over_within_30_seconds() {
    let directory = tempfile::tempdir().unwrap();
    let zookeeper = ZooKeeper::start(Release::Dcos, directory.path())
        .await
        .unwrap();
    let mut service = Service::deployed().await.unwrap();
    let mut standby =
        Scheduler::new(&service.cluster, &service.root().join("standby"), 1).unwrap();
    let shell =
        Shell::for_service(&service, &format!("ETCDFW_URL+=,{}", standby.address()));
    let before = shell.healthy(3);
    let store = service.root().join("store");
    fs::create_dir(&store).unwrap();
    shell.run(&format!("dcos-etcd update start --set backup.store=file://{} --set backup.verify=false; dcos-etcd backup create", store.display()));

    service.kill_scheduler().unwrap();
    for scheduler in [&mut *service, &mut standby] {
        scheduler.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
        scheduler.set_option("scheduler", "standby", json!(true));
        scheduler.start_scheduler(None).unwrap();
        shell.healthy(3);
    }
    assert!(
        !shell
            .output("dcos-etcd doctor --json | grep state_on_one_disk")
            .status
            .success()
    );
    shell.wait_for(
        &format!("cat '{}'", standby.scheduler_log().display()),
        |log| log.contains("standing by"),
    );

    service.kill_scheduler().unwrap();
    let killed = Instant::now();
    let after = shell.healthy(3);
    assert!(
        killed.elapsed() < Duration::from_secs(30),
        "{:?}",
        killed.elapsed()
    );
    assert_eq!(task_ids(&after), task_ids(&before));
    assert!(
        shell
            .run("dcos-etcd backup show latest --json")
            .contains(store.to_str().unwrap())
    );
}
