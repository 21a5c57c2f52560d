//! Certificates for members with TLS.
//!
//! The executor makes the private key, and the key never leaves the agent. It sends the
//! public part in a Mesos MESSAGE, and the scheduler answers with certificates. Mesos can lose
//! messages in both directions, so the executor asks again until it has an answer.

use serde::{Deserialize, Serialize};

use crate::ids::{PodGeneration, SlotName};

/// The directory in the sandbox with the key and the certificates.
pub const CERTIFICATE_DIRECTORY: &str = "certificates";

/// The certificate in the sandbox that etcd signs itself, if the scheduler signs none.
pub const SELF_SIGNED_FILE: &str = "etcd-data/fixtures/client/cert.pem";

/// An executor asks for certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the executor.
    pub pod: SlotName,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// The agent's clock in milliseconds since 1970. 0 from older executors.
    #[serde(default)]
    pub now_ms: u64,
    /// A certificate signing request in PEM format, for the name of the pod's task. The
    /// scheduler knows the other names of the pod.
    pub signing_request: String,
}

/// The scheduler signs no certificate for an agent whose clock differs from its own by more.
pub const MAX_CLOCK_SKEW: std::time::Duration = std::time::Duration::from_secs(9 * 60);

/// The scheduler's messages to executors. Requests for trials are older and have no `kind`
/// ([`crate::TrialRequest`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SchedulerMessage {
    /// Certificates for the executor's key.
    Certificates(Certificates),
    /// The executor has to ask for new certificates.
    RenewCertificates,
    /// The member is about to be removed from the cluster, so its task has to become unhealthy.
    Drain,
    /// The drained member stays after all, so its task becomes healthy with its next check.
    EndDrain,
    /// The jobs to do on the volume.
    Volume(Box<crate::volume_jobs::VolumeRequest>),
    /// The executor has to send its health report now.
    ReportHealth,
}

/// Certificates for one member, in PEM format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// For the port for clients.
    pub server: String,
    /// For the executor's own calls to etcd, as the user `root`.
    pub client: String,
    /// The authority of clients, and of `server`.
    pub client_authority: String,
    /// The authorities of the port for clients, if operators brought its certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_authority: Option<String>,
    /// For the port for peers.
    pub peer: String,
    /// The authority of all peers.
    pub peer_authority: String,
    /// After how many seconds the executor has to ask for new ones.
    pub renew_after_s: u64,
}
