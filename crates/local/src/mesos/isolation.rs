//! Configures whether local Mesos agents enforce the resource limits of their containers.

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::path_flag;
use crate::error::OrCannot;
use crate::network::HostNetwork;

/// The cgroups mount point, which has one directory for each controller.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The cgroup controllers that Linux isolation needs. Mesos 1.x supports only cgroups v1.
const REQUIRED_CONTROLLERS: [&str; 5] = ["blkio", "cpu", "devices", "freezer", "memory"];

/// The directory in which Debian installs the CNI plugins.
pub(crate) const CNI_PLUGIN_DIRECTORY: &str = "/usr/lib/cni";
/// The subdirectory of an agent's directory that holds its CNI network configuration.
const CNI_CONFIG_DIRECTORY: &str = "networks";

/// How agents isolate their containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    /// Resource limits are not enforced. Works everywhere.
    #[default]
    Posix,
    /// The kernel enforces memory, CPU and disk limits, as on DC/OS agents. Each agent has its own
    /// network namespace, and containers can join a virtual network. Needs root.
    Linux,
}

impl Isolation {
    /// Checks that this machine supports this kind of isolation.
    pub fn check(self) -> Result<()> {
        if self == Isolation::Posix {
            return Ok(());
        }
        ensure!(
            rustix::process::geteuid().is_root(),
            "isolation with Linux needs root"
        );
        for controller in REQUIRED_CONTROLLERS {
            ensure!(
                Path::new(CGROUP_ROOT)
                    .join(controller)
                    .join("tasks")
                    .exists(),
                "isolation with Linux needs cgroups v1, and {CGROUP_ROOT} has \
                 no {controller}. Boot with systemd.unified_cgroup_hierarchy=0, or use posix."
            );
        }
        Ok(())
    }

    /// Returns the agent's isolation flags. Each agent on a machine needs its own cgroups root,
    /// because an agent kills any container there that it does not know.
    pub(super) fn flags(self, agent: SocketAddrV4, directory: &Path) -> Vec<String> {
        let flags = match self {
            Isolation::Posix => &[
                "--launcher=posix",
                "--isolation=posix/cpu,posix/mem,filesystem/posix",
            ][..],
            Isolation::Linux => &[
                "--launcher=linux",
                "--isolation=cgroups/cpu,cgroups/mem,cgroups/blkio,cgroups/devices,disk/du,\
                 filesystem/linux,namespaces/pid,network/cni,posix/rlimits",
                "--cgroups_enable_cfs",
                "--disallow_sharing_agent_pid_namespace",
                "--enforce_container_disk_quota",
            ],
        };
        let mut flags: Vec<String> =
            flags.iter().map(|flag| (*flag).to_owned()).collect();
        if self == Isolation::Linux {
            flags.push(format!("--cgroups_root={}", cgroup_name(agent)));
            flags.push(format!("--network_cni_plugins_dir={CNI_PLUGIN_DIRECTORY}"));
            let networks = directory.join(CNI_CONFIG_DIRECTORY);
            flags.push(path_flag("network_cni_config_dir", &networks));
        }
        flags
    }

    /// Creates the agent's network namespace and CNI configuration, if its address belongs to a
    /// host network.
    pub(super) fn prepare(self, agent: SocketAddrV4, directory: &Path) -> Result<()> {
        let Some(network) = HostNetwork::containing(*agent.ip()) else {
            return Ok(());
        };
        network.add_host(*agent.ip(), directory)?;
        let networks = directory.join(CNI_CONFIG_DIRECTORY);
        fs::create_dir_all(&networks).or_cannot("create", &networks)?;
        let ipam_directory = directory.join("container-addresses");
        let text = network.cni_config(*agent.ip(), &ipam_directory).to_string();
        let file = networks.join("virtual.conf");
        fs::write(&file, text).or_cannot("write", file)
    }

    /// Returns the command prefix that runs the agent in its network namespace, if it has one.
    pub(super) fn enter(self, agent: SocketAddrV4) -> Vec<OsString> {
        let network = HostNetwork::containing(*agent.ip());
        network.map_or_else(Vec::new, |network| network.enter(*agent.ip()))
    }

    /// Removes the cgroups of an agent. The agent and its containers must have exited.
    pub(crate) fn clean_up(self, agent: SocketAddrV4) {
        if self == Isolation::Linux {
            remove_cgroups(agent);
        }
    }
}

/// The cgroups that limit a scheduler, which no Mesos agent runs in a local cluster. They are
/// removed when this value is dropped.
#[derive(Debug)]
pub struct SchedulerCgroup {
    cpu: PathBuf,
    memory: PathBuf,
}

impl SchedulerCgroup {
    /// Creates the cgroups for the scheduler that listens on `address`. Needs [`Isolation::Linux`].
    pub fn create(address: SocketAddrV4, cpus: f64, mem_mb: u64) -> Result<Self> {
        /// The default CFS period of both the kernel and Mesos.
        const CFS_PERIOD_US: f64 = 100_000.0;
        let group = |controller: &str, file: &str, limit: u64| {
            let host = Path::new(CGROUP_ROOT)
                .join(controller)
                .join(cgroup_name(address));
            let group = host.join(address.port().to_string());
            fs::create_dir_all(&group).or_cannot("create", &group)?;
            fs::write(group.join(file), limit.to_string()).or_cannot("limit", &group)?;
            anyhow::Ok(group)
        };
        Ok(SchedulerCgroup {
            cpu: group("cpu", "cpu.cfs_quota_us", (cpus * CFS_PERIOD_US) as u64)?,
            memory: group("memory", "memory.limit_in_bytes", mem_mb << 20)?,
        })
    }

    /// Returns the command prefix that runs a command in these cgroups.
    pub fn enter(&self) -> Vec<OsString> {
        let script =
            r#"echo $$ >"$0/tasks" && echo $$ >"$1/tasks" && shift && exec "$@""#;
        vec![
            "/bin/sh".into(),
            "-c".into(),
            script.into(),
            (&self.cpu).into(),
            (&self.memory).into(),
        ]
    }
}

impl Drop for SchedulerCgroup {
    fn drop(&mut self) {
        for group in [&self.cpu, &self.memory] {
            // Removing the parent cgroup fails while another scheduler still uses it, which is
            // fine.
            let _ = group.ancestors().take(2).try_for_each(fs::remove_dir);
        }
    }
}

fn cgroup_name(agent: SocketAddrV4) -> String {
    format!("etcd-local-{}", agent.ip())
}

/// How long to retry removing a cgroup. The kernel needs some time to release killed processes from
/// it.
const CGROUP_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const CGROUP_REMOVAL_INTERVAL: Duration = Duration::from_millis(10);

fn remove_cgroups(agent: SocketAddrV4) {
    let started = Instant::now();
    for controller in fs::read_dir(CGROUP_ROOT).into_iter().flatten().flatten() {
        let group = controller.path().join(cgroup_name(agent));
        while group.exists() && started.elapsed() < CGROUP_REMOVAL_TIMEOUT {
            remove_tree(&group);
            thread::sleep(CGROUP_REMOVAL_INTERVAL);
        }
    }
}

/// Removes a cgroup and its children. The control files of a cgroup disappear with its directory.
fn remove_tree(group: &Path) {
    for below in fs::read_dir(group).into_iter().flatten().flatten() {
        if below.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&below.path());
        }
    }
    // This fails while a process in the cgroup is still exiting. The caller retries.
    let _ = fs::remove_dir(group);
}
