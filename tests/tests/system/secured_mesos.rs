//! Tests on a secured Mesos: with the shipped ACLs, executor tokens, and TLS with required client
//! certificates.

mod permissions;

use std::time::{Instant, SystemTime};

use etcd_local::cluster::{ClusterOptions, MesosTls};
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, member_ids, task_ids};
use etcd_tests::zookeeper::Release;
use etcd_tests::{Service, ZooKeeper, etcd};
use serde_json::{Value, json};

use crate::shell::Shell;

/// Starts a secured Mesos, and returns a service with the options that the manual gives for it. The
/// scheduler is not started yet.
async fn start_secured_mesos(options: ClusterOptions, tls: MesosTls) -> (Service, Shell) {
    let mut service = Service::on(options.secured(tls)).await.unwrap();
    let security = service.cluster.security().unwrap().clone();
    service.set_option("service", "user", json!("nobody"));
    service.set_option(
        "scheduler",
        "mesos_credential",
        json!(security.file("credential")),
    );
    if tls != MesosTls::Off {
        let master = format!("https://{}", service.cluster.master_address());
        service.set_option("scheduler", "masters", json!(master));
        for (option, file) in [
            ("mesos_ca", "ca.crt"),
            ("mesos_certificate", "client.crt"),
            ("mesos_key", "client.key"),
        ] {
            service.set_option("scheduler", option, json!(security.file(file)));
        }
    }
    let shell = Shell::for_service(&service, "");
    (service, shell)
}

async fn call_master(service: &mut Service, call: Value) -> Value {
    service.cluster.master().call(&call).await.unwrap()
}

/// Schedules Mesos maintenance for the agent of `etcd-0`, starting in five minutes, and returns
/// that agent's address.
async fn schedule_maintenance(service: &mut Service) -> Option<String> {
    let pod = service.status().await.unwrap().pods.remove(0);
    let start =
        (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 300) * 1_000_000_000;
    let window = json!({
        "machine_ids": [{"hostname": pod.host, "ip": pod.address}],
        "unavailability": {"start": {"nanoseconds": start}},
    });
    let schedule = json!({"schedule": {"windows": [window]}});
    call_master(service, json!({"type": "UPDATE_MAINTENANCE_SCHEDULE", "update_maintenance_schedule": schedule})).await;
    pod.address
}

async fn maintenance_status(service: &mut Service) -> String {
    call_master(service, json!({"type": "GET_MAINTENANCE_STATUS"}))
        .await
        .to_string()
}

/// Waits until the service is healthy with no member at `address`. Returns every maintenance status
/// that Mesos reported meanwhile, which shows the scheduler's responses to inverse offers.
async fn wait_until_member_moved(
    service: &mut Service,
    address: Option<String>,
) -> String {
    let (started, mut maintenance_statuses) = (Instant::now(), String::new());
    loop {
        maintenance_statuses += &maintenance_status(service).await;
        let status = service.status().await.unwrap();
        if is_healthy(&status) && status.pods.iter().all(|pod| pod.address != address) {
            return maintenance_statuses;
        }
        assert!(started.elapsed() < PATIENCE, "no move: {status:?}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn wait_until_uninstalled(service: &mut Service) {
    service
        .wait_for("the service is uninstalled", |status| {
            status
                .waiting
                .as_ref()
                .is_some_and(|waiting| waiting.code == "uninstalled")
        })
        .await
        .unwrap();
    let agents = call_master(service, json!({"type": "GET_AGENTS"}))
        .await
        .to_string();
    assert!(!agents.contains("etcd-role"), "{agents}");
}

async fn run_all_operations(service: &mut Service, shell: &Shell) {
    service.start_scheduler(None).unwrap();
    let deployed = shell.healthy(3);
    etcd::put(&deployed, "key", "saved").await.unwrap();

    let address = schedule_maintenance(service).await;
    let maintenance_statuses = wait_until_member_moved(service, address).await;
    assert!(
        maintenance_statuses.contains("ACCEPT")
            && !maintenance_statuses.contains("DECLINE"),
        "{maintenance_statuses}"
    );

    shell.run("dcos-etcd pod replace etcd-2 --in-place --wait");
    let replaced = shell.healthy(3);
    assert_ne!(member_ids(&replaced)[2], member_ids(&deployed)[2]);

    shell.run("dcos-etcd update start --set etcd.heartbeat_interval=150 --set node.disk=777 --wait");
    let updated = shell.healthy(3);
    assert_eq!(member_ids(&updated), member_ids(&replaced));
    assert_ne!(task_ids(&updated), task_ids(&replaced));
    let agents = call_master(service, json!({"type": "GET_AGENTS"}))
        .await
        .to_string();
    assert!(agents.contains(r#""value":777"#), "{agents}");
    assert!(!shell.run("dcos-etcd logs etcd-1").is_empty());

    shell.run("dcos-etcd backup create --verify");
    etcd::put(&updated, "key", "replaced").await.unwrap();
    shell.run("dcos-etcd restore latest --yes --wait");
    assert_eq!(
        etcd::get(&shell.healthy(3), "key").await.unwrap().unwrap(),
        "saved"
    );

    shell.run("dcos-etcd uninstall etcd");
    wait_until_uninstalled(service).await;
}

#[tokio::test]
async fn with_certificates_for_addresses() {
    let (mut service, shell) =
        start_secured_mesos(ClusterOptions::with_agents(4), MesosTls::Addresses).await;
    run_all_operations(&mut service, &shell).await;
}

#[tokio::test]
async fn with_certificates_for_names() {
    let directory = tempfile::tempdir().unwrap();
    let zookeeper = ZooKeeper::start(Release::Debian, directory.path())
        .await
        .unwrap();
    let masters = zookeeper.url("mesos");
    let options = ClusterOptions::with_agents(4)
        .master_flag(format!("--zk={masters}"))
        .master_flag("--quorum=1");
    let (mut service, shell) = start_secured_mesos(options, MesosTls::Names).await;

    // With the master's IP address in the options, the certificate check fails. The scheduler can
    // learn the master's host name only from ZooKeeper.
    service.start_scheduler(None).unwrap();
    shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("not valid for name")
    });
    service.kill_scheduler().unwrap();

    service.set_option("scheduler", "masters", json!(masters));
    run_all_operations(&mut service, &shell).await;
}

#[tokio::test]
async fn a_refused_handshake_is_explained_and_plain_agents_keep_working() {
    let options = ClusterOptions::with_agents(1)
        .variable("LIBPROCESS_SSL_CIPHERS", "AES128-SHA")
        .variable("LIBPROCESS_SSL_SUPPORT_DOWNGRADE", "1");
    let (mut service, shell) = start_secured_mesos(options, MesosTls::Addresses).await;
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    shell.healthy(1);
    shell.wait_for("dcos-etcd logs etcd-0 2>&1", |error| {
        error.contains("LIBPROCESS_SSL_CIPHERS")
    });

    service.kill_scheduler().unwrap();
    service.remove_option("scheduler", "mesos_certificate");
    service.remove_option("scheduler", "mesos_key");
    service.start_scheduler(None).unwrap();
    shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("needs scheduler.mesos_certificate")
    });
}
