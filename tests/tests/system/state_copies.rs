//! Tests that a scheduler which has lost its state restores the CAs and options from the copy in
//! the backup store, but only when the operator asks.

use std::fs;

use etcd_tests::Service;
use etcd_tests::service::{member_ids, task_ids};
use rustix::process::Signal;
use serde_json::json;

use crate::shell::Shell;

fn lose_state(service: &mut Service) {
    service.kill_scheduler().unwrap();
    fs::remove_dir_all(service.root().join("scheduler")).unwrap();
    service.start_scheduler(None).unwrap();
}

#[tokio::test]
async fn the_cas_and_options_come_back_in_the_middle_of_a_ca_rotation() {
    let mut service = Service::on_agents(1).await.unwrap();
    let shell = Shell::for_service(&service, "");
    let wait_for_status = |words: &str| {
        shell.wait_for("dcos-etcd status --json", |status| status.contains(words))
    };
    let wait_for_copies = |count: usize| {
        shell.wait_for("ls store/etcd@state", |names| {
            names.lines().count() >= count
        })
    };
    let log = service.scheduler_log();
    let wait_for_log = |pattern: &str| {
        let grep = format!("grep '{pattern}' '{}'", log.display());
        shell.wait_for(&grep, |lines| !lines.is_empty())
    };
    shell.run("mkdir store; etcd-scheduler secret >ca.key");
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "tls_enabled", json!(true));
    // Use a CA that the scheduler generates. With `ETCD_TEST_TLS=1`, the harness provides a CA,
    // which a new installation would share with the old one.
    service.remove_option("etcd", "tls_ca_certificate");
    service.remove_option("etcd", "tls_ca_key");
    service.set_option("scheduler", "ca_key_file", json!(shell.0.join("ca.key")));
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}/store", shell.0.display())),
    );
    service.start_scheduler(None).unwrap();
    shell.healthy(1);
    wait_for_copies(1);
    shell.run("! dcos-etcd state restore --yes");
    shell.run("dcos-etcd update start --set service.replace_after=4321 --set service.new_cluster=true");
    wait_for_copies(2);
    shell.run("dcos-etcd plan start rotate-ca");
    wait_for_status("clients_renew");
    wait_for_log("plan rotate-ca is waiting.*plan resume rotate-ca");
    wait_for_copies(4);
    let (tasks, cas) = (
        task_ids(&shell.healthy(1)),
        shell.run("dcos-etcd tls authority"),
    );
    shell.run("jq -r '.ciphertexts[]' store/etcd@state/* | base64 -d >decoded; ! grep -arE 'PRIVATE KEY|replace_after' decoded store");

    shell.run("mv ca.key kept.key; etcd-scheduler secret >ca.key");
    lose_state(&mut service);
    wait_for_status("opens none of the copies");
    wait_for_log("the service is waiting.*opens none of the copies");
    wait_for_log("WARN.*the service has a fault");
    shell.run("cp kept.key ca.key");
    assert!(!wait_for_status("To review and restore").contains("does not decrypt"));
    let preview = shell.run("dcos-etcd state restore --dry-run");
    assert!(
        preview.contains("service.replace_after: 0 -> 4321")
            && !preview.contains("new_cluster"),
        "{preview}"
    );
    shell.run("! dcos-etcd tls authority");
    shell.run("dcos-etcd state ignore --yes");
    wait_for_status("the lost state store had the CAs");

    shell.run("dcos-etcd state restore --yes --wait");
    assert_eq!(
        (
            task_ids(&shell.healthy(1)),
            shell.run("dcos-etcd tls authority")
        ),
        (tasks, cas.clone())
    );
    wait_for_status("clients_renew");
    wait_for_log("the fault of the service has ended");
    shell.run("dcos-etcd describe | grep 4321; dcos-etcd plan resume rotate-ca; dcos-etcd plan watch rotate-ca");
    let count = wait_for_copies(7).lines().count();

    // After an uninstall, the next installation must not use the state copies, and gets a new CA.
    shell.run("dcos-etcd uninstall etcd");
    wait_for_status("\"uninstalled\"");
    wait_for_copies(count + 1);
    lose_state(&mut service);
    shell.healthy(1);
    assert!(!cas.contains(&shell.run("dcos-etcd tls authority")));
}

#[tokio::test]
async fn returning_hosts_bring_the_quorum_back_once_the_cas_are_restored() {
    let mut service = Service::on_agents(3).await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("mkdir store; etcd-scheduler secret >ca.key");
    service.set_option("etcd", "tls_enabled", json!(true));
    service.remove_option("etcd", "tls_ca_certificate");
    service.remove_option("etcd", "tls_ca_key");
    service.set_option("scheduler", "ca_key_file", json!(shell.0.join("ca.key")));
    let store = format!("file://{}/store", shell.0.display());
    service.set_option("backup", "store", json!(store));
    service.start_scheduler(None).unwrap();
    let before = shell.healthy(3);
    shell.wait_for("ls store/etcd@state", |names| !names.is_empty());

    let [survivor, lost @ ..] =
        ["etcd-0", "etcd-1", "etcd-2"].map(|pod| service.agent_of(&before, pod).unwrap());
    service.kill_scheduler().unwrap();
    for agent in lost {
        service.cluster.agents()[agent].host_reboot().unwrap();
    }
    // Kill the surviving etcd. Its executor restarts it, and without a quorum it then answers no
    // client.
    let etcd = service.process_on("etcd", survivor).unwrap();
    service.signal(etcd, Signal::KILL).unwrap();
    fs::remove_dir_all(service.root().join("scheduler")).unwrap();
    service.start_scheduler(None).unwrap();

    let manual = include_str!("../../../docs/recovery/scheduler-loss.md");
    let restore = manual
        .lines()
        .find(|line| line.starts_with("dcos-etcd state restore --wait"))
        .unwrap();
    shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("state restore")
    });
    let answer = shell.run(&format!("! {restore} --yes 2>&1"));
    assert!(
        answer.contains("needs an operator") && answer.contains("no quorum"),
        "{answer}"
    );
    let status = shell.run("dcos-etcd status");
    assert!(
        status.starts_with("Down") && !status.contains("state restore"),
        "{status}"
    );

    for agent in lost {
        service.cluster.agents()[agent].start_again().unwrap();
    }
    assert_eq!(member_ids(&shell.healthy(3)), member_ids(&before));
}
