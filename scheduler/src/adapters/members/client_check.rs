//! Checks a member the way a new client would use it: with a new connection, a verified
//! certificate, and a request that Raft has to commit.

use std::time::Duration;

use etcd_admin::{EtcdError, TlsFiles};
use etcd_planner::model::evidence::ClientCheckError;
use etcd_planner::waiting::UNKNOWN_ISSUER;
use x509_parser::prelude::parse_x509_certificate;

use super::client::{Client, Connection};
use super::describe_error;

/// How often each serving member is checked.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);

/// Runs the client check against one member. If committing a Raft entry is not allowed, the check
/// uses a read instead. Returns the current revision, or `None` if it cannot be read.
pub(super) async fn run(
    client: &Client,
    url: &str,
) -> Result<Option<i64>, ClientCheckError> {
    let failed = |error: EtcdError| ClientCheckError::Failed(describe_error(&error));
    let (client, has_expired_ca) = match client.tls.for_url(url) {
        Some(files) => connect_without_expired_cas(client, url, files).await?,
        None => (client.connect(url).await.map_err(failed)?, false),
    };
    // Listing the alarms commits a Raft entry without changing any key or the revision.
    let result = match client.alarms().await {
        Err(EtcdError::NotSent { .. }) => client.serves().await,
        listed => listed.map(drop),
    };
    match result {
        Err(error) if has_expired_ca && error.to_string().contains(UNKNOWN_ISSUER) => {
            Err(ClientCheckError::CaExpired)
        }
        Err(error) => Err(failed(error)),
        Ok(()) => Ok(client.linearizable_read().await.ok()),
    }
}

/// Connects while trusting only the CAs that have not expired, because rustls ignores a CA's
/// validity period, whereas Go and OpenSSL clients do not. Also returns whether an expired CA was
/// left out.
async fn connect_without_expired_cas(
    client: &Client,
    url: &str,
    files: &TlsFiles,
) -> Result<(Connection, bool), ClientCheckError> {
    let trusted = tokio::fs::read(&files.ca).await.map_err(|error| {
        ClientCheckError::Failed(format!("cannot read the CAs: {error}"))
    })?;
    let (expired, valid) = split_expired(&trusted);
    if valid.is_empty() && !expired.is_empty() {
        return Err(ClientCheckError::CaExpired);
    }
    let valid = pem::encode_many(&valid);
    let client = client
        .connect_trusting(url, valid.as_bytes(), files.identity.as_ref())
        .await
        .map_err(|error| ClientCheckError::Failed(describe_error(&error)))?;
    Ok((client, !expired.is_empty()))
}

/// Splits the certificates of a PEM file into the expired ones and the rest, in that order.
fn split_expired(file: &[u8]) -> (Vec<pem::Pem>, Vec<pem::Pem>) {
    let now = x509_parser::time::ASN1Time::now();
    let blocks = pem::parse_many(file).unwrap_or_default();
    blocks.into_iter().partition(|block| {
        parse_x509_certificate(block.contents())
            .is_ok_and(|(_, certificate)| certificate.validity().not_after < now)
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn an_expired_ca_is_not_trusted() {
        let certificate = |days| {
            let mut params = CertificateParams::default();
            params.not_after =
                time::OffsetDateTime::now_utc() + time::Duration::days(days);
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .pem()
        };
        let (old, new) = (certificate(-1), certificate(1));
        let (expired, valid) = split_expired(format!("{old}{new}").as_bytes());
        assert_eq!(expired, [pem::parse(old).unwrap()]);
        assert_eq!(valid, [pem::parse(new).unwrap()]);
    }
}
