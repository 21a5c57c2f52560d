//! Connects to the agent, with the TLS settings that the agent and the scheduler have put into the environment.

use std::path::{Path, PathBuf};

use etcd_launch::{AGENT_HOSTNAME_VARIABLE, MESOS_CA_VARIABLE};
use mesos_v1::{
    ClientSetupError, ExecutorEnvironment, ExecutorEvent, ExecutorHandle,
    ExecutorSession, TlsSettings,
};
use tokio::sync::mpsc;

/// The path in a sandbox at which DC/OS Enterprise provides its CA bundle.
const DCOS_CA_FILE: &str = ".ssl/ca-bundle.crt";

pub(crate) fn start(
    environment: ExecutorEnvironment,
    sandbox: &Path,
) -> Result<(ExecutorHandle, mpsc::Receiver<ExecutorEvent>), ClientSetupError> {
    let tls = TlsSettings::default();
    if let Some((certificate, key)) = path_from_env("LIBPROCESS_SSL_CERT_FILE")
        .zip(path_from_env("LIBPROCESS_SSL_KEY_FILE"))
        && let Err(error) = tls.set_client_certificate(&certificate, &key)
    {
        tracing::warn!(%error, "connecting to the agent without a client certificate");
    }
    let hostname = std::env::var(AGENT_HOSTNAME_VARIABLE).ok();
    if let Some(hostname) = &hostname {
        tls.add_alias(environment.agent.host(), hostname);
    }
    ExecutorSession::start_with_tls(
        environment,
        trusted_cas(sandbox),
        &tls,
        hostname.is_some(),
    )
}

fn path_from_env(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from)
}

/// Returns the PEM-encoded CA certificates for verifying the agent, or `None` to use the system's
/// CAs.
fn trusted_cas(sandbox: &Path) -> Option<Vec<u8>> {
    let mut files = path_from_env("LIBPROCESS_SSL_CA_FILE")
        .into_iter()
        .chain([sandbox.join(DCOS_CA_FILE)]);
    let mut pem = std::env::var(MESOS_CA_VARIABLE)
        .unwrap_or_default()
        .into_bytes();
    pem.extend(
        files
            .find_map(|file| std::fs::read(file).ok())
            .unwrap_or_default(),
    );
    (!pem.is_empty()).then_some(pem)
}
