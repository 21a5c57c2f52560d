//! A whole Mesos cluster for a test: one master, some agents, gone when dropped.

mod host;
mod security;

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use crate::addresses::Lease;
use crate::daemon::Lifetime;
use crate::error::OrCannot;
use crate::mesos::{
    Agent, AgentConfig, FaultDomain, Launcher, Master, MasterConfig, ProcessSetup,
    Registry, Timing,
};
use crate::programs::{self, HelperProgram};
use crate::{cache_directory, names};

pub use crate::mesos::{Disk, Isolation};
pub use host::Host;
pub use security::{MesosTls, Security};

/// Set to anything, it keeps the directory of every cluster, with logs and sandboxes.
pub const KEEP_VARIABLE: &str = "ETCD_TESTS_KEEP";

const MASTER_PORT: u16 = 5050;
const AGENT_PORT: u16 = 5051;
/// The master has address 1 of the lease; agent 1 has address 2, and so on.
const MASTER_HOST: u8 = 1;
/// Where hosts have networks of their own, so has the scheduler's.
const SCHEDULER_HOST: u8 = 17;
/// About one second on an idle machine; a loaded one with two cores may need many.
const START_LIMIT: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// What kind of cluster to start.
#[derive(Debug, Clone, Default)]
pub struct ClusterOptions {
    hosts: Vec<Host>,
    root: Option<PathBuf>,
    master_domain: Option<FaultDomain>,
    master_flags: Vec<String>,
    zookeeper: Option<String>,
    agent_flags: Vec<String>,
    isolation: Isolation,
    has_host_networks: bool,
    environment: Vec<(OsString, OsString)>,
    security: Option<MesosTls>,
}

impl ClusterOptions {
    /// A cluster with so many usual hosts.
    pub fn with_agents(agents: u8) -> Self {
        ClusterOptions::of(std::iter::repeat_n(Host::new(), usize::from(agents)))
    }

    /// A cluster of these hosts, each with an agent.
    pub fn of(hosts: impl IntoIterator<Item = Host>) -> Self {
        ClusterOptions {
            hosts: hosts.into_iter().collect(),
            ..ClusterOptions::default()
        }
    }

    /// Everything lies here, and not in a fresh directory among the temporary files.
    #[must_use]
    pub fn root(mut self, root: impl Into<PathBuf>) -> Self {
        self.root = Some(root.into());
        self
    }

    /// The master's region, the local one. Mesos: a host with a domain needs a master
    /// with one.
    #[must_use]
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.master_domain = Some(FaultDomain {
            region: region.into(),
            zone: "of-the-master".to_owned(),
        });
        self
    }

    /// A flag of the master, `--name=value`; it wins over ours of the same name.
    #[must_use]
    pub fn master_flag(mut self, flag: impl Into<String>) -> Self {
        self.master_flags.push(flag.into());
        self
    }

    /// Three masters, which elect their leader here: `zk://host:port/path`.
    #[must_use]
    pub fn masters_in(mut self, zookeeper: impl Into<String>) -> Self {
        self.zookeeper = Some(zookeeper.into());
        self
    }

    /// A flag of every agent, `--name=value`; it wins over ours of the same name.
    #[must_use]
    pub fn agent_flag(mut self, flag: impl Into<String>) -> Self {
        self.agent_flags.push(flag.into());
        self
    }

    /// With the shipped ACLs and authentication: see [`Security`].
    #[must_use]
    pub fn secured(mut self, tls: MesosTls) -> Self {
        self.security = Some(tls);
        self
    }

    /// How every agent keeps its containers within their limits.
    #[must_use]
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = isolation;
        self
    }

    /// Gives each host a network namespace, as [`Isolation::Linux`] does. Needs root, but no cgroups.
    #[must_use]
    pub fn with_host_networks(mut self) -> Self {
        self.has_host_networks = true;
        self
    }

    /// A variable of every agent and its executors.
    #[must_use]
    pub fn variable(
        mut self,
        name: impl Into<OsString>,
        value: impl Into<OsString>,
    ) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }
}

/// A master and agents, each on an address of its own in a leased range, with timing
/// for tests. When dropped, everything is killed, executors included, and the
/// directory is removed, unless the thread is panicking or [`KEEP_VARIABLE`] is set.
#[derive(Debug)]
pub struct LocalCluster {
    // Dropped in this order; the lease last, when nothing listens any more.
    master: Master,
    /// Masters that did not lead at the start.
    followers: Vec<Master>,
    agents: Vec<Agent>,
    root: PathBuf,
    options: ClusterOptions,
    launcher: Launcher,
    security: Option<Security>,
    within: Vec<OsString>,
    lease: Lease,
}

impl LocalCluster {
    /// Starts a cluster and waits until all agents are registered. Fetches and builds
    /// Mesos first if this machine has not got it.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        LocalCluster::start_with(options, HelperProgram::find()?).await
    }

    /// The same with a helper program that [`HelperProgram::find`] would not find.
    pub async fn start_with(
        options: ClusterOptions,
        helper: HelperProgram,
    ) -> Result<Self> {
        let (cache, progress) = (cache_directory()?, |step: &str| eprintln!("{step}"));
        let mut programs = programs::ensure(&cache, &progress)?;
        if options.security.is_some_and(|tls| tls != MesosTls::Off) {
            programs = programs.with_openssl(&cache, &progress)?;
        }
        let launcher = Launcher {
            programs,
            helper,
            lifetime: Lifetime::WithParent,
        };
        let mut lease = Lease::take()?;
        let hosts = options.hosts.clone();
        let root = options.root.clone().unwrap_or_else(fresh_root);
        fs::create_dir_all(&root).or_cannot("create", &root)?;
        let root = fs::canonicalize(&root).or_cannot("find", &root)?;
        lease.record_root(&root)?;
        let security = options
            .security
            .map(|tls| Security::create(&root, tls))
            .transpose()?;
        let mut within = Vec::new();
        if options.isolation == Isolation::Linux || options.has_host_networks {
            let network = lease.make_network(&root)?;
            let host = network.ip(SCHEDULER_HOST);
            network.add_host(host, &root)?;
            within = network.enter(host);
            let name_server = network.ip(MASTER_HOST);
            within.extend(names::resolver_command_prefix(
                name_server,
                &root.join("resolv.conf"),
            )?);
        }

        let hosts_of_masters = match &options.zookeeper {
            Some(_) => &[MASTER_HOST, 252, 253][..],
            None => &[MASTER_HOST],
        };
        let start = |host: &u8| {
            let address = lease.address(*host, MASTER_PORT);
            let directory = match *host {
                MASTER_HOST => root.join("master"),
                host => root.join(format!("master-{host}")),
            };
            let mut config = MasterConfig::new(address, directory, Timing::Quick);
            config.domain.clone_from(&options.master_domain);
            config.extra_flags.clone_from(&options.master_flags);
            if let Some(url) = options.zookeeper.clone() {
                config.registry = Registry::ZooKeeper { url, quorum: 2 };
            }
            let mut setup = ProcessSetup::default();
            if let Some(security) = &security {
                config
                    .extra_flags
                    .extend(security.master_flags(*address.ip()));
                setup = security.prepare_host(*address.ip())?;
            }
            let mut master = Master::adopt_with(config, &launcher, &setup)?;
            master.start_again().map(|()| master)
        };
        let masters: Result<Vec<Master>> = hosts_of_masters.iter().map(start).collect();
        let (master, followers) = leader_of(masters?).await?;
        let mut cluster = LocalCluster {
            master,
            followers,
            agents: Vec::new(),
            root,
            options,
            launcher,
            security,
            within,
            lease,
        };
        cluster.master.wait_until_leading(START_LIMIT).await?;
        if !cluster.within.is_empty() {
            // Ends with the test.
            let master = cluster.master.address();
            tokio::spawn(names::serve(*master.ip(), master));
        }
        for host in &hosts {
            cluster.add_host(host)?;
        }
        for agent in &mut cluster.agents {
            // Rarely, a new agent never registers. Nothing of ours runs yet, so it is restarted, as by systemd.
            if let Err(error) = agent.wait_until_registered(START_LIMIT).await {
                let log = fs::read_to_string(agent.log_path()).unwrap_or_default();
                eprintln!("restarting {}: {error}\n{log}", agent.name());
                agent.restart().await?;
                agent.wait_until_registered(START_LIMIT).await?;
            }
        }
        cluster
            .master
            .wait_until_registered(hosts.len(), START_LIMIT)
            .await?;
        Ok(cluster)
    }

    /// Adds one more usual host, without waiting for its agent.
    pub fn add_agent(&mut self) -> Result<&mut Agent> {
        self.add_host(&Host::new())
    }

    /// Adds one more host, without waiting for its agent.
    pub fn add_host(&mut self, host: &Host) -> Result<&mut Agent> {
        let mut config = self.next_agent_config();
        host.describe_to(&mut config);
        host.make_disks(&config.directory)?;
        self.add_agent_with(config)
    }

    /// The configuration that the agent of the next usual host would have, to be
    /// changed and given to [`LocalCluster::add_agent_with`].
    pub fn next_agent_config(&self) -> AgentConfig {
        let number = u8::try_from(self.agents.len() + 1).unwrap_or(u8::MAX);
        let name = format!("mesos-agent-{number}");
        let mut config = AgentConfig::new(
            name.clone(),
            self.lease
                .address(MASTER_HOST.saturating_add(number), AGENT_PORT),
            match &self.options.zookeeper {
                Some(url) => url.clone(),
                None => self.master.address().to_string(),
            },
            self.root.join(name),
            Timing::Quick,
        );
        config.extra_flags.clone_from(&self.options.agent_flags);
        config.isolation = self.options.isolation;
        config.environment = self.options.environment.iter().cloned().collect();
        config
    }

    /// Starts one more agent with a configuration of its own.
    pub fn add_agent_with(&mut self, mut config: AgentConfig) -> Result<&mut Agent> {
        let mut setup = ProcessSetup::default();
        if let Some(security) = &self.security {
            config
                .extra_flags
                .extend(security.agent_flags(*config.address.ip()));
            setup = security.prepare_host(*config.address.ip())?;
        }
        let agent = Agent::start_with(config, &self.launcher, setup)?;
        let index = self.agents.len();
        self.agents.push(agent);
        Ok(&mut self.agents[index])
    }

    /// The master that led at the start.
    pub fn master(&mut self) -> &mut Master {
        &mut self.master
    }

    /// `host:port` of the master.
    pub fn master_address(&self) -> SocketAddrV4 {
        self.master.address()
    }

    /// The agents in the order in which they were added.
    pub fn agents(&mut self) -> &mut [Agent] {
        &mut self.agents
    }

    /// The addresses that belong to this cluster. Those above the last agent's are
    /// free for what else a test needs.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// `None` without [`ClusterOptions::secured`].
    pub fn security(&self) -> Option<&Security> {
        self.security.as_ref()
    }

    /// Where everything lies.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where the scheduler's API listens.
    pub fn scheduler_address(&self, port: u16) -> SocketAddrV4 {
        let host = match self.within.is_empty() {
            true => MASTER_HOST,
            false => SCHEDULER_HOST,
        };
        self.lease.address(host, port)
    }

    /// Words before a command that is to run on the scheduler's host, where the names of containers on
    /// virtual networks are known. None without [`Isolation::Linux`].
    pub fn on_schedulers_host(&self) -> &[OsString] {
        &self.within
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        // Agents first, so that none starts an executor anew while we look for them.
        for agent in &mut self.agents {
            let _ = agent.kill(Signal::KILL);
        }
        for master in self.followers.iter_mut().chain([&mut self.master]) {
            let _ = master.kill(Signal::KILL);
        }
        for agent in &self.agents {
            // What cannot be ended is named below.
            let _ = agent.reap();
        }
        // Mounts go even if the directory stays: nobody would think of them later, and
        // to remove what is below one would be to empty a disk.
        if let Err(error) = self.lease.clear(&self.root) {
            eprintln!("cluster in {}: {error}", self.root.display());
            return;
        }
        if std::thread::panicking() || std::env::var_os(KEEP_VARIABLE).is_some() {
            eprintln!("cluster: logs and sandboxes are in {}", self.root.display());
            return;
        }
        if let Err(error) = fs::remove_dir_all(&self.root) {
            eprintln!("cluster: could not remove {}: {error}", self.root.display());
        }
    }
}

/// Waits until one of the masters leads, and tells it apart from the others.
async fn leader_of(mut masters: Vec<Master>) -> Result<(Master, Vec<Master>)> {
    let started = Instant::now();
    loop {
        for place in 0..masters.len() {
            if masters[place].leads().await {
                return Ok((masters.remove(place), masters));
            }
        }
        if started.elapsed() > START_LIMIT {
            // Says what the first one lacks.
            masters[0].wait_until_leading(Duration::ZERO).await?;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// A name that no other test of this or another process has.
fn fresh_root() -> PathBuf {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    std::env::temp_dir().join(format!("etcd-local-{}-{count}", std::process::id()))
}
