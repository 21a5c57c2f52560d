//! gRPC channels whose host names go through [`etcd_resolver`].

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Uri};

/// A channel that connects at its first call, and again after the connection broke.
pub(crate) fn connect_lazily(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(|uri: Uri| async move {
        let default_port = if uri.scheme_str() == Some("https") {
            443
        } else {
            80
        };
        let port = uri.port_u16().unwrap_or(default_port);
        etcd_resolver::connect(uri.host().unwrap_or_default(), port)
            .await
            .map(TokioIo::new)
    }))
}
