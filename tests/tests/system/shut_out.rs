//! Tests in which members do not answer the scheduler, or refuse its requests, although they have
//! their data and may still serve clients. The scheduler must neither delete anything nor advise
//! it, and an operator who follows `status` must keep all data.

use std::fs;
use std::net::TcpStream;

use etcd_api::backups::{Backup, BackupState};
use etcd_api::status::ServiceStatus;
use etcd_client::{Client, ConnectOptions, GetOptions};
use etcd_tests::service::{is_healthy, pod, task_ids};
use etcd_tests::{Service, etcd};
use rustix::process::{Resource, Rlimit, Signal};

use crate::backups::wait_for_backup;

const PASSWORD: &str = "only-for-this-test";

/// How many keys the tests write in each phase, before and after the scheduler loses access.
const WRITES: i64 = 50;

fn waits_for(code: &'static str) -> impl Fn(&ServiceStatus) -> bool {
    move |status| {
        status
            .waiting
            .as_ref()
            .is_some_and(|waiting| waiting.code == code)
    }
}

async fn write(client: &mut Client, prefix: &str) {
    for number in 0..WRITES {
        client
            .put(format!("{prefix}/{number}"), "acknowledged", None)
            .await
            .unwrap();
    }
}

async fn count(client: &mut Client, prefix: &str) -> i64 {
    let options = GetOptions::new().with_prefix().with_count_only();
    client
        .get(format!("{prefix}/"), Some(options))
        .await
        .unwrap()
        .count()
}

/// An operator enables authentication by hand, as in etcd's own guide, on a service without TLS.
/// From then on, etcd refuses every request of the scheduler.
#[tokio::test]
async fn by_users_that_somebody_has_switched_on() {
    assert!(
        !etcd_tests::tls::is_on(),
        "with TLS the scheduler is `root` by its certificate, so nothing can shut it out"
    );
    let mut service = Service::deployed().await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    let is_complete = |it: &Backup| it.state == BackupState::Complete;
    wait_for_backup(&service, "latest", is_complete).await;
    let before = service.status().await.unwrap();
    let mut client = etcd::client(&before).await.unwrap();
    write(&mut client, "before").await;
    client.role_add("root").await.unwrap();
    client.user_add("root", PASSWORD, None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();

    let options = ConnectOptions::new().with_user("root", PASSWORD);
    // Connect to a single member, because the others may not know its auth token yet. The member
    // that the test kills below is a different one.
    let name = service.pod_on_agent(&before, 0).unwrap();
    let url = pod(&before, &name).unwrap().client_url.clone().unwrap();
    let mut client = Client::connect([url], Some(options)).await.unwrap();
    write(&mut client, "after").await;
    let is_reported = waits_for("users_are_on");
    service
        .wait_for("the status names etcd's users", &is_reported)
        .await
        .unwrap();
    let printed = operator.run("health").await.unwrap();
    assert!(
        printed
            .out
            .contains("clients are served, but etcd authentication is enabled"),
        "{printed:?}"
    );
    for command in [
        "restore latest --yes",
        "restore latest --yes --without-saving-present-data",
        "reseed etcd-0 --yes",
        "pod replace etcd-1",
    ] {
        let refused = operator.run(command).await.unwrap();
        assert_eq!(refused.code, 1, "{command}: {refused:?}");
    }
    // A killed etcd is restarted, although its executor is not authorized to query it either.
    let etcd_pid = service.process_on("etcd", 1).unwrap();
    service.signal(etcd_pid, Signal::KILL).unwrap();
    // A restarted scheduler, which remembers no earlier probes, must report the same cause.
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    service
        .wait_for("the status names them again", &is_reported)
        .await
        .unwrap();
    write(&mut client, "later").await;

    client.auth_disable().await.unwrap();
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
    let mut client = etcd::client(&after).await.unwrap();
    for prefix in ["before", "after", "later"] {
        assert_eq!(count(&mut client, prefix).await, WRITES, "{prefix}");
    }
}

/// Two hosts reboot with empty disks. The third still has its data, but its etcd answers no
/// requests, because it was started without a quorum.
#[tokio::test]
async fn by_a_member_that_has_the_last_data() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    let mut client = etcd::client(&before).await.unwrap();
    write(&mut client, "before").await;
    let survivor = service.pod_on_agent(&before, 2).unwrap();
    for agent in 0..3 {
        service.cluster.agents()[agent].host_reboot().unwrap();
    }
    for agent in 0..2 {
        for entry in fs::read_dir(service.volume_on(agent).unwrap()).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => fs::remove_dir_all(path).unwrap(),
                false => fs::remove_file(path).unwrap(),
            }
        }
    }
    for agent in 0..3 {
        service.cluster.agents()[agent].start_again().unwrap();
    }
    let command = format!("reseed {survivor}");
    let is_advised = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| {
            assert!(!waiting.text.contains("`restore"), "{}", waiting.text);
            waiting.text.contains(&format!("`{command}`"))
        })
    };
    service
        .wait_for("the status names the last data", is_advised)
        .await
        .unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed(&format!("{command} --yes")).await.unwrap();
    let is_new = |status: &ServiceStatus| {
        is_healthy(status) && status.cluster.cluster_id != before.cluster.cluster_id
    };
    let after = service
        .wait_for("the new cluster is healthy", is_new)
        .await
        .unwrap();
    let mut client = etcd::client(&after).await.unwrap();
    assert_eq!(count(&mut client, "before").await, WRITES);
}

/// Clients that never close their connections exhaust etcd's limit of open files. etcd still
/// answers on existing connections.
#[tokio::test]
async fn by_too_many_clients() {
    const LIMIT: u64 = 120;
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    let name = service.pod_on_agent(&before, 1).unwrap();
    let etcd = service.process_on("etcd", 1).unwrap();
    let file_limit = Rlimit {
        current: Some(LIMIT),
        maximum: Some(LIMIT),
    };
    rustix::process::prlimit(Some(etcd), Resource::Nofile, file_limit).unwrap();
    let url = pod(&before, &name).unwrap().client_url.clone().unwrap();
    let address = url.split_once("://").unwrap().1.to_owned();
    let connect = |_| TcpStream::connect(&address).unwrap();
    let connections: Vec<TcpStream> = (0..LIMIT).map(connect).collect();
    let is_reported = |status: &ServiceStatus| {
        let waiting = pod(status, &name).unwrap().waiting.as_ref();
        let names_limit = |it: &String| it.contains("and may have 120");
        waiting.is_some_and(|it| it.text.contains("accepts no more clients"))
            && status.warnings.iter().any(names_limit)
    };
    service
        .wait_for("the status names the limit", is_reported)
        .await
        .unwrap();
    drop(connections);
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
}
