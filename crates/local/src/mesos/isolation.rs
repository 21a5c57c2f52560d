//! How strictly an agent keeps its containers within what they were given.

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

/// Where Linux has its control groups, one directory for each controller.
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";
/// Mesos 1.x knows only version 1 of them.
const NEEDED: [&str; 5] = ["blkio", "cpu", "devices", "freezer", "memory"];

/// Where Debian has the plugins of virtual networks.
pub(crate) const PLUGINS: &str = "/usr/lib/cni";
/// What agents know of these networks, below their directories.
const NETWORKS: &str = "networks";

/// What agents isolate with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    /// Nothing keeps a container from taking more. Works everywhere.
    #[default]
    Posix,
    /// The kernel enforces the limits of memory, time and disk, as on agents of DC/OS. Each agent has a
    /// network of its own, and containers can join a virtual one. Needs root.
    Linux,
}

impl Isolation {
    /// Whether this machine can do it.
    pub fn check(self) -> Result<()> {
        if self == Isolation::Posix {
            return Ok(());
        }
        ensure!(
            rustix::process::geteuid().is_root(),
            "isolation with Linux needs root"
        );
        for controller in NEEDED {
            ensure!(
                Path::new(CONTROL_GROUPS)
                    .join(controller)
                    .join("tasks")
                    .exists(),
                "isolation with Linux needs cgroups v1, and {CONTROL_GROUPS} has \
                 no {controller}. Boot with systemd.unified_cgroup_hierarchy=0, or use posix."
            );
        }
        Ok(())
    }

    /// The agent's flags. Agents on one machine need groups of their own, since each one ends
    /// what it does not know there.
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
            flags.push(format!("--cgroups_root={}", group_of(agent)));
            flags.push(format!("--network_cni_plugins_dir={PLUGINS}"));
            let networks = directory.join(NETWORKS);
            flags.push(path_flag("network_cni_config_dir", &networks));
        }
        flags
    }

    /// Makes the agent's host.
    pub(super) fn prepare(self, agent: SocketAddrV4, directory: &Path) -> Result<()> {
        let Some(network) = HostNetwork::of(*agent.ip()) else {
            return Ok(());
        };
        network.add_host(*agent.ip(), directory)?;
        let networks = directory.join(NETWORKS);
        fs::create_dir_all(&networks).or_cannot("create", &networks)?;
        let kept = directory.join("container-addresses");
        let text = network.for_containers(*agent.ip(), &kept).to_string();
        let file = networks.join("virtual.conf");
        fs::write(&file, text).or_cannot("write", file)
    }

    /// The words before the agent's command.
    pub(super) fn enter(self, agent: SocketAddrV4) -> Vec<OsString> {
        let network = HostNetwork::of(*agent.ip());
        network.map_or_else(Vec::new, |network| network.enter(*agent.ip()))
    }

    /// Removes what an ended agent has left, after its containers have ended.
    pub(crate) fn clear(self, agent: SocketAddrV4) {
        if self == Isolation::Linux {
            remove_groups(agent);
        }
    }
}

/// Limits for a scheduler, which no agent runs here. Its cgroups are removed when this is dropped.
#[derive(Debug)]
pub struct SchedulerCgroup {
    cpu: PathBuf,
    memory: PathBuf,
}

impl SchedulerCgroup {
    /// For the scheduler that listens at this address. Needs [`Isolation::Linux`].
    pub fn create(address: SocketAddrV4, cpus: f64, mem_mb: u64) -> Result<Self> {
        /// The default of the kernel, and of Mesos.
        const CFS_PERIOD_US: f64 = 100_000.0;
        let group = |controller: &str, file: &str, limit: u64| {
            let host = Path::new(CONTROL_GROUPS)
                .join(controller)
                .join(group_of(address));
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

    /// The words before a command that is to run within the limits.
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
            // The host's cgroup stays while it has another scheduler.
            let _ = group.ancestors().take(2).try_for_each(fs::remove_dir);
        }
    }
}

fn group_of(agent: SocketAddrV4) -> String {
    format!("etcd-local-{}", agent.ip())
}

/// The kernel needs a moment to forget processes that were killed.
const FORGOTTEN_WITHIN: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

fn remove_groups(agent: SocketAddrV4) {
    let started = Instant::now();
    for controller in fs::read_dir(CONTROL_GROUPS).into_iter().flatten().flatten() {
        let group = controller.path().join(group_of(agent));
        while group.exists() && started.elapsed() < FORGOTTEN_WITHIN {
            remove_tree(&group);
            thread::sleep(LOOK_AGAIN);
        }
    }
}

/// The files of a group go with its directory.
fn remove_tree(group: &Path) {
    for below in fs::read_dir(group).into_iter().flatten().flatten() {
        if below.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&below.path());
        }
    }
    // Fails while a process still ends.
    let _ = fs::remove_dir(group);
}
