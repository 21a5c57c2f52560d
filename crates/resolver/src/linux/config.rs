//! Parses `hosts(5)` and `resolv.conf(5)`. As in glibc, an invalid entry is skipped without
//! affecting the other entries.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use hickory_proto::rr::Name;

use super::query::Transport;

const DNS_PORT: u16 = 53;

pub(crate) struct Config {
    hosts_file: String,
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search_domains: Vec<String>,
    ndots: usize,
    pub(super) transport: Transport,
}

impl Config {
    pub(crate) fn read() -> Self {
        let hostname = read_or_empty("/proc/sys/kernel/hostname");
        let (_, domain) = hostname.split_once('.').unwrap_or_default();
        let variable = |name| std::env::var(name).unwrap_or_default();
        // Later lines override earlier ones: `resolv.conf` overrides the host's own domain, and the
        // environment variables override both.
        let settings = format!(
            "domain {domain}\n{}\nsearch {}\noptions {}",
            read_or_empty("/etc/resolv.conf"),
            variable("LOCALDOMAIN"),
            variable("RES_OPTIONS")
        );
        Self::parse(&read_or_empty("/etc/hosts"), &settings)
    }

    pub(super) fn parse(hosts_file: &str, resolv_conf: &str) -> Self {
        let mut config = Config {
            hosts_file: hosts_file.to_owned(),
            servers: Vec::new(),
            search_domains: Vec::new(),
            ndots: 1,
            transport: Transport::Udp,
        };
        for line in resolv_conf.lines() {
            match &fields(line)[..] {
                ["nameserver", address, ..] => {
                    config.servers.extend(parse_server(address))
                }
                ["domain" | "search", domains @ ..] if !domains.is_empty() => {
                    config.search_domains =
                        domains.iter().map(ToString::to_string).collect();
                }
                ["options", options @ ..] => {
                    let mut ndots = options
                        .iter()
                        .filter_map(|option| option.strip_prefix("ndots:")?.parse().ok());
                    config.ndots = ndots.next_back().unwrap_or(config.ndots);
                    if options.contains(&"use-vc") {
                        config.transport = Transport::Tcp;
                    }
                }
                _ => {}
            }
        }
        if config.servers.is_empty() {
            config.servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        }
        config
    }

    /// Returns the addresses of `host` in the hosts file.
    pub(super) fn static_addresses(&self, host: &str) -> Vec<IpAddr> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let listed = self.hosts_file.lines().filter_map(|line| {
            let fields = fields(line);
            let (address, names) = fields.split_first()?;
            let is_listed = names
                .iter()
                .any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(&host));
            address.parse::<IpAddr>().ok().filter(|_| is_listed)
        });
        let listed: Vec<IpAddr> = listed.collect();
        // `localhost` always resolves to the loopback address (RFC 6761, section 6.3), even in a
        // container image without a hosts file.
        if listed.is_empty() && host.rsplit('.').next() == Some("localhost") {
            return vec![Ipv4Addr::LOCALHOST.into()];
        }
        listed
    }

    /// Returns the fully qualified names to query for `host`, in the order that the search domains
    /// and `ndots` prescribe.
    pub(super) fn candidate_names(&self, host: &str) -> Vec<Name> {
        let domains = self.search_domains.iter().filter(|_| !host.ends_with('.'));
        let mut names: Vec<String> = domains
            .map(|domain| format!("{host}.{}", domain.trim_start_matches('.')))
            .collect();
        let has_enough_dots = host.matches('.').count() >= self.ndots;
        names.insert(
            if has_enough_dots { 0 } else { names.len() },
            host.to_owned(),
        );
        let parse = |name: &String| {
            Name::from_str_relaxed(format!("{}.", name.trim_end_matches('.'))).ok()
        };
        names.iter().filter_map(parse).collect()
    }
}

/// Returns the content of a file, or an empty string if it cannot be read.
fn read_or_empty(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn fields(line: &str) -> Vec<&str> {
    let content = line.split(['#', ';']).next().unwrap_or_default();
    content.split_whitespace().collect()
}

/// Parses the address of a `nameserver` line. A link-local IPv6 address has its interface after
/// `%`, as a name or an index.
fn parse_server(text: &str) -> Option<SocketAddr> {
    let Some((address, zone)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, DNS_PORT));
    };
    let index = zone.parse().or_else(|_| {
        read_or_empty(&format!("/sys/class/net/{zone}/ifindex"))
            .trim()
            .parse()
    });
    Some(SocketAddrV6::new(address.parse().ok()?, DNS_PORT, 0, index.unwrap_or(0)).into())
}
