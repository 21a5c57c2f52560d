//! `/etc/hosts`, then DNS as `resolv.conf(5)` describes it.
//!
//! Nothing is cached: the names of members appear and move at any time. Each server has a
//! resolver of its own, because hickory's timeout covers a whole list, so that a silent
//! first server would leave no time for the second.

use std::net::{IpAddr, Ipv4Addr};
use std::{fs, io};

use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, TokioResolver};

pub(crate) struct Config {
    hosts: Hosts,
    servers: Vec<NameServerConfig>,
    search: Vec<Name>,
    options: ResolverOpts,
}

impl Config {
    /// A file that cannot be read counts as empty.
    pub(crate) fn read() -> Self {
        let read = |path: &str| {
            String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
        };
        Self::parse(&read("/etc/hosts"), &read("/etc/resolv.conf"))
    }

    fn parse(hosts_file: &str, resolv_conf: &str) -> Self {
        let mut hosts = Hosts::default();
        // Reading from memory does not fail, and invalid lines are skipped.
        let _ = hosts.read_hosts_conf(hosts_file.as_bytes());
        // Without a `nameserver` line, the local one is asked.
        let (config, options) = parse_resolv_conf(resolv_conf)
            .or_else(|_| {
                parse_resolv_conf(format!("{resolv_conf}\nnameserver 127.0.0.1"))
            })
            .unwrap_or_else(|_| {
                let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
                let config = ResolverConfig::from_parts(None, Vec::new(), vec![local]);
                (config, ResolverOpts::default())
            });
        let search = match config.search() {
            [] => config.domain().cloned().into_iter().collect(),
            domains => domains.to_vec(),
        };
        Config {
            hosts,
            servers: config.name_servers().to_vec(),
            search,
            options,
        }
    }

    /// At least one address, IPv4 first.
    pub(crate) async fn lookup(self, host: &str) -> io::Result<Vec<IpAddr>> {
        let name = Name::from_str_relaxed(host)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let from_hosts = self.static_addresses(&name);
        if !from_hosts.is_empty() {
            return Ok(from_hosts);
        }
        let mut failure = None;
        for candidate in self.candidates(&name) {
            match self.ask_in_order(&candidate).await {
                Ok(addresses) if addresses.is_empty() => {}
                Ok(addresses) => return Ok(addresses),
                // Other domains would only wait for the same servers again.
                Err(NetError::Timeout) => {
                    failure = Some(NetError::Timeout);
                    break;
                }
                Err(error) => failure = Some(error),
            }
        }
        Err(io::Error::other(match failure {
            Some(error) => format!("no name server answers for {host}: {error}"),
            None => format!("the name {host} does not resolve"),
        }))
    }

    fn static_addresses(&self, name: &Name) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for record_type in [RecordType::A, RecordType::AAAA] {
            let query = Query::query(name.clone(), record_type);
            if let Some(found) = self.hosts.lookup_static_host(&query) {
                let records = found.answers().iter();
                addresses.extend(records.filter_map(|record| record.data.ip_addr()));
            }
        }
        addresses
    }

    /// The fully qualified names to try, in order.
    fn candidates(&self, name: &Name) -> Vec<Name> {
        if name.is_fqdn() {
            return vec![name.clone()];
        }
        let mut names: Vec<Name> = self
            .search
            .iter()
            .filter_map(|domain| name.clone().append_domain(domain).ok())
            .collect();
        let has_enough_dots = usize::from(name.num_labels()) > self.options.ndots;
        let mut absolute = name.clone();
        absolute.set_fqdn(true);
        names.insert(if has_enough_dots { 0 } else { names.len() }, absolute);
        names
    }

    /// The first server that answers decides, also if it says that there is no address.
    async fn ask_in_order(&self, name: &Name) -> Result<Vec<IpAddr>, NetError> {
        let mut result = Err(NetError::NoConnections);
        for _ in 0..self.options.attempts.max(1) {
            for server in &self.servers {
                result = self.ask(server, name).await;
                if result.is_ok() {
                    return result;
                }
            }
        }
        result
    }

    async fn ask(
        &self,
        server: &NameServerConfig,
        name: &Name,
    ) -> Result<Vec<IpAddr>, NetError> {
        let mut options = self.options.clone();
        options.attempts = 0;
        options.cache_size = 0;
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        options.use_hosts_file = ResolveHosts::Never;
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![server.clone()]);
        let resolver =
            TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
                .with_options(options)
                .build()?;
        match resolver.lookup_ip(name.clone()).await {
            Ok(found) => {
                let mut addresses: Vec<IpAddr> = found.iter().collect();
                addresses.sort_by_key(IpAddr::is_ipv6);
                Ok(addresses)
            }
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::{RData, Record};
    use tokio::net::UdpSocket;

    use super::*;

    const LEADER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

    /// What a stand-in for a name server does.
    #[derive(Clone, Copy)]
    enum Server {
        /// Knows only `leader.mesos`, and answers late.
        MesosDns,
        Responds(ResponseCode),
        Silent,
    }

    async fn serve(socket: UdpSocket, behavior: Server) {
        let mut buffer = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let query = request.queries[0].clone();
            let mut response = request.into_response();
            match behavior {
                Server::Silent => continue,
                Server::Responds(code) => response.metadata.response_code = code,
                Server::MesosDns
                    if query.name().to_lowercase().to_ascii() != "leader.mesos." =>
                {
                    response.metadata.response_code = ResponseCode::NXDomain;
                }
                Server::MesosDns if query.query_type() == RecordType::A => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    let data = RData::A(LEADER.into());
                    response.add_answer(Record::from_rdata(
                        query.name().clone(),
                        5,
                        data,
                    ));
                }
                Server::MesosDns => {}
            }
            socket
                .send_to(&response.to_vec().unwrap(), client)
                .await
                .unwrap();
        }
    }

    async fn lookup(
        host: &str,
        settings: &str,
        servers: &[Server],
    ) -> Result<Vec<IpAddr>, String> {
        let lines = "nameserver 127.0.0.1\n".repeat(servers.len());
        let resolv_conf = format!("{lines}options timeout:1 attempts:1\n{settings}");
        let mut config =
            Config::parse("127.0.0.7 master_1 Alias # comment\n::1 six", &resolv_conf);
        for (server, behavior) in config.servers.iter_mut().zip(servers) {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            for connection in &mut server.connections {
                connection.port = socket.local_addr().unwrap().port();
            }
            tokio::spawn(serve(socket, *behavior));
        }
        config.lookup(host).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn the_first_server_that_answers_decides() {
        let public = Server::Responds(ResponseCode::NXDomain);
        assert_eq!(
            lookup("leader.mesos", "", &[Server::MesosDns, public]).await,
            Ok(vec![LEADER.into()])
        );
        assert_eq!(
            lookup("leader.mesos", "", &[public, Server::MesosDns]).await,
            Err("the name leader.mesos does not resolve".to_owned())
        );
    }

    #[tokio::test]
    async fn a_failing_server_is_skipped() {
        for first in [
            Server::Silent,
            Server::Responds(ResponseCode::ServFail),
            Server::Responds(ResponseCode::Refused),
        ] {
            let found = lookup("leader.mesos", "", &[first, Server::MesosDns]).await;
            assert_eq!(found, Ok(vec![LEADER.into()]));
            let error = lookup("leader.mesos", "", &[first]).await.unwrap_err();
            assert!(error.starts_with("no name server answers"), "{error}");
        }
    }

    #[tokio::test]
    async fn search_domains_apply() {
        for (host, settings, is_found) in [
            ("leader", "search example.com mesos", true),
            ("leader", "domain mesos\nunknown line", true),
            ("leader.", "search mesos", false),
            ("leader.mesos", "search example.com\noptions ndots:5", true),
        ] {
            let found = lookup(host, settings, &[Server::MesosDns]).await;
            assert_eq!(found.is_ok(), is_found, "{host} with {settings}: {found:?}");
        }
    }

    #[tokio::test]
    async fn the_hosts_file_needs_no_server() {
        for (host, ip) in [
            ("master_1", "127.0.0.7"),
            ("alias", "127.0.0.7"),
            ("six", "::1"),
        ] {
            let found = lookup(host, "search mesos", &[Server::Silent]).await;
            assert_eq!(found, Ok(vec![ip.parse().unwrap()]));
        }
    }

    #[test]
    fn without_a_listed_server_the_local_one_is_used() {
        let config = Config::parse("", "search mesos");
        assert_eq!(config.servers[0].ip, Ipv4Addr::LOCALHOST);
        assert_eq!(config.search.len(), 1);
    }
}
