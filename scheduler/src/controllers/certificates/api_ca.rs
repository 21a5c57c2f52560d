//! A CA for the API's certificate, for operators who have none.

use etcd_api::sealed::KeptAuthority;
use rcgen::KeyPair;

use super::CertificateError;
use super::authorities::{self, Authority, Leaf};

pub(crate) fn create() -> Result<KeptAuthority, CertificateError> {
    Ok(authorities::create("etcd-mesos API CA")?)
}

/// Returns a certificate for these names and addresses, and its key, as PEM.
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
