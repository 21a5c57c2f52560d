//! Runs documented commands in a real shell.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use etcd_api::ServiceStatus;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE, TOKEN};
use etcd_tests::service::is_healthy;
use etcd_tests::{Machine, Service, programs};

/// A shell whose working directory, the wrapped path, stands in for the repository's checkout. Each
/// command first sources `.local/env`, and then `client.env`, in which tests override variables.
pub(crate) struct Shell(pub(crate) PathBuf);

impl Shell {
    pub(crate) fn new(machine: &Machine) -> Self {
        let home = machine.root().join("checkout");
        fs::create_dir(&home).unwrap();
        symlink(machine.root(), home.join(".local")).unwrap();
        symlink(
            concat!(env!("CARGO_MANIFEST_DIR"), "/../config"),
            home.join("config"),
        )
        .unwrap();
        fs::write(home.join("client.env"), "").unwrap();
        Shell(home)
    }

    pub(crate) fn output(&self, line: &str) -> Output {
        Command::new("timeout")
            .arg((2 * PATIENCE).as_secs().to_string())
            .args([
                "bash",
                "-ec",
                &format!(". .local/env; . ./client.env; {line}"),
            ])
            .current_dir(&self.0)
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", &self.0)
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        let started = Instant::now();
        let output = self.output(line);
        println!("{:.1?} $ {line}", started.elapsed());
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Repeats `line` until `is_expected` accepts its stdout, and returns that output.
    #[track_caller]
    pub(crate) fn wait_for(
        &self,
        line: &str,
        is_expected: impl Fn(&str) -> bool,
    ) -> String {
        let started = Instant::now();
        loop {
            let output = self.output(line);
            let text = String::from_utf8_lossy(&output.stdout);
            if is_expected(&text) {
                return text.into_owned();
            }
            assert!(started.elapsed() < PATIENCE, "{line}: {output:?}");
            std::thread::sleep(LOOK_AGAIN);
        }
    }

    /// Waits until the service has exactly `members` members, all healthy, and returns its status.
    #[track_caller]
    pub(crate) fn healthy(&self, members: usize) -> ServiceStatus {
        let text = self.wait_for("dcos-etcd status --json", |text| {
            serde_json::from_str(text)
                .is_ok_and(|it| is_healthy(&it) && it.pods.len() == members)
        });
        serde_json::from_str(&text).unwrap()
    }

    pub(crate) fn status(&self) -> ServiceStatus {
        serde_json::from_str(&self.run("dcos-etcd status --json")).unwrap()
    }

    /// Creates a shell for a scheduler on plain Mesos. `extra_env` is appended to the shell's
    /// environment file.
    pub(crate) fn for_service(service: &Service, extra_env: &str) -> Self {
        let home = service.root().join("checkout");
        fs::create_dir_all(home.join(".local")).unwrap();
        let (own_binaries, etcd) = (
            programs::own_directory().unwrap(),
            programs::etcd_directory().unwrap(),
        );
        let variables = format!(
            "export PATH='{}:{}':$PATH ETCDFW_URL={} ETCDFW_TOKEN={TOKEN}\n{extra_env}",
            own_binaries.display(),
            etcd.display(),
            service.address()
        );
        fs::write(home.join(".local/env"), variables).unwrap();
        fs::write(home.join("client.env"), "").unwrap();
        Shell(home)
    }

    /// Runs a script in the background, with its output in `NAME.log`. The script runs as a
    /// non-root user in its own user and PID namespaces, so all its processes end with the returned
    /// child.
    pub(crate) fn start(&self, name: &str, script: &str) -> tokio::process::Child {
        let log = File::create(self.0.join(format!("{name}.log"))).unwrap();
        tokio::process::Command::new("setpriv")
            .args("--pdeathsig KILL unshare --map-user=65534 --map-group=65534 --pid --mount-proc --kill-child bash -c".split(' '))
            .arg(format!(". .local/env; . ./client.env; {script}"))
            .current_dir(&self.0).env_clear().env("PATH", "/usr/bin:/bin")
            .stdout(log.try_clone().unwrap()).stderr(log).kill_on_drop(true).spawn().unwrap()
    }
}
