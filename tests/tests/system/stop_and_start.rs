//! Tests of the commands `stop` and `start` on real Mesos, while clients write.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use etcd_api::ServiceStatus;
use etcd_tests::service::{PATIENCE, is_healthy, member_ids, task_ids};
use etcd_tests::{Service, UnderClients, tls};
use rcgen::{CertificateParams, KeyPair};
use rustix::process::Signal;
use serde_json::json;

/// The smallest value that `service.replace_after` allows. One test keeps the cluster stopped for
/// longer than this.
const REPLACE_AFTER_SECONDS: u64 = 60;

fn is_stopped(status: &ServiceStatus) -> bool {
    status
        .describe_stop()
        .is_some_and(|text| text.starts_with("Stopped"))
}

async fn stop(service: &UnderClients) -> String {
    let printed = service.dcos_etcd("stop --yes --wait").await.unwrap();
    assert_eq!(service.processes("etcd").unwrap(), []);
    printed
}

/// Waits until the cluster is healthy, and asserts that it has its original cluster ID and members,
/// and has lost no acknowledged write.
async fn assert_same_cluster(service: &mut UnderClients) -> ServiceStatus {
    let (after, _) = service.wait_until_well().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&service.before));
    assert_eq!(after.cluster.cluster_id, service.before.cluster.cluster_id);
    assert_eq!(after.cluster.stopped, None);
    after
}

#[tokio::test]
async fn the_same_members_return_and_then_get_what_has_changed() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    service.dcos_etcd("stop --dry-run").await.unwrap();
    assert_eq!(
        task_ids(&service.status().await.unwrap()),
        task_ids(&service.before)
    );
    stop(&service).await;

    let status = service
        .wait_until_said("status", "Stopped since ")
        .await
        .unwrap();
    assert!(status.starts_with("Stopped since "), "{status}");
    service.refused("health").await.unwrap();
    for command in [
        "pod restart etcd-0",
        "pod replace etcd-0",
        "backup create",
        "restore latest --yes",
    ] {
        let refusal = service.refused(command).await.unwrap();
        assert!(refusal.contains("Run `start`"), "{command}: {refusal}");
    }
    let asked_at = Instant::now();
    service.refused("backup create").await.unwrap();
    assert!(
        asked_at.elapsed() < Duration::from_secs(20),
        "the CLI has tried again"
    );
    service.dcos_etcd("backup verify latest").await.unwrap();
    let backups = service.dcos_etcd("backup list --json").await.unwrap();
    assert!(backups.contains("the stop of the cluster"), "{backups}");
    service
        .dcos_etcd("update start --set etcd.heartbeat_interval=110")
        .await
        .unwrap();
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    service
        .wait_for("it is still stopped", is_stopped)
        .await
        .unwrap();
    assert_eq!(service.processes("etcd").unwrap(), []);

    service.dcos_etcd("start --wait").await.unwrap();
    let started = service.status().await.unwrap();
    service
        .dcos_etcd("plan watch update --for 180")
        .await
        .unwrap();
    let after = assert_same_cluster(&mut service).await;
    assert_ne!(
        task_ids(&after),
        task_ids(&started),
        "the change is rolled out after the start"
    );
}

/// Sends `command` to a scheduler that crashes at the first of `failpoints`. Each restarted
/// scheduler crashes at the next failpoint, and the last one keeps running.
async fn crash_during(
    service: &mut UnderClients,
    command: &str,
    is_ready: fn(&ServiceStatus) -> bool,
    failpoints: &[&str],
) {
    service.kill_scheduler().unwrap();
    service.start_scheduler(Some(failpoints[0])).unwrap();
    service
        .wait_for("it takes commands", is_ready)
        .await
        .unwrap();
    // The scheduler may crash before it answers, so the command's exit code is ignored.
    service.command_line().unwrap().run(command).await.unwrap();
    service.wait_until_crash(failpoints[0]).await.unwrap();
    for failpoint in &failpoints[1..] {
        service.crash_at(failpoint).await.unwrap();
    }
    service.start_scheduler(None).unwrap();
}

#[tokio::test]
async fn the_scheduler_is_killed_at_each_step() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let stop_failpoints = [
        "before-back-up-before-stop",
        "after-back-up-before-stop",
        "before-kill",
        "after-kill",
    ];
    crash_during(&mut service, "stop --yes", is_healthy, &stop_failpoints).await;
    service.wait_for("it is stopped", is_stopped).await.unwrap();
    assert_eq!(service.processes("etcd").unwrap(), []);
    crash_during(
        &mut service,
        "start",
        is_stopped,
        &["before-launch", "after-launch"],
    )
    .await;
    service
        .wait_for("the start has ended", |status| {
            status.cluster.stopped.is_none() && is_healthy(status)
        })
        .await
        .unwrap();
    assert_same_cluster(&mut service).await;
}

/// A spare fourth agent would allow a replacement, but none may happen. One host returns late, and
/// another returns with a new agent ID.
#[tokio::test]
async fn everything_reboots_meanwhile_and_no_policy_acts() {
    let mut service = Service::on_agents(4).await.unwrap();
    service.set_option("service", "replace_after", json!(REPLACE_AFTER_SECONDS));
    service.set_option("service", "reseed_after", json!(600));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let before = service.before.clone();
    let hosts = service.hosts_of(&before);
    let (late_agent, agent_with_new_id) = (hosts[0], hosts[1]);
    stop(&service).await;
    let stopped_at = Instant::now();

    service.kill_scheduler().unwrap();
    service.cluster.master().kill(Signal::KILL).unwrap();
    for agent in service.cluster.agents() {
        agent.host_reboot().unwrap();
    }
    fs::remove_file(
        service.cluster.agents()[agent_with_new_id]
            .work_dir()
            .join("meta/slaves/latest"),
    )
    .unwrap();
    service
        .cluster
        .master()
        .wait_until_ended(PATIENCE)
        .await
        .unwrap();
    service.cluster.master().start_again().unwrap();
    for agent in (0..4).filter(|agent| *agent != late_agent) {
        service.cluster.agents()[agent].start_again().unwrap();
    }
    service.start_scheduler(None).unwrap();
    let is_overdue = |_: &ServiceStatus| {
        stopped_at.elapsed() > Duration::from_secs(REPLACE_AFTER_SECONDS + 10)
    };
    let status = service
        .wait_for("a member would have been replaced", is_overdue)
        .await
        .unwrap();
    assert!(is_stopped(&status));
    assert_eq!(service.processes("etcd").unwrap(), []);

    let printed = service.dcos_etcd("start").await.unwrap();
    let late_host = service.cluster.agents()[late_agent]
        .config()
        .address
        .ip()
        .to_string();
    assert!(printed.contains(&late_host), "{printed}");
    service
        .wait_for("a majority serves", |status| status.leader.is_some())
        .await
        .unwrap();
    service.cluster.agents()[late_agent].start_again().unwrap();
    assert_same_cluster(&mut service).await;
}

/// Writes a pre-issued certificate that is valid for all agents, and returns its path.
fn issue_certificate(
    service: &mut Service,
    name: &str,
    key: &KeyPair,
    expires: SystemTime,
) -> String {
    let agents = service.cluster.agents().iter();
    let addresses: Vec<String> = agents
        .map(|agent| agent.config().address.ip().to_string())
        .collect();
    let mut params = CertificateParams::new(addresses).unwrap();
    params.not_after = expires.into();
    let file = service.root().join(name);
    fs::write(
        &file,
        params
            .signed_by(key, &tls::authority().unwrap().1)
            .unwrap()
            .pem(),
    )
    .unwrap();
    file.display().to_string()
}

#[tokio::test]
async fn members_whose_certificates_have_expired_get_the_new_ones() {
    let mut service = Service::on_agents(3).await.unwrap();
    let (key, expires) = (
        KeyPair::generate().unwrap(),
        SystemTime::now() + Duration::from_secs(75),
    );
    for (option, text) in [
        ("tls_key", key.serialize_pem()),
        ("tls_ca_certificate", tls::authority().unwrap().0),
    ] {
        let file = service.root().join(option);
        fs::write(&file, text).unwrap();
        service.set_option("etcd", option, json!(file));
    }
    let expiring = issue_certificate(&mut service, "expiring.crt", &key, expires);
    service.set_option("etcd", "tls_certificate", json!(expiring));
    service.set_option("etcd", "tls_enabled", json!(true));
    service.remove_option("etcd", "tls_ca_key");
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let printed = stop(&service).await;
    assert!(
        printed.contains("pre-issued certificates expires at"),
        "{printed}"
    );
    service
        .wait_for("the certificate has expired", |_| {
            SystemTime::now() > expires
        })
        .await
        .unwrap();

    let renewed = issue_certificate(
        &mut service,
        "renewed.crt",
        &key,
        expires + Duration::from_hours(2400),
    );
    service
        .dcos_etcd(&format!(
            "update start --set etcd.tls_certificate={renewed}"
        ))
        .await
        .unwrap();
    service.dcos_etcd("start").await.unwrap();
    assert_same_cluster(&mut service).await;
}

#[tokio::test]
async fn the_scheduler_renews_the_certificates_that_it_issues() {
    let mut service = Service::on_agents(3).await.unwrap();
    tls::switch_on(&mut service);
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let serials = async |service: &UnderClients| {
        let text = service
            .wait_until_said("tls status --json", "etcd-2")
            .await
            .unwrap();
        Vec::from_iter(
            text.lines()
                .filter(|line| line.contains("\"serial\""))
                .map(str::to_owned),
        )
    };
    let old = serials(&service).await;
    let printed = stop(&service).await;
    assert!(printed.contains("The CA expires at"), "{printed}");
    service.dcos_etcd("start --wait").await.unwrap();
    let events = service.dcos_etcd("events").await.unwrap();
    assert!(
        !events.contains("cannot connect"),
        "the members have waited for each other: {events}"
    );
    assert_same_cluster(&mut service).await;
    let new = serials(&service).await;
    assert!(
        !old.is_empty() && new.iter().all(|serial| !old.contains(serial)),
        "{old:?} {new:?}"
    );
}
