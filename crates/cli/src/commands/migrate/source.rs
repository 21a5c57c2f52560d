//! The cluster that is migrated. Nothing here changes its data.

use std::time::Duration;

use etcd_admin::external::{Access, Trust};
use etcd_admin::member::ClientIdentity;
use etcd_admin::{EtcdError, MemberClient};
use etcd_api::asks::{Given, arg};
use etcd_keys::{Database, Wanted};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use reqwest::StatusCode;

use crate::client::chain;
use crate::commands::keys::{self, Downloaded};
use crate::commands::variable;
use crate::failure::Failure;

const HTTP_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Source(Access);

impl From<EtcdError> for Failure {
    fn from(error: EtcdError) -> Self {
        Failure::NotDone(format!("cannot read the source: {error}"))
    }
}

impl Source {
    pub(super) fn new(given: &Given) -> Result<Self, Failure> {
        let trust = match given.optional(arg::CACERT) {
            Some(file) => Trust::File(file.into()),
            None if given.is_set(arg::INSECURE_SKIP_TLS_VERIFY) => Trust::Any,
            None => Trust::System,
        };
        let identity = given.optional(arg::CERT).map(|file| ClientIdentity {
            certificate: file.into(),
            key: given.path(arg::CLIENT_KEY).into(),
        });
        let mut url = given
            .required(arg::FROM)
            .split(',')
            .next()
            .unwrap_or_default()
            .trim_end_matches('/')
            .to_owned();
        if url.contains('@') {
            return Err(Failure::Usage(
                "give the user with --user, not in the URL".to_owned(),
            ));
        }
        if !url.contains("://") {
            url.insert_str(
                0,
                if identity.is_none() && matches!(trust, Trust::System) {
                    "http://"
                } else {
                    "https://"
                },
            );
        }
        let user = given.optional(arg::USER).map(|user| {
            let typed = given
                .optional(arg::PASSWORD)
                .map(|password| (user, password))
                .or(user.split_once(':'));
            typed
                .map(|(name, password)| (name.to_owned(), password.to_owned()))
                .or_else(|| Some((user.to_owned(), variable("ETCDCTL_PASSWORD")?)))
                .ok_or_else(|| {
                    Failure::Usage(
                        "--user needs a password. Set ETCDCTL_PASSWORD".to_owned(),
                    )
                })
        });
        Ok(Source(Access {
            url,
            trust,
            identity,
            user: user.transpose()?,
        }))
    }

    /// The member has applied every acknowledged write when this returns.
    pub(super) async fn connect(&self) -> Result<MemberClient, Failure> {
        let member = Box::pin(self.0.connect()).await?;
        member.linearizable_read().await?;
        Ok(member)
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

    /// Through a snapshot, since a range over all keys would fill the member's memory.
    pub(super) async fn read(&self) -> Result<Database, Failure> {
        keys::parse(
            Downloaded::new(self.snapshot().await?),
            "the source",
            &Wanted {
                is_checked: true,
                ..Wanted::default()
            },
        )
        .await
    }

    /// The JSON of all v2 keys. `None` if the v2 API is not served.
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
                "cannot read the source's v2 keys: {}. --skip-v2 leaves them out",
                chain(&error)
            ))
        })
    }
}
