//! Tests that an off-host copy of `/etc/etcd-mesos` and the backup store are enough to rebuild the
//! service, without any change to its clients.

use serde_json::json;

use super::*;

const RECOVERY_GUIDE: &str = include_str!("../../../../docs/recovery/scheduler-loss.md");

impl Site {
    /// Adds a host that survives the disasters. It has the load balancer, the application's
    /// certificate, and the copy of `/etc/etcd-mesos`.
    fn add_client_host(&mut self) -> Host {
        let client = Host::boot(&self.service.cluster, 14);
        self.substitutions
            .insert(0, ("10.0.0.9", client.address.to_string()));
        let first = &self.hosts[0];
        let copied = Command::new("cp")
            .arg("-aT")
            .args([first.path("/root"), client.path("/root")])
            .status();
        assert!(copied.unwrap().success());
        client.run(&self.block(INSTALLATION_GUIDE, "apt install"));

        // This option and the CAs exist only in ZooKeeper and not in the copied files, so the
        // recovery has to get them from the backup store.
        self.run_manual_block(CONNECT_GUIDE, "etcd.tls_extra_names");
        first.run(&format!("echo read:{READ_TOKEN} >>/etc/etcd-mesos/tokens"));
        first.wait_for("dcos-etcd doctor --json | grep kept_files_outdated");
        self.run_manual_block(RECOVERY_GUIDE, "state kept");
        first.run("! dcos-etcd doctor --json | grep kept_files_outdated");

        client.run("cp etcd-mesos/api-ca.crt /etc/etcd-mesos/");
        client.run(&self.block(CONNECT_GUIDE, "etcd-balancer"));
        client.run(&format!("export ETCDCTL_{{ENDPOINTS=https://{}:23790,CERT=app/app.crt,KEY=app/app.key}}", client.address));
        self.assert_clients_work(&client);
        client
    }

    /// Asserts that the application can read and write, and that the metrics can be scraped. `curl`
    /// stands in for Prometheus, with the same token and CA.
    fn assert_clients_work(&self, client: &Host) {
        client.wait_for(
            "etcdctl get /app/hello | grep world && etcdctl put /app/again yes",
        );
        let api = format!(
            "curl -fsS --cacert /etc/etcd-mesos/api-ca.crt -H 'Authorization: Bearer {READ_TOKEN}' https://{}:8080/v1",
            self.hosts[0].address
        );
        client.run(&format!(
            "{api}/metrics/prometheus | grep 'etcd_scheduler_active 1'"
        ));
        client.run(&format!(
            "{api}/pod/etcd-0/metrics | grep '^etcd_server_has_leader 1'"
        ));
    }

    async fn lose_schedulers_and_zookeeper(&mut self) {
        for host in self.hosts.iter().rev() {
            host.run("if [ -e /opt/etcd ]; then systemctl kill -s KILL etcd-mesos; apt purge etcd-mesos dcos-etcd; fi");
            host.run("rm -rf /etc/etcd-mesos /var/lib/etcd-mesos /opt/etcd; unset ${!ETCDFW_@}");
        }
        self.zookeeper.lose_data().await.unwrap();
    }

    async fn replace_all_agents(&mut self) {
        let cluster = &mut self.service.cluster;
        let listed = cluster
            .master()
            .call(&json!({"type": "GET_AGENTS"}))
            .await
            .unwrap();
        for agent in listed["get_agents"]["agents"].as_array().unwrap() {
            let gone = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": agent["agent_info"]["id"]}});
            cluster.master().call(&gone).await.unwrap();
            cluster
                .add_host(&cluster::Host::new().root_disk(32_000))
                .unwrap();
        }
        cluster
            .master()
            .wait_until_registered(3, etcd_tests::scheduler::PATIENCE)
            .await
            .unwrap();
    }

    fn recover(&self, blocks: &[&str]) {
        let commands =
            Vec::from_iter(blocks.iter().map(|words| self.block(RECOVERY_GUIDE, words)))
                .join("\n");
        assert!(
            commands.lines().count() <= 8 && !commands.contains(['&', ';']),
            "{commands}"
        );
        let output = self.hosts[0].run(&commands.replace("--wait", "--wait --yes"));
        assert!(
            output.contains("This is a rebuild")
                && output.contains("etcd.tls_extra_names"),
            "{output}"
        );
    }
}

// Shell commands block the test's thread, so the etcd clients and the S3 server need a worker
// thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_kept_copy_repairs_the_loss_of_the_schedulers_and_then_of_everything() {
    let mut site = Site::prepare().await;
    site.install();
    let client = site.add_client_host();

    let balancer = vec![format!("https://{}:23790", client.address)];
    let witness = Witness::start_at(balancer, site.root_identity("root"))
        .await
        .unwrap();
    site.lose_schedulers_and_zookeeper().await;
    site.recover(&["state restore"]);
    site.hosts[0].wait_for("dcos-etcd health");
    let observations = witness.finish().await.unwrap();
    observations.check().unwrap();
    assert_eq!(
        (observations.unanswered(), observations.failed_twice()),
        (0, 0),
        "{}",
        observations.summary()
    );
    site.hosts[0].run("dcos-etcd pod restart etcd-0 --wait && dcos-etcd backup create");
    site.assert_clients_work(&client);

    site.lose_schedulers_and_zookeeper().await;
    site.replace_all_agents().await;
    client.wait_for("! etcdctl get /app/hello");
    site.recover(&["state restore"]);
    site.assert_clients_work(&client);
}
