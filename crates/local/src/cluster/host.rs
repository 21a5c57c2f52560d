//! How one host of a test cluster differs from the usual one.

use std::path::Path;

use anyhow::Result;

use crate::error::OrCannot;
use crate::mesos::{AgentConfig, Disk, DiskKind, FaultDomain, HostResources};
use crate::mounts;

/// One host: as it is made, four cpus, 4 GB of memory and 8 GB of disk, no attributes
/// and no domain.
#[derive(Debug, Clone, Default)]
pub struct Host {
    attributes: Vec<(String, String)>,
    domain: Option<FaultDomain>,
    resources: HostResources,
    flags: Vec<String>,
    has_own_work_disk: bool,
}

impl Host {
    /// The usual host.
    pub fn new() -> Self {
        Host::default()
    }

    /// With an attribute: `("rack", "r1")`.
    #[must_use]
    pub fn attribute(
        mut self,
        name: impl Into<String>,
        value: impl Into<String>,
    ) -> Self {
        self.attributes.push((name.into(), value.into()));
        self
    }

    /// In a fault domain. The master needs one too, see
    /// [`super::ClusterOptions::region`].
    #[must_use]
    pub fn zone(mut self, region: impl Into<String>, zone: impl Into<String>) -> Self {
        self.domain = Some(FaultDomain {
            region: region.into(),
            zone: zone.into(),
        });
        self
    }

    /// With so many processors.
    #[must_use]
    pub fn cpus(mut self, cpus: f64) -> Self {
        self.resources.cpus = cpus;
        self
    }

    /// With so many megabytes of memory.
    #[must_use]
    pub fn mem(mut self, megabytes: u32) -> Self {
        self.resources.mem_mb = megabytes;
        self
    }

    /// With so many megabytes on the disk of the work directory.
    #[must_use]
    pub fn root_disk(mut self, megabytes: u32) -> Self {
        self.resources.disk_mb = megabytes;
        self
    }

    /// With its work directory on an empty file system, so that its free space does not depend on the machine's. Needs root.
    #[must_use]
    pub fn own_work_disk(mut self) -> Self {
        self.has_own_work_disk = true;
        self
    }

    /// With these port ranges instead of etcd's two ports and 31000 to 32000.
    #[must_use]
    pub fn ports(mut self, ranges: impl Into<Vec<(u16, u16)>>) -> Self {
        self.resources.ports = ranges.into();
        self
    }

    /// With everything reserved for a role by the host's operator.
    #[must_use]
    pub fn reserved_for(mut self, role: impl Into<String>) -> Self {
        self.resources.reserved_for = Some(role.into());
        self
    }

    /// With one more disk.
    #[must_use]
    pub fn disk(mut self, disk: Disk) -> Self {
        self.resources.disks.push(disk);
        self
    }

    /// With a further flag of the agent, `--name=value`.
    #[must_use]
    pub fn flag(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Gives an agent what this host has.
    pub(super) fn describe_to(&self, config: &mut AgentConfig) {
        config.resources = self.resources.text(&config.directory);
        config.attributes.extend(self.attributes.iter().cloned());
        config.domain.clone_from(&self.domain);
        config.extra_flags.extend(self.flags.iter().cloned());
    }

    /// Makes its disks below `directory`.
    pub(super) fn make_disks(&self, directory: &Path) -> Result<()> {
        if self.has_own_work_disk {
            mounts::mount_disk(&directory.join("work"), self.resources.disk_mb)?;
        }
        for disk in &self.resources.disks {
            let root = disk.root(directory);
            match disk.kind {
                DiskKind::Path => {
                    std::fs::create_dir_all(&root).or_cannot("create", &root)?
                }
                DiskKind::Mount if disk.is_ext4 => {
                    mounts::mount_ext4_disk(&root, disk.megabytes)?
                }
                DiskKind::Mount => mounts::mount_disk(&root, disk.megabytes)?,
            }
        }
        Ok(())
    }
}
