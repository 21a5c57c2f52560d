//! Opens a backup store, and sets the timeouts of its requests.
//!
//! This crate does not retry requests itself. `object_store` retries up to 10 times within 3
//! minutes, after a broken connection, an HTTP status of 500 or above, or a timeout. `rclone` has
//! its own retries. An error that remains after those retries fails the backup, and the scheduler
//! decides when to take the next backup.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{DnsFuture, DnsResolver};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, ObjectStoreScheme};
use url::Url;

use crate::rclone::{self, Rclone};
use crate::sending::Connector;
use crate::settings::{self, Settings};
use crate::store::Folders;
use crate::{StoreError, ca_bundle};

/// How long to wait for the next chunk of a response. The response as a whole has no time limit.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A DNS resolver that shuffles the addresses to spread the load, as the default resolver of
/// `object_store` does.
#[derive(Debug)]
struct Resolver;

impl DnsResolver for Resolver {
    fn resolve(&self, host: &str) -> DnsFuture {
        let host = host.to_owned();
        Box::pin(async move {
            let mut addresses = etcd_resolver::lookup(&host, 0).await?;
            fastrand::shuffle(&mut addresses);
            Ok(addresses.iter().map(SocketAddr::ip).collect())
        })
    }
}

/// Builds the client for a cloud store from an `object_store` builder type, a URL, the operator's
/// settings and an HTTP connector.
macro_rules! build_cloud_store {
    ($builder:ty, $url:expr, $settings:expr, $connector:expr) => {{
        let options = ClientOptions::new()
            .with_dns_resolver(Arc::new(Resolver))
            .with_timeout_disabled()
            .with_read_timeout(READ_TIMEOUT);
        let mut builder = <$builder>::new()
            .with_url($url.as_str())
            .with_client_options(options)
            .with_http_connector($connector);
        for (name, value) in $settings {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        builder.build()
    }};
}

/// Opens the store at `url`. Also returns the handle for listing and removing its directories.
pub(crate) fn connect(
    url: &str,
    settings: Settings,
) -> Result<(Arc<dyn ObjectStore>, Folders), StoreError> {
    if let Some(folder) = url.strip_prefix(rclone::SCHEME) {
        let store = Rclone::new(folder, settings::for_rclone(settings)?)?;
        return Ok((Arc::new(store.clone()), Folders::Rclone(store)));
    }
    let url_error = |why: object_store::Error| StoreError::Url(why.to_string());
    let url = Url::parse(url).map_err(|why| StoreError::Url(why.to_string()))?;
    if url.password().is_some() {
        let why = "the URL of a store must not contain a password";
        return Err(StoreError::Url(why.to_owned()));
    }
    let (kind, folder) =
        ObjectStoreScheme::parse(&url).map_err(|why| url_error(why.into()))?;
    let tls = match kind {
        ObjectStoreScheme::AmazonS3 => ca_bundle::client_config(&settings)?,
        _ => None,
    };
    let mut settings = settings::for_store(&kind, &url, settings)?;
    let is_http_endpoint = |(name, value): &(String, String)| {
        name.to_ascii_lowercase().contains("endpoint") && value.starts_with("http://")
    };
    if settings.iter().any(is_http_endpoint) {
        settings.push(("allow_http".to_owned(), true.to_string()));
    }
    let directory = if url.scheme() == "file" {
        url.to_file_path().ok()
    } else {
        None
    };
    let connector = Connector::with_tls(tls);
    let store: Arc<dyn ObjectStore> = match kind {
        ObjectStoreScheme::Local => Arc::new(LocalFileSystem::new().with_fsync(true)),
        ObjectStoreScheme::AmazonS3 => {
            // Disable bulk deletion: files are deleted one by one anyway, and some S3 servers lack
            // `DeleteObjects`. This default comes first, so that the operator's settings can
            // override it.
            settings.insert(0, ("aws_disable_bulk_delete".to_owned(), true.to_string()));
            let checksum = connector.checksum.clone();
            let s3 = build_cloud_store!(AmazonS3Builder, url, settings, connector)
                .map_err(url_error)?;
            checksum.sign_with(s3.credentials());
            Arc::new(s3)
        }
        ObjectStoreScheme::MicrosoftAzure => Arc::new(
            build_cloud_store!(MicrosoftAzureBuilder, url, settings, connector)
                .map_err(url_error)?,
        ),
        ObjectStoreScheme::GoogleCloudStorage => {
            // Disable bulk deletion: GCS-compatible servers may lack the batch API, and
            // `object_store` does not retry a failure within a batch.
            settings.insert(
                0,
                ("google_disable_bulk_delete".to_owned(), true.to_string()),
            );
            Arc::new(
                build_cloud_store!(GoogleCloudStorageBuilder, url, settings, connector)
                    .map_err(url_error)?,
            )
        }
        _ => {
            let why = format!("backups cannot be kept at {}://", url.scheme());
            return Err(StoreError::Url(why));
        }
    };
    let store = PrefixStore::new(store, folder);
    Ok((
        Arc::new(store),
        directory.map_or(Folders::None, Folders::Disk),
    ))
}
