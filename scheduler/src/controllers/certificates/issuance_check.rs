//! Issues test certificates and verifies them as members and clients would, before a member has to
//! use new certificates.
//!
//! A CA may have name constraints or a path length constraint. So the certificates that it signs
//! can be rejected even though the CA's own certificate is valid.

use std::sync::Arc;

use etcd_config::Signer;
use etcd_launch::certificates::{CertificateRequest, Certificates as ForMember};
use etcd_launch::{FORMAT, PodGeneration, SlotName};
use etcd_planner::PersistedState;
use etcd_planner::model::state::Authority;
use rcgen::KeyPair;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{Error, RootCertStore};

use super::requests::Wanted;
use super::{CertificateError, Certificates, authorities};

/// The result of the last check that members could use newly issued certificates.
#[derive(Default)]
pub(super) struct IssuanceCheck {
    /// The inputs of the last check: the CA numbers and the members' addresses. `None` before the
    /// first check.
    inputs: Option<(Authority, Vec<String>)>,
    /// Why members could not use new certificates, or `None` if they could.
    pub(super) failure: Option<String>,
}

impl IssuanceCheck {
    /// Repeats the check if the CAs or the members' addresses have changed, or if the last check
    /// failed and a periodic check is due (`is_retry_due`).
    pub(super) async fn refresh_if_outdated(
        &mut self,
        certificates: &Certificates,
        state: &PersistedState,
        is_retry_due: bool,
    ) {
        let placements = state.slots().values().filter_map(|pod| pod.placement());
        let mut addresses: Vec<String> =
            placements.map(|it| it.address.clone()).collect();
        // Includes a DNS name, because a CA can have name constraints. Every member's certificate
        // has the name `localhost`.
        addresses.push("localhost".to_owned());
        let inputs = Some((state.ca_state().clone(), addresses.clone()));
        if inputs != self.inputs || (is_retry_due && self.failure.is_some()) {
            let result = certificates.issue_test_certificates(state, addresses).await;
            self.failure = result.err().map(|why| why.to_string());
            self.inputs = inputs;
        }
    }
}

impl Certificates {
    /// Issues and verifies member certificates for `addresses`, and then discards them.
    async fn issue_test_certificates(
        &self,
        state: &PersistedState,
        addresses: Vec<String>,
    ) -> Result<(), CertificateError> {
        if self.signer == Signer::Members {
            return Ok(());
        }
        let request = CertificateRequest {
            format: FORMAT,
            pod: SlotName::of(0),
            generation: PodGeneration(0),
            now_ms: 0,
            signing_request: authorities::request(&KeyPair::generate()?)?,
        };
        let issuance = Wanted {
            numbers: state.ca_state().clone(),
            reached_at: addresses,
            extra_names: Vec::new(),
            executor: String::new(),
            request,
        };
        self.certificates_for(&issuance).await.map(drop)
    }
}

/// Verifies a member's new certificates as its peers, its clients and the member itself would in a
/// TLS handshake.
///
/// # Errors
///
/// Fails with the reason if one of the certificates would be rejected.
pub(super) fn verify_member_certificates(
    issued: &ForMember,
) -> Result<(), CertificateError> {
    let client_ca = &issued.client_authority;
    let server_ca = issued.server_authority.as_ref().unwrap_or(client_ca);
    verify_as_server(&issued.server, server_ca)
        .and_then(|()| verify_as_server(&issued.peer, &issued.peer_authority))
        .and_then(|()| verify_as_client(&issued.peer, &issued.peer_authority))
        .and_then(|()| verify_as_client(&issued.client, client_ca))
        .map_err(|why| CertificateError::Refused(why.to_string()))
}

fn verify_as_server(chain_pem: &str, ca_pem: &str) -> Result<(), Error> {
    let (leaf, intermediates) = split_leaf_and_intermediates(chain_pem)?;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(&leaf)?,
        &roots(ca_pem),
        &intermediates,
        UnixTime::now(),
        default_provider().signature_verification_algorithms.all,
    )
}

fn verify_as_client(chain_pem: &str, ca_pem: &str) -> Result<(), Error> {
    let (leaf, intermediates) = split_leaf_and_intermediates(chain_pem)?;
    let (roots, provider) = (Arc::new(roots(ca_pem)), Arc::new(default_provider()));
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
    let verifier = verifier.map_err(|why| Error::General(why.to_string()))?;
    let accepted = verifier.verify_client_cert(&leaf, &intermediates, UnixTime::now());
    accepted.map(drop)
}

fn split_leaf_and_intermediates(
    pem: &str,
) -> Result<(CertificateDer<'static>, Vec<CertificateDer<'static>>), Error> {
    let mut all: Vec<_> = certificates(pem).collect();
    if all.is_empty() {
        return Err(Error::NoCertificatesPresented);
    }
    Ok((all.remove(0), all))
}

fn roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(pem));
    roots
}

fn certificates(pem: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok)
}
