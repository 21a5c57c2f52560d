//! Tests of faults that cannot be seen on the members' client ports, with real etcd, executors and
//! agents.

use std::fs;
use std::path::Path;

use etcd_api::status::ServiceStatus;
use etcd_tests::service::member_ids;
use etcd_tests::{Service, etcd};
use rustix::process::Signal;

use crate::shell::Shell;

pub(crate) async fn wait_for_advice(
    service: &mut Service,
    expected: &str,
) -> ServiceStatus {
    let advises = |status: &ServiceStatus| {
        status
            .next_step()
            .is_some_and(|step| step.advice.contains(expected))
    };
    service.wait_for(expected, advises).await.unwrap()
}

fn move_entries(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::rename(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[tokio::test]
async fn status_names_each_and_its_advice_ends_it() {
    let mut service = Service::deployed().await.unwrap();
    let (before, shell) = (
        service.status().await.unwrap(),
        Shell::for_service(&service, ""),
    );
    etcd::put(&before, "last", "write").await.unwrap();

    // A database file is deleted, and a voter is added by hand.
    let agent = service.agent_of(&before, "etcd-1").unwrap();
    fs::remove_file(service.volume_on(agent).unwrap().join("member/snap/db")).unwrap();
    wait_for_advice(&mut service, "`pod reset etcd-1`").await;
    shell.run("! dcos-etcd health");
    let mut client = etcd::client(&before).await.unwrap();
    let url = format!("http://{}", service.cluster.scheduler_address(2380));
    let id = client
        .member_add([url], None)
        .await
        .unwrap()
        .member()
        .unwrap()
        .id();
    let status =
        wait_for_advice(&mut service, &format!("`etcdctl member remove {id:x}`")).await;
    assert!(
        status.headline().contains("of 4 voters healthy"),
        "{}",
        status.headline()
    );
    for command in [
        "! dcos-etcd health",
        "! dcos-etcd doctor",
        "dcos-etcd member list",
    ] {
        let output = shell.run(command);
        assert!(output.contains(&format!("{id:x}")), "{output}");
    }
    client.member_remove(id).await.unwrap();
    shell.run("dcos-etcd pod reset etcd-1 --wait");
    let reset = service.wait_until_healthy().await.unwrap();

    // Simulate disks that are mounted late: all members restart on empty volumes.
    let volumes = [0, 1, 2].map(|agent| {
        (
            service.volume_on(agent).unwrap(),
            service.root().join(format!("disk-{agent}")),
        )
    });
    let members = [0, 1, 2].map(|agent| service.process_on("etcd", agent).unwrap());
    members
        .iter()
        .for_each(|pid| service.signal(*pid, Signal::STOP).unwrap());
    volumes
        .iter()
        .for_each(|(volume, disk)| move_entries(volume, disk));
    members
        .iter()
        .for_each(|pid| service.signal(*pid, Signal::KILL).unwrap());
    let status = wait_for_advice(&mut service, "`restore BACKUP`").await;
    assert!(
        status
            .next_step()
            .unwrap()
            .advice
            .starts_with("Mount the disk")
    );
    volumes
        .iter()
        .for_each(|(volume, disk)| move_entries(disk, volume));
    // A pod whose backoff has just ended is already starting, so a restart may be refused for
    // risking the quorum.
    shell.run("for pod in 0 1 2; do dcos-etcd pod restart etcd-$pod 2>error || grep 'would lose quorum' error; done");
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&reset));
    assert_eq!(
        etcd::get(&after, "last").await.unwrap().as_deref(),
        Some("write")
    );
}
