//! A restarted scheduler fetches the backups from its previous sandbox, through a real agent that
//! requires authentication.

use etcd_api::backups::BackupList;
use etcd_local::cluster::{ClusterOptions, MesosTls};
use etcd_tests::Service;
use etcd_tests::witness::client_urls;
use serde_json::json;

use crate::shell::Shell;

#[tokio::test]
async fn backups_arrive_once_the_agent_is_back() {
    let cluster = ClusterOptions::with_agents(1).secured(MesosTls::Off);
    let mut service = Service::on(cluster).await.unwrap();
    let credential = service.cluster.security().unwrap().file("credential");
    service.set_option("scheduler", "mesos_credential", json!(credential));
    service.set_option("service", "user", json!("nobody"));
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let host = service.move_scheduler_to_agent().await.unwrap();
    let endpoints = client_urls(&service.status().await.unwrap()).join(",");
    let environment = format!("export ETCDCTL_ENDPOINTS={endpoints}\n");
    let shell = Shell::for_service(&service, &environment);
    shell.run("head -c 750000 /dev/urandom | base64 -w 0 | etcdctl put large; etcdctl put key saved");
    let id = shell.run("dcos-etcd backup create --json | jq -r .id");
    let id = id.trim();

    service.cluster.agents()[0].stop().await.unwrap();
    let next_sandbox = service.root().join("next-sandbox");
    service.restart_in_sandbox(&host, &next_sandbox).unwrap();
    let status = shell.wait_for("dcos-etcd status", |status| {
        status.contains(&format!("Backups {id} cannot be fetched"))
    });
    assert!(status.contains(&format!("Agent {host} ")), "{status}");

    service.cluster.agents()[0].start_again().unwrap();
    shell.wait_for("dcos-etcd backup list --json", |text| {
        let list = serde_json::from_str::<BackupList>(text).unwrap_or_default();
        list.backups
            .iter()
            .any(|backup| backup.id == id && backup.earlier_store.is_none())
    });
    assert_eq!(
        shell.run(&format!("dcos-etcd backup get {id} key")).trim(),
        "saved"
    );
}
