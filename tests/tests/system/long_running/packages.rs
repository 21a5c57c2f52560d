//! Installs the Debian packages as the installation guide describes, in a Debian chroot next to a
//! Mesos cluster. The chroot has no systemd, so the test itself starts and stops the unit's
//! command.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use etcd_api::status::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, LocalCluster};
use etcd_tests::service::{PATIENCE, member_ids, task_ids};
use etcd_tests::witness::Witness;
use etcd_tests::{admission, etcd, programs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::previous_release::{self, VERSIONS, is_well};

const TOKENS: &str = "/etc/etcd-mesos/tokens";

/// A Debian root file system in a directory, for use with `chroot`.
struct Debian(PathBuf);

impl Debian {
    fn new(release: &str, packages: &[&str], directory: PathBuf) -> Self {
        let cache = etcd_local::cache_directory().unwrap();
        let progress = |step: &str| eprintln!("{step}");
        etcd_local::setup::debian::create_custom_root_fs(
            release, packages, &cache, &directory, &progress,
        )
        .unwrap();
        // Install etcd in `/opt/etcd`, where an operator would unpack it.
        let etcd = directory.join("opt/etcd");
        fs::create_dir_all(&etcd).unwrap();
        for binary in ["etcd", "etcdctl", "etcdutl"] {
            let from = programs::etcd_directory().unwrap().join(binary);
            fs::copy(from, etcd.join(binary)).unwrap();
        }
        Debian(directory)
    }

    /// Returns a command that runs in the chroot as `user`. It has its own mount namespace, so only
    /// it sees the `/proc` that is mounted there.
    fn command(&self, user: &str, arguments: &[&str]) -> Command {
        let chroot_script = r#"mount --bind /proc "$1/proc"; root=$1; user=$2; shift 2
                        exec chroot --userspec="$user" "$root" "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-euc", chroot_script, "sh"]);
        command.arg(&self.0).arg(user).args(arguments);
        command
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.env("DEBIAN_FRONTEND", "noninteractive");
        command.stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command("root", arguments).output().unwrap()
    }

    fn succeed(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Builds both Debian packages from the directory `binaries`. The version defaults to that of
    /// `Cargo.toml`.
    fn build(&self, binaries: &Path, version: Option<&str>) {
        let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let built = Command::new(project.join("packages/build"))
            .arg(binaries)
            .arg(self.0.join("tmp"))
            .args(version)
            // Skip the compression, which makes the packages of a release smaller but takes
            // minutes.
            .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
            .output()
            .unwrap();
        assert!(built.status.success(), "{built:?}");
    }

    /// Installs the packages `etcd-mesos` and `dcos-etcd` in this version.
    fn install(&self, version: &str) {
        // Skip recommended packages, which would have to be downloaded from the internet.
        let install = "apt-get install -y --no-install-recommends";
        let line = format!("{install} /tmp/*_{version}_*.deb");
        self.succeed(&["sh", "-c", &line]);
        let installed =
            self.succeed(&["dpkg-query", "--show", "dcos-etcd", "etcd-mesos"]);
        assert_eq!(
            installed,
            format!("dcos-etcd\t{version}\netcd-mesos\t{version}\n")
        );
    }

    /// Starts the scheduler with the command line and the user of its systemd unit.
    fn start(&self) -> SchedulerProcess {
        let unit = self.0.join("usr/lib/systemd/system/etcd-mesos.service");
        let unit = fs::read_to_string(unit).unwrap();
        let value = |name: &str| {
            let mut lines = unit.lines();
            lines.find_map(|line| line.strip_prefix(name)).unwrap()
        };
        let words: Vec<&str> = value("ExecStart=").split(' ').collect();
        let mut command = self.command(value("User="), &words);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        SchedulerProcess(command.spawn().unwrap())
    }

    fn cli(&self, url: &str, arguments: &[&str]) -> Output {
        let all = ["dcos-etcd", "--url", url, "--token-file", TOKENS];
        self.run(&[&all[..], arguments].concat())
    }

    async fn wait_until_well(&self, url: &str) -> ServiceStatus {
        let started = Instant::now();
        loop {
            let answer = self.cli(url, &["status", "--json"]);
            let status = serde_json::from_slice(&answer.stdout).ok();
            if let Some(status) = status.filter(is_well) {
                return status;
            }
            assert!(started.elapsed() < PATIENCE, "{answer:?}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// The scheduler's process. It is killed when it is dropped.
struct SchedulerProcess(Child);

impl SchedulerProcess {
    /// Stops the scheduler with SIGTERM, as systemd does, and asserts that it exits successfully.
    fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for SchedulerProcess {
    fn drop(&mut self) {
        // Errors are ignored, because the process has usually exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A service that was installed from the packages of the previous release, with options from both
/// its options file and `update start`.
struct InstalledService {
    scheduler: Option<SchedulerProcess>,
    debian: Debian,
    url: String,
    status: ServiceStatus,
    _cluster: LocalCluster,
}

impl InstalledService {
    /// Installs and starts the service. `previous` is the directory with the binaries to package as
    /// the previous release.
    async fn from_previous_binaries(previous: &Path) -> Self {
        admission::wait_for_cpu_capacity();
        let cluster = LocalCluster::start(ClusterOptions::with_agents(3))
            .await
            .unwrap();
        let debian = Debian::new("bookworm", &[], cluster.root().join("debian"));
        debian.build(previous, Some(VERSIONS[0]));
        debian.build(&programs::own_directory().unwrap(), None);
        debian.install(VERSIONS[0]);
        let listen = cluster.lease().address(1, 8080).to_string();
        let url = format!("http://{listen}");
        let masters = format!("s/127.0.0.1:5050/{}/", cluster.master_address());
        let listens = format!("s/127.0.0.1:8080/{listen}/");
        let options = "/etc/etcd-mesos/options.json";
        debian.succeed(&["sed", "-i", "-e", &masters, "-e", &listens, options]);

        let scheduler = Some(debian.start());
        let status = debian.wait_until_well(&url).await;
        etcd::put(&status, "key", "value").await.unwrap();
        fs::write(debian.0.join("tmp/set.json"), updated_options().to_string()).unwrap();
        let changed = debian.cli(&url, &["update", "start", "--options=/tmp/set.json"]);
        assert!(changed.status.success(), "{changed:?}");
        InstalledService {
            scheduler,
            debian,
            url,
            status,
            _cluster: cluster,
        }
    }

    /// Upgrades to the current version, and checks that the members, the data and the options are
    /// preserved.
    async fn upgrade(&mut self) -> ServiceStatus {
        self.scheduler.take().unwrap().stop();
        self.debian.install(VERSIONS[1]);
        self.scheduler = Some(self.debian.start());
        let after = self.debian.wait_until_well(&self.url).await;
        assert_eq!(member_ids(&after), member_ids(&self.status));
        let kept = etcd::get(&after, "key").await.unwrap();
        assert_eq!(kept.as_deref(), Some("value"));
        let options = self.debian.cli(&self.url, &["describe"]).stdout;
        let options: Value = serde_json::from_slice(&options).unwrap();
        assert_eq!(options["service"], updated_options()["service"]);
        after
    }
}

fn updated_options() -> Value {
    json!({"service": {"replace_after": 3600}})
}

/// Both package versions have the binaries of this build, so no member restarts.
#[tokio::test]
async fn installed_started_upgraded_and_removed() {
    let mut installed =
        InstalledService::from_previous_binaries(&programs::own_directory().unwrap())
            .await;
    let after = installed.upgrade().await;
    assert_eq!(task_ids(&after), task_ids(&installed.status));

    installed.scheduler.take().unwrap().stop();
    let debian = &installed.debian;
    let licenses = std::fs::read_to_string(
        debian
            .0
            .join("usr/share/doc/etcd-mesos/THIRD-PARTY-LICENSES"),
    );
    assert!(licenses.unwrap().contains("Tokio Contributors"));
    let output = debian.succeed(&["apt-get", "purge", "-y", "etcd-mesos"]);
    assert!(output.contains("The etcd members keep running"), "{output}");
    let kept = etcd::get(&installed.status, "key").await.unwrap();
    assert_eq!(kept.as_deref(), Some("value"));
    assert!(debian.0.join("var/lib/etcd-mesos/scheduler.redb").exists());
    assert!(!debian.0.join(TOKENS.trim_start_matches('/')).exists());
}

/// The previous release has a different executor binary, so the upgrade restarts the members one at
/// a time.
#[tokio::test]
async fn from_the_previous_release() {
    let [previous, _] = previous_release::programs();
    let mut installed = InstalledService::from_previous_binaries(&previous).await;
    let tasks = task_ids(&installed.status);
    let witness = Witness::start(&installed.status).await.unwrap();
    let after = installed.upgrade().await;
    assert_eq!(after.version, VERSIONS[1]);
    assert!(task_ids(&after).iter().all(|it| !tasks.contains(it)));
    let observations = witness.finish().await.unwrap();
    println!("{}", observations.summary());
    observations.check().unwrap();
}

/// The packages of `make dist` must resolve host names when `libnss-myhostname` is installed. A
/// statically linked glibc crashed in that NSS module.
#[tokio::test]
async fn those_of_make_dist_resolve_names_on_debian_13() {
    admission::wait_for_cpu_capacity();
    let cluster = LocalCluster::start(ClusterOptions::with_agents(3))
        .await
        .unwrap();
    let debian = Debian::new(
        "trixie",
        &["libnss-myhostname"],
        cluster.root().join("debian"),
    );
    for package in ["etcd-mesos", "dcos-etcd"] {
        let name = format!("{package}_{}_amd64.deb", VERSIONS[1]);
        fs::copy(
            crate::dist::verified_release_file(&name),
            debian.0.join("tmp").join(name),
        )
        .unwrap();
    }
    debian.install(VERSIONS[1]);
    debian.succeed(&["grep", "myhostname", "/etc/nsswitch.conf"]);
    let master = cluster.master_address();
    let listen = cluster.lease().address(1, 8080);
    fs::write(
        debian.0.join("etc/hosts"),
        format!(
            "{} master.test\n{} scheduler.test\n",
            master.ip(),
            listen.ip()
        ),
    )
    .unwrap();
    fs::write(
        debian.0.join("etc/resolv.conf"),
        format!("nameserver {}\noptions timeout:1\n", cluster.lease().ip(99)),
    )
    .unwrap();
    let edit = format!(
        r#"s/127.0.0.1:5050/missing.test:5050", "master.test:{}/; s/127.0.0.1:8080/{listen}/"#,
        master.port()
    );
    debian.succeed(&["sed", "-i", &edit, "/etc/etcd-mesos/options.json"]);
    let scheduler = debian.start();
    debian.wait_until_well("http://scheduler.test:8080").await;
    let failed = debian.cli("http://missing.test:8080", &["status"]);
    assert_eq!(failed.status.code(), Some(69), "{failed:?}");
    scheduler.stop();
}
