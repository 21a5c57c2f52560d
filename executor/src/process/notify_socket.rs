//! Receives etcd's readiness notification, in the protocol of `sd_notify(3)`.
//!
//! etcd serves clients before it installs its handler for SIGTERM, and notifies only after that
//! (`startEtcdOrProxyV2` in `etcdmain/etcd.go`, 3.4 to 3.7). An earlier SIGTERM ends it without the last commit
//! to its database. The exit status does not show that, since the handler raises the signal again.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, SocketAddr};
use std::time::Duration;

use tokio::net::UnixDatagram;

/// A socket in the abstract namespace: the path of a sandbox is too long for a socket's address.
#[derive(Debug)]
pub(crate) struct NotifySocket {
    socket: UnixDatagram,
    name: String,
}

impl NotifySocket {
    /// The client port of the etcd makes the name unique, since both belong to the network namespace.
    pub(crate) fn bind(port: u16) -> io::Result<Self> {
        let name = format!("etcd-executor-{}-{port}", std::process::id());
        let socket =
            net::UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;
        let socket = UnixDatagram::from_std(socket)?;
        Ok(NotifySocket { socket, name })
    }

    /// The environment variable that gives etcd the address.
    pub(crate) fn variable(&self) -> (&'static str, String) {
        ("NOTIFY_SOCKET", format!("@{}", self.name))
    }

    /// Waits for `READY=1`, the only message that etcd sends.
    pub(crate) async fn wait(&self, timeout: Duration) -> io::Result<()> {
        let mut message = [0; 16];
        tokio::time::timeout(timeout, self.socket.recv(&mut message)).await??;
        Ok(())
    }
}
