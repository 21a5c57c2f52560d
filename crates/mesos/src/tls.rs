//! TLS for connections to masters and agents: client certificates, and servers that are known by
//! both address and host name.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, ClientConfig, DigitallySignedStruct, InconsistentKeys,
    RootCertStore, SignatureScheme,
};
use tokio::sync::watch;

use crate::http::ClientSetupError;

/// The client certificate and the server name aliases for TLS connections. Clones share the
/// settings, and a change applies from the next handshake on.
#[derive(Debug, Clone, Default)]
pub struct TlsSettings {
    client: watch::Sender<Option<ClientCertificate>>,
    aliases: watch::Sender<BTreeMap<String, String>>,
}

#[derive(Debug)]
struct ClientCertificate {
    certificate_file: PathBuf,
    key_file: PathBuf,
    last_usable: Arc<CertifiedKey>,
}

impl TlsSettings {
    /// Sets the PEM files that are presented to servers that request a client certificate. The
    /// files are read again for each handshake.
    ///
    /// # Errors
    ///
    /// If the files cannot be read now, or the key does not match the certificate.
    pub fn set_client_certificate(
        &self,
        certificate_file: &Path,
        key_file: &Path,
    ) -> Result<(), ClientSetupError> {
        self.client.send_replace(Some(ClientCertificate {
            last_usable: read_key_pair(certificate_file, key_file)?,
            certificate_file: certificate_file.to_owned(),
            key_file: key_file.to_owned(),
        }));
        Ok(())
    }

    /// Declares `address` and `hostname` to be the same server, so that a certificate for either is
    /// accepted when connecting to the other. Both names must come from Mesos, and not from DNS.
    pub fn add_alias(&self, address: &str, hostname: &str) {
        // A `ServerName` has no trailing dot.
        let [address, hostname] = [address, hostname]
            .map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        self.aliases.send_modify(|aliases| {
            aliases.extend([(address.clone(), hostname.clone()), (hostname, address)])
        });
    }

    /// Builds a rustls client configuration that trusts the given PEM-encoded CAs, or the system's
    /// CAs if `None` is given.
    pub(crate) fn client_config(
        &self,
        ca_pem: Option<&[u8]>,
    ) -> Result<ClientConfig, Box<dyn Error>> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let inner: Arc<dyn ServerCertVerifier> = match ca_pem {
            Some(pem) => {
                let mut roots = RootCertStore::empty();
                for certificate in CertificateDer::pem_slice_iter(pem) {
                    roots.add(certificate?)?;
                }
                WebPkiServerVerifier::builder_with_provider(
                    roots.into(),
                    Arc::clone(&provider),
                )
                .build()?
            }
            None => Arc::new(rustls_platform_verifier::Verifier::new(Arc::clone(
                &provider,
            ))?),
        };
        let handshake = Arc::new(HandshakeCallbacks {
            inner,
            settings: self.clone(),
        });
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::<HandshakeCallbacks>::clone(
                &handshake,
            ))
            .with_client_cert_resolver(handshake);
        // A resumed session would keep using the old client certificate after a renewal.
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

fn read_key_pair(
    certificate_file: &Path,
    key_file: &Path,
) -> Result<Arc<CertifiedKey>, ClientSetupError> {
    let unusable = |file: &Path, error: &dyn Error| {
        ClientSetupError(format!("{}: {error}", file.display()))
    };
    let chain = CertificateDer::pem_file_iter(certificate_file)
        .and_then(Iterator::collect)
        .map_err(|error| unusable(certificate_file, &error))?;
    let key = PrivateKeyDer::from_pem_file(key_file)
        .map_err(|error| unusable(key_file, &error))?;
    let key = aws_lc_rs::sign::any_supported_type(&key)
        .map_err(|error| unusable(key_file, &error))?;
    let pair = CertifiedKey::new(chain, key);
    match pair.keys_match() {
        Err(
            rustls::Error::NoCertificatesPresented
            | rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch),
        ) => Err(ClientSetupError(format!(
            "{} has no certificate for the key in {}",
            certificate_file.display(),
            key_file.display()
        ))),
        // Ignore other errors: rustls cannot parse X.509 version 1 certificates, which Mesos
        // accepts.
        _ => Ok(Arc::new(pair)),
    }
}

/// Supplies the client certificate, and verifies the server under its name or its alias.
#[derive(Debug)]
struct HandshakeCallbacks {
    inner: Arc<dyn ServerCertVerifier>,
    settings: TlsSettings,
}

impl ResolvesClientCert for HandshakeCallbacks {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.settings.client.send_modify(|client| {
            let Some(client) = client else { return };
            match read_key_pair(&client.certificate_file, &client.key_file) {
                Ok(pair) => client.last_usable = pair,
                Err(error) => tracing::warn!(%error, "the previous client certificate for Mesos stays in use"),
            }
        });
        self.settings
            .client
            .borrow()
            .as_ref()
            .map(|client| Arc::clone(&client.last_usable))
    }

    fn has_certs(&self) -> bool {
        self.settings.client.borrow().is_some()
    }
}

impl ServerCertVerifier for HandshakeCallbacks {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialed: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |name: &ServerName<'_>| {
            self.inner
                .verify_server_cert(certificate, intermediates, name, ocsp, now)
        };
        verify(dialed).or_else(|error| {
            let alias = self
                .settings
                .aliases
                .borrow()
                .get(&*dialed.to_str())
                .cloned();
            alias
                .and_then(|alias| verify(&alias.try_into().ok()?).ok())
                .ok_or(error)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Returns advice for the operator about a failed TLS handshake with Mesos. OpenSSL sends the same
/// alert for a cipher mismatch as for a missing client certificate, so one message covers both.
pub(crate) fn handshake_advice(error: &(dyn Error + 'static)) -> Option<&'static str> {
    // `io::Error::source` skips the error that it wraps.
    if let Some(error) = error.downcast_ref::<std::io::Error>() {
        return handshake_advice(error.get_ref()?);
    }
    match error.downcast_ref()? {
        rustls::Error::AlertReceived(
            AlertDescription::HandshakeFailure | AlertDescription::CertificateRequired,
        ) => Some(
            "Mesos needs ECDHE-RSA-AES128-GCM-SHA256 in LIBPROCESS_SSL_CIPHERS. If it requires client certificates, \
             the scheduler needs scheduler.mesos_certificate, and executors LIBPROCESS_SSL_CERT_FILE",
        ),
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::UnsupportedCertificate,
        ) => Some("Mesos rejects the client certificate"),
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            Some("scheduler.mesos_ca needs the CA of that certificate")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_found_by_the_name_of_the_handshake() {
        for hostname in ["master.example", "master.example."] {
            let settings = TlsSettings::default();
            settings.add_alias("10.0.0.1", hostname);
            let dialed = ServerName::try_from(hostname).unwrap();
            let aliases = settings.aliases.borrow();
            assert_eq!(aliases[&*dialed.to_str()], "10.0.0.1", "{hostname}");
        }
    }
}
