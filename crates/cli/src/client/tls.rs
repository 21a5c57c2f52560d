//! The TLS configuration for connecting to a scheduler or Admin Router with a file of trusted
//! certificates.

use std::path::Path;

use etcd_backup::trusted_certificates::{self, HostCas};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::in_pem;
use crate::failure::Failure;

type Error = Box<dyn std::error::Error>;

/// Builds a TLS configuration that trusts only the certificates in the PEM file `ca_file`.
/// `identity_file` is a PEM file with the client certificate and its private key.
pub(super) fn config(
    ca_file: &Path,
    identity_file: Option<&Path>,
) -> Result<ClientConfig, Failure> {
    let builder = in_pem("certificates", ca_file, |pem| -> Result<_, Error> {
        Ok(trusted_certificates::client_config(
            certificates(pem)?,
            HostCas::Ignored,
        )?)
    })?;
    let mut config = match identity_file {
        None => builder.with_no_client_auth(),
        Some(file) => in_pem("certificate", file, |pem| -> Result<_, Error> {
            // If the file has several private keys, use the last one, as reqwest does.
            let key = PrivateKeyDer::pem_slice_iter(pem).last();
            let key = key.ok_or("it has no private key")??;
            Ok(builder.with_client_auth_cert(certificates(pem)?, key)?)
        })?,
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    Ok(CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::{ClientConnection, ServerConfig, ServerConnection};

    use super::*;

    /// Returns a self-signed certificate with the CA flag set, as `openssl req -x509` creates it,
    /// and its key.
    fn self_signed(expiry_year: i32) -> (rcgen::Certificate, KeyPair) {
        let mut parameters = CertificateParams::new(["dcos.example".to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.not_after = date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        (parameters.self_signed(&key).unwrap(), key)
    }

    fn is_accepted(
        (certificate, key): &(rcgen::Certificate, KeyPair),
        trusted: &rcgen::Certificate,
        name: &'static str,
    ) -> bool {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), trusted.pem()).unwrap();
        let client = config(file.path(), None).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let server =
            ServerConfig::builder_with_provider(Arc::clone(client.crypto_provider()))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![certificate.der().clone()], key)
                .unwrap();
        let mut client =
            ClientConnection::new(Arc::new(client), name.try_into().unwrap()).unwrap();
        let mut server = ServerConnection::new(Arc::new(server)).unwrap();

        let (mut hello, mut answer) = (Vec::new(), Vec::new());
        client.write_tls(&mut hello).unwrap();
        server.read_tls(&mut &hello[..]).unwrap();
        server.process_new_packets().unwrap();
        server.write_tls(&mut answer).unwrap();
        client.read_tls(&mut &answer[..]).unwrap();
        client.process_new_packets().is_ok() && !client.is_handshaking()
    }

    #[test]
    fn a_self_signed_certificate_needs_to_be_in_the_file_with_its_name_and_dates() {
        let (valid, other, expired) =
            (self_signed(2999), self_signed(2999), self_signed(2000));
        assert!(is_accepted(&valid, &valid.0, "dcos.example"));
        assert!(!is_accepted(&valid, &valid.0, "other.example"));
        assert!(!is_accepted(&valid, &other.0, "dcos.example"));
        assert!(!is_accepted(&expired, &expired.0, "dcos.example"));
    }
}
