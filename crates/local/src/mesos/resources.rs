//! What an agent offers, as `--resources` wants to have it.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

/// What the agent of one host offers. Sizes are megabytes (2^20 bytes), as Mesos
/// counts them.
#[derive(Debug, Clone, PartialEq)]
pub struct HostResources {
    /// Processors.
    pub cpus: f64,
    /// Memory.
    pub mem_mb: u32,
    /// The disk of the work directory, which Mesos calls ROOT.
    pub disk_mb: u32,
    /// First and last port of each range.
    pub ports: Vec<(u16, u16)>,
    /// The role that everything is reserved for by the host's operator, as DC/OS
    /// reserves its public agents for `slave_public`.
    pub reserved_for: Option<String>,
    /// Disks beside that of the work directory.
    pub disks: Vec<Disk>,
}

/// A disk beside that of the agent's work directory. The directory of a PATH disk is
/// made; a MOUNT disk is a file system of its own, for which the test must be root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    pub(crate) kind: DiskKind,
    name: String,
    pub(crate) megabytes: u32,
    profile: Option<String>,
    pub(crate) is_ext4: bool,
}

impl Disk {
    /// A disk that is shared out in pieces.
    pub fn path(name: impl Into<String>, megabytes: u32) -> Self {
        Disk::new(DiskKind::Path, name.into(), megabytes)
    }

    /// A disk that is given away as a whole.
    pub fn mount(name: impl Into<String>, megabytes: u32) -> Self {
        Disk::new(DiskKind::Mount, name.into(), megabytes)
    }

    /// A MOUNT disk with ext4 on a loop device, instead of a file system in memory.
    pub fn ext4(name: impl Into<String>, megabytes: u32) -> Self {
        Disk {
            is_ext4: true,
            ..Disk::mount(name, megabytes)
        }
    }

    fn new(kind: DiskKind, name: String, megabytes: u32) -> Self {
        Disk {
            kind,
            name,
            megabytes,
            profile: None,
            is_ext4: false,
        }
    }

    /// Where it is on the host with this directory.
    pub fn root(&self, directory: &Path) -> PathBuf {
        directory.join("disks").join(&self.name)
    }

    /// The same, of a kind that operators call so.
    #[must_use]
    pub fn with_profile(mut self, profile: impl Into<String>) -> Self {
        self.profile = Some(profile.into());
        self
    }
}

/// How a disk is shared out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskKind {
    /// In pieces.
    Path,
    /// As a whole; Mesos: its root must be a mount point.
    Mount,
}

impl Default for HostResources {
    /// The same as [`super::DEFAULT_RESOURCES`].
    fn default() -> Self {
        HostResources {
            cpus: 4.0,
            mem_mb: 4096,
            disk_mb: 8192,
            ports: vec![(2379, 2380), (31000, 32000)],
            reserved_for: None,
            disks: Vec::new(),
        }
    }
}

impl HostResources {
    fn one(&self, name: &str, kind: &str, value: Value) -> Value {
        let mut resource = json!({"name": name, "type": kind.to_uppercase()});
        resource[kind] = value;
        if let Some(role) = &self.reserved_for {
            resource["reservations"] = json!([{"type": "STATIC", "role": role}]);
        }
        resource
    }

    fn scalar(&self, name: &str, value: impl Into<f64>) -> Value {
        self.one(name, "scalar", json!({"value": value.into()}))
    }

    fn port_ranges(&self) -> Value {
        let ranges: Vec<Value> = self
            .ports
            .iter()
            .map(|(first, last)| json!({"begin": first, "end": last}))
            .collect();
        self.one("ports", "ranges", json!({"range": ranges}))
    }

    fn further_disk(&self, disk: &Disk, directory: &Path) -> Value {
        let (kind, field) = match disk.kind {
            DiskKind::Path => ("PATH", "path"),
            DiskKind::Mount => ("MOUNT", "mount"),
        };
        let mut source = json!({"type": kind});
        source[field] = json!({"root": disk.root(directory)});
        if let Some(profile) = &disk.profile {
            source["profile"] = json!(profile);
        }
        let mut resource = self.scalar("disk", disk.megabytes);
        resource["disk"] = json!({"source": source});
        resource
    }

    /// The JSON that `--resources` takes, for an agent with this directory.
    pub fn text(&self, directory: &Path) -> String {
        let mut all = vec![
            self.scalar("cpus", self.cpus),
            self.scalar("mem", self.mem_mb),
            self.scalar("disk", self.disk_mb),
            self.port_ranges(),
        ];
        let disks = self.disks.iter();
        all.extend(disks.map(|disk| self.further_disk(disk, directory)));
        Value::Array(all).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(edit: fn(&mut HostResources), expected: &Value) {
        let mut resources = HostResources {
            ports: vec![(2379, 2380)],
            ..HostResources::default()
        };
        edit(&mut resources);
        let text = resources.text(Path::new("/d"));
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), *expected);
    }

    #[test]
    fn as_json() {
        let ports = json!({"range": [{"begin": 2379, "end": 2380}]});
        let usual = json!([
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 4.0}},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 4096.0}},
            {"name": "disk", "type": "SCALAR", "scalar": {"value": 8192.0}},
            {"name": "ports", "type": "RANGES", "ranges": ports},
        ]);
        check(|_| (), &usual);

        let mut reserved = usual.clone();
        for resource in reserved.as_array_mut().unwrap() {
            resource["reservations"] =
                json!([{"type": "STATIC", "role": "slave_public"}]);
        }
        check(
            |host| host.reserved_for = Some("slave_public".to_owned()),
            &reserved,
        );

        let mut with_disks = usual.clone();
        with_disks.as_array_mut().unwrap().extend([
            json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 700.0},
                "disk": {"source": {"type": "PATH", "path": {"root": "/d/disks/p"}}}}),
            json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 800.0},
                "disk": {"source": {"type": "MOUNT", "mount": {"root": "/d/disks/m"},
                    "profile": "fast"}}}),
        ]);
        check(
            |host| {
                let fast = Disk::mount("m", 800).with_profile("fast");
                host.disks = vec![Disk::path("p", 700), fast];
            },
            &with_disks,
        );
    }
}
