//! Trusts the certificates of `AWS_CA_BUNDLE` for an S3 server, in addition to the host's CAs.

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::StoreError;
use crate::settings::{CA_BUNDLE, Settings, is_pem};
use crate::trusted_certificates::{self, HostCas};

/// Returns the TLS configuration for a store whose settings include `AWS_CA_BUNDLE`, or `None` if
/// they do not.
pub(crate) fn client_config(
    settings: &Settings,
) -> Result<Option<ClientConfig>, StoreError> {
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
        |error| StoreError::Setting(format!("{CA_BUNDLE} cannot be used: {error}"));
    let config = trusted_certificates::client_config(certificates, HostCas::Trusted);
    Ok(Some(config.map_err(unusable)?.with_no_client_auth()))
}

/// Parses the value of `AWS_CA_BUNDLE`, which is either PEM text or the path of a PEM file.
///
/// The value could be a secret that was pasted into the wrong setting, so error messages quote it
/// only if it is an absolute path.
fn read_certificates(value: &str) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let pem = if is_pem(value) {
        value.as_bytes().to_vec()
    } else {
        std::fs::read(value).map_err(|error| {
            let path = if value.starts_with('/') {
                value
            } else {
                "its path is not absolute"
            };
            StoreError::Setting(format!(
                "cannot read the file of {CA_BUNDLE} ({path}): {error}"
            ))
        })?
    };
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(StoreError::Setting(format!(
            "{CA_BUNDLE} has no valid certificate in PEM format"
        ))),
    }
}

#[cfg(test)]
mod tests;
