//! Name resolution on Linux: first `/etc/hosts`, then DNS as `resolv.conf(5)` describes it.
//!
//! Nothing is cached, because the names of members can appear and move at any time. glibc waits 5 s
//! for an unresponsive server, but this crate's callers time out after only 1 to 5 s. The next
//! server is therefore queried sooner, and the options `timeout` and `attempts` are ignored.

mod config;
mod query;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_proto::rr::Name;
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use config::Config;

const NEXT_SERVER_DELAY: Duration = Duration::from_millis(300);

/// The time limit of a whole lookup. It is shorter than most callers' connection timeout, so that
/// their error blames DNS.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

impl Config {
    /// Resolves `host`. On success, returns at least one address, with IPv4 addresses first.
    pub(crate) async fn lookup(self, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut addresses = self.static_addresses(host);
        if addresses.is_empty() {
            addresses = self
                .query_servers(&self.candidate_names(host))
                .await
                .map_err(|error| {
                    io::Error::other(format!(
                        "no name server answers for {host}: {error}"
                    ))
                })?;
        }
        if addresses.is_empty() {
            return Err(io::Error::other(format!(
                "the name {host} does not resolve"
            )));
        }
        addresses.sort_by_key(IpAddr::is_ipv6);
        Ok(addresses)
    }

    /// Queries the name servers in their configured order, starting the next one when a server
    /// fails or is slow.
    ///
    /// An answer with addresses is returned at once. A negative answer is accepted only after no
    /// earlier server is pending any more, so that a public server's NXDOMAIN cannot beat
    /// Mesos-DNS.
    async fn query_servers(&self, names: &[Name]) -> io::Result<Vec<IpAddr>> {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let query_server = |rank: usize| async move {
            let answer =
                timeout_at(deadline, self.search_at(self.servers[rank], names)).await;
            (
                rank,
                answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
            )
        };
        let mut unqueried = 0..self.servers.len();
        let (mut pending, mut pending_ranks) = (FuturesUnordered::new(), Vec::new());
        let (mut first_negative, mut errors) = (None, Vec::new());
        loop {
            if let Some(rank) = unqueried.next()
                && first_negative.is_none()
            {
                pending.push(query_server(rank));
                pending_ranks.push(rank);
            }
            let answered = tokio::select! {
                biased;
                answered = pending.next() => answered,
                () = sleep(NEXT_SERVER_DELAY), if !unqueried.is_empty() => continue,
            };
            let Some((rank, answer)) = answered else {
                return Err(io::Error::other(errors.join("; ")));
            };
            pending_ranks.retain(|other| *other != rank);
            match answer {
                Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
                Ok(_) => first_negative = Some(rank.min(first_negative.unwrap_or(rank))),
                Err(error) => {
                    errors.push(format!("{}: {error}", self.servers[rank].ip()))
                }
            }
            if first_negative
                .is_some_and(|negative| pending_ranks.iter().all(|rank| *rank > negative))
            {
                return Ok(Vec::new());
            }
        }
    }

    /// Queries one server for each name in order, and returns the addresses of the first name that
    /// has any. An error for one name does not end the search.
    async fn search_at(
        &self,
        server: SocketAddr,
        names: &[Name],
    ) -> io::Result<Vec<IpAddr>> {
        let mut result = Ok(Vec::new());
        for name in names {
            match query::addresses(server, name, self.transport).await {
                Ok(addresses) if addresses.is_empty() => {}
                Ok(addresses) => return Ok(addresses),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use hickory_proto::op::{Message, ResponseCode};
    use hickory_proto::rr::{RData, Record, RecordType};
    use tokio::net::UdpSocket;

    use super::*;

    const LEADER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

    /// The behavior of a fake name server.
    #[derive(Clone, Copy)]
    enum Server {
        /// Resolves only `leader.mesos`, and answers that query after a delay.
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
        let resolv_conf = format!("{lines}{settings}");
        let mut config =
            Config::parse("127.0.0.7 master_1 Alias # comment\n::1 six", &resolv_conf);
        for (server, behavior) in config.servers.iter_mut().zip(servers) {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            *server = socket.local_addr().unwrap();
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
            let started = Instant::now();
            let found = lookup(
                "leader",
                "search example.com mesos",
                &[first, Server::MesosDns],
            )
            .await;
            assert!(started.elapsed() < LOOKUP_TIMEOUT);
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
            (
                "leader",
                "search ~corp \"quoted\" mesos\noptions timeout:0",
                true,
            ),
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
        assert_eq!(config.servers[0].ip(), Ipv4Addr::LOCALHOST);
        assert_eq!(config.search_domains.len(), 1);
    }
}
