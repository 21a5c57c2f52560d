//! Verifies a server's certificate against a file of trusted certificates, as curl does.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and rustls refuses a CA certificate
//! as a server certificate even if it is trusted. curl, Amazon's tools and the `dcos` client accept
//! it. So this module accepts it too, if the file contains exactly that certificate, and its
//! validity period and host name are right.

use std::sync::Arc;

use rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls::client::{WantsClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error,
    RootCertStore, SignatureScheme,
};
use rustls_platform_verifier::Verifier;

/// Whether the host's CAs are trusted in addition to the given certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostCas {
    Trusted,
    /// Only the given certificates are trusted.
    Ignored,
}

/// Returns a builder for the TLS configuration of a client that trusts `certificates`.
///
/// # Errors
///
/// Fails if there is no certificate to trust, or if a certificate cannot be used.
pub fn client_config(
    certificates: Vec<CertificateDer<'static>>,
    host_cas: HostCas,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let chains: Arc<dyn ServerCertVerifier> = match host_cas {
        HostCas::Trusted => Arc::new(Verifier::new_with_extra_roots(
            certificates.clone(),
            Arc::clone(&provider),
        )?),
        HostCas::Ignored => {
            let mut roots = RootCertStore::empty();
            for certificate in &certificates {
                roots.add(certificate.clone())?;
            }
            WebPkiServerVerifier::builder_with_provider(
                Arc::new(roots),
                Arc::clone(&provider),
            )
            .build()
            .map_err(|error| Error::General(error.to_string()))?
        }
    };
    let verifier = BundleVerifier {
        chain_verifier: chains,
        certificates,
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

#[derive(Debug)]
struct BundleVerifier {
    /// The standard verifier, which checks for a certificate chain to a trusted CA.
    chain_verifier: Arc<dyn ServerCertVerifier>,
    certificates: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for BundleVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_listed = self.certificates.iter().any(|listed| listed == certificate);
        match self.chain_verifier.verify_server_cert(
            certificate,
            intermediates,
            name,
            ocsp_response,
            now,
        ) {
            // Accept a listed certificate despite its CA flag (reported as `Other`) or an unknown
            // issuer. webpki checks the validity period before these two, so the dates are valid.
            // It checks the host name after them, so that check is made here.
            Err(Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if is_listed => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }
}
