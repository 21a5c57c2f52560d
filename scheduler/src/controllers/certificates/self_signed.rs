//! Collects the self-signed certificates of members that run with `etcd.use_auto_tls`.
//!
//! There is no CA, so each member is trusted on first use. The certificates are not in the state
//! store, so a scheduler that has just started knows none of them.

use std::sync::Arc;

use etcd_config::Signer;
use etcd_launch::SlotName;
use etcd_planner::model::state::Authority;
use pem::Pem;
use tokio::task::JoinSet;
use tracing::warn;

use super::watching::{Ports, handshake, members};
use super::{CertificateError, Certificates, OWN_FILES, are_needed, reading, write};
use crate::adapters::members::client::certificate_of;
use crate::state::published::Published;

/// How many TLS handshakes with a healthy member are attempted before a request for the certificate
/// bundle fails. All attempts together fit into the CLI's timeout.
const HANDSHAKE_ATTEMPTS: usize = 3;

impl Certificates {
    /// Makes sure that the bundle from [`Self::for_clients`] has the self-signed certificate of
    /// every healthy member. Does nothing if a CA signs the members' certificates.
    ///
    /// # Errors
    ///
    /// Fails if a healthy member presents no certificate, or if no certificate is known at all.
    pub(crate) async fn collect_self_signed_certificates(
        &self,
        published: &Published,
    ) -> Result<(), CertificateError> {
        if self.signer != Signer::Members {
            return Ok(());
        }
        let mut missing = Vec::<SlotName>::new();
        for _ in 0..HANDSHAKE_ATTEMPTS {
            self.trust_members(published).await;
            missing = self
                .untrusted_members(published)
                .map(|ports| ports.pod)
                .collect();
            missing.retain(|pod| published.status.health.healthy.contains(pod));
            if missing.is_empty() {
                break;
            }
        }
        match missing.first() {
            Some(pod) => Err(CertificateError::NotPresented(*pod)),
            None if !self.opened().self_signed.is_empty() => Ok(()),
            None if are_needed(&published.target, &published.state) => {
                Err(CertificateError::NonePresented)
            }
            None => Err(CertificateError::NoAuthority),
        }
    }

    /// Fetches and trusts the self-signed certificates of the running members whose certificate is
    /// not known yet.
    pub(super) async fn trust_members(&self, published: &Published) {
        let fetches: JoinSet<_> = self
            .untrusted_members(published)
            .map(fetch_certificate)
            .collect();
        let fetched: Vec<_> = fetches.join_all().await.into_iter().flatten().collect();
        if !fetched.is_empty()
            && let Err(error) = self.trust_certificates(fetched)
        {
            warn!(%error, "cannot trust the members' self-signed certificates");
        }
    }

    /// Returns the running members for which no certificate has been fetched since their current
    /// executor started.
    fn untrusted_members(&self, published: &Published) -> impl Iterator<Item = Ports> {
        members(published).filter(|ports| {
            let opened = self.opened();
            let known = opened.self_signed.get(&ports.pod);
            known.is_none_or(|(executor, _)| *executor != ports.executor)
        })
    }

    /// Adds the `fetched` certificates to the trusted ones, and rewrites the CA file that the
    /// scheduler uses for its own calls to etcd.
    fn trust_certificates(
        &self,
        fetched: Vec<(Ports, String)>,
    ) -> Result<(), CertificateError> {
        // Without this lock, a concurrent call could overwrite a newer certificate bundle with an
        // older one.
        let _one_at_a_time = self.opening.lock();
        let fetched = fetched
            .into_iter()
            .map(|(ports, pem)| (ports.pod, (ports.executor, pem)));
        self.change(|opened| opened.self_signed.extend(fetched));
        let bundle = self.for_clients(&Authority::default())?;
        write(&self.state_dir.join(OWN_FILES[0]), &bundle)
    }
}

/// Fetches the certificate that a member presents on its client port, and returns it as PEM.
async fn fetch_certificate(ports: Ports) -> Option<(Ports, String)> {
    let der = certificate_of(Arc::new(handshake(None)?), ports.clients.clone()).await?;
    let pem = reading::encoded(&Pem::new(reading::CERTIFICATE, &*der));
    Some((ports, pem))
}
