//! `make up`, `make down`, `make status`: the whole system on one machine.
//!
//! Everything lies under one directory, `.local` by default. Mesos and the gateway run
//! detached: they outlive the command that started them, and the next command finds them by
//! their pid files. The service is installed through the gateway, as on DC/OS.

mod client;
mod dcos_client;
mod env;
mod etcd_releases;
mod install;
mod members;
mod ports;
mod progress;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use etcd_config::load::OPTIONS_FILE_VARIABLE;

use crate::daemon::{Daemon, Lifetime};
use crate::error::OrCannot;
use crate::gateway::services::{Kept, Service};
use crate::gateway::strict::StrictSettings;
use crate::layout::{Layout, Network};
use crate::mesos::{Agent, Isolation, Launcher, Master};
use crate::programs::{self, HelperProgram, MesosPrograms};
use crate::waiting::on_runtime;
use crate::{cache_directory, reaper, setup};
use ports::WantedPort;

/// Mesos boots within two seconds on a quiet machine.
const MESOS_WITHIN: Duration = Duration::from_secs(60);
/// The variable that tells a scheduler how long a member may take to stop, in seconds.
const KILL_GRACE: &str = "ETCDFW_ETCD__KILL_GRACE_SECONDS";
/// The default of `etcd.kill_grace_seconds`.
const KILL_GRACE_USUAL: u16 = 30;
/// An executor waits up to 10 seconds until its agent has taken the last report.
const EXECUTOR_ENDS_WITHIN: Duration = Duration::from_secs(15);

/// Arguments of `up`.
#[derive(Debug, Args)]
pub struct UpArguments {
    /// JSON file with options of the service. It is kept for the next `up`.
    #[arg(long, value_name = "FILE", env = OPTIONS_FILE_VARIABLE)]
    options: Option<PathBuf>,
    /// Number of Mesos agents. Agents of an earlier `up` stay.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    agents: u8,
    /// How agents keep members within their limits. An earlier `up` has decided for its agents.
    #[arg(long, value_enum)]
    isolation: Option<Isolation>,
    /// Directory for state, logs and sandboxes.
    #[arg(long, default_value = ".local", value_name = "DIRECTORY")]
    root: PathBuf,
    /// Further releases of etcd for the package, such as 3.5,3.6. They are kept for the next `up`.
    #[arg(long, value_delimiter = ',', value_name = "VERSIONS")]
    releases: Vec<String>,
    /// Start Mesos and the gateway only, and leave `dcos package install etcd` to you.
    #[arg(long)]
    no_install: bool,
    /// Network to use. Tests use others.
    #[arg(long, hide = true)]
    network: Option<Network>,
    /// Make the gateway as strict as DC/OS, with the ZooKeeper at this address. For tests.
    #[arg(long, hide = true, value_name = "ADDRESS:PORT")]
    strict: Option<SocketAddr>,
}

/// Arguments of `down`.
#[derive(Debug, Args)]
pub struct DownArguments {
    /// Also delete everything that `up` created, data included.
    #[arg(long)]
    clean: bool,
    /// Directory with state, logs and sandboxes.
    #[arg(long, default_value = ".local", value_name = "DIRECTORY")]
    root: PathBuf,
}

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct StatusArguments {
    /// Show all plans and warnings.
    #[arg(long)]
    verbose: bool,
    /// Directory with state, logs and sandboxes.
    #[arg(long, default_value = ".local", value_name = "DIRECTORY")]
    root: PathBuf,
}

/// Brings everything up, and waits until all members are healthy.
pub fn up(arguments: &UpArguments) -> Result<()> {
    let isolation = arguments.isolation.unwrap_or_default();
    if isolation == Isolation::Linux {
        // The directory would remember an isolation that this machine refuses.
        isolation.check()?;
    }
    let network = arguments.network.unwrap_or(isolation.into());
    let layout = Layout::make(&arguments.root, network)?;
    // Held until everything is started: `make down` may run while we wait for members.
    let lock = layout.lock()?;
    if let Some(zookeeper) = arguments.strict {
        StrictSettings { zookeeper }.write(&layout)?;
    }
    let say = |step: &str| eprintln!("{step}");
    let cache = cache_directory()?;
    setup::machine::ensure(&cache, &say)?;
    layout.make_network(arguments.isolation, &say)?;
    let mesos = programs::ensure(&cache, &say)?;
    let options = arguments
        .options
        .as_deref()
        .map(install::read_options)
        .transpose()?;
    let releases = etcd_releases::ensure(
        &layout,
        &cache,
        &arguments.releases,
        options.as_ref(),
        &say,
    )?;
    let etcd = &releases[0];
    say(&format!(
        "etcd {} from {}",
        etcd.version,
        etcd.dir.display()
    ));

    let helper = HelperProgram::find()?;
    let beside = helper.path().parent();
    let beside = beside.context("etcd-local has no directory")?;
    let programs = setup::own_binaries::ensure(beside, &cache, &say)?;
    let package = install::build(&layout, &programs, &releases, &cache)?;
    let wanted = install::Wanted::new(&layout, package, options)?;
    on_runtime(async {
        let mut parts = Parts::adopt(&layout, mesos, helper, arguments.agents)?;
        parts.check_ports(&layout, wanted.ports)?;
        parts.start_mesos().await?;
        parts.start_gateway(&layout).await?;
        let service = match arguments.no_install {
            true => "etcd".to_owned(),
            false => wanted.install(&layout).await?,
        };
        env::write(&layout, &service, None, &programs, &etcd.etcdctl())?;
        if let Err(error) = dcos_client::install(&layout, &cache, &say) {
            say(&format!(
                "warning: the dcos client is not available, so type `dcos-etcd` in place of \
                 `dcos etcd`: {error:#}"
            ));
        }
        drop(lock);
        if arguments.no_install {
            say(&format!(
                "web UI, once installed: {}",
                progress::page(&layout, &service)
            ));
            say(&format!(
                "next: {}; dcos package install etcd",
                env::source_command(&layout)
            ));
            return Ok(());
        }
        let status = progress::wait_until_healthy(&layout, &service).await?;
        client::ensure_certificates(
            &layout,
            &programs,
            &service,
            &progress::endpoints(&status),
        )
        .await?;
        env::write(&layout, &service, Some(&status), &programs, &etcd.etcdctl())?;
        // `| head` closes the pipe early, which is no error.
        let _ = progress::write_summary(&mut io::stdout(), &layout, &status);
        Ok(())
    })
}

/// Prints the variables with which `etcdctl` reaches the members as they are now. The file `env` evaluates them.
pub fn print_client_env(root: &Path, service: &str, programs: &Path) -> Result<()> {
    let layout = Layout::open(root)?;
    on_runtime(async {
        let endpoints = progress::endpoints(&progress::fetch(&layout, service).await?);
        if !endpoints.is_empty() {
            client::ensure_certificates(&layout, programs, service, &endpoints).await?;
            print!("{}", env::client_variables(&layout, &endpoints));
        }
        Ok(())
    })
}

/// Everything that runs in the background, or is to run.
struct Parts {
    launcher: Launcher,
    master: Master,
    agents: Vec<Agent>,
    gateway: Daemon,
}

impl Parts {
    /// Finds what runs already, and starts nothing. Includes the agents of an earlier `up`,
    /// because members may run on them.
    fn adopt(
        layout: &Layout,
        programs: MesosPrograms,
        helper: HelperProgram,
        agents_wanted: u8,
    ) -> Result<Self> {
        let gateway = Daemon::adopt(layout.gateway_spec(&helper)?);
        let launcher = Launcher {
            programs,
            helper,
            lifetime: Lifetime::Detached,
        };
        let mut numbers: BTreeSet<u8> = (1..=agents_wanted).collect();
        numbers.extend(layout.agent_numbers()?);
        let agents: Result<Vec<Agent>> = numbers
            .into_iter()
            .map(|number| Agent::adopt(layout.agent_config(number), &launcher))
            .collect();
        Ok(Parts {
            master: Master::adopt(layout.master_config(), &launcher)?,
            agents: agents?,
            gateway,
            launcher,
        })
    }

    /// Fails before anything is started if another program uses a port.
    fn check_ports(&mut self, layout: &Layout, of_members: [u16; 2]) -> Result<()> {
        let mut wanted = Vec::new();
        let mut want = |address: SocketAddr, needed_by: String| {
            wanted.push(WantedPort { address, needed_by });
        };
        if !self.master.is_running() {
            want(self.master.address().into(), "the Mesos master".to_owned());
        }
        if !self.gateway.is_running() {
            want(layout.gateway_address().into(), "the gateway".to_owned());
            for service in Kept::read(layout)?.services.values() {
                let address = (*layout.api_address().ip(), service.port).into();
                want(address, format!("the scheduler of {}", service.name()));
            }
        }
        for agent in &mut self.agents {
            let address = agent.config().address;
            if agent.config().isolation == Isolation::Linux {
                // Nobody else is in its network.
                continue;
            }
            if !agent.is_running() {
                want(address.into(), agent.name().to_owned());
            }
            // Members keep running when their agent has stopped.
            if !members::is_at_work_below(agent.directory()) {
                for port in of_members {
                    let member = format!("an etcd member on {}", agent.config().hostname);
                    want((*address.ip(), port).into(), member);
                }
            }
        }
        match ports::taken(&wanted) {
            None => Ok(()),
            Some(taken) => bail!(
                "nothing was started: ports are in use. Stop these programs and try again.\n\
                 {taken}"
            ),
        }
    }

    /// Starts the master and the agents that do not run, and waits for their registration.
    async fn start_mesos(&mut self) -> Result<()> {
        let address = self.master.address();
        if self.master.is_running() {
            eprintln!("Mesos master already runs on {address}");
        } else {
            eprintln!("starting Mesos master on {address}");
            self.master = Master::start(self.master.config().clone(), &self.launcher)?;
        }
        self.master.wait_until_leading(MESOS_WITHIN).await?;
        for agent in &mut self.agents {
            let (name, host) = (agent.name().to_owned(), agent.config().hostname.clone());
            if agent.is_running() {
                eprintln!("{name} already runs on {host}");
            } else {
                eprintln!("starting {name} on {host}");
                *agent = Agent::start(agent.config().clone(), &self.launcher)?;
            }
        }
        // If a new agent exits, its own wait fails with its log. The master's wait would only time out, so it comes last.
        for agent in &mut self.agents {
            agent.wait_until_registered(MESOS_WITHIN).await?;
        }
        self.master
            .wait_until_registered(self.agents.len(), MESOS_WITHIN)
            .await?;
        Ok(())
    }

    /// Starts the gateway, which runs the schedulers. One of an earlier build is replaced.
    async fn start_gateway(&mut self, layout: &Layout) -> Result<()> {
        let address = layout.gateway_address();
        if self.gateway.is_running() && self.gateway.is_outdated() {
            self.gateway.stop().await?;
        }
        if !self.gateway.is_running() {
            eprintln!("starting the gateway on {address}");
            self.gateway.start_again()?;
        }
        install::wait_for_gateway(layout, &mut self.gateway).await
    }

    /// The directory of the agent on which the leader runs, if the scheduler knows it.
    async fn leaders_directory(&self, layout: &Layout, service: &str) -> Option<PathBuf> {
        let status = progress::fetch(layout, service).await.ok()?;
        let leader = status.pods.into_iter().find(|pod| pod.leader)?;
        self.agents
            .iter()
            .find(|agent| Some(&agent.config().hostname) == leader.host.as_ref())
            .map(|agent| agent.directory().to_owned())
    }
}

/// Stops everything, members gracefully; removes everything with `clean`.
pub fn down(arguments: &DownArguments) -> Result<()> {
    if !arguments.root.exists() {
        eprintln!(
            "nothing to stop: {} does not exist",
            arguments.root.display()
        );
        return Ok(());
    }
    let layout = Layout::open(&arguments.root)?;
    let lock = layout.lock()?;
    let cache = cache_directory()?;
    let mesos = programs::ensure(&cache, &|step| eprintln!("{step}"))?;
    on_runtime(async {
        let mut parts = Parts::adopt(&layout, mesos, HelperProgram::find()?, 0)?;
        let services: Vec<Service> =
            Kept::read(&layout)?.services.into_values().collect();
        let leader = match services.first() {
            Some(service) => parts.leaders_directory(&layout, service.name()).await,
            None => None,
        };
        // The schedulers first, or they would restart the members.
        parts.gateway.stop().await?;
        eprintln!("scheduler stopped");
        let grace = services
            .iter()
            .filter_map(|service| service.number(KILL_GRACE));
        let grace = grace.max().unwrap_or(KILL_GRACE_USUAL);
        let limit = Duration::from_secs(grace.into()) + EXECUTOR_ENDS_WITHIN;
        members::stop_all(layout.root(), leader.as_deref(), limit).await?;
        for agent in &mut parts.agents {
            agent.stop().await?;
            let strays = agent.reap()?;
            if strays > 0 {
                eprintln!("{}: killed {strays} remaining processes", agent.name());
            }
        }
        parts.master.stop().await?;
        layout.remove_network()?;
        eprintln!("Mesos stopped");
        anyhow::Ok(())
    })?;
    if arguments.clean {
        remove(layout.root())?;
        eprintln!(
            "downloaded Mesos and etcd binaries are kept in {}",
            cache.display()
        );
    } else {
        eprintln!(
            "data is kept in {}. Run make up to start again with this data.",
            layout.root().display()
        );
    }
    drop(lock);
    Ok(())
}

/// Stops remaining processes, removes mounts, and deletes the directory.
fn remove(root: &Path) -> Result<()> {
    let strays = reaper::reap(root)?;
    let mounts = reaper::unmount_below(root)?;
    fs::remove_dir_all(root).or_cannot("delete", root)?;
    eprintln!(
        "deleted {}, {strays} remaining processes and {mounts} mounts",
        root.display()
    );
    Ok(())
}

/// Shows how the service is. Fails if a member is not healthy.
pub fn status(arguments: &StatusArguments) -> Result<()> {
    if !arguments.root.exists() {
        bail!("nothing runs here. Run make up first.");
    }
    let layout = Layout::open(&arguments.root)?;
    on_runtime(async {
        let services = Kept::read(&layout)?.services;
        if services.is_empty() {
            bail!("no service is installed here. Run make up first.");
        }
        let mut is_healthy = true;
        for service in services.values() {
            let status = progress::fetch(&layout, service.name())
                .await
                .context("the scheduler does not answer. Run make up to start it.")?;
            if services.len() > 1 {
                println!("service {}:", service.name());
            }
            // `| head` closes the pipe early, which is no error.
            let _ = progress::write_status(&mut io::stdout(), &status, arguments.verbose);
            is_healthy &= progress::is_healthy(&status);
        }
        match is_healthy {
            true => Ok(()),
            false => bail!("not healthy"),
        }
    })
}
