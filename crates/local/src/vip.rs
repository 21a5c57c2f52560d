//! Emulates a named VIP of DC/OS: a TCP forwarder that selects backends as dcos-net does.
//!
//! Like IPVS, it neither probes backends nor retries a failed connection on another one, and open
//! connections stay with a backend that becomes unhealthy.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::discovery::{self, Task, VipKey};

/// The default `agent_poll_interval` of dcos-net.
pub const POLL_PERIOD: Duration = Duration::from_secs(2);

/// An emulated VIP. It accepts and forwards TCP connections until it is dropped.
#[derive(Debug)]
pub struct Vip {
    address: SocketAddr,
    acceptor: JoinHandle<()>,
}

impl Vip {
    /// Starts forwarding from `listen` to the backends of `name:port`. There are no backends until
    /// the master has answered the first poll.
    pub async fn start(
        master: SocketAddrV4,
        name: &str,
        port: u16,
        listen: SocketAddrV4,
    ) -> io::Result<Self> {
        Self::with_poll_period(master, name, port, listen, POLL_PERIOD).await
    }

    /// Like [`Vip::start`], with a custom poll period. A short period reliably catches brief task
    /// states that dcos-net sees only by chance.
    pub async fn with_poll_period(
        master: SocketAddrV4,
        name: &str,
        port: u16,
        listen: SocketAddrV4,
        period: Duration,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let tasks = discovery::poll(master, period, Duration::ZERO)?;
        let key = (name.to_owned(), port);
        let acceptor = tokio::spawn(async move {
            let mut balancer = Balancer::default();
            while let Ok((client, _)) = listener.accept().await {
                let eligible = backends(&tasks.borrow(), &key);
                if let Some((backend, connection_guard)) = balancer.select(&eligible) {
                    tokio::spawn(forward(client, backend, connection_guard));
                }
            }
        });
        Ok(Vip { address, acceptor })
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Vip {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}

/// The backends that get new connections.
fn backends(tasks: &[Task], key: &VipKey) -> Vec<SocketAddrV4> {
    let serving = tasks.iter().filter(|it| it.is_running && it.is_healthy);
    let vips = serving.flat_map(|task| &task.vips);
    vips.filter(|it| it.0 == *key).map(|it| it.1).collect()
}

async fn forward(
    mut client: TcpStream,
    backend: SocketAddrV4,
    _connection_guard: Arc<()>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(backend).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

/// Least-connection scheduling. A tie goes to the backend with the fewest connections in total, so
/// a new backend is preferred.
#[derive(Default)]
struct Balancer(BTreeMap<SocketAddrV4, Connections>);

#[derive(Default)]
struct Connections {
    /// Each open connection holds a clone, so the reference count tracks their number.
    open: Arc<()>,
    total: u64,
}

impl Balancer {
    fn select(&mut self, eligible: &[SocketAddrV4]) -> Option<(SocketAddrV4, Arc<()>)> {
        self.0.retain(|backend, _| eligible.contains(backend));
        for backend in eligible {
            self.0.entry(*backend).or_default();
        }
        let all = self.0.iter_mut();
        let (backend, connections) =
            all.min_by_key(|(_, it)| (Arc::strong_count(&it.open), it.total))?;
        connections.total += 1;
        Some((*backend, Arc::clone(&connections.open)))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::json;

    use super::*;
    use crate::discovery::{sample_state, tasks};

    #[test]
    fn only_running_tasks_that_are_not_unhealthy_are_backends() {
        let key = |port: u16| ("api.team.aetcd.l4lb.thisdcos.directory".to_owned(), port);
        for (state, healthy, has_check, expected) in [
            ("TASK_RUNNING", Some(true), true, 1),
            ("TASK_RUNNING", None, false, 1),
            ("TASK_RUNNING", None, true, 0),
            ("TASK_RUNNING", Some(false), false, 0),
            ("TASK_STARTING", Some(true), false, 0),
            ("TASK_KILLING", Some(true), false, 0),
        ] {
            let found = tasks(&sample_state(|task| {
                task["state"] = json!(state);
                task["statuses"][0]["healthy"] = json!(healthy);
                if has_check {
                    task["health_check"] = json!({});
                }
            }));
            assert_eq!(backends(&found, &key(2379)).len(), expected, "{found:?}");
            assert!(backends(&found, &key(2380)).is_empty());
        }
    }

    #[test]
    fn the_backend_with_the_fewest_open_connections_is_selected() {
        let [a, b] = [1, 2].map(|port| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
        let mut balancer = Balancer::default();
        let open = balancer.select(&[a]);
        for _ in 0..3 {
            assert_eq!(balancer.select(&[a, b]).unwrap().0, b);
        }
        drop(open);
        assert_eq!(balancer.select(&[a, b]).unwrap().0, a);
        assert!(balancer.select(&[]).is_none());
    }
}
