//! Trusts the certificates of `AWS_CA_BUNDLE` for an S3 server, in addition to the host's CAs.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and rustls refuses such a certificate from a server even
//! if it is trusted. curl and Amazon's tools accept it. So it is accepted here if the bundle has that very certificate,
//! and if its dates and its name are right.

use std::sync::Arc;

use rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
};
use rustls_platform_verifier::Verifier;

use crate::BackupError;
use crate::settings::{CA_BUNDLE, Settings, is_pem};

/// The TLS settings for a store. `None` without a bundle.
pub(crate) fn client_config(
    settings: &Settings,
) -> Result<Option<ClientConfig>, BackupError> {
    let mut certificates = Vec::new();
    for (name, value) in settings {
        if name == CA_BUNDLE && !value.is_empty() {
            certificates.extend(read_certificates(value)?);
        }
    }
    if certificates.is_empty() {
        return Ok(None);
    }
    let unusable =
        |error| BackupError::Setting(format!("{CA_BUNDLE} cannot be used: {error}"));
    let provider = Arc::new(aws_lc_rs::default_provider());
    let chains =
        Verifier::new_with_extra_roots(certificates.clone(), Arc::clone(&provider))
            .map_err(unusable)?;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(BundleVerifier {
            chains,
            certificates,
        }))
        .with_no_client_auth();
    Ok(Some(config))
}

/// `value` is PEM text, or the path of a file with it. It may be a secret in the wrong line, so errors repeat only an absolute path.
fn read_certificates(value: &str) -> Result<Vec<CertificateDer<'static>>, BackupError> {
    let pem = if is_pem(value) {
        value.as_bytes().to_vec()
    } else {
        std::fs::read(value).map_err(|error| {
            let path = if value.starts_with('/') {
                value
            } else {
                "its path is not absolute"
            };
            BackupError::Setting(format!(
                "cannot read the file of {CA_BUNDLE} ({path}): {error}"
            ))
        })?
    };
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(BackupError::Setting(format!(
            "{CA_BUNDLE} has no valid certificate in PEM format"
        ))),
    }
}

#[derive(Debug)]
struct BundleVerifier {
    /// Verifies chains to the host's CAs and to the bundle.
    chains: Verifier,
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
        match self.chains.verify_server_cert(
            certificate,
            intermediates,
            name,
            ocsp_response,
            now,
        ) {
            // webpki checks the dates before the CA flag (`Other`) and the issuer, and the name after them.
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
        self.chains
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
