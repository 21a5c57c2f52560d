//! Read-only access to the source cluster of a migration.

use std::time::{Duration, Instant};

use etcd_admin::external::{MemberAccess, Trust};
use etcd_admin::member::ClientIdentity;
use etcd_admin::{EtcdError, MemberClient};
use etcd_api::backups::Backup;
use etcd_keys::{Database, ReadFilter};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use reqwest::StatusCode;
use tokio::sync::mpsc;

use super::MigrateArgs;
use crate::client::{Client, chain};
use crate::commands::keys::{self, DownloadReader};
use crate::commands::{backup, non_empty_env_var};
use crate::failure::Failure;

const HTTP_TIMEOUT: Duration = Duration::from_secs(300);
/// How long reads are retried while the source has no quorum, since they fail during a leader
/// election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const CHUNKS_IN_FLIGHT: usize = 64;

/// The URL and credentials of one member of the source cluster.
#[derive(Clone)]
pub(super) struct Source(MemberAccess);

impl From<EtcdError> for Failure {
    fn from(error: EtcdError) -> Self {
        Failure::NotDone(format!("cannot read the source: {error}"))
    }
}

impl Source {
    /// Returns a `Source` for each URL in `--from`, with the TLS settings and credentials from the
    /// other arguments.
    pub(super) fn from_args(args: &MigrateArgs) -> Result<Vec<Self>, Failure> {
        let trust = match args.cacert.as_deref() {
            Some(file) => Trust::File(file.into()),
            None if args.insecure_skip_tls_verify => Trust::Any,
            None => Trust::System,
        };
        let identity = args
            .cert
            .clone()
            .zip(args.key.clone())
            .map(|(certificate, key)| ClientIdentity { certificate, key });
        let urls = &args.from;
        if urls.contains('@') {
            return Err(Failure::Usage(
                "give the user with --user, not in the URL".to_owned(),
            ));
        }
        let is_plain = identity.is_none() && matches!(trust, Trust::System);
        let default_scheme = if is_plain { "http" } else { "https" };
        let template = Source(MemberAccess {
            url: String::new(),
            trust,
            identity,
            user: credentials(args)?,
        });
        let urls = urls.split(',').map(str::trim).filter(|url| !url.is_empty());
        let sources = urls.map(|url| {
            let (scheme, rest) = url.split_once("://").unwrap_or((default_scheme, url));
            // Drop any path, since the URLs that clients of the v2 API are configured with contain
            // one.
            let host = rest.split(['/', '?', '#']).next().unwrap_or(rest);
            template.with_url(format!("{scheme}://{host}"))
        });
        Ok(sources.collect())
    }

    /// Returns a `Source` for the member at `url`, with the same credentials as `self`.
    pub(super) fn with_url(&self, url: String) -> Self {
        Source(MemberAccess {
            url,
            ..self.0.clone()
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.0.url
    }

    /// Connects to the member and performs a linearizable read, so the member has applied every
    /// acknowledged write when this returns.
    pub(super) async fn connect(&self) -> Result<MemberClient, Failure> {
        let member = Box::pin(self.0.connect()).await?;
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            match member.linearizable_read().await {
                Ok(_) => return Ok(member),
                Err(EtcdError::NoQuorum { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) async fn snapshot(
        &self,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, Failure>>, Failure> {
        let snapshot = self.connect().await?.snapshot().await?;
        Ok(stream::try_unfold(snapshot, async |mut snapshot| {
            Ok(snapshot.next().await?.map(|piece| (piece, snapshot)))
        })
        .boxed())
    }

    /// Reads all data of the member. This uses a snapshot, because a range request over all keys
    /// could exhaust the member's memory.
    pub(super) async fn read_database(&self) -> Result<Database, Failure> {
        parse(self.snapshot().await?).await
    }

    /// Uploads a snapshot of the member to the scheduler as an imported backup, and parses the same
    /// stream locally during the upload.
    pub(super) async fn import(
        &self,
        client: &Client,
    ) -> Result<(Backup, Database), Failure> {
        let (sender, mut receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let pieces = self.snapshot().await?.and_then(move |piece| {
            let sender = sender.clone();
            async move {
                // The send fails only if the parser has stopped, and the parser reports its own
                // error.
                let _ = sender.send(Ok(piece.clone())).await;
                Ok(piece)
            }
        });
        let upload =
            backup::upload(client, reqwest::Body::wrap_stream(pieces), None, false);
        let copies = stream::poll_fn(move |context| receiver.poll_recv(context));
        let (imported, database) = tokio::join!(upload, parse(copies.boxed()));
        Ok((imported?, database?))
    }

    /// Returns all v2 keys as JSON, or `None` if the member does not serve the v2 API.
    pub(super) async fn v2_tree(&self) -> Result<Option<Vec<u8>>, Failure> {
        let builder = etcd_resolver::http_client()
            .no_proxy()
            .timeout(HTTP_TIMEOUT);
        let builder = match self.0.tls_config().await? {
            Some(config) => builder.tls_backend_preconfigured(config),
            None => builder.tls_certs_only([]),
        };
        let read = async {
            let mut request = builder
                .build()?
                .get(format!("{}/v2/keys/?recursive=true", self.0.url));
            if let Some((name, password)) = &self.0.user {
                request = request.basic_auth(name, Some(password));
            }
            let response = request.send().await?;
            if response.status() == StatusCode::NOT_FOUND {
                return Ok(None);
            }
            Ok(Some(response.error_for_status()?.bytes().await?.into()))
        };
        read.await.map_err(|error| {
            Failure::NotDone(format!(
                "cannot read the source's v2 keys: {}. {}--skip-v2 leaves them out",
                chain(&error),
                if error.status() == Some(StatusCode::UNAUTHORIZED) {
                    "Give a user of the v2 API and its password with --user. "
                } else {
                    ""
                }
            ))
        })
    }
}

/// Returns the user name and password for the source, or `None` without `--user`. The password is
/// taken from `--password`, from `--user NAME:PASSWORD`, or from `ETCDCTL_PASSWORD`, in that order.
fn credentials(args: &MigrateArgs) -> Result<Option<(String, String)>, Failure> {
    let Some(user) = args.user.as_deref() else {
        return Ok(None);
    };
    if let Some(password) = &args.password {
        return Ok(Some((user.to_owned(), password.clone())));
    }
    if let Some((name, password)) = user.split_once(':') {
        return Ok(Some((name.to_owned(), password.to_owned())));
    }
    let Some(password) = non_empty_env_var("ETCDCTL_PASSWORD") else {
        return Err(Failure::Usage(
            "--user needs a password. Set ETCDCTL_PASSWORD".to_owned(),
        ));
    };
    Ok(Some((user.to_owned(), password)))
}

async fn parse(
    snapshot: BoxStream<'static, Result<Vec<u8>, Failure>>,
) -> Result<Database, Failure> {
    let filter = ReadFilter {
        skips_checksum: true,
        ..ReadFilter::default()
    };
    keys::parse_database(DownloadReader::new(snapshot), "the source", &filter).await
}
