//! Receives etcd's readiness notification, which uses the protocol of `sd_notify(3)`.
//!
//! etcd serves clients before it installs its SIGTERM handler, and sends the notification only
//! after installing it (`startEtcdOrProxyV2` in `etcdmain/etcd.go`, 3.4 to 3.7). An earlier SIGTERM
//! kills etcd without a final commit to its database. The exit status does not reveal this, since
//! the handler also ends by raising the signal.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, SocketAddr};
use std::time::Duration;

use tokio::net::UnixDatagram;

/// The socket on which etcd reports readiness. It is in the abstract namespace, because a sandbox's
/// path is too long for a socket address.
#[derive(Debug)]
pub(crate) struct NotifySocket {
    socket: UnixDatagram,
    name: String,
}

impl NotifySocket {
    /// Binds the socket. Its name includes etcd's client `port`, which makes it unique, since ports
    /// and abstract sockets are both scoped to the network namespace.
    pub(crate) fn bind(port: u16) -> io::Result<Self> {
        let name = format!("etcd-executor-{}-{port}", std::process::id());
        let socket =
            net::UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;
        let socket = UnixDatagram::from_std(socket)?;
        Ok(NotifySocket { socket, name })
    }

    /// Returns the name and value of the environment variable that gives etcd the socket's address.
    pub(crate) fn env_variable(&self) -> (&'static str, String) {
        ("NOTIFY_SOCKET", format!("@{}", self.name))
    }

    /// Waits for `READY=1`, the only message that etcd sends.
    pub(crate) async fn wait_until_ready(&self, timeout: Duration) -> io::Result<()> {
        let mut message = [0; 16];
        tokio::time::timeout(timeout, self.socket.recv(&mut message)).await??;
        Ok(())
    }
}
