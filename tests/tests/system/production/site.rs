//! Deploys the shipped production example for Mesos, with only its addresses, paths and sizes
//! changed.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use etcd_local::cluster::{ClusterOptions, Host, Isolation, MesosTls};
use etcd_local::mesos::SchedulerCgroup;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE, TOKEN};
use etcd_tests::witness::client_urls;
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper, tls};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::continuous::KEY;
use crate::previous_release::is_well;
use crate::shell::Shell;
use crate::stores::{self, Server};

const EXAMPLE: &str = include_str!("../../../../config/examples/production-mesos.json");
pub(crate) const ZOOKEEPER_HOST: u8 = 15;
pub(crate) const SCHEDULER_HOSTS: [u8; 2] = [16, 17];
/// The schedulers' memory limit. It is below the package's default for `scheduler.mem`, which
/// includes memory for `rclone` that an S3 store does not need.
const SCHEDULER_MEM_MB: u64 = 128;

pub(crate) struct Site {
    // The fields are dropped in this order, so the schedulers stop before the services that they
    // use.
    pub(crate) schedulers: [Scheduler; 2],
    _cgroups: Vec<SchedulerCgroup>,
    pub(crate) s3: Server,
    _zookeeper: (ZooKeeper, TempDir),
    /// Provides the Mesos cluster. Its built-in scheduler is never started, because `schedulers`
    /// run instead.
    pub(crate) service: Service,
    /// A shell whose CLI is configured with the addresses of both schedulers.
    pub(crate) shell: Shell,
}

/// Writes the secret files that the example's options name, and returns the CA certificate of the
/// API as PEM.
fn write_secrets(
    directory: &Path,
    schedulers: [SocketAddrV4; 2],
    s3: SocketAddrV4,
) -> String {
    let (ca, issuer) = tls::authority().unwrap();
    let key = KeyPair::generate().unwrap();
    let names =
        CertificateParams::new(schedulers.map(|address| address.ip().to_string()))
            .unwrap();
    let credentials = format!(
        "AWS_ENDPOINT=http://{s3}\nAWS_REGION=us-east-1\nAWS_ACCESS_KEY_ID=tester\n\
         AWS_SECRET_ACCESS_KEY=secret\nAGE_SECRET_KEY={KEY}\n"
    );
    for (name, content) in [
        ("api-ca.crt", ca.clone()),
        ("api.crt", names.signed_by(&key, &issuer).unwrap().pem()),
        ("api.key", key.serialize_pem()),
        ("tokens", format!("write:{TOKEN}")),
        ("ca.key", "0123456789abcdef".repeat(4)),
        ("zookeeper-credentials", "etcd:secret".to_owned()),
        ("backup-credentials", credentials),
    ] {
        fs::write(directory.join(name), content).unwrap();
    }
    ca
}

impl Site {
    /// Starts Mesos, ZooKeeper, an S3 server and both schedulers. With [`Isolation::Linux`],
    /// ZooKeeper and each scheduler get a host of their own, which a test can cut off from the
    /// network.
    pub(crate) async fn start(agents: u8, isolation: Isolation, etcd_dir: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options =
            ClusterOptions::of(vec![Host::new().root_disk(32_000); agents.into()])
                .isolation(isolation)
                .secured(MesosTls::Off);
        let (service, zookeeper, masters) = if isolation == Isolation::Linux {
            // The master starts together with the hosts' network, before ZooKeeper can, so it runs
            // without ZooKeeper.
            let service = Service::on(options).await.unwrap();
            let address = service.cluster.lease().ip(ZOOKEEPER_HOST);
            let zookeeper = ZooKeeper::beside(&service.cluster, address).await.unwrap();
            let master = service.cluster.master_address().to_string();
            (service, zookeeper, master)
        } else {
            let zookeeper = ZooKeeper::start(Release::Debian, directory.path())
                .await
                .unwrap();
            let masters = zookeeper.url("mesos");
            let options = options
                .master_flag(format!("--zk={masters}"))
                .master_flag("--quorum=1");
            (Service::on(options).await.unwrap(), zookeeper, masters)
        };
        let root = service.root();
        let lease = service.cluster.lease();
        let addresses = SCHEDULER_HOSTS.map(|host| lease.address(host, 8080));
        let s3_address = lease.address(1, 9000);
        fs::create_dir_all(root.join("s3/example-bucket")).unwrap();
        let s3 = stores::serve(
            "s3",
            &root.join("s3"),
            s3_address.into(),
            "--auth-key=tester,secret",
        )
        .await;
        let ca = write_secrets(root, addresses, s3_address);
        let example = EXAMPLE.replace("/etc/etcd-mesos", root.to_str().unwrap());
        let example: Value = serde_json::from_str(&example).unwrap();
        let mut cgroups = Vec::new();
        let schedulers = addresses.map(|address| {
            let home = root.join(format!("scheduler-{}", address.ip()));
            let changes = json!({
                "node": {"cpus": 1, "mem": 512},
                "scheduler": {
                    "masters": masters,
                    "mesos_credential": service.cluster.security().unwrap().file("credential"),
                    "zookeeper": zookeeper.place(),
                    "listen": address.to_string(),
                    "etcd_dir": etcd_dir,
                    "state_dir": home.join("state"),
                },
            });
            let mut scheduler = Scheduler::new(&service.cluster, &home, 0).unwrap();
            scheduler
                .set_options_with_tls(etcd_config::merged(example.clone(), &changes), &ca)
                .unwrap();
            if let Some(network) = lease.network() {
                network.add_host(*address.ip(), root).unwrap();
                let cgroup =
                    SchedulerCgroup::create(address, 1.0, SCHEDULER_MEM_MB).unwrap();
                scheduler
                    .run_within([cgroup.enter(), network.enter(*address.ip())].concat());
                cgroups.push(cgroup);
            }
            scheduler.start_scheduler(None).unwrap();
            scheduler
        });
        let [first, second] = addresses;
        let variables = format!(
            "export ETCDFW_URL=https://{first},https://{second} ETCDFW_CA_FILE=../api-ca.crt"
        );
        let shell = Shell::for_service(&service, &variables);
        Site {
            schedulers,
            _cgroups: cgroups,
            s3,
            _zookeeper: (zookeeper, directory),
            service,
            shell,
        }
    }

    /// Waits until all members are healthy and no plan has work.
    pub(crate) async fn wait_until_settled(&mut self) -> ServiceStatus {
        let active = wait_for_active_scheduler(&mut self.schedulers, PATIENCE).await;
        self.schedulers[active]
            .wait_for("all is done", is_well)
            .await
            .unwrap()
    }

    /// Issues a certificate for `root`, which the shell's `etcdctl` also uses from now on.
    pub(crate) fn issue_certificate(&self) -> TlsOptions {
        self.shell
            .run("rm -rf tls; dcos-etcd tls issue --cn root --out tls");
        self.shell.run("echo export ETCDCTL_{CACERT=tls/ca.crt,CERT=tls/root.crt,KEY=tls/root.key} >client.env");
        let read = |name: &str| fs::read(self.shell.0.join("tls").join(name)).unwrap();
        TlsOptions::new()
            .ca_certificate(Certificate::from_pem(read("ca.crt")))
            .identity(Identity::from_pem(read("root.crt"), read("root.key")))
    }
}

pub(crate) async fn connect(status: &ServiceStatus, tls: &TlsOptions) -> Client {
    let options = ConnectOptions::new()
        .with_connect_timeout(Duration::from_secs(2))
        .with_timeout(Duration::from_secs(10))
        .with_tls(tls.clone());
    Client::connect(client_urls(status), Some(options))
        .await
        .unwrap()
}

/// Waits until exactly one scheduler is active and lists the other as its standby. Returns the
/// index of the active one.
pub(crate) async fn wait_for_active_scheduler(
    schedulers: &mut [Scheduler; 2],
    timeout: Duration,
) -> usize {
    let started = Instant::now();
    loop {
        for scheduler in schedulers.iter_mut() {
            assert!(scheduler.scheduler_runs(), "a scheduler has exited");
        }
        for (active, standby) in [(0, 1), (1, 0)] {
            if let Ok(status) = schedulers[active].status().await
                && status.standbys.len() == 1
                && status.mesos.since_ms.is_some()
                && let Ok((_, text)) = schedulers[standby].get("/v1/status").await
                && text.contains("standing by. The active one is")
            {
                return active;
            }
        }
        assert!(
            started.elapsed() < timeout,
            "no active scheduler with a standby within {timeout:?}"
        );
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
