//! Resolves the hostnames of the ZooKeeper servers with the project's own resolver, since the
//! ZooKeeper client would use libc's.

use std::net::SocketAddr;

use futures_util::future::join_all;
use tracing::warn;
use zookeeper_client::Error;

const DEFAULT_PORT: u16 = 2181;

/// Replaces the hostnames in `HOST[:PORT],...` with their addresses, which are then used for one
/// session. A name that does not resolve is skipped, as long as another one does.
pub(crate) async fn resolve(servers: &str) -> Result<String, Error> {
    let lookups = servers.split(',').map(|server| async move {
        let server = server.trim_start_matches("tcp://").trim_end_matches(':');
        let has_port = server.contains(':') && !server.ends_with(']');
        let found = if has_port {
            etcd_resolver::lookup_address(server).await
        } else {
            etcd_resolver::lookup(server, DEFAULT_PORT).await
        };
        found.inspect_err(
            |error| warn!(%error, server, "cannot resolve a ZooKeeper server"),
        )
    });
    let mut addresses = Vec::new();
    let mut last_error = None;
    for found in join_all(lookups).await {
        match found {
            Ok(found) => addresses.extend(found.iter().map(SocketAddr::to_string)),
            Err(error) => last_error = Some(error),
        }
    }
    match last_error {
        Some(error) if addresses.is_empty() => {
            Err(Error::UnexpectedError(error.to_string()))
        }
        _ => Ok(addresses.join(",")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_become_addresses() {
        let resolved = resolve("localhost:2182,127.0.0.2,in..valid:1")
            .await
            .unwrap();
        assert!(resolved.starts_with("127.0.0.1:2182,"), "{resolved}");
        assert!(resolved.ends_with(",127.0.0.2:2181"), "{resolved}");
        assert!(resolve("in..valid:1").await.is_err());
    }
}
