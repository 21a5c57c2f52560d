//! Simulates several networked hosts on one machine.
//!
//! Each host is a network namespace with an address. A bridge in another namespace connects the
//! hosts of a cluster and this machine, and routes to the containers of each host. There is no
//! route to any outside network.

use std::ffi::OsString;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use crate::commands::run;
use crate::error::OrCannot;

/// The first two octets of host addresses. RFC 2544 reserves 198.18.0.0/15 for benchmarking, so no
/// real network uses these addresses.
const HOST_PREFIX: [u8; 2] = [198, 18];
const CONTAINER_PREFIX: [u8; 2] = [198, 19];
/// The host number (last octet) of the real machine in a simulated network.
const THIS_MACHINE: u8 = 1;
/// How many container addresses each host has: a sixteenth of the /24 range.
const ADDRESSES_PER_HOST: u8 = 16;
/// The directory in which `ip netns` keeps named namespaces.
const NAMESPACE_DIRECTORY: &str = "/run/netns";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The name of the virtual network that services request, as on DC/OS.
const VIRTUAL_NETWORK: &str = "dcos";

const CREATE_BRIDGE_SCRIPT: &str = "
    ip netns add $net
    ip -n $net link set lo up
    ip -n $net link add hosts type bridge
    ip -n $net address add $hosts.254/24 dev hosts
    ip -n $net link set hosts up
    nsenter --net=/run/netns/$net sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    ip link add $net type veth peer name machine netns $net
    ip address add $hosts.1/24 dev $net
    ip link set $net up
    ip -n $net link set machine master hosts up
    ip route add $containers.0/24 via $hosts.254";

const ADD_HOST_SCRIPT: &str = "
    ip netns add $net-$host
    ip -n $net-$host link set lo up
    ip -n $net-$host link add eth0 type veth peer name host-$host netns $net
    ip -n $net-$host address add $hosts.$host/24 dev eth0
    ip -n $net-$host link set eth0 up
    ip -n $net-$host route add default via $hosts.254
    ip -n $net link set host-$host master hosts up
    ip -n $net route add $containers.$first/28 via $hosts.$host";

const LIMIT_PEER_BANDWIDTH_SCRIPT: &str = "
tc -n $net-$host qdisc add dev eth0 root handle 1: htb
tc -n $net-$host class add dev eth0 parent 1: classid 1:1 htb rate ${bytes}bps
tc -n $net-$host filter add dev eth0 parent 1: protocol ip u32 match ip dport 2380 0xffff flowid 1:1";

/// A network of simulated hosts, identified by the third octet of their addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostNetwork(u8);

impl HostNetwork {
    /// Creates the network, unless it already exists. Needs root.
    pub fn create(number: u8, scratch: &Path) -> Result<Self> {
        let network = HostNetwork(number);
        if !network.has_namespace(&network.bridge_namespace()) {
            network.run(CREATE_BRIDGE_SCRIPT, THIS_MACHINE, scratch)?;
        }
        Ok(network)
    }

    /// Returns the simulated network that contains `address`, or `None` if the address is outside
    /// their range.
    pub(crate) fn containing(address: Ipv4Addr) -> Option<Self> {
        let [a, b, number, _] = address.octets();
        ([a, b] == HOST_PREFIX).then_some(HostNetwork(number))
    }

    /// Returns the address of the host with this number. The real machine is number 1.
    pub fn ip(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(HOST_PREFIX[0], HOST_PREFIX[1], self.0, host)
    }

    /// Adds a host to the network, unless it already exists.
    pub fn add_host(self, address: Ipv4Addr, scratch: &Path) -> Result<()> {
        let host = address.octets()[3];
        match self.has_namespace(&self.host_namespace(host)) {
            true => Ok(()),
            false => self.run(ADD_HOST_SCRIPT, host, scratch),
        }
    }

    /// Returns the command prefix that runs a command in the network namespace of the host at
    /// `address`.
    pub fn enter(self, address: Ipv4Addr) -> Vec<OsString> {
        let name = self.host_namespace(address.octets()[3]);
        vec![
            "nsenter".into(),
            format!("--net={NAMESPACE_DIRECTORY}/{name}").into(),
        ]
    }

    /// Returns a host's configuration for the CNI `bridge` plugin, which gives each container an
    /// address from the host's range.
    pub(crate) fn cni_config(self, host: Ipv4Addr, ipam_directory: &Path) -> Value {
        let first = first_container_octet(host.octets()[3]);
        let subnet =
            Ipv4Addr::new(CONTAINER_PREFIX[0], CONTAINER_PREFIX[1], self.0, first);
        json!({
            // With a later CNI version, Mesos reports no container addresses.
            "cniVersion": "0.2.0",
            "name": VIRTUAL_NETWORK,
            "type": "bridge",
            "bridge": "containers",
            "isGateway": true,
            "dns": {"nameservers": [self.ip(THIS_MACHINE)]},
            "ipam": {
                "type": "host-local",
                "subnet": format!("{subnet}/28"),
                "dataDir": ipam_directory,
                "routes": [{"dst": "0.0.0.0/0"}],
            },
        })
    }

    /// Drops all packets that `host` sends to the address `to`, by adding a blackhole route.
    pub fn add_blackhole(
        self,
        host: Ipv4Addr,
        to: Ipv4Addr,
        scratch: &Path,
    ) -> Result<()> {
        let script = format!("ip -n $net-$host route add blackhole {to}/32");
        self.run(&script, host.octets()[3], scratch)
    }

    /// Removes the blackhole route that [`Self::add_blackhole`] added.
    pub fn remove_blackhole(
        self,
        host: Ipv4Addr,
        to: Ipv4Addr,
        scratch: &Path,
    ) -> Result<()> {
        let script = format!("ip -n $net-$host route delete blackhole {to}/32");
        self.run(&script, host.octets()[3], scratch)
    }

    /// Limits a host's traffic to etcd's peer port to `bytes_per_second`. `None` removes the limit.
    pub fn limit_peer_bandwidth(
        self,
        host: Ipv4Addr,
        bytes_per_second: Option<u32>,
        scratch: &Path,
    ) -> Result<()> {
        let script = match bytes_per_second {
            Some(bytes_per_second) => {
                format!("bytes={bytes_per_second}{LIMIT_PEER_BANDWIDTH_SCRIPT}")
            }
            None => "tc -n $net-$host qdisc delete dev eth0 root".to_owned(),
        };
        self.run(&script, host.octets()[3], scratch)
    }

    /// Removes whatever exists of a network. All processes in it must have exited.
    pub fn remove(number: u8) -> Result<()> {
        let network = HostNetwork(number);
        let bridge_namespace = network.bridge_namespace();
        let host_prefix = format!("{bridge_namespace}-");
        if Path::new("/sys/class/net").join(&bridge_namespace).exists() {
            // Delete the link explicitly, because it would outlive its namespace for a short time.
            let mut command = Command::new("ip");
            command.args(["link", "delete", &bridge_namespace]);
            command.status().or_cannot("run", "ip")?;
        }
        for entry in fs::read_dir(NAMESPACE_DIRECTORY)
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name();
            let is_ours =
                |name: &str| name == bridge_namespace || name.starts_with(&host_prefix);
            if name.to_str().is_some_and(is_ours) {
                let mut command = Command::new("ip");
                command.args(["netns", "delete"]).arg(&name);
                command.status().or_cannot("run", "ip")?;
            }
        }
        Ok(())
    }

    fn bridge_namespace(self) -> String {
        format!("etcd-{}", self.0)
    }

    fn host_namespace(self, host: u8) -> String {
        format!("{}-{host}", self.bridge_namespace())
    }

    fn has_namespace(self, namespace: &str) -> bool {
        Path::new(NAMESPACE_DIRECTORY).join(namespace).exists()
    }

    fn run(self, script: &str, host: u8, scratch: &Path) -> Result<()> {
        let range = |[a, b]: [u8; 2]| format!("{a}.{b}.{}", self.0);
        let mut command = Command::new("sh");
        command.args(["-euc", script]);
        command
            .env("net", self.bridge_namespace())
            .env("host", host.to_string())
            .env("hosts", range(HOST_PREFIX))
            .env("containers", range(CONTAINER_PREFIX))
            .env("first", first_container_octet(host).to_string());
        let log = scratch.join("network.log");
        run(command, "connect a host", COMMAND_TIMEOUT, &log).map(drop)
    }
}

/// Returns the last octet at which a host's container range starts. Host numbers start at 2. With
/// more than 16 hosts the ranges would overlap, but no test has that many.
fn first_container_octet(host: u8) -> u8 {
    host.wrapping_sub(2).wrapping_mul(ADDRESSES_PER_HOST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_two_hosts_never_have_one_address() {
        let network = HostNetwork(7);
        let subnet = |host| {
            let conf = network.cni_config(network.ip(host), Path::new("/kept"));
            conf["ipam"]["subnet"].as_str().unwrap().to_owned()
        };
        assert_eq!(subnet(2), "198.19.7.0/28");
        assert_eq!(subnet(17), "198.19.7.240/28");
        assert_eq!(HostNetwork::containing(network.ip(3)), Some(network));
        assert_eq!(HostNetwork::containing(Ipv4Addr::new(127, 18, 7, 3)), None);
    }
}
