//! gRPC channels that resolve host names with [`etcd_resolver`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Uri};

/// Tracks whether a channel may reconnect. A pinned channel keeps its existing connection, because
/// a new one could reach another etcd process.
#[derive(Debug, Default)]
pub(crate) struct Pinning {
    is_pinned: AtomicBool,
    has_connected: AtomicBool,
}

impl Pinning {
    pub(crate) fn pin(&self) {
        self.is_pinned.store(true, Ordering::SeqCst);
    }

    fn forbids_connecting(&self) -> bool {
        self.is_pinned.load(Ordering::SeqCst) && self.has_connected.load(Ordering::SeqCst)
    }
}

/// Returns a channel that connects on its first call. It reconnects after the connection breaks,
/// unless it is pinned.
pub(crate) fn connect_lazily(endpoint: &Endpoint, pinning: Arc<Pinning>) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let pinning = Arc::clone(&pinning);
        async move {
            if pinning.forbids_connecting() {
                return Err(io::Error::other("the connection was closed"));
            }
            let default_port = if uri.scheme_str() == Some("https") {
                443
            } else {
                80
            };
            let port = uri.port_u16().unwrap_or(default_port);
            let stream =
                etcd_resolver::connect(uri.host().unwrap_or_default(), port).await?;
            pinning.has_connected.store(true, Ordering::SeqCst);
            Ok(TokioIo::new(stream))
        }
    }))
}
