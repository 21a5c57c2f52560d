//! What a restore makes sure of while all members run: each acknowledged write is saved, and the backup
//! can be used.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use etcd_api::backups::{Backup, BackupList};
use etcd_api::status::ServiceStatus;
use etcd_tests::service::{PATIENCE, is_healthy, member_ids, task_ids};
use etcd_tests::{Service, etcd, programs};
use serde_json::json;

use crate::snapshot::{Writer, count_without_gap, read};

const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Restores a backup, and waits until all members have it.
pub(crate) async fn restore(service: &mut Service, id: &str) -> ServiceStatus {
    let old = service.status().await.unwrap().cluster.cluster_id;
    let operator = service.command_line().unwrap();
    let command = format!("restore {id} --yes");
    operator.succeed(&command).await.unwrap();
    let has_data = |status: &ServiceStatus| {
        let plan = status.plans.iter().find(|plan| plan.name == "restore");
        let is_complete = plan.is_some_and(|plan| plan.status == "COMPLETE");
        is_healthy(status) && is_complete && status.cluster.cluster_id != old
    };
    service.wait_for("the restore", has_data).await.unwrap()
}

/// A client writes until the members refuse it. What it had an answer for is in the backup that the
/// restore has taken.
async fn nothing_acknowledged_is_lost(members: u8) {
    let mut service = Service::on_agents(members).await.unwrap();
    service.set_option("node", "count", json!(members));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    let writer = Writer::start(&status).await;
    let saved = writer.wait_for_more(100).await;
    operator.succeed("backup create").await.unwrap();
    writer.wait_for_more(100).await;

    let acknowledged = tokio::spawn(writer.cut_off());
    let status = restore(&mut service, "latest").await;
    let acknowledged = acknowledged.await.unwrap();
    let client_url = status.pods[0].client_url.clone().unwrap();
    let held = count_without_gap(&read(&client_url).await.0);
    assert!(saved <= held && held < acknowledged, "{saved} {held}");

    let list = operator.succeed("backup list --json").await.unwrap();
    let list: BackupList = serde_json::from_str(&list).unwrap();
    let of_restore = |it: &&Backup| it.by.starts_with("the restore of");
    let before: Vec<_> = list.backups.iter().filter(of_restore).collect();
    assert_eq!(before.len(), 1, "{list:?}");
    let status = restore(&mut service, &before[0].id).await;
    for pod in &status.pods {
        let (pairs, _) = read(pod.client_url.as_deref().unwrap()).await;
        // The write that was cut off may have been committed.
        assert!((acknowledged..=acknowledged + 1).contains(&count_without_gap(&pairs)));
    }
    // The members do not refuse writes any more.
    let started = Instant::now();
    while let Err(why) = etcd::put(&status, "key-x", "new").await {
        assert!(started.elapsed() < PATIENCE, "{why:#}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn a_restore_saves_every_acknowledged_write() {
    nothing_acknowledged_is_lost(3).await;
}

#[tokio::test]
async fn also_that_of_a_single_member() {
    nothing_acknowledged_is_lost(1).await;
}

/// The operator has confirmed the newest one, and nobody knows yet that it is damaged.
#[tokio::test]
async fn no_other_backup_is_restored_than_the_confirmed_one() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    let operator = service.command_line().unwrap();
    let create = async || {
        let text = operator.succeed("backup create --json").await.unwrap();
        serde_json::from_str::<Backup>(&text).unwrap()
    };
    etcd::put(&before, "key", "old").await.unwrap();
    let good = create().await;
    etcd::put(&before, "key", "new").await.unwrap();
    let damaged = create().await;
    let archive = damaged.content.unwrap().location;
    let whole = std::fs::read(&archive).unwrap();
    std::fs::write(&archive, &whole[..whole.len() / 2]).unwrap();
    let refused = operator.run("restore latest --yes --wait").await.unwrap();
    assert_eq!(refused.code, 1, "{refused:?}");
    let advice = format!("type `restore {}`", good.id);
    assert!(refused.error.contains(&damaged.id), "{refused:?}");
    assert!(refused.error.contains(&advice), "{refused:?}");
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
    let held = etcd::get(&after, "key").await.unwrap();
    assert_eq!(held.as_deref(), Some("new"));
    // The operator types what was proposed.
    let restore = format!("restore {} --yes --wait", good.id);
    operator.succeed(&restore).await.unwrap();
    let after = service.wait_until_healthy().await.unwrap();
    let held = etcd::get(&after, "key").await.unwrap();
    assert_eq!(held.as_deref(), Some("old"));
}

/// Saves a snapshot of an etcd of its own that has users.
async fn snapshot_with_users(service: &Service, host: Ipv4Addr) -> String {
    let directory = programs::etcd_directory().unwrap();
    let (client, peer) = (format!("http://{host}:2379"), format!("http://{host}:2380"));
    let mut etcd = Command::new(directory.join("etcd"))
        .arg("--data-dir")
        .arg(service.root().join("with-users"))
        .arg(format!("--listen-client-urls={client}"))
        .arg(format!("--advertise-client-urls={client}"))
        .arg(format!("--listen-peer-urls={peer}"))
        .arg(format!("--initial-advertise-peer-urls={peer}"))
        .arg(format!("--initial-cluster=default={peer}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let file = service.root().join("users.db").display().to_string();
    let save = format!("--user root:secret snapshot save {file}");
    let started = Instant::now();
    for line in [
        "put hello world",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
        &save,
    ] {
        loop {
            let ended = Command::new(directory.join("etcdctl"))
                .env("ETCDCTL_API", "3")
                .arg(format!("--endpoints={client}"))
                .args(line.split(' '))
                .output()
                .unwrap();
            if ended.status.success() {
                break;
            }
            assert!(started.elapsed() < PATIENCE, "{line}: {ended:?}");
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    etcd.kill().unwrap();
    etcd.wait().unwrap();
    file
}

#[tokio::test]
async fn data_with_users_is_refused_before_a_member_stops() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    let host = service.cluster.lease().ip(200);
    let file = snapshot_with_users(&service, host).await;
    let operator = service.command_line().unwrap();
    let refused = operator
        .run(&format!("restore {file} --yes"))
        .await
        .unwrap();
    assert_eq!(refused.code, 1, "{refused:?}");
    let why = "Set etcd.tls_enabled, etcd.client_cert_auth and etcd.auth_enabled first";
    assert!(refused.error.contains(why), "{refused:?}");
    let watched = operator.run("plan watch restore --for 300").await.unwrap();
    assert_eq!(watched.code, 1, "{watched:?}");
    assert!(watched.out.contains(why), "{watched:?}");
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
    assert_eq!(member_ids(&after), member_ids(&before));
    etcd::put(&after, "key", "value").await.unwrap();
    // Nothing runs any more.
    operator.succeed("plan stop restore").await.unwrap();
    let watched = operator.run("plan watch restore").await.unwrap();
    assert_eq!(watched.code, 75, "{watched:?}");
}

#[tokio::test]
async fn a_backup_is_advised_if_the_last_member_is_older() {
    let mut service = Service::deployed().await.unwrap();
    service.give_lead_to("etcd-1").await.unwrap();
    let before = service.status().await.unwrap();
    let stale = service.agent_of(&before, "etcd-0").unwrap();
    service.cluster.agents()[stale].host_reboot().unwrap();
    let url = before.pods[1].client_url.clone().unwrap();
    etcd::client_at(vec![url])
        .await
        .unwrap()
        .put("late", "kept", None)
        .await
        .unwrap();
    service
        .command_line()
        .unwrap()
        .succeed("backup create")
        .await
        .unwrap();
    crate::aged::lose_two_hosts(&mut service, &before).await;
    service.cluster.agents()[stale].start_again().unwrap();

    crate::aged::run_advised_command(&mut service, "restore", "--yes --wait").await;
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(
        etcd::get(&after, "late").await.unwrap().as_deref(),
        Some("kept")
    );
}
