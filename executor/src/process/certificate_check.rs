//! Checks the certificate and key files that the operator provides (`etcd.tls_certificate`). They
//! can be replaced while etcd runs.

use std::fs;

use etcd_launch::health::CertificateError;
use etcd_launch::spec::bare_host;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

/// Checks that the certificate and key files can be read, match each other, and are valid for
/// `host`. Only definite errors are reported, because Go accepts some keys and certificates that
/// rustls rejects.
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
    let private_key = PrivateKeyDer::from_pem_slice(&read(key)?)
        .map_err(|_| error(true, format!("{key} has no unencrypted PEM key")))?;
    let pair = CertifiedKey::from_der(
        vec![leaf.clone()],
        private_key,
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

/// Verifies the certificate chain in the file `certificate` against the PEM-encoded `cas`, as the
/// scheduler does when it connects to `host`.
pub(crate) fn validate_issuer(
    certificate: &str,
    host: &str,
    cas: &str,
) -> Result<(), String> {
    let chain: Vec<CertificateDer<'_>> = CertificateDer::pem_file_iter(certificate)
        .and_then(Iterator::collect)
        .map_err(|error| format!("{certificate} cannot be read ({error})"))?;
    let (Some((leaf, intermediates)), Ok(name)) =
        (chain.split_first(), ServerName::try_from(bare_host(host)))
    else {
        return Ok(());
    };
    etcd_admin::trust::verifier_from_pem(cas.as_bytes())?
        .verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now())
        .map(drop)
        .map_err(|error| format!("the certificate {certificate} cannot be verified with etcd.tls_ca_certificate ({error})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certificate_of_a_trusted_ca_passes() {
        let [own, other] = ["own", "other"].map(|name| {
            let mut params = rcgen::CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, name);
            rcgen::CertifiedIssuer::self_signed(
                params,
                rcgen::KeyPair::generate().unwrap(),
            )
            .unwrap()
        });
        let params = rcgen::CertificateParams::new(["10.0.0.1".to_owned()]).unwrap();
        let issued = params
            .signed_by(&rcgen::KeyPair::generate().unwrap(), &own)
            .unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, issued.pem()).unwrap();
        let validate =
            |cas: &str| validate_issuer(file.path().to_str().unwrap(), "10.0.0.1", cas);

        assert_eq!(validate(&(other.pem() + &own.pem())), Ok(()));
        let refusal = validate(&other.pem()).unwrap_err();
        assert!(refusal.contains("UnknownIssuer"), "{refusal}");
    }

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
        for (certificate, key, expected_cause, prevents_start) in [
            (&own.0, &other.1, "does not match", true),
            (&other.0, &other.1, "not valid for 10.0.0.1", false),
            (&own.1, &own.1, "no PEM certificate", true),
            (&own.0, &own.0, "no unencrypted PEM key", true),
        ] {
            let error = check(certificate, key).unwrap_err();
            assert!(error.cause.contains(expected_cause), "{error:?}");
            assert_eq!(error.prevents_start, prevents_start);
        }
    }
}
