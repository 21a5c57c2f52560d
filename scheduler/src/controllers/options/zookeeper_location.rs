//! Reads `scheduler.zookeeper_credentials`, which the scheduler needs before it can open its state store.

use etcd_config::Options;

use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{StoreError, ZooKeeperPlace};

/// Returns the location of the state in ZooKeeper together with the credentials, or `None` if the
/// state is in a local file.
pub(crate) async fn resolve_location(
    options: &Options,
    secrets: &SecretReader,
) -> Result<Option<ZooKeeperPlace>, StoreError> {
    let scheduler = &options.scheduler;
    let Some(url) = &scheduler.zookeeper else {
        return Ok(None);
    };
    let file = scheduler.zookeeper_credentials_file();
    let location = ZooKeeperPlace::new(url, file, options.service.name.as_str())?;
    if file.is_some() {
        return Ok(Some(location));
    }
    let Some(source) = scheduler.zookeeper_credentials.as_deref() else {
        return Ok(Some(location));
    };
    let text = secrets.read_text(source).await;
    let text = text.map_err(|why| StoreError::CredentialsNotFetched { why })?;
    location.with_fetched_credentials(&text).map(Some)
}

#[cfg(test)]
mod tests {
    use axum::routing::get;

    use super::*;

    #[tokio::test]
    async fn credentials_come_from_a_url() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = axum::Router::new()
            .route("/two", get(async || "etcd:old\netcd:new\n"))
            .route("/empty", get(async || "# nothing\n"))
            .route("/wrong", get(async || "s3cr3t\n"));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let open = async |path: &str| {
            let mut options = Options::default();
            options.scheduler.zookeeper = Some("zk://127.0.0.1:1".to_owned());
            options.scheduler.zookeeper_credentials =
                Some(format!("http://{address}/{path}?signature=s3cr3t"));
            resolve_location(&options, &SecretReader::without_account()).await
        };
        let opened = open("two").await.unwrap().unwrap();
        assert_eq!(opened.fingerprints().len(), 2);
        for (path, expected) in [
            ("missing", "404"),
            ("empty", "USER:PASSWORD"),
            ("wrong", "the password is missing"),
        ] {
            let error = open(path).await.err().unwrap().to_string();
            assert!(
                error.contains(expected) && !error.contains("s3cr3t"),
                "{error}"
            );
        }
    }
}
