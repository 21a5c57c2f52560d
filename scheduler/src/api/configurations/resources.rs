//! Checks the files and stores that an update names, before it is accepted.

use std::time::Duration;

use etcd_config::load::Origin;
use etcd_config::{GivenOptions, Options};
use tokio::time::timeout;

use crate::adapters::secrets::SecretReader;
use crate::controllers::options::zookeeper_place;
use crate::controllers::workers::probe_store;

/// A client waits 30 s for the answer.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the first changed option whose file or store cannot be read, and why.
///
/// `stored` is what the update would store. Options that only a start applies are in `request` alone.
pub(super) async fn validate(
    stored: &Options,
    request: &[u8],
    changed: &[&str],
    secrets: &SecretReader,
) -> Result<(), (&'static str, String)> {
    // Only the next scheduler has the new account, and so access to its secrets.
    if changed
        .iter()
        .any(|option| option.starts_with("service.service_account"))
    {
        return Ok(());
    }
    let request = GivenOptions::parse(request, &Origin::Request).unwrap_or_default();
    let options = &request.applied_to(stored);
    let etcd = &options.etcd;
    for (option, place) in [
        ("etcd.root_password", &etcd.root_password),
        ("etcd.tls_ca_certificate", &etcd.tls_ca_certificate),
        ("etcd.tls_ca_key", &etcd.tls_ca_key),
        ("etcd.tls_ca_key_uri", &etcd.tls_ca_key_uri),
        ("backup.credentials", &options.backup.credentials),
    ] {
        if let Some(place) = place
            && changed.contains(&option)
        {
            check(option, secrets.read(place)).await?;
        }
    }
    let option = "scheduler.zookeeper_credentials";
    if changed.contains(&option) {
        check(option, zookeeper_place::place(options, secrets)).await?;
    }
    match ["backup.store", "backup.credentials"]
        .into_iter()
        .find(|option| changed.contains(option))
    {
        Some(option) => check(option, probe_store(options, secrets)).await,
        None => Ok(()),
    }
}

async fn check<T>(
    option: &'static str,
    read: impl Future<Output = Result<T, impl ToString>>,
) -> Result<(), (&'static str, String)> {
    let cause = match timeout(TIMEOUT, read).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {TIMEOUT:?}"),
    };
    Err((option, format!("{option} cannot be used: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_option_that_only_a_start_applies_is_read_from_the_request() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/key", listener.local_addr().unwrap());
        drop(listener);
        let request = serde_json::json!({"etcd": {"tls_ca_key_uri": url}}).to_string();
        let option = "etcd.tls_ca_key_uri";
        let result = validate(
            &Options::default(),
            request.as_bytes(),
            &[option],
            &SecretReader::without_account(),
        )
        .await;
        assert_eq!(result.unwrap_err().0, option);
    }

    #[tokio::test]
    async fn only_what_has_changed_must_be_readable() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        let mut options = Options::default();
        options.backup.store = Some(format!("file://{}", missing.display()));
        options.etcd.root_password = Some(missing.display().to_string());
        for option in ["backup.store", "etcd.root_password"] {
            assert_eq!(
                validate(&options, b"{}", &[option], &SecretReader::without_account())
                    .await
                    .unwrap_err()
                    .0,
                option
            );
        }
        validate(
            &options,
            b"{}",
            &["node.count"],
            &SecretReader::without_account(),
        )
        .await
        .unwrap();
        std::fs::create_dir(missing).unwrap();
        validate(
            &options,
            b"{}",
            &["backup.store"],
            &SecretReader::without_account(),
        )
        .await
        .unwrap();
    }
}
