//! Checks the pre-issued certificate files, which can be replaced while etcd runs.

use std::fs;

use etcd_launch::health::CertificateError;
use etcd_launch::spec::bare_host;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

/// Reports only proven mistakes: Go accepts some keys and certificates that rustls does not.
pub(crate) fn validate(files: &[String; 2], host: &str) -> Result<(), CertificateError> {
    let [certificate, key] = files;
    let error = |prevents_start, cause| {
        let mut error = CertificateError::default();
        (error.files, error.cause, error.prevents_start) =
            (files.clone(), cause, prevents_start);
        error
    };
    let read = |file| {
        fs::read(file)
            .map_err(|why| error(true, format!("{file} cannot be read ({why})")))
    };
    let leaf = CertificateDer::from_pem_slice(&read(certificate)?)
        .map_err(|_| error(true, format!("{certificate} has no PEM certificate")))?;
    let private = PrivateKeyDer::from_pem_slice(&read(key)?)
        .map_err(|_| error(true, format!("{key} has no unencrypted PEM key")))?;
    let pair = CertifiedKey::from_der(
        vec![leaf.clone()],
        private,
        &aws_lc_rs::default_provider(),
    );
    if let Err(rustls::Error::InconsistentKeys(_)) = pair {
        return Err(error(
            true,
            format!("the key {key} does not match the certificate {certificate}"),
        ));
    }
    if let Ok(leaf) = ParsedCertificate::try_from(&leaf)
        && let Ok(name) = ServerName::try_from(bare_host(host))
        && rustls::client::verify_server_name(&leaf, &name).is_err()
    {
        return Err(error(
            false,
            format!("the certificate {certificate} is not valid for {host}"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let files =
            ["crt", "key"].map(|name| directory.path().join(name).display().to_string());
        assert!(
            validate(&files, "10.0.0.1")
                .unwrap_err()
                .cause
                .contains("cannot be read")
        );
        let [own, other] = ["10.0.0.1", "10.0.0.2"].map(|host| {
            let issued = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
            (issued.cert.pem(), issued.signing_key.serialize_pem())
        });
        let check = |certificate: &str, key: &str| {
            fs::write(&files[0], certificate).unwrap();
            fs::write(&files[1], key).unwrap();
            validate(&files, "10.0.0.1")
        };
        assert_eq!(check(&own.0, &own.1), Ok(()));
        for (certificate, key, words, prevents_start) in [
            (&own.0, &other.1, "does not match", true),
            (&other.0, &other.1, "not valid for 10.0.0.1", false),
            (&own.1, &own.1, "no PEM certificate", true),
            (&own.0, &own.0, "no unencrypted PEM key", true),
        ] {
            let error = check(certificate, key).unwrap_err();
            assert!(error.cause.contains(words), "{error:?}");
            assert_eq!(error.prevents_start, prevents_start);
        }
    }
}
