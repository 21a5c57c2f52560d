//! Requests about certificates and their CAs.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{Content, Response, Route, Scope, json, problem, text};
use crate::tls::{ClientCertificate, ClientRequest, TlsStatus};

/// Show the members' certificates, and when they expire.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetTlsStatus {}

impl ApiRequest for GetTlsStatus {
    const ROUTE: Route = Route::get(
        "/v1/tls",
        Scope::Read,
        &[json::<TlsStatus>("200", "The certificates.")],
    );
    type Response = TlsStatus;
}

/// Print the certificates of the CAs that sign the members' certificates.
///
/// Clients need them to trust the members. etcdctl reads the file that `ETCDCTL_CACERT` names.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetCaCertificates {}

impl ApiRequest for GetCaCertificates {
    const ROUTE: Route = Route::get(
        "/v1/tls/authority",
        Scope::Read,
        &[
            text("200", "The certificates, as PEM."),
            TLS_NOT_ENABLED,
            CAS_UNAVAILABLE,
        ],
    );
    type Response = ();
}

/// Issue a client certificate.
///
/// Its key is generated on the client's side, and stays there.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct IssueCertificate {}

impl ApiRequest for IssueCertificate {
    const ROUTE: Route = Route::post(
        "/v1/tls/certificate",
        Scope::Write,
        &[
            json::<ClientCertificate>("200", "The certificate."),
            TLS_NOT_ENABLED,
            CAS_UNAVAILABLE,
        ],
    )
    .with_body(Content::json::<ClientRequest>());
    type Response = ClientCertificate;
}

/// Save the CAs with their private keys.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportCas {
    /// Export one line for each encryption key, and not only for the oldest key.
    #[serde(default)]
    #[schemars(extend("lenient" = true))]
    pub each_key: bool,
}

impl ApiRequest for ExportCas {
    const ROUTE: Route = Route::get(
        "/v1/tls/authorities",
        Scope::Write,
        &[
            text("200", "Encrypted, as the state store has them."),
            TLS_NOT_ENABLED,
            CAS_UNAVAILABLE,
        ],
    );
    type Response = ();
}

const TLS_NOT_ENABLED: Response = problem("404", "The cluster has no TLS.");

const CAS_UNAVAILABLE: Response = problem("409", "The CAs cannot be used now.");
