//! Tests with two schedulers on a real ZooKeeper: a standby reports whether it could take over, and
//! a scheduler that has lost the lock becomes a standby again.

use std::fs;

use etcd_api::ServiceStatus;
use etcd_api::status::StandbyStatus;
use etcd_local::Signal;
use etcd_tests::scheduler::PATIENCE;
use etcd_tests::service::task_ids;
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper, programs};
use serde_json::json;

use crate::production::site::wait_for_active_scheduler;
use crate::shell::Shell;

/// Restarts the standby so that it reads its changed options and files, and returns the readiness
/// that it reports to the active scheduler.
async fn restart_standby([active, standby]: &mut [Scheduler; 2]) -> StandbyStatus {
    standby.kill_scheduler().unwrap();
    standby.start_scheduler(None).unwrap();
    let process = format!(
        "(process {})",
        standby.scheduler_pid().unwrap().as_raw_nonzero()
    );
    let report = |status: &ServiceStatus| {
        status
            .standbys
            .iter()
            .find(|standby| standby.name.ends_with(&process) && standby.version.is_some())
            .cloned()
    };
    let status = active
        .wait_for("the standby reports", |status| report(status).is_some())
        .await;
    report(&status.unwrap()).unwrap()
}

async fn validate_standby(schedulers: &mut [Scheduler; 2], shell: &Shell) {
    let file = |name: &str| json!(shell.0.join(name));
    let standby = &mut schedulers[1];
    standby.set_option("scheduler", "mesos_credential", file("missing"));
    standby.start_scheduler(None).unwrap();
    assert_eq!(
        standby.wait_until_scheduler_ends().await.unwrap().code(),
        Some(64)
    );

    standby.remove_option("scheduler", "mesos_credential");
    standby.set_option("scheduler", "etcd_dir", file("missing"));
    standby.set_option("scheduler", "ca_key_file", file("other.key"));
    let problems = restart_standby(schedulers).await.problems.concat();
    assert!(
        problems.contains("does not decrypt") && problems.contains("missing/etcd"),
        "{problems}"
    );
    assert!(shell.run("dcos-etcd status").contains(", not ready\n"));

    // The standby is first in the queue for the lock, but it is not ready, so it leaves the lock to
    // the restarted scheduler.
    let active = &mut schedulers[0];
    rustix::process::kill_process(active.scheduler_pid().unwrap(), Signal::TERM).unwrap();
    assert!(active.wait_until_scheduler_ends().await.unwrap().success());
    active.start_scheduler(None).unwrap();
    assert_eq!(wait_for_active_scheduler(schedulers, PATIENCE).await, 0);

    let standby = &mut schedulers[1];
    standby.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_directory().unwrap()),
    );
    standby.set_option("scheduler", "ca_key_file", file("ca.key"));
    standby.set_option("service", "replace_after", json!(1234));
    let report = restart_standby(schedulers).await;
    assert!(report.is_ready(), "{report:?}");
    assert!(
        matches!(&report.differences[..], [only] if only.starts_with("service.replace_after")),
        "{report:?}"
    );
}

#[tokio::test]
async fn one_scheduler_is_active_and_one_stands_by_after_each_fault() {
    let service = Service::on_agents(1).await.unwrap();
    let mut zookeeper = ZooKeeper::start(Release::Dcos, service.root())
        .await
        .unwrap();
    let mut schedulers = [0, 1].map(|number| {
        Scheduler::new(
            &service.cluster,
            &service.root().join(format!("host-{number}")),
            number,
        )
        .unwrap()
    });
    let shell = Shell::for_service(
        &service,
        &format!("ETCDFW_URL+=,{}", schedulers[1].address()),
    );
    shell.run("seq 30 >ca.key; seq 2 40 >other.key; echo etcd:secret >credentials");
    for scheduler in &mut schedulers {
        scheduler.set_option("node", "count", json!(1));
        scheduler.set_option("etcd", "tls_enabled", json!(true));
        scheduler.set_option("scheduler", "ca_key_file", json!(shell.0.join("ca.key")));
        scheduler.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
        scheduler.set_option("scheduler", "standby", json!(true));
    }
    schedulers[0].start_scheduler(None).unwrap();
    let tasks = task_ids(&shell.healthy(1));
    validate_standby(&mut schedulers, &shell).await;

    let paused = schedulers[0].scheduler_pid().unwrap();
    service.signal(paused, Signal::STOP).unwrap();
    schedulers[1].wait_until_healthy().await.unwrap();
    service.signal(paused, Signal::CONT).unwrap();
    assert!(schedulers[0].status().await.is_err(), "a stale status");
    assert_eq!(
        wait_for_active_scheduler(&mut schedulers, PATIENCE).await,
        1
    );
    let log = fs::read_to_string(schedulers[1].scheduler_log()).unwrap();
    assert!(!log.contains("has taken the framework over"), "{log}");
    shell.run("for n in 1 2 3 4 5; do dcos-etcd status; done");

    zookeeper.kill().unwrap();
    for scheduler in &schedulers {
        let doctor = format!("dcos-etcd doctor --url {} 2>&1", scheduler.address());
        shell.wait_for(&doctor, |text| {
            text.contains("no scheduler is active without ZooKeeper")
        });
    }
    zookeeper.start_again().await.unwrap();
    wait_for_active_scheduler(&mut schedulers, PATIENCE).await;

    let is_state_unprotected = || {
        shell
            .run("dcos-etcd doctor --json || [ $? = 1 ]")
            .contains("open_state")
    };
    assert!(is_state_unprotected());
    for scheduler in &mut schedulers {
        scheduler.kill_scheduler().unwrap();
        scheduler.set_option(
            "scheduler",
            "zookeeper_credentials",
            json!(shell.0.join("credentials")),
        );
        scheduler.start_scheduler(None).unwrap();
    }
    let active = wait_for_active_scheduler(&mut schedulers, PATIENCE).await;
    assert!(!is_state_unprotected());
    assert_eq!(task_ids(&shell.healthy(1)), tasks);
    let without_credentials = &mut schedulers[1 - active];
    without_credentials.kill_scheduler().unwrap();
    without_credentials.remove_option("scheduler", "zookeeper_credentials");
    without_credentials.start_scheduler(None).unwrap();
    shell.wait_for(
        &format!(
            "dcos-etcd status --url {} 2>&1",
            without_credentials.address()
        ),
        |text| text.contains("not authorized"),
    );
}

/// Suspends each ZooKeeper follower in turn, so that the server to which the scheduler is connected
/// goes silent too, if it is a follower.
#[tokio::test]
async fn a_silent_zookeeper_follower_does_not_trip_the_fence() {
    let mut service = Service::on_agents(1).await.unwrap();
    let zookeeper = ZooKeeper::ensemble(Release::Dcos, service.root())
        .await
        .unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
    service.set_option("scheduler", "standby", json!(true));
    let mut silent_servers = 0;
    // The scheduler's ZooKeeper client picks a server at random, and stays there if it is the
    // leader. Restart the scheduler until it has met three silent servers.
    for start in 0..20 {
        let _ = fs::remove_file(service.scheduler_log());
        service.start_scheduler(None).unwrap();
        service.wait_until_healthy().await.unwrap();
        for follower in zookeeper.followers() {
            service.signal(follower, Signal::STOP).unwrap();
            let suspended_at = std::time::Instant::now();
            let mut keep_last = 10;
            while suspended_at.elapsed().as_secs() < 12 {
                keep_last += 1;
                let change = json!({"backup": {"keep_last": keep_last}}).to_string();
                let answer = service
                    .put("/v1/configurations/target", None, &change)
                    .await
                    .unwrap();
                assert!(answer.0.is_success(), "start {start}: {answer:?}");
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            }
            service.signal(follower, Signal::CONT).unwrap();
            while zookeeper.followers().len() < 2 {
                assert!(
                    suspended_at.elapsed() < PATIENCE,
                    "the follower does not return"
                );
                tokio::time::sleep(etcd_tests::scheduler::LOOK_AGAIN).await;
            }
        }
        let log = fs::read_to_string(service.scheduler_log()).unwrap();
        assert!(
            !log.contains("waiting for the state store")
                && !log.contains("standing by again"),
            "{log}"
        );
        silent_servers += log
            .matches("enter state Disconnected due to no response")
            .count();
        if silent_servers >= 3 {
            return;
        }
        service
            .signal(service.scheduler_pid().unwrap(), Signal::TERM)
            .unwrap();
        service.wait_until_scheduler_ends().await.unwrap();
    }
    panic!("the scheduler met only {silent_servers} silent servers");
}

#[tokio::test]
async fn a_slow_zookeeper_is_usable() {
    let commit_delay = std::time::Duration::from_millis(1800);
    let mut service = Service::on_agents(1).await.unwrap();
    let zookeeper = ZooKeeper::with_slow_disk(commit_delay, service.root())
        .await
        .unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
    service.set_option("scheduler", "standby", json!(true));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let shell = Shell::for_service(&service, "");

    fs::write(service.root().join("slow"), "").unwrap();
    let started = std::time::Instant::now();
    shell.run("dcos-etcd pod restart etcd-0");
    assert!(started.elapsed() >= commit_delay, "ZooKeeper is not slow");
    service
        .wait_for("the member has restarted", |status| {
            task_ids(status) != task_ids(&before)
        })
        .await
        .unwrap();

    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    shell.run("dcos-etcd backup create");
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    assert!(!log.contains("standing by again"), "{log}");
}
