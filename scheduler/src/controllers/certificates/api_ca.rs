//! Creates a CA that signs the certificate of the scheduler's HTTP API, for operators who have no
//! CA of their own.

use std::net::IpAddr;
use std::path::Path;

use etcd_api::sealed::KeptAuthority;
use rcgen::KeyPair;
use x509_parser::extensions::GeneralName;

use super::authorities::{self, Authority, Leaf};
use super::{CertificateError, reading};

pub(crate) fn create() -> Result<KeptAuthority, CertificateError> {
    Ok(authorities::create("etcd-mesos API CA")?)
}

/// Issues a certificate for the DNS names and IP addresses in `names`. Returns the certificate and
/// its private key, both as PEM.
pub(crate) async fn issue(
    ca: &KeptAuthority,
    names: Vec<String>,
) -> Result<(String, String), CertificateError> {
    let key = KeyPair::generate()?;
    let certificate = Authority::own(ca)?
        .sign(&authorities::request(&key)?, &Leaf::api(names))
        .await?;
    Ok((certificate, key.serialize_pem()))
}

/// Returns the DNS names and IP addresses (subject alternative names) of the certificate in `file`,
/// or an empty list if the certificate cannot be read.
pub(crate) fn subject_alt_names(file: &Path) -> Vec<String> {
    let name_to_string = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes)
                .map(IpAddr::from)
                .or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    };
    let names = reading::read(
        &std::fs::read_to_string(file).unwrap_or_default(),
        |certificate| {
            Some(
                certificate
                    .subject_alternative_name()
                    .ok()??
                    .value
                    .general_names
                    .iter()
                    .filter_map(name_to_string)
                    .collect(),
            )
        },
    );
    names.flatten().unwrap_or_default()
}
