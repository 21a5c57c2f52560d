//! Hosts with a network of their own, all on this machine.
//!
//! A host is a network namespace with an address. A switch in one more namespace joins the hosts of a
//! cluster and this machine, and knows the way to the containers of each host. Nothing leads further.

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

/// RFC 2544 keeps 198.18.0.0/15 for trials: no real network has these addresses.
const HOSTS: [u8; 2] = [198, 18];
const CONTAINERS: [u8; 2] = [198, 19];
/// Among the hosts, this machine has the first address.
const THIS_MACHINE: u8 = 1;
/// A sixteenth of the range of containers belongs to one host.
const CONTAINERS_EACH: u8 = 16;
/// Where `ip` keeps namespaces by name.
const NAMESPACES: &str = "/run/netns";
const LIMIT: Duration = Duration::from_secs(20);

/// The name by which services ask for the virtual network, as on DC/OS.
const VIRTUAL_NETWORK: &str = "dcos";

const MAKE_SWITCH: &str = "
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

const ADD_HOST: &str = "
    ip netns add $net-$host
    ip -n $net-$host link set lo up
    ip -n $net-$host link add eth0 type veth peer name host-$host netns $net
    ip -n $net-$host address add $hosts.$host/24 dev eth0
    ip -n $net-$host link set eth0 up
    ip -n $net-$host route add default via $hosts.254
    ip -n $net link set host-$host master hosts up
    ip -n $net route add $containers.$first/28 via $hosts.$host";

const LIMIT_PEERS: &str = "
tc -n $net-$host qdisc add dev eth0 root handle 1: htb
tc -n $net-$host class add dev eth0 parent 1: classid 1:1 htb rate ${bytes}bps
tc -n $net-$host filter add dev eth0 parent 1: protocol ip u32 match ip dport 2380 0xffff flowid 1:1";

/// One such network, by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostNetwork(u8);

impl HostNetwork {
    /// Makes it, if it is not there. Needs root.
    pub fn make(number: u8, scratch: &Path) -> Result<Self> {
        let network = HostNetwork(number);
        if !network.has(&network.name()) {
            network.run(MAKE_SWITCH, THIS_MACHINE, scratch)?;
        }
        Ok(network)
    }

    /// The network of a host with this address, if it is in one.
    pub(crate) fn of(address: Ipv4Addr) -> Option<Self> {
        let [a, b, number, _] = address.octets();
        ([a, b] == HOSTS).then_some(HostNetwork(number))
    }

    /// The address of a host. This machine is number 1.
    pub fn ip(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(HOSTS[0], HOSTS[1], self.0, host)
    }

    /// Adds a host, if it is not there.
    pub fn add_host(self, address: Ipv4Addr, scratch: &Path) -> Result<()> {
        let host = address.octets()[3];
        match self.has(&self.name_of(host)) {
            true => Ok(()),
            false => self.run(ADD_HOST, host, scratch),
        }
    }

    /// The words before a command that is to run on a host.
    pub fn enter(self, address: Ipv4Addr) -> Vec<OsString> {
        let name = self.name_of(address.octets()[3]);
        vec![
            "nsenter".into(),
            format!("--net={NAMESPACES}/{name}").into(),
        ]
    }

    /// What agents tell the plugin `bridge` of containers: each has an address of its host's range.
    pub(crate) fn for_containers(self, host: Ipv4Addr, kept: &Path) -> Value {
        let first = first_container(host.octets()[3]);
        let subnet = Ipv4Addr::new(CONTAINERS[0], CONTAINERS[1], self.0, first);
        json!({
            // Mesos reports no addresses with a later one.
            "cniVersion": "0.2.0",
            "name": VIRTUAL_NETWORK,
            "type": "bridge",
            "bridge": "containers",
            "isGateway": true,
            "dns": {"nameservers": [self.ip(THIS_MACHINE)]},
            "ipam": {
                "type": "host-local",
                "subnet": format!("{subnet}/28"),
                "dataDir": kept,
                "routes": [{"dst": "0.0.0.0/0"}],
            },
        })
    }

    /// What a host sends to this address is lost from now on.
    pub fn cut(self, host: Ipv4Addr, to: Ipv4Addr, scratch: &Path) -> Result<()> {
        let script = format!("ip -n $net-$host route add blackhole {to}/32");
        self.run(&script, host.octets()[3], scratch)
    }

    /// Ends a cut.
    pub fn mend(self, host: Ipv4Addr, to: Ipv4Addr, scratch: &Path) -> Result<()> {
        let script = format!("ip -n $net-$host route delete blackhole {to}/32");
        self.run(&script, host.octets()[3], scratch)
    }

    /// Lets a host send only so many bytes a second to etcd's port for peers. `None` ends that.
    pub fn limit_peers(
        self,
        host: Ipv4Addr,
        bytes: Option<u32>,
        scratch: &Path,
    ) -> Result<()> {
        let script = match bytes {
            Some(bytes) => format!("bytes={bytes}{LIMIT_PEERS}"),
            None => "tc -n $net-$host qdisc delete dev eth0 root".to_owned(),
        };
        self.run(&script, host.octets()[3], scratch)
    }

    /// Removes what there is of a network. Its processes have ended before.
    pub fn remove(number: u8) -> Result<()> {
        let network = HostNetwork(number);
        let switch = network.name();
        let hosts = format!("{switch}-");
        if Path::new("/sys/class/net").join(&switch).exists() {
            // Without this, it would be there for a moment more.
            let mut command = Command::new("ip");
            command.args(["link", "delete", &switch]);
            command.status().or_cannot("run", "ip")?;
        }
        for entry in fs::read_dir(NAMESPACES).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let is_ours = |name: &str| name == switch || name.starts_with(&hosts);
            if name.to_str().is_some_and(is_ours) {
                let mut command = Command::new("ip");
                command.args(["netns", "delete"]).arg(&name);
                command.status().or_cannot("run", "ip")?;
            }
        }
        Ok(())
    }

    fn name(self) -> String {
        format!("etcd-{}", self.0)
    }

    fn name_of(self, host: u8) -> String {
        format!("{}-{host}", self.name())
    }

    fn has(self, namespace: &str) -> bool {
        Path::new(NAMESPACES).join(namespace).exists()
    }

    fn run(self, script: &str, host: u8, scratch: &Path) -> Result<()> {
        let range = |[a, b]: [u8; 2]| format!("{a}.{b}.{}", self.0);
        let mut command = Command::new("sh");
        command.args(["-euc", script]);
        command
            .env("net", self.name())
            .env("host", host.to_string())
            .env("hosts", range(HOSTS))
            .env("containers", range(CONTAINERS))
            .env("first", first_container(host).to_string());
        let log = scratch.join("network.log");
        run(command, "connect a host", LIMIT, &log).map(drop)
    }
}

/// Hosts begin with number 2. More than 16 would share the containers' addresses, and no test has so many.
fn first_container(host: u8) -> u8 {
    host.wrapping_sub(2).wrapping_mul(CONTAINERS_EACH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_two_hosts_never_have_one_address() {
        let network = HostNetwork(7);
        let subnet = |host| {
            let conf = network.for_containers(network.ip(host), Path::new("/kept"));
            conf["ipam"]["subnet"].as_str().unwrap().to_owned()
        };
        assert_eq!(subnet(2), "198.19.7.0/28");
        assert_eq!(subnet(17), "198.19.7.240/28");
        assert_eq!(HostNetwork::of(network.ip(3)), Some(network));
        assert_eq!(HostNetwork::of(Ipv4Addr::new(127, 18, 7, 3)), None);
    }
}
