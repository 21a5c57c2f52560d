//! Verifies the server certificates of members. A certificate is accepted if it is itself among the
//! trusted certificates, or is signed by a trusted CA.
//!
//! From etcd 3.6 on, a member's self-signed certificate is marked as a CA certificate. rustls's own
//! verifier rejects a CA certificate from a server, even if exactly that certificate is trusted.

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
struct MemberCertVerifier {
    certificates: Vec<CertificateDer<'static>>,
    /// Verifies the chain of any certificate that is not in `certificates`. `None` accepts every
    /// certificate.
    ca_verifier: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Whether a client checks the certificate of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    Required,
    Skipped,
}

/// Returns a verifier that trusts the certificates in `pem`, both as CAs and as server
/// certificates.
///
/// # Errors
///
/// If the PEM data is invalid or has no usable certificate.
pub fn verifier_from_pem(pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, String> {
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
    let ca_verifier = match verification {
        Verification::Required => {
            let builder =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
            Some(builder.build().map_err(|error| error.to_string())?)
        }
        Verification::Skipped => None,
    };
    Ok(Arc::new(MemberCertVerifier {
        certificates,
        ca_verifier,
        algorithms,
    }))
}

/// Returns the rustls configuration for HTTP requests to a member, or `None` if the certificate and
/// key files cannot be used.
pub async fn client_config(files: &TlsFiles) -> Option<ClientConfig> {
    let server_verifier =
        verifier_from_pem(&tokio::fs::read(&files.ca).await.ok()?).ok()?;
    client_config_with(server_verifier, files.identity.as_ref()).await
}

/// Like [`client_config`], but accepts any server certificate. It is meant for an etcd that is the
/// caller's own child process.
pub async fn child_client_config(files: &TlsFiles) -> Option<ClientConfig> {
    let pem = tokio::fs::read(&files.ca).await.ok()?;
    let server_verifier = verifier(&pem, Verification::Skipped).ok()?;
    client_config_with(server_verifier, files.identity.as_ref()).await
}

pub(crate) async fn client_config_with(
    server_verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<&ClientIdentity>,
) -> Option<ClientConfig> {
    let config =
        ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(server_verifier);
    let Some(identity_files) = identity else {
        return Some(config.with_no_client_auth());
    };
    let pem = tokio::fs::read(&identity_files.certificate).await.ok()?;
    let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>();
    let key = tokio::fs::read(&identity_files.key).await.ok()?;
    let key = PrivateKeyDer::from_pem_slice(&key).ok()?;
    config.with_client_auth_cert(chain.ok()?, key).ok()
}

impl ServerCertVerifier for MemberCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(ca_verifier) = &self.ca_verifier else {
            return Ok(ServerCertVerified::assertion());
        };
        let is_trusted_itself = self.certificates.contains(end_entity);
        if is_trusted_itself {
            return Ok(ServerCertVerified::assertion());
        }
        ca_verifier.verify_server_cert(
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
