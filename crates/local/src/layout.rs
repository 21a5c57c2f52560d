//! What lies where under the root directory, and on which addresses.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use etcd_api::token_file::best_token;

use crate::daemon::{DaemonSpec, Lifetime};
use crate::error::OrCannot;
use crate::mesos::{AgentConfig, Isolation, MasterConfig, Timing};
use crate::names;
use crate::network::HostNetwork;
use crate::programs::HelperProgram;
use crate::setup::machine;

/// Where the gateway has programs and the repository of the release.
pub(crate) const FILES_PATH: &str = "/package-files";
/// Where clients of DC/OS connect.
const GATEWAY_PORT: u16 = 8000;
/// Of the first scheduler. Further ones have the next free ports.
const API_PORT: u16 = 8080;
const MASTER_PORT: u16 = 5050;
const AGENT_PORT: u16 = 5051;

/// The addresses in use: the master and the API on `.1`, agents from `.2`. They are those of loopback, or of
/// a [`HostNetwork`]. Tests use ranges of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Network([u8; 3]);

/// The number of the network of hosts.
const HOST_NETWORK: u8 = 0;

impl From<Isolation> for Network {
    fn from(isolation: Isolation) -> Self {
        match isolation {
            Isolation::Posix => Network([127, 0, 0]),
            Isolation::Linux => Network([198, 18, HOST_NETWORK]),
        }
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<u8> = text
            .split('.')
            .filter_map(|part| part.parse().ok())
            .collect();
        match parts[..] {
            [127, second, third] => Ok(Network([127, second, third])),
            [198, 18, third] => Ok(Network([198, 18, third])),
            _ => Err(format!(
                "{text:?} is not a loopback network such as 127.0.0"
            )),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c] = self.0;
        write!(f, "{a}.{b}.{c}")
    }
}

impl Network {
    fn isolation(self) -> Isolation {
        match HostNetwork::containing(self.host(1)) {
            Some(_) => Isolation::Linux,
            None => Isolation::Posix,
        }
    }

    fn host(self, number: u8) -> Ipv4Addr {
        let [a, b, c] = self.0;
        Ipv4Addr::new(a, b, c, number)
    }
}

/// The gateway gives schedulers 15 seconds.
const GATEWAY_STOPS_WITHIN: Duration = Duration::from_secs(20);
/// Room for a member with default options, and for a second one. Not to be changed
/// lightly: an agent does not come back with other resources than it had.
const AGENT_RESOURCES: &str = "cpus:4;mem:4096;disk:16384;ports:[2379-2380,31000-32000]";

/// In a directory that `up` made; says which addresses it uses. Nothing is
/// removed from a directory without it.
const MARKER: &str = "made-by-etcd-local";

/// The root directory.
#[derive(Debug)]
pub(crate) struct Layout {
    root: PathBuf,
    network: Network,
}

impl Layout {
    /// Makes the directory if it is not there. One that holds something else is
    /// refused.
    pub(crate) fn make(root: &Path, network: Network) -> Result<Self> {
        fs::create_dir_all(root).or_cannot("create", root)?;
        if fs::read_dir(root)?.next().is_none() {
            fs::write(root.join(MARKER), format!("{network}\n"))?;
        }
        let layout = Layout::open(root)?;
        fs::create_dir_all(layout.root.join("log"))?;
        layout.make_token()?;
        Ok(layout)
    }

    /// Opens a directory that `up` has made.
    pub(crate) fn open(root: &Path) -> Result<Self> {
        let Ok(network) = fs::read_to_string(root.join(MARKER)) else {
            bail!(
                "{} was not created by etcd-local. Choose another directory with --root.",
                root.display()
            );
        };
        if root.join("settings.json").exists() {
            bail!(
                "{} is from an earlier version of this binary. Stop it with that version: \
                 make down CLEAN=1",
                root.display()
            );
        }
        let network = network.trim().parse().map_err(anyhow::Error::msg)?;
        Ok(Layout {
            root: fs::canonicalize(root)?,
            network,
        })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn token_file(&self) -> PathBuf {
        self.root.join("token")
    }

    /// The release that services are installed from.
    pub(crate) fn release(&self) -> PathBuf {
        self.root.join("release")
    }

    /// The versions of etcd in this release, the default first.
    pub(crate) fn etcd_versions(&self) -> Vec<String> {
        let files =
            fs::read_to_string(self.release().join("SHA256SUMS")).unwrap_or_default();
        let version = |line: &str| {
            Some(
                line.split_once("/etcd-v")?
                    .1
                    .split_once("-linux")?
                    .0
                    .to_owned(),
            )
        };
        files.lines().filter_map(version).collect()
    }

    /// What the gateway keeps: services and repositories.
    pub(crate) fn gateway_file(&self) -> PathBuf {
        self.root.join("gateway.json")
    }

    /// The sandbox of a service's scheduler.
    pub(crate) fn service_directory(&self, service: &str) -> PathBuf {
        let name = service.trim_matches('/').replace('/', "__");
        self.root.join("services").join(name)
    }

    pub(crate) fn scheduler_log(&self, service: &str) -> PathBuf {
        self.service_directory(service).join("scheduler.log")
    }

    fn make_token(&self) -> Result<()> {
        if self.token_file().exists() {
            return Ok(());
        }
        let mut random = [0_u8; 24];
        fs::File::open("/dev/urandom")
            .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut random))?;
        let text = format!("write:{}\n", hex::encode(random));
        self.write_private(&self.token_file(), &text)
    }

    /// The token for the API.
    pub(crate) fn token(&self) -> Result<String> {
        let text = fs::read_to_string(self.token_file())?;
        let token = best_token(&text).context("the token file contains no token")?;
        Ok(token.to_owned())
    }

    /// Where the gateway listens.
    pub(crate) fn gateway_address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.network.host(1), GATEWAY_PORT)
    }

    /// Where the files of the release are offered.
    pub(crate) fn files_url(&self) -> String {
        format!("http://{}{FILES_PATH}", self.gateway_address())
    }

    /// Where the API of the first scheduler listens.
    pub(crate) fn api_address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.network.host(1), API_PORT)
    }

    /// Where a strict gateway shows the schedulers' sandboxes, as their agent would.
    pub(crate) fn schedulers_agent_address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(*self.api_address().ip(), AGENT_PORT)
    }

    pub(crate) fn master_address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.network.host(1), MASTER_PORT)
    }

    /// The certificate of a client, if the members have TLS.
    pub(crate) fn client_directory(&self) -> PathBuf {
        self.root.join("tls")
    }

    /// Writes a file that only we may read, whole or not at all.
    pub(crate) fn write_private(&self, path: &Path, text: &str) -> Result<()> {
        etcd_launch::write_private(path, text.as_bytes()).or_cannot("write", path)
    }

    /// Keeps others from starting or stopping things here until it is dropped.
    pub(crate) fn lock(&self) -> Result<File> {
        let path = self.root.join("lock");
        let file = File::create(&path).or_cannot("create", &path)?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => bail!(
                "another make up or make down is running in {}. Wait until it has finished.",
                self.root.display()
            ),
            Err(TryLockError::Error(error)) => Err(error).or_cannot("lock", path),
        }
    }

    pub(crate) fn master_config(&self) -> MasterConfig {
        MasterConfig::new(
            self.master_address(),
            self.root.join("mesos-master"),
            Timing::Calm,
        )
    }

    /// Agents have addresses of their own, from `.2`: each is a host on
    /// which 2379 and 2380 are free.
    pub(crate) fn agent_config(&self, number: u8) -> AgentConfig {
        let name = format!("mesos-agent-{number}");
        let ip = self.network.host(number.saturating_add(1));
        let directory = self.root.join(&name);
        let mut config = AgentConfig::new(
            name,
            SocketAddrV4::new(ip, AGENT_PORT),
            self.master_address().to_string(),
            directory,
            Timing::Calm,
        );
        config.resources = AGENT_RESOURCES.to_owned();
        config.isolation = self.network.isolation();
        config
    }

    /// Where the name server listens, if the agents have networks of their own.
    pub(crate) fn name_server(&self) -> Option<Ipv4Addr> {
        let address = self.network.host(1);
        HostNetwork::containing(address).map(|_| address)
    }

    /// The words before a command that needs the names of containers.
    pub(crate) fn with_names(&self) -> Result<Vec<OsString>> {
        let server = self.name_server();
        server.map_or(Ok(Vec::new()), |server| {
            names::resolver_command_prefix(server, &self.root.join("resolv.conf"))
        })
    }

    /// Makes the agents' network, if they have one. An agent cannot take over members that were started
    /// with another isolation.
    pub(crate) fn make_network(
        &self,
        wanted: Option<Isolation>,
        progress: &dyn Fn(&str),
    ) -> Result<()> {
        let isolation = self.network.isolation();
        ensure!(
            wanted.is_none_or(|wanted| wanted == isolation),
            "the agents in {} were started with another isolation. To change it, delete them \
             and their data first: make down CLEAN=1",
            self.root.display()
        );
        if isolation == Isolation::Linux {
            isolation.check()?;
            let scratch = self.root.join("log");
            machine::ensure_networks(&scratch, progress)?;
            HostNetwork::create(self.network.0[2], &scratch)?;
        }
        Ok(())
    }

    /// Removes the agents' network, if they have one, after the master has ended. A cluster in another
    /// directory may use the same network.
    pub(crate) fn remove_network(&self) -> Result<()> {
        let bound = TcpListener::bind(self.master_address());
        let is_used = bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        match self.network.isolation() {
            Isolation::Linux if !is_used => {
                Isolation::Linux.clean_up(self.api_address());
                HostNetwork::remove(self.network.0[2])
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn enforces_limits(&self) -> bool {
        self.network.isolation() == Isolation::Linux
    }

    /// Agents that were ever started here.
    pub(crate) fn agent_numbers(&self) -> Result<Vec<u8>> {
        let mut numbers: Vec<u8> = fs::read_dir(&self.root)?
            .filter_map(|entry| {
                let name = entry.ok()?.file_name();
                name.to_str()?.strip_prefix("mesos-agent-")?.parse().ok()
            })
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(crate) fn gateway_spec(&self, helper: &HelperProgram) -> Result<DaemonSpec> {
        Ok(DaemonSpec {
            name: "gateway".to_owned(),
            program: helper.path().to_owned(),
            arguments: vec![
                "gateway".into(),
                "--root".into(),
                self.root.clone().into_os_string(),
            ],
            // So its schedulers know the names of members on a virtual network.
            within: self.with_names()?,
            environment: BTreeMap::new(),
            directory: self.root.join("log"),
            lifetime: Lifetime::Detached,
            stop_grace: GATEWAY_STOPS_WITHIN,
            helper: helper.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_we_made_is_ours() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("local");
        assert!(Layout::open(&root).is_err());
        Layout::make(&root, Isolation::Posix.into()).unwrap();
        let token = Layout::make(&root, Isolation::Posix.into())
            .unwrap()
            .token()
            .unwrap();
        assert_eq!(Layout::open(&root).unwrap().token().unwrap(), token);

        let home = directory.path().join("home");
        fs::create_dir(&home).unwrap();
        fs::write(home.join("letter"), "dear").unwrap();
        assert!(Layout::make(&home, Isolation::Posix.into()).is_err());
        assert!(!home.join("log").exists());
    }

    #[test]
    fn one_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::make(directory.path(), Isolation::Posix.into()).unwrap();
        let lock = layout.lock().unwrap();
        assert!(layout.lock().is_err());
        drop(lock);
        crate::until("the lock is free", || layout.lock().is_ok());
    }
}
