//! Collects the certificates of members that run with `etcd.use_auto_tls`.
//!
//! There is no CA, so each member is trusted on first use. The certificates are not in the state store:
//! a scheduler that has just started knows none.

use std::sync::{Arc, PoisonError};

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

/// Handshakes with a healthy member before a bundle is refused. All fit into the CLI's timeout.
const ATTEMPTS: usize = 3;

impl Certificates {
    /// Makes sure that [`Self::for_clients`] has the self-signed certificate of every healthy member. Does
    /// nothing if a CA signs.
    ///
    /// # Errors
    ///
    /// When a healthy member presents no certificate, or none is known at all.
    pub(crate) async fn complete_self_signed(
        &self,
        now: &Published,
    ) -> Result<(), CertificateError> {
        if self.signer != Signer::Members {
            return Ok(());
        }
        let mut missing = Vec::<SlotName>::new();
        for _ in 0..ATTEMPTS {
            self.trust_members(now).await;
            missing = self.untrusted(now).map(|ports| ports.pod).collect();
            missing.retain(|pod| now.status.health.healthy.contains(pod));
            if missing.is_empty() {
                break;
            }
        }
        match missing.first() {
            Some(pod) => Err(CertificateError::NotPresented(*pod)),
            None if !self.opened().self_signed.is_empty() => Ok(()),
            None if are_needed(&now.target, &now.state) => {
                Err(CertificateError::NonePresented)
            }
            None => Err(CertificateError::NoAuthority),
        }
    }

    /// Fetches and trusts the certificates that are not known yet.
    pub(super) async fn trust_members(&self, now: &Published) {
        let fetches: JoinSet<_> = self.untrusted(now).map(fetch).collect();
        let found: Vec<_> = fetches.join_all().await.into_iter().flatten().collect();
        if !found.is_empty()
            && let Err(error) = self.trust(found)
        {
            warn!(%error, "cannot trust the members' self-signed certificates");
        }
    }

    /// The running members whose current executor has presented no certificate.
    fn untrusted(&self, now: &Published) -> impl Iterator<Item = Ports> {
        members(now).filter(|ports| {
            let opened = self.opened();
            let known = opened.self_signed.get(&ports.pod);
            known.is_none_or(|(executor, _)| *executor != ports.executor)
        })
    }

    /// Adds certificates, also to the file for the scheduler's own calls.
    fn trust(&self, found: Vec<(Ports, String)>) -> Result<(), CertificateError> {
        // Otherwise an older bundle could overwrite a newer one.
        let _one_at_a_time = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let found = found
            .into_iter()
            .map(|(ports, pem)| (ports.pod, (ports.executor, pem)));
        self.change(|opened| opened.self_signed.extend(found));
        let all = self.for_clients(&Authority::default())?;
        write(&self.state_dir.join(OWN_FILES[0]), &all)
    }
}

/// The certificate of a member's client port, as PEM.
async fn fetch(ports: Ports) -> Option<(Ports, String)> {
    let der = certificate_of(Arc::new(handshake(None)?), ports.clients.clone()).await?;
    let pem = reading::encoded(&Pem::new(reading::CERTIFICATE, &*der));
    Some((ports, pem))
}
