//! A volume that is emptied below a running etcd, by a wrong `rm` or a remount: its executor
//! lives, and starts etcd again on nothing. Such a member must not vote.

use std::fs;
use std::time::{Duration, Instant};

use etcd_api::backups::{Backup, BackupList, BackupState};
use etcd_api::status::{PodStatus, ServiceStatus};
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, task_ids};
use etcd_tests::under_clients::has_another_member;
use etcd_tests::{Service, UnderClients, etcd};
use rustix::process::Signal;
use serde_json::json;

use crate::backups::wait_for_backup;
use crate::hidden_faults::wait_for_advice;

const WRITES: u32 = 200;

/// The scheduler looks at everything within this time.
const PLANS_EVERY: Duration = Duration::from_secs(6);

/// Empties the volume, and ends etcd. Its executor stays.
pub(crate) fn empty(service: &Service, agent: usize) {
    let executor = service.process_on("etcd-executor", agent).unwrap();
    let etcd = service.process_on("etcd", agent).unwrap();
    service.signal(etcd, Signal::STOP).unwrap();
    for entry in fs::read_dir(service.volume_on(agent).unwrap()).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => fs::remove_dir_all(path).unwrap(),
            false => fs::remove_file(path).unwrap(),
        }
    }
    service.signal(etcd, Signal::KILL).unwrap();
    assert_eq!(
        service.process_on("etcd-executor", agent).ok(),
        Some(executor)
    );
}

#[tokio::test]
async fn a_follower_gets_new_data() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let before = service.before.clone();
    let follower = before.pods.iter().find(|pod| !pod.leader).unwrap();
    let agent = service.agent_of(&before, &follower.name).unwrap();
    empty(&service, agent);
    let replaced =
        |status: &ServiceStatus| has_another_member(status, &follower.name, &before);
    let what = "the emptied pod has a new member";
    service.wait_for(what, replaced).await.unwrap();
    let said = service.dcos_etcd("events").await.unwrap();
    assert!(said.contains("data is missing on its volume"), "{said}");
    service.wait_until_well().await.unwrap();
}

/// One host is down and lacks the newest writes. The leader loses its data, and the only other
/// member that has them reboots. The first one and an empty one would be a majority.
#[tokio::test]
async fn the_leader_loses_its_data_while_others_reboot() {
    let mut service = Service::deployed().await.unwrap();
    let led = |status: &ServiceStatus| is_healthy(status) && status.leader.is_some();
    let before = service.wait_for("one leads", led).await.unwrap();
    let leader = before.pods.iter().find(|pod| pod.leader).unwrap();
    let hosts = service.hosts_of(&before);
    let is_leader = |pod: &PodStatus| pod.name == leader.name;
    let (leads, follow): (Vec<_>, Vec<_>) = before
        .pods
        .iter()
        .zip(hosts)
        .partition(|(pod, _)| is_leader(pod));
    let [(_, emptied)] = leads[..] else {
        panic!("{leads:?}")
    };
    let [(_, first), (third, last)] = follow[..] else {
        panic!("{follow:?}")
    };

    service.cluster.agents()[first].host_reboot().unwrap();
    let serving = [leader, third].map(|pod| pod.client_url.clone().unwrap());
    let mut client = etcd::client_at(serving.to_vec()).await.unwrap();
    for number in 0..WRITES {
        let key = format!("acknowledged/{number}");
        client.put(key, "written", None).await.unwrap();
    }
    empty(&service, emptied);
    service.cluster.agents()[last].host_reboot().unwrap();
    for agent in [first, last] {
        service.cluster.agents()[agent].start_again().unwrap();
    }

    let replaced =
        |status: &ServiceStatus| has_another_member(status, &leader.name, &before);
    let what = "the former leader has a new member";
    let after = service.wait_for(what, replaced).await.unwrap();
    let mut client = etcd::client(&after).await.unwrap();
    let written = etcd_client::GetOptions::new()
        .with_prefix()
        .with_count_only();
    let found = client.get("acknowledged/", Some(written)).await.unwrap();
    assert_eq!(found.count(), i64::from(WRITES));
}

#[tokio::test]
async fn without_any_data_nothing_is_called_healthy() {
    let mut service = Service::deployed().await.unwrap();
    let before = service.status().await.unwrap();
    etcd::put(&before, "kept", "in the backup").await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    let is_complete = |it: &etcd_api::backups::Backup| it.state == BackupState::Complete;
    wait_for_backup(&service, "latest", is_complete).await;
    for agent in 0..3 {
        empty(&service, agent);
    }
    let status = wait_for_advice(&mut service, "Restore the newest backup").await;
    assert!(
        status
            .pods
            .iter()
            .all(|pod| !pod.healthy && pod.waiting.is_some()),
        "{status:?}"
    );
    operator.succeed("restore latest --yes").await.unwrap();
    let after = service.wait_until_healthy().await.unwrap();
    let value = etcd::get(&after, "kept").await.unwrap();
    assert_eq!(value.as_deref(), Some("in the backup"));
    // The restore is complete, and nothing can be stopped any more.
    let tasks = task_ids(&after);
    operator.run("plan stop restore").await.unwrap();
    let stopped = Instant::now();
    while stopped.elapsed() < PLANS_EVERY {
        let status = service.status().await.unwrap();
        assert!(is_healthy(&status), "{status:?}");
        assert_eq!(task_ids(&status), tasks);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn a_database_that_has_lost_its_wal_is_saved_by_a_restore() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    etcd::put(&before, "newer", "in no backup").await.unwrap();
    // etcd commits its database for a snapshot.
    let mut client = etcd::client(&before).await.unwrap();
    client.snapshot().await.unwrap().message().await.unwrap();
    let process = service.process_on("etcd", 0).unwrap();
    service.signal(process, Signal::STOP).unwrap();
    fs::remove_dir_all(service.volume_on(0).unwrap().join("member/wal")).unwrap();
    service.signal(process, Signal::KILL).unwrap();
    wait_for_advice(&mut service, "Restore the newest backup").await;

    operator
        .succeed("restore latest --yes --wait")
        .await
        .unwrap();
    let started = Instant::now();
    let safety_backup = loop {
        let list = operator.succeed("backup list --json").await.unwrap();
        let list: BackupList = serde_json::from_str(&list).unwrap();
        let is_safety = |backup: &Backup| {
            backup.content.is_some() && backup.by.starts_with("the restore of")
        };
        if let Some(backup) = list.backups.into_iter().find(is_safety) {
            break backup.id;
        }
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(LOOK_AGAIN).await;
    };
    let get = format!("backup get {safety_backup} newer");
    assert_eq!(operator.succeed(&get).await.unwrap().trim(), "in no backup");
}
