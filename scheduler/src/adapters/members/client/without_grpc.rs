//! The requests to members that use plain HTTP or only a TLS handshake instead of gRPC.

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::{EtcdError, trust};
use etcd_api::backups::V2Node;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Connection;
use super::requests::V2_PUT_RULE;
use crate::adapters::members::tls::MemberTls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const V2_PUT_TIMEOUT: Duration = Duration::from_secs(8);

/// Builds an HTTP client for a member's URL. Returns `None` if the scheduler's certificate cannot
/// be used.
async fn http_client(
    tls: &MemberTls,
    url: &str,
    time_limit: Duration,
) -> Option<reqwest::Client> {
    let client = etcd_resolver::http_client().no_proxy().timeout(time_limit);
    let client = match tls.for_url(url) {
        Some(files) => {
            client.tls_backend_preconfigured(trust::client_config(files).await?)
        }
        // Plain HTTP needs no CAs, and loading the host's CAs would cost more than the whole
        // request.
        None => client.tls_certs_only([]),
    };
    client.build().ok()
}

/// Fetches a member's `/metrics` page, or returns `None` if that fails. The page has no cluster ID,
/// so the member's identity is not verified.
pub(crate) async fn metrics(
    tls: &MemberTls,
    url: &str,
    time_limit: Duration,
) -> Option<String> {
    let request = http_client(tls, url, time_limit)
        .await?
        .get(format!("{url}/metrics"));
    let answer = request.send().await.ok()?.error_for_status().ok()?;
    answer.text().await.ok()
}

/// Returns the certificate that the server at this host and port presents in a TLS handshake.
pub(crate) async fn certificate_of(
    config: Arc<ClientConfig>,
    (host, port): (String, u16),
) -> Option<CertificateDer<'static>> {
    let handshake = async {
        let name = ServerName::try_from(host.clone()).ok()?;
        let stream = etcd_resolver::connect(&host, port).await.ok()?;
        let stream = TlsConnector::from(config)
            .connect(name, stream)
            .await
            .ok()?;
        let (_, connection) = stream.get_ref();
        let certificate = connection.peer_certificates()?.first()?;
        Some(certificate.clone().into_owned())
    };
    timeout(HANDSHAKE_TIMEOUT, handshake).await.ok()?
}

impl Connection {
    /// If `error` is an HTTP/2 protocol error, repeats a request over HTTP/1.1 and returns its
    /// error status. A proxy that answers in place of the member sends such a status to gRPC
    /// requests too, but the HTTP/2 client reports only an invalid frame.
    pub(crate) async fn underlying_http_status(
        &self,
        error: &EtcdError,
    ) -> Option<reqwest::StatusCode> {
        let EtcdError::Unreachable { detail, .. } = error else {
            return None;
        };
        if !detail.contains("h2 protocol error") {
            return None;
        }
        let http = http_client(&self.client.tls, self.url(), STATUS_TIMEOUT).await?;
        let response = http
            .get(format!("{}/version", self.url()))
            .send()
            .await
            .ok()?;
        response.error_for_status().err()?.status()
    }

    /// Creates keys and directories through the v2 API. Fails if one of them already exists.
    pub(crate) async fn create_v2_keys(&self, nodes: &[V2Node]) -> Result<(), EtcdError> {
        let failed = |message: &str| EtcdError::Other {
            endpoint: self.url().to_owned(),
            call: "v2 put",
            message: message.to_owned(),
        };
        let http_failed =
            |error: reqwest::Error| failed(&error.without_url().to_string());
        let http = http_client(&self.client.tls, self.url(), V2_PUT_TIMEOUT).await;
        let http =
            http.ok_or_else(|| failed("the scheduler's certificate cannot be used"))?;
        for node in nodes {
            self.admit(V2_PUT_RULE, None).await?;
            let (url, form) =
                v2_request(self.url(), node).ok_or_else(|| failed("invalid URL"))?;
            let request = http
                .put(url)
                .header("content-type", "application/x-www-form-urlencoded");
            let response = request.body(form).send().await;
            let response = response
                .and_then(reqwest::Response::error_for_status)
                .map_err(http_failed)?;
            let expected = format!("{:x}", self.member().await?.cluster_id);
            if response
                .headers()
                .get("x-etcd-cluster-id")
                .is_some_and(|id| *id != expected)
            {
                return Err(failed("the answer is from another cluster"));
            }
            let body = response.bytes().await.map_err(http_failed)?;
            let stored = serde_json::from_slice::<Value>(&body).unwrap_or_default();
            if stored["node"]["key"] != node.key
                || stored["node"]["value"].as_str() != node.value.as_deref()
            {
                return Err(failed("the member has stored something else"));
            }
        }
        Ok(())
    }
}

/// Returns the URL and the form body of the v2 request that creates `node`.
fn v2_request(member_url: &str, node: &V2Node) -> Option<(reqwest::Url, String)> {
    let mut url = reqwest::Url::parse(member_url).ok()?;
    url.path_segments_mut()
        .ok()?
        .extend(["v2", "keys"])
        .extend(node.key.split('/').skip(1));
    // A form body is encoded like a query string, so build it as the URL's query and then take it
    // out.
    url.query_pairs_mut()
        .append_pair("prevExist", "false")
        .extend_pairs([node
            .value
            .as_deref()
            .map_or(("dir", "true"), |value| ("value", value))])
        .extend_pairs(node.ttl.map(|ttl| ("ttl", ttl.to_string())));
    let form = url.query().unwrap_or_default().to_owned();
    url.set_query(None);
    Some((url, form))
}
