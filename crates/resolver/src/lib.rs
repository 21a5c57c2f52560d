//! Resolves host names for every outgoing connection.
//!
//! musl asks all name servers at once and takes the first answer, so a public server's
//! NXDOMAIN can beat Mesos-DNS. On Linux this crate follows glibc's order instead, without
//! its NSS modules. Other systems use their own resolver.

#[cfg(target_os = "linux")]
mod linux;

use std::io;
use std::net::{IpAddr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::net::TcpStream;

/// Resolves `host` to socket addresses. `host` may also be an IP address, with or without brackets.
///
/// # Errors
///
/// Fails if the name has no address, or if no name server answers.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    #[cfg(target_os = "linux")]
    {
        let ips = Box::pin(linux::Config::read().lookup(host)).await?;
        Ok(ips
            .into_iter()
            .map(|ip| SocketAddr::new(ip, port))
            .collect())
    }
    #[cfg(not(target_os = "linux"))]
    Ok(tokio::net::lookup_host((host, port)).await?.collect())
}

/// Resolves an address of the form `HOST:PORT`.
///
/// # Errors
///
/// Fails if the address has no valid port, or if [`lookup`] fails.
pub async fn lookup_address(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)))
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{address} has no port"),
            )
        })?;
    lookup(host, port).await
}

/// Connects to the first address of `host` that accepts the connection, and sets `TCP_NODELAY`.
///
/// # Errors
///
/// Fails if [`lookup`] fails. If no address accepts the connection, returns the error of the last
/// address.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(&*lookup(host, port).await?).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns a `reqwest` client builder that uses this crate's resolver. Use it instead of
/// `reqwest::Client::builder`.
pub fn http_client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().dns_resolver(HttpResolver)
}

struct HttpResolver;

impl Resolve for HttpResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses: Addrs = Box::new(lookup(name.as_str(), 0).await?.into_iter());
            Ok(addresses)
        })
    }
}
