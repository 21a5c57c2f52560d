//! Runs the manual's runbooks for installing the service and rotating its secrets, on two hosts
//! with real systemd.

mod disasters;
mod host;
mod small_installation;

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use etcd_client::{Certificate, Identity, TlsOptions};
use etcd_local::cluster::{self, ClusterOptions};
use etcd_tests::scheduler::LOOK_AGAIN;
use etcd_tests::witness::Witness;
use etcd_tests::{Service, ZooKeeper, programs};

use crate::stores::{self, Server};
use host::Host;

const INSTALLATION_GUIDE: &str = include_str!("../../../docs/getting-started/mesos.md");
const CONNECT_GUIDE: &str = include_str!("../../../docs/operations/connect.md");
const ROTATION_GUIDE: &str = include_str!("../../../docs/security/rotation.md");
const READ_TOKEN: &str = "read-token-0123456789";
/// A shell command that succeeds once the standby is ready and the status has no warnings.
const SETTLED_CHECK: &str = "dcos-etcd status >/tmp/status && grep ', ready$' /tmp/status && ! grep -A 9 Warnings /tmp/status";

/// Builds the Debian packages and an etcd archive, and puts them on `host` where the manual expects
/// them.
fn prepare_packages(host: &Host) {
    let built = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packages/build"))
        .args([
            programs::own_directory().unwrap(),
            host.path("/root/target/packages"),
        ])
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
        .output()
        .unwrap();
    assert!(built.status.success(), "{built:?}");
    let packed = Command::new("tar")
        .args(["-I", "gzip -1", "--transform", "s,^,release/,", "-chf"])
        .arg(host.path("/root/etcd-v3.7.5-linux-amd64.tar.gz"))
        .args(["etcd", "etcdctl", "etcdutl"])
        .current_dir(programs::etcd_directory().unwrap())
        .status();
    assert!(packed.unwrap().success());
}

/// Returns the first shell code block of a manual page that contains `words`.
fn shell_block(page: &str, words: &str) -> String {
    let mut blocks = page
        .split("```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| block.strip_prefix("sh\n"));
    let block = blocks
        .find(|block| block.contains(words))
        .unwrap_or_else(|| panic!("no block has {words}"));
    block.trim_end().to_owned()
}

struct Site {
    hosts: [Host; 2],
    s3: Option<Server>,
    zookeeper: ZooKeeper,
    service: Service,
    /// Pairs of an example value in the manual and the value that replaces it in this test.
    substitutions: Vec<(&'static str, String)>,
}

impl Site {
    /// Sets up the runbook's prerequisites: Mesos, ZooKeeper, an S3 server, and two hosts with the
    /// packages and credentials.
    async fn prepare() -> Self {
        let options = ClusterOptions::of(vec![cluster::Host::new().root_disk(32_000); 3])
            .with_host_networks()
            .secured(cluster::MesosTls::Off);
        let service = Service::on(options).await.unwrap();
        let cluster = &service.cluster;
        let zookeeper = ZooKeeper::beside(cluster, cluster.lease().ip(15))
            .await
            .unwrap();
        let hosts = [16, 17].map(|number| Host::boot(cluster, number));
        let [first, second] = &hosts;
        prepare_packages(first);
        first.run("ssh-keygen -qN '' -t ed25519 -f .ssh/id_ed25519 && cp .ssh/id_ed25519.pub .ssh/authorized_keys");
        assert!(
            Command::new("cp")
                .arg("-aT")
                .args([first.path("/root"), second.path("/root")])
                .status()
                .unwrap()
                .success()
        );

        let s3 = cluster.lease().address(1, 9000);
        let profile = format!(
            "[default]\naws_access_key_id=first\naws_secret_access_key=secret\nregion=us-east-1\nendpoint=http://{s3}\n"
        );
        first.write("/root/.aws/credentials", &profile);
        first.write(
            "/etc/etcd-mesos/mesos-credential",
            "etcd-principal first-secret",
        );
        first.write("/etc/etcd-mesos/root-password", "first-password");
        fs::create_dir_all(service.root().join("s3/example-bucket")).unwrap();
        let flags = format!(
            "{} --zookeeper {} --set node.cpus=1 --set node.mem=512 --set etcd.tls_extra_names={} \
             --set scheduler.mesos_credential=/etc/etcd-mesos/mesos-credential --set etcd.root_password=/etc/etcd-mesos/root-password",
            cluster.master_address(),
            zookeeper.place(),
            second.address
        );
        let substitutions = vec![
            (
                "zk://10.0.1.1:2181,10.0.1.2:2181,10.0.1.3:2181/mesos",
                flags,
            ),
            ("10.0.0.1", first.address.to_string()),
            ("10.0.0.2", second.address.to_string()),
            ("10.0.0.9", second.address.to_string()),
            ("READ_TOKEN", READ_TOKEN.to_owned()),
        ];
        let mut site = Site {
            hosts,
            s3: None,
            zookeeper,
            service,
            substitutions,
        };
        site.serve_s3("--auth-key=first,secret --auth-key=NEW_ID,NEW_SECRET")
            .await;
        site
    }

    async fn serve_s3(&mut self, keys: &str) {
        let address = SocketAddr::from(self.service.cluster.lease().address(1, 9000));
        self.s3 = None;
        for _ in (0..100).take_while(|_| TcpStream::connect(address).is_ok()) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        self.s3 = Some(
            stores::serve("s3", &self.service.root().join("s3"), address, keys).await,
        );
    }

    /// Returns the shell code block of a manual page that contains `words`, with this test's
    /// addresses substituted.
    fn block(&self, page: &str, words: &str) -> String {
        self.substitutions
            .iter()
            .fold(shell_block(page, words), |block, (from, to)| {
                block.replace(from, to)
            })
    }

    #[track_caller]
    fn run_manual_block(&self, page: &str, words: &str) -> String {
        self.hosts[0].run(&self.block(page, words))
    }

    fn install(&self) {
        let [first, second] = &self.hosts;
        let blocks = ["apt install", "init --masters", "dcos-etcd doctor"]
            .map(|words| self.block(INSTALLATION_GUIDE, words));
        let commands = blocks.join("\n").replace("\\\n", " ");
        assert!(
            commands.lines().count() <= 8 && !commands.contains(['&', ';']),
            "{commands}"
        );
        first.run(&blocks[0]);

        let refused = first.output(&format!(
            "{} --set etcd.client_port=2479 --set node.mem=99999",
            blocks[1]
        ));
        let report = String::from_utf8_lossy(&refused.stdout);
        assert!(
            refused.status.code() == Some(1) && report.contains("lacks port 2479, 9"),
            "{refused:?}"
        );
        first.write("/root/wrong", "etcd-principal wrong");
        first.run(&format!("{} --set scheduler.mesos_credential=/root/wrong | grep 'FAILED.*accepts no secret'", blocks[1]));
        assert!(!first.path("/etc/etcd-mesos/ca.key").exists());
        first.run(&blocks[1]);
        first.run(&blocks[2]);
        assert_eq!(
            first.run("cd /etc/etcd-mesos; stat -c '%U:%G %a' ca.key api.key options.json tokens *-credential* | uniq; stat -c %a api-ca.key; cd"),
            "root:etcd-mesos 640\n600\n"
        );

        second.run(&blocks[0]);
        let refused = second.output(
            &blocks[1].replace("~/.aws/credentials", "<(echo AWS_ACCESS_KEY_ID=x)"),
        );
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("already has the service"),
            "{refused:?}"
        );
        second.run(&self.block(INSTALLATION_GUIDE, "scp"));
        first.wait_for(SETTLED_CHECK);
        self.run_manual_block(INSTALLATION_GUIDE, "--cn root");
        self.run_manual_block(INSTALLATION_GUIDE, "put /app/hello");
        assert_eq!(
            first.run("etcdctl get /app/hello --print-value-only"),
            "world\n"
        );
    }

    fn root_identity(&self, directory: &str) -> Option<TlsOptions> {
        let read = |name: &str| {
            fs::read(self.hosts[0].path(&format!("/root/{directory}/{name}"))).unwrap()
        };
        let identity = Identity::from_pem(read("root.crt"), read("root.key"));
        Some(
            TlsOptions::new()
                .ca_certificate(Certificate::from_pem(read("ca.crt")))
                .identity(identity),
        )
    }

    fn rotate_api_secrets(&self) {
        let [first, second] = &self.hosts;
        self.run_manual_block(ROTATION_GUIDE, "add tokens");
        self.run_manual_block(ROTATION_GUIDE, "sed -i 1d tokens");
        let serial = |host: &Host| {
            first.run(&format!(
                "openssl s_client -connect {}:8080 2>&1 | openssl x509 -noout -serial",
                host.address
            ))
        };
        let old_serial = serial(first);
        self.run_manual_block(ROTATION_GUIDE, "--renew-api-certificate");
        for host in [first, second] {
            assert_ne!(serial(host), old_serial);
            let url = format!("https://{}:8080", host.address);
            first.run(&format!("ETCDFW_TOKEN=$(sed -n 's/^write://p' ~/old/tokens) dcos-etcd status --url {url}; [ $? = 77 ]"));
        }
    }

    fn rotate_state_secrets(&self) {
        let first = &self.hosts[0];
        let export = |key: &str| {
            format!("dcos-etcd tls export-ca --key-file {key} --out /tmp/cas")
        };
        first.run(
            &self
                .block(ROTATION_GUIDE, "add ca.key")
                .replace("push zookeeper-credentials ca.key", ""),
        );
        first.wait_for(
            "[ $(dcos-etcd status --json | grep -c '\"rotation_waits\"') = 2 ]",
        );
        first.run(&export("~/old/ca.key"));
        first.run("push zookeeper-credentials ca.key");
        first.wait_for(SETTLED_CHECK);
        self.run_manual_block(ROTATION_GUIDE, "keep_last zookeeper-credentials");
        first.wait_for(&format!(
            "{} && ! {}",
            export("ca.key"),
            export("~/old/ca.key")
        ));
        let (scheduler_address, old_credentials_flag) = (
            first.address,
            "--set scheduler.zookeeper_credentials=/root/old/zookeeper-credentials",
        );
        // Wait until ZooKeeper rejects the old credentials. The invalid `etcd_dir` keeps `init`
        // from writing them into the options while they still work.
        first.wait_for(&format!("etcd-scheduler init --schedulers {scheduler_address} {old_credentials_flag} --set scheduler.etcd_dir=/none | grep 'ZooKeeper: not authorized'"));
    }

    async fn rotate_store_secrets(&mut self) {
        let old_backup = self.hosts[0].run("dcos-etcd backup list --json");
        let old_backup: etcd_api::backups::BackupList =
            serde_json::from_str(&old_backup).unwrap();
        self.run_manual_block(ROTATION_GUIDE, "NEW_ID");
        self.serve_s3("--auth-key=NEW_ID,NEW_SECRET").await;
        self.run_manual_block(ROTATION_GUIDE, "--backup-key");
        let first = &self.hosts[0];
        first.run(&format!(
            "dcos-etcd backup verify {}",
            old_backup.backups[0].id
        ));
        let keys = first.run("sed -n 's/^AGE_SECRET_KEY=//p' backup-credentials | tee /tmp/keys; head -n 1 /tmp/keys >/tmp/old-key");
        assert_eq!(keys.lines().count(), 2);
        let copy = "cp \"$(find s3 -name '*.tar.gz.age' | sort | tail -n 1)\" \"$0\"";
        let copied = Command::new("sh")
            .args(["-c", copy])
            .arg(first.path("/tmp/newest"))
            .current_dir(self.service.root())
            .status();
        assert!(copied.unwrap().success());
        first.run("age -d -i /tmp/keys /tmp/newest >/dev/null && ! age -d -i /tmp/old-key /tmp/newest");

        first.run("cp backup-credentials /tmp/good; echo nonsense >backup-credentials");
        first.wait_for("dcos-etcd status | grep 'previous credentials'");
        first.run("dcos-etcd backup create && cat /tmp/good >backup-credentials");
    }

    async fn rotate_mesos_credential(&mut self) {
        self.run_manual_block(ROTATION_GUIDE, "add mesos-credential");
        self.service
            .cluster
            .security()
            .unwrap()
            .set_secret("NEW_SECRET")
            .unwrap();
        self.service.cluster.master().restart().await.unwrap();
        self.hosts[0].wait_for("[ $(journalctl -u etcd-mesos | grep -c 'subscribed to Mesos') -ge 2 ] && dcos-etcd health");
        self.run_manual_block(ROTATION_GUIDE, "keep_last mesos-credential");
    }

    fn rotate_users(&self) {
        let first = &self.hosts[0];
        let log_in =
            |password: &str| format!("etcdctl --user root:{password} get /app/hello");
        first.wait_for(&log_in("first-password"));
        self.run_manual_block(ROTATION_GUIDE, "> root-password");
        first.wait_for(&log_in("$(cat root-password)"));
        first.run(&format!("! {}", log_in("first-password")));

        let as_app = "ETCDCTL_CERT=~/app/app.crt ETCDCTL_KEY=~/app/app.key etcdctl";
        first.run(&format!(
            "{as_app} watch --rev 1 /app/hello >/tmp/watch 2>&1 &"
        ));
        first.wait_for("grep world /tmp/watch");
        self.run_manual_block(ROTATION_GUIDE, "user delete app");
        first.wait_for("grep 'permission denied' /tmp/watch");
        first.run(&format!("! {as_app} get /app/hello"));
    }
}

// Shell commands block the test's thread, so the etcd clients and the S3 server need a worker
// thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn it_is_installed_in_eight_commands_and_every_secret_is_rotated_under_a_writer() {
    let mut site = Site::prepare().await;
    site.install();

    let [first, second] = &site.hosts;
    site.run_manual_block(ROTATION_GUIDE, "push()");
    first.run(&format!(
        "echo read:{READ_TOKEN} >>tokens && push tokens && cp -a . ~/old"
    ));
    second.run("! systemctl is-enabled etcd-balancer");
    second.run(&site.block(CONNECT_GUIDE, "etcd-balancer"));
    let balancer = vec![format!("https://{}:23790", second.address)];
    first.wait_for(&format!(
        "ETCDCTL_ENDPOINTS={} etcdctl get /app/hello",
        balancer[0]
    ));
    let witness = Witness::start_at(balancer.clone(), site.root_identity("root"))
        .await
        .unwrap();

    site.rotate_api_secrets();
    site.rotate_state_secrets();
    site.rotate_store_secrets().await;
    site.rotate_mesos_credential().await;
    site.rotate_users();
    let [first, second] = &site.hosts;
    first.run("dcos-etcd plan start rotate-ca");
    first.wait_for("dcos-etcd plan status rotate-ca | grep 'plan resume rotate-ca'");
    first.run("dcos-etcd tls issue --cn root --out ~/new");
    witness.members_are_at(balancer, site.root_identity("new"));
    first.run("dcos-etcd plan resume rotate-ca && dcos-etcd plan watch rotate-ca");
    first.run("! ETCDCTL_CACERT=~/new/ca.crt timeout 20 etcdctl get /app/hello");

    // Restart both schedulers in the documented order, to check that they start with only the new
    // secrets.
    first.run("dcos-etcd update start --set backup.keep_last=9 && echo >>options.json");
    first.wait_for("dcos-etcd status --json | grep 'which is active, started: /etc/etcd-mesos/options.json'");
    second.run("systemctl restart etcd-mesos");
    first.wait_for("sleep 3; dcos-etcd status | grep ', ready$'");
    first.run("systemctl restart etcd-mesos && dcos-etcd endpoints api && dcos-etcd update cancel");
    first.wait_for(SETTLED_CHECK);
    first.run(&format!(
        "grep '{}:8080.*, ready$' /tmp/status",
        first.address
    ));
    first.wait_for("dcos-etcd doctor");

    let observations = witness.finish().await.unwrap();
    println!("{}", observations.summary());
    observations.check().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_installation_passes_test_cluster() {
    let site = Site::prepare().await;
    site.install();
    let first = &site.hosts[0];
    fs::copy(
        programs::own_program("etcd-test-cluster").unwrap(),
        first.path("/usr/bin/etcd-test-cluster"),
    )
    .unwrap();
    first.run(
        "etcdctl del /app/hello && dcos-etcd update start --set backup.continuous=false",
    );
    first.wait_for(
        "dcos-etcd backup delete latest --yes; dcos-etcd backup list | grep 'no backups'",
    );
    first.run("(etcd-test-cluster etcd >table 2>log && echo 0 >code || echo 1 >code) >/dev/null 2>&1 &");
    first.wait_for("[ -s code ] || grep 'backup create' log");
    first.wait_for("[ -s code ]");
    assert_eq!(
        first.run("cat table log >&2; cat code; grep -c '| passed |' table"),
        "0\n5\n"
    );
}
