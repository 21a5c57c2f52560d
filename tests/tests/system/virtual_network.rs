//! Tests of members on a virtual network. Each container gets a new IP address at every start, so
//! peers and clients use DNS names.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Output, Stdio};

use anyhow::{Result, ensure};
use etcd_api::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Isolation};
use etcd_local::waiting::{Look, wait_until};
use etcd_tests::service::{PATIENCE, has_its_task_of, is_healthy, member_ids};
use etcd_tests::{Service, programs};
use serde_json::json;
use tokio::process::{Child, Command};

use crate::long_running::etcd_versions::{all_run, restart_with_etcd};

/// A script that writes keys until it is killed, and prints each key whose write was acknowledged.
const WRITER_SCRIPT: &str = "n=0
    while :; do
        n=$((n + 1))
        \"$ETCDCTL\" put written/$n $n >/dev/null 2>&1 && echo written/$n
    done";

/// Runs etcdctl on the scheduler's host, where the members' DNS names resolve.
struct Clients {
    command_prefix: Vec<OsString>,
    endpoints: String,
    acknowledged_keys_file: PathBuf,
}

impl Clients {
    fn new(service: &Service, status: &ServiceStatus) -> Self {
        let urls = status.pods.iter().filter_map(|pod| pod.client_url.clone());
        Clients {
            command_prefix: service.cluster.on_schedulers_host().to_vec(),
            endpoints: urls.collect::<Vec<_>>().join(","),
            acknowledged_keys_file: service.root().join("acknowledged"),
        }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.command_prefix[0]);
        command.args(&self.command_prefix[1..]).args(arguments);
        command
            .env("ETCDCTL", etcdctl())
            .env("ETCDCTL_ENDPOINTS", &self.endpoints)
            .env("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    fn start_writer(&self) -> Result<Child> {
        let acknowledged = File::create(&self.acknowledged_keys_file)?;
        let mut writer = self.command(&["sh", "-c", WRITER_SCRIPT]);
        Ok(writer.stdout(acknowledged).spawn()?)
    }

    /// Waits until a linearizable read succeeds. DNS and the VIP lag behind the members.
    async fn wait_until_served(&self) -> Result<()> {
        let binary = etcdctl();
        wait_until("a read succeeds", PATIENCE, async || {
            let output = self
                .command(&[binary.as_str(), "get", "key"])
                .output()
                .await?;
            Ok(match output.status.success() {
                true => Look::Reached(()),
                false => {
                    Look::NotYet(String::from_utf8_lossy(&output.stderr).into_owned())
                }
            })
        })
        .await
    }

    /// Returns the keys whose writes were acknowledged, and the keys that etcd has now.
    async fn keys(&self) -> Result<[BTreeSet<String>; 2]> {
        self.wait_until_served().await?;
        let binary = etcdctl();
        let arguments = [&binary, "get", "--prefix", "written/", "--keys-only"];
        let Output { stdout, stderr, .. } = self.command(&arguments).output().await?;
        ensure!(!stdout.is_empty(), "{}", String::from_utf8_lossy(&stderr));
        let lines = |text: &str| {
            let lines = text.lines().filter(|line| !line.is_empty());
            lines.map(str::to_owned).collect()
        };
        let acknowledged = fs::read_to_string(&self.acknowledged_keys_file)?;
        Ok([lines(&acknowledged), lines(&String::from_utf8(stdout)?)])
    }
}

fn etcdctl() -> String {
    let directory = programs::etcd_directory().unwrap();
    directory.join("etcdctl").display().to_string()
}

/// Reboots the hosts of all members at once. A member's DNS name does not resolve until its new
/// task runs.
async fn restart_all_members(service: &mut Service) {
    let before = service.wait_until_healthy().await.unwrap();
    let hosts: Vec<&String> = before
        .pods
        .iter()
        .filter_map(|pod| pod.host.as_ref())
        .collect();
    let mut agents: Vec<_> = service.cluster.agents().iter_mut().collect();
    agents.retain(|agent| hosts.contains(&&agent.config().hostname));
    for agent in &mut agents {
        agent.host_reboot().unwrap();
    }
    for agent in agents {
        agent.start_again().unwrap();
    }
    let restarted = |status: &ServiceStatus| {
        is_healthy(status) && !status.pods.iter().any(|pod| has_its_task_of(&before, pod))
    };
    let after = service
        .wait_for("all members have restarted", restarted)
        .await
        .unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
}

#[tokio::test]
async fn a_service_lives_on_a_virtual_network() {
    Isolation::Linux.check().unwrap();
    let options = ClusterOptions::with_agents(4).isolation(Isolation::Linux);
    let mut service = Service::on(options).await.unwrap();
    service.set_option("service", "virtual_network_enabled", json!(true));
    let [older, newer] = ["3.6", "3.7"].map(|it| programs::etcd_of(it).unwrap());
    service.set_option("scheduler", "etcd_dir", json!(older.dir));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();

    let command_line = service.command_line().unwrap();
    let clients = Clients::new(&service, &before);
    let vip_clients = Clients {
        endpoints: "http://api.etcd.l4lb.thisdcos.directory:2379".to_owned(),
        ..Clients::new(&service, &before)
    };
    vip_clients.wait_until_served().await.unwrap();
    let mut writer = clients.start_writer().unwrap();
    for words in ["pod replace etcd-1 --wait", "backup create"] {
        command_line.succeed(words).await.unwrap();
    }

    restart_with_etcd(&mut service, &newer.dir).await;
    let upgraded = |status: &ServiceStatus| all_run(status, &newer.version);
    let status = service.wait_for("all are newer", upgraded).await.unwrap();

    // Lose a host permanently, with its member and volume.
    let lost_host = status.pods[0].host.clone();
    let mut agents = service.cluster.agents().iter_mut();
    let agent = agents.find(|agent| Some(&agent.config().hostname) == lost_host.as_ref());
    agent.unwrap().host_reboot().unwrap();
    let host = lost_host.as_deref().unwrap();
    service.mark_agent_gone(host).await.unwrap();
    let moved =
        |status: &ServiceStatus| is_healthy(status) && status.pods[0].host != lost_host;
    service
        .wait_for("etcd-0 is elsewhere", moved)
        .await
        .unwrap();

    // Enable TLS. The switch pauses halfway, so that clients can keep using http until all have
    // moved to https.
    let file = service.root().join("tls.json");
    fs::write(&file, json!({"etcd": {"tls_enabled": true}}).to_string()).unwrap();
    let update = format!("update start --options={} --wait", file.display());
    let halfway = command_line.run(&update).await.unwrap();
    assert_eq!(halfway.code, 1, "{halfway:?}");
    assert!(
        halfway.error.contains("dcos-etcd: paused: ")
            && halfway.error.contains("plan resume switch-tls"),
        "{halfway:?}"
    );
    writer.kill().await.unwrap();
    for words in ["plan resume switch-tls", "plan watch switch-tls"] {
        command_line.succeed(words).await.unwrap();
    }
    // With peer TLS, a member is refused until its name resolves to its new address.
    restart_all_members(&mut service).await;
    let after = service.wait_until_healthy().await.unwrap();
    let clients = Clients::new(&service, &after);
    let [acknowledged, present] = clients.keys().await.unwrap();
    let missing: Vec<&String> = acknowledged.difference(&present).collect();
    assert!(missing.is_empty(), "{missing:?} of {}", acknowledged.len());

    command_line
        .succeed("restore latest --yes --wait")
        .await
        .unwrap();
    let [acknowledged, present] = clients.keys().await.unwrap();
    assert!(present.is_subset(&acknowledged), "{present:?}");
}
