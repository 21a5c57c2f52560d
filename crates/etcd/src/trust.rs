//! Which servers are taken for members: those whose certificate is known itself, or is signed by a
//! known authority.
//!
//! From etcd 3.6 on, a member that signs for itself has a certificate for authorities. rustls refuses
//! such a certificate from a server, although it is the one that is known.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::TlsFiles;
use crate::member::ClientIdentity;

#[derive(Debug)]
struct Known {
    certificates: Vec<CertificateDer<'static>>,
    /// `None` accepts every certificate.
    signed: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Whether a client checks the certificate of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    Required,
    Skipped,
}

/// Trusts the certificates of a PEM file.
///
/// # Errors
///
/// Why there is nothing to trust.
pub fn in_certificates(pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, String> {
    verifier(pem, Verification::Required)
}

pub(crate) fn verifier(
    pem: &[u8],
    verification: Verification,
) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let certificates = CertificateDer::pem_slice_iter(pem);
    let certificates: Vec<CertificateDer<'static>> = certificates
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    let provider = Arc::new(aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let signed = (verification == Verification::Required)
        .then(|| {
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()
        })
        .transpose()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(Known {
        certificates,
        signed,
        algorithms,
    }))
}

/// The TLS of a client with these files, for calls to a member over HTTP. `None` if they cannot be
/// used.
pub async fn client_config(files: &TlsFiles) -> Option<ClientConfig> {
    let known = in_certificates(&tokio::fs::read(&files.ca).await.ok()?).ok()?;
    client_config_with(known, files.identity.as_ref()).await
}

/// As [`client_config`], for an etcd that is the caller's own child process, whatever certificate it presents.
pub async fn child_client_config(files: &TlsFiles) -> Option<ClientConfig> {
    let pem = tokio::fs::read(&files.ca).await.ok()?;
    let any = verifier(&pem, Verification::Skipped).ok()?;
    client_config_with(any, files.identity.as_ref()).await
}

pub(crate) async fn client_config_with(
    known: Arc<dyn ServerCertVerifier>,
    identity: Option<&ClientIdentity>,
) -> Option<ClientConfig> {
    let config =
        ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(known);
    let Some(own) = identity else {
        return Some(config.with_no_client_auth());
    };
    let pem = tokio::fs::read(&own.certificate).await.ok()?;
    let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>();
    let key = tokio::fs::read(&own.key).await.ok()?;
    let key = PrivateKeyDer::from_pem_slice(&key).ok()?;
    config.with_client_auth_cert(chain.ok()?, key).ok()
}

impl ServerCertVerifier for Known {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(signed) = self
            .signed
            .as_ref()
            .filter(|_| self.certificates.iter().all(|known| known != end_entity))
        else {
            return Ok(ServerCertVerified::assertion());
        };
        signed.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
