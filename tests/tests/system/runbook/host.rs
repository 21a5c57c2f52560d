//! A Debian container with real systemd and sshd, which acts as a host in the test cluster's
//! network.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

use etcd_local::cluster::LocalCluster;
use etcd_tests::programs;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};

const BOOT_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/systemd/boot");
const PACKAGES: [&str; 7] = [
    "systemd",
    "openssh-server",
    "openssl",
    "age",
    "haproxy",
    "curl",
    "socat",
];

pub(super) struct Host {
    pub(super) address: Ipv4Addr,
    root: PathBuf,
    cgroup: PathBuf,
    /// The `unshare` process, whose child is the host's systemd.
    unshare: Child,
}

impl Host {
    pub(super) fn boot(cluster: &LocalCluster, number: u8) -> Self {
        let (address, network) = (
            cluster.lease().ip(number),
            cluster.lease().network().unwrap(),
        );
        network.add_host(address, cluster.root()).unwrap();
        let root = cluster.root().join(format!("host-{number}"));
        let cache = etcd_local::cache_directory().unwrap();
        etcd_local::setup::debian::create_custom_root_fs(
            "bookworm",
            &PACKAGES,
            &cache,
            &root,
            &|step| eprintln!("{step}"),
        )
        .unwrap();
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let hierarchy = mounts
            .lines()
            .find(|mount| mount.contains(" cgroup2 "))
            .expect("no cgroup2 hierarchy");
        let cgroup = Path::new(hierarchy.split(' ').nth(1).unwrap())
            .join(format!("etcd-test-{}-{address}", std::process::id()));
        let unshare = Command::new(programs::own_program("etcd-local").unwrap())
            .args(["guard", "--die-with", &std::process::id().to_string(), "--"])
            .args(network.enter(address))
            .arg(BOOT_SCRIPT)
            .args([&root, &cgroup])
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let host = Host {
            address,
            root,
            cgroup,
            unshare,
        };
        // Configure apt to ask no questions and to skip recommended packages, because no mirror is
        // reachable.
        host.write(
            "/etc/apt/apt.conf.d/99test",
            "APT::Get::Assume-Yes true; APT::Install-Recommends false;",
        );
        // Provide the CA bundle of `ca-certificates`, which the Debian packages only recommend.
        let ca_bundle = "/etc/ssl/certs/ca-certificates.crt";
        host.write(ca_bundle, &fs::read_to_string(ca_bundle).unwrap());
        host.write(
            "/root/.ssh/config",
            "StrictHostKeyChecking no\nLogLevel error\n",
        );
        let started = Instant::now();
        while !host.has_own_root()
            || !host.output("systemctl is-active ssh").status.success()
        {
            assert!(started.elapsed() < PATIENCE, "systemd has not booted");
            std::thread::sleep(LOOK_AGAIN);
        }
        host
    }

    /// Whether the host has switched to its own root directory. Until then, a command would see the
    /// files of the test machine.
    fn has_own_root(&self) -> bool {
        self.root.join(".booting").exists()
    }

    pub(super) fn path(&self, path_on_host: &str) -> PathBuf {
        self.root.join(path_on_host.trim_start_matches('/'))
    }

    pub(super) fn write(&self, path_on_host: &str, text: &str) {
        let path = self.path(path_on_host);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Runs `script` as root on the host. The working directory, exported variables and functions
    /// carry over from one call to the next.
    pub(super) fn output(&self, script: &str) -> Output {
        let pid = self.unshare.id();
        let systemd = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))
            .unwrap_or_default();
        let script = script.replace("\\\n", " ");
        // Check each line's exit code explicitly, because `bash -e` ignores the failure of a
        // command before `&&` or after `!`.
        let lines: Vec<String> = if script.contains("<<") {
            vec![script]
        } else {
            script
                .lines()
                .filter(|line| !line.trim().is_empty())
                .map(|line| format!("{{ {line}\n}} || exit"))
                .collect()
        };
        let script = format!(
            "cd; touch .session; . .session\n{}\n{{ export -p; declare -f; echo cd $PWD; }} >~/.session",
            lines.join("\n")
        );
        Command::new("timeout")
            .arg(PATIENCE.as_secs().to_string())
            .args([
                "nsenter",
                "--all",
                "--target",
                systemd.trim(),
                "bash",
                "-ec",
                &script,
            ])
            .env_clear()
            .envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("HOME", "/root")])
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        let output = self.output(script);
        let [out, error] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        println!("{} $ {script}\n{out}{error}", self.address);
        assert!(output.status.success(), "{script}: {error}");
        out.into_owned()
    }

    /// Repeats the script until it succeeds.
    #[track_caller]
    pub(super) fn wait_for(&self, script: &str) {
        let started = Instant::now();
        loop {
            let output = self.output(script);
            if output.status.success() {
                return println!(
                    "{} $ {script} # after {:.1?}",
                    self.address,
                    started.elapsed()
                );
            }
            assert!(started.elapsed() < PATIENCE, "{script}: {output:?}");
            std::thread::sleep(LOOK_AGAIN);
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() && self.has_own_root() {
            let journal = self.output("journalctl -n 60 -u etcd-mesos -u etcd-balancer -o cat; dcos-etcd status");
            eprintln!(
                "{}: {}",
                self.address,
                String::from_utf8_lossy(&journal.stdout)
            );
        }
        // Errors are ignored, because the process may have exited already.
        let _ = self.unshare.kill();
        let _ = self.unshare.wait();
        let remove = "for n in $(seq 50); do find \"$0\" -depth -type d -delete 2>/dev/null && break; sleep 0.1; done";
        let _ = Command::new("sh")
            .args(["-c", remove])
            .arg(&self.cgroup)
            .status();
    }
}
