//! Masters and agents of Apache Mesos as processes on this machine.

mod agent;
mod isolation;
mod master;
mod operator;
mod resources;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::Path;
use std::time::Duration;

pub use agent::{Agent, AgentConfig, DEFAULT_RESOURCES};
pub(crate) use isolation::CNI_PLUGIN_DIRECTORY;
pub use isolation::{Isolation, SchedulerCgroup};
pub use master::{Master, MasterConfig, Registry};
pub use operator::RegisteredAgent;
pub use resources::{Disk, DiskKind, HostResources};

use crate::daemon::{Daemon, DaemonSpec, Lifetime};
use crate::programs::{HelperProgram, MesosPrograms};

/// How soon Mesos notices that something is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// For tests: a lost agent is noticed after about 2.5 s, offers come at once.
    Quick,
    /// For `make up`: near what production has, except that an agent notices a
    /// restarted master after 15 s and not, as by default, 75 s: without ZooKeeper
    /// the only sign of it is that pings stay away.
    Calm,
}

/// A fault domain, in which offers and agents say where they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultDomain {
    /// "us-west"
    pub region: String,
    /// "us-west-1a"
    pub zone: String,
}

impl FaultDomain {
    fn flag(&self) -> String {
        let domain = serde_json::json!({"fault_domain": {
            "region": {"name": self.region},
            "zone": {"name": self.zone},
        }});
        format!("--domain={domain}")
    }
}

/// What a master or agent gets beside its configuration.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProcessSetup {
    pub(crate) environment: BTreeMap<OsString, OsString>,
    /// Words before the program.
    pub(crate) within: Vec<OsString>,
}

impl ProcessSetup {
    fn daemon(&self, mut spec: DaemonSpec) -> Daemon {
        for (name, value) in self.environment.clone() {
            spec.environment.entry(name).or_insert(value);
        }
        spec.within.extend_from_slice(&self.within);
        Daemon::adopt(spec)
    }
}

/// What every start of a master or agent needs.
#[derive(Debug, Clone)]
pub struct Launcher {
    /// The Mesos programs.
    pub programs: MesosPrograms,
    /// Our own program.
    pub helper: HelperProgram,
    /// Whether what is started dies with this process.
    pub lifetime: Lifetime,
}

/// An agent answers SIGTERM at once, and its executors stay. A master with a busy replicated
/// log ends in a second or two.
const STOP_GRACE: Duration = Duration::from_secs(5);

impl Launcher {
    /// A master or an agent with these flags.
    fn daemon(
        &self,
        role: &str,
        name: &str,
        directory: &Path,
        flags: Vec<String>,
    ) -> DaemonSpec {
        let arguments = std::iter::once(role.to_owned()).chain(flags);
        DaemonSpec {
            name: name.to_owned(),
            program: self.programs.program(),
            arguments: arguments.map(Into::into).collect(),
            within: Vec::new(),
            environment: BTreeMap::new(),
            directory: directory.to_owned(),
            lifetime: self.lifetime,
            stop_grace: STOP_GRACE,
            helper: self.helper.clone(),
        }
    }
}

fn listen_flags(address: SocketAddrV4, hostname: &str) -> [String; 3] {
    [
        format!("--ip={}", address.ip()),
        format!("--hostname={hostname}"),
        format!("--port={}", address.port()),
    ]
}

fn path_flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// Our flags with those of others, which win over ours of the same name: Mesos refuses a
/// flag that is given twice.
fn with_extra_flags(mut flags: Vec<String>, extra: &[String]) -> Vec<String> {
    fn name(flag: &str) -> &str {
        let bare = flag.trim_start_matches("--");
        let bare = bare.strip_prefix("no-").unwrap_or(bare);
        bare.split('=').next().unwrap_or(bare)
    }
    for flag in extra {
        flags.retain(|ours| name(ours) != name(flag));
        flags.push(flag.clone());
    }
    flags
}
