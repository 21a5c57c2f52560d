//! Asks the ports of members for their certificates, by a TLS handshake.
//!
//! So operators see in time that a certificate expires, and an exchange of the authorities goes
//! on only once members really use the new certificates.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_config::Signer;
use etcd_launch::SlotName;
use etcd_launch::spec::bare_host;
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};
use etcd_planner::model::state::Authority;
use etcd_planner::waiting::UNKNOWN_ISSUER;
use etcd_planner::{Event, Timestamp};
use rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;
use x509_parser::prelude::parse_x509_certificate;

use super::issuance_check::IssuanceCheck;
use super::{Certificates, are_needed, reading};
use crate::adapters::members::client::{Client, certificate_of};
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};

/// Certificates change every two months.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// While authorities are exchanged, the next stage waits for this.
const LOOK_EVERY_IN_ROTATION: Duration = Duration::from_secs(1);
/// Clocks are set by small steps all the time.
const CLOCK_STEPS_MS: u64 = 60_000;

/// The ports of one member.
pub(super) struct Ports {
    pub(super) pod: SlotName,
    pub(super) executor: String,
    pub(super) clients: (String, u16),
    peers: Option<(String, u16)>,
}

/// Looks at all members until the event loop ends. Also renews the scheduler's own certificate.
pub(crate) async fn watch_certificates(
    client: Client,
    certificates: Arc<Certificates>,
    published: PublishedReceiver,
    facts: FactSender,
) {
    let mut looked = None::<Instant>;
    // The executors whose members were seen.
    let mut seen = BTreeSet::new();
    // From when and until when, and for which stage of an exchange.
    let mut own = None::<(Timestamp, Instant, Authority)>;
    let (mut tried, mut cannot_sign) = (IssuanceCheck::default(), None);
    let mut is_distrusted = false;
    while !facts.is_closed() {
        let now = Arc::clone(&published.borrow());
        let numbers = now.state.ca_state();
        let pause = match numbers.rotation {
            Some(_) => LOOK_EVERY_IN_ROTATION,
            None => LOOK_EVERY,
        };
        let is_time = looked.is_none_or(|at| at.elapsed() >= pause);
        let has_new = members(&now).any(|ports| !seen.contains(&ports.executor));
        let is_closed = !certificates.are_open() || certificates.failure().is_some();
        if is_time && is_closed {
            certificates.prepare().await;
            // An exchange may have begun meanwhile.
            let now = Arc::clone(&published.borrow());
            if are_needed(&now.target, &now.state)
                && let Err(error) = certificates.open(now.state.ca_state())
            {
                warn!(%error, "cannot use the CAs");
            }
        }
        let is_current = own.as_ref().is_some_and(|(from, until, of)| {
            // A clock that was ahead may have been corrected.
            let is_valid = clock::now().0 + CLOCK_STEPS_MS >= from.0;
            is_valid && *until > Instant::now() && of == numbers
        });
        if certificates.are_open() && !is_current {
            match certificates.renew_own(numbers).await {
                Ok(after) => {
                    let until = Instant::now() + after;
                    own = Some((clock::now(), until, numbers.clone()));
                }
                Err(error) => {
                    warn!(%error, "the scheduler has no certificate of its own")
                }
            }
        }
        let is_needed = are_needed(&now.target, &now.state);
        let mut failures = now
            .probes
            .values()
            .filter_map(|probe| probe.answer.as_ref().err());
        let was_distrusted = std::mem::replace(
            &mut is_distrusted,
            failures.any(|failure| failure.why.contains(UNKNOWN_ISSUER)),
        );
        if (is_time || is_distrusted && !was_distrusted)
            && let Err(error) = certificates.refresh_trust(numbers).await
        {
            warn!(%error, "cannot reload etcd.tls_ca_certificate");
        }
        if is_needed && certificates.are_open() {
            tried
                .refresh_if_outdated(&certificates, &now.state, is_time)
                .await;
        }
        let why = certificates.cannot_sign(numbers);
        let why = why.or_else(|| tried.failure.clone()).filter(|_| is_needed);
        if cannot_sign.as_ref() != Some(&why) {
            let _ = facts.send_event(Event::CannotSign(why.clone())).await;
            cannot_sign = Some(why);
        }
        if certificates.signer == Signer::Members {
            certificates.trust_members(&now).await;
        }
        // An operator may replace an expired certificate at any moment.
        let has_expired = now.days_left().any(|(_, _, days)| days == 0);
        // Members that cannot be reached stay new, and must not put off the periodic work.
        if is_time {
            looked = Some(Instant::now());
        }
        if is_time || has_new || has_expired {
            let answered = look(&certificates, &now, &facts).await;
            certificates.check_server_names(&client, &now).await;
            seen = members(&now)
                .filter(|it| answered.contains(&it.pod))
                .map(|it| it.executor)
                .collect();
        }
        tokio::time::sleep(LOOK_EVERY_IN_ROTATION).await;
    }
}

/// Returns whose certificates were seen.
async fn look(
    certificates: &Arc<Certificates>,
    now: &Published,
    facts: &FactSender,
) -> BTreeSet<SlotName> {
    let asked: JoinSet<_> = members(now)
        .map(|ports| ask(Arc::clone(certificates), ports))
        .collect();
    let mut answered = BTreeSet::new();
    for (pod, seen) in asked.join_all().await {
        // A member that does not answer still has the certificates that it had.
        if seen.clients.is_some() || seen.peers.is_some() {
            answered.insert(pod);
            // Fails only when the event loop is gone.
            let _ = facts
                .send_event(Event::CertificatesSeen { pod, seen })
                .await;
        }
    }
    answered
}

pub(super) fn members(published: &Published) -> impl Iterator<Item = Ports> {
    published.state.slots().iter().filter_map(|(index, pod)| {
        let launch = pod.running()?;
        let placement = pod.placement()?;
        let tls = pod.last_launch_config()?.tls;
        let at = |port| (bare_host(&placement.address).to_owned(), port);
        let peers = at(placement.needs.peer_port);
        tls.has_certificates().then(|| Ports {
            pod: index,
            executor: launch.executor_id.0.clone(),
            clients: at(placement.needs.client_port),
            peers: (tls.peer_scheme() == "https").then_some(peers),
        })
    })
}

async fn ask(
    certificates: Arc<Certificates>,
    ports: Ports,
) -> (SlotName, CertificatesSeen) {
    let handshakes = certificates.opened().handshakes.clone();
    let Some([as_peer, as_client]) = handshakes else {
        let (clients, peers) = (None, None);
        return (ports.pod, CertificatesSeen { clients, peers });
    };
    let clients = certificate_of(as_client, ports.clients).await;
    if let Some(certificate) = &clients {
        certificates.record_server_common_name(ports.pod, certificate);
    }
    let peers = match ports.peers {
        Some(port) => certificate_of(as_peer, port).await,
        None => None,
    };
    let read = |der: Option<CertificateDer<'static>>| certificates.read(&der?);
    let seen = CertificatesSeen {
        clients: read(clients),
        peers: read(peers),
    };
    (ports.pod, seen)
}

impl Certificates {
    /// What a certificate of a member says.
    fn read(&self, der: &CertificateDer<'_>) -> Option<CertificateSeen> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let expires = u64::try_from(certificate.validity().not_after.timestamp()).ok()?;
        Some(CertificateSeen {
            serial: certificate.raw_serial_as_string().replace(':', ""),
            authority: self.number_of(certificate.issuer().as_raw()),
            expires: Timestamp(expires.saturating_mul(1000)),
        })
    }
}

/// The name of the authority in this certificate, as it stands in those that it signs.
pub(super) fn name_of(pem: &str) -> Vec<u8> {
    reading::read(pem, |it| it.subject().as_raw().to_vec()).unwrap_or_default()
}

/// For how long a certificate is still valid.
pub(super) fn valid_for(pem: &str) -> Option<time::Duration> {
    reading::read(pem, |it| it.validity().time_to_expiration())?
}

/// Shakes hands with any server. Shows this certificate, which has this key, if the server wants
/// one.
pub(super) fn handshake(shown: Option<(&str, &str)>) -> Option<ClientConfig> {
    let provider = Arc::clone(CryptoProvider::get_default()?);
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anyone(provider)));
    let Some((certificate, key)) = shown else {
        return Some(config.with_no_client_auth());
    };
    let chain = CertificateDer::from_pem_slice(certificate.as_bytes()).ok()?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
    config.with_client_auth_cert(vec![chain], key).ok()
}

/// Accepts every certificate whose key the server has: it is only looked at.
#[derive(Debug)]
struct Anyone(Arc<CryptoProvider>);

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
