//! Certificates of members and of their clients.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Members renew their certificates when 31 days are left. With fewer days than this, something
/// is wrong.
pub const LATE_DAYS: u64 = 30;

/// `GET /v1/tls`: which certificates members use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TlsStatus {
    /// Whether members are to use TLS.
    pub enabled: bool,
    /// Whether client certificates are required (mTLS).
    pub clients_need_certificates: bool,
    /// The number of the current CAs.
    pub authority: u32,
    /// Why the scheduler cannot use its CAs.
    pub problem: Option<String>,
    /// Certificates that operators have to renew soon.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The certificates that the members' ports were last seen to use.
    pub certificates: Vec<Certificate>,
}

/// The certificate of one port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// The pod.
    pub pod: String,
    /// `clients` or `peers`.
    pub port: String,
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// The number of its CA, if that is one of the scheduler's.
    pub authority: Option<u32>,
    /// When it expires, in milliseconds since 1970.
    pub expires_at_ms: u64,
}

/// `POST /v1/tls/certificate`: the certificate of a client. Its private key stays with the
/// client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientRequest {
    /// The name in the certificate. etcd takes it for the name of a user.
    pub name: String,
    /// A certificate signing request in PEM format. Only its public key counts.
    pub signing_request: String,
    /// Whether the client uses etcd's JSON gateway, which refuses certificates with the name of a
    /// user. The client then needs a password.
    #[serde(default)]
    pub for_json_gateway: bool,
}

/// A client certificate, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientCertificate {
    /// The certificate.
    pub certificate: String,
    /// What the client needs to trust members.
    pub authority: String,
}
