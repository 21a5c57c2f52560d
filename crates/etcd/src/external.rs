//! Connects to a cluster that this project does not run, with the choices that `etcdctl` offers.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_client::{ConnectOptions, GetOptions};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::aws_lc_rs;

use crate::member::{ClientIdentity, read_pem};
use crate::trust::{self, Verification};
use crate::{CallLimits, EtcdError, MemberClient};

/// Which server certificates are accepted.
#[derive(Clone)]
pub enum Trust {
    /// Those of the host's CAs.
    System,
    /// Those of the CAs in a PEM file.
    File(PathBuf),
    /// All.
    Any,
}

/// How to reach one member.
#[derive(Clone)]
pub struct Access {
    /// Its client URL.
    pub url: String,
    /// For `https://`.
    pub trust: Trust,
    /// For mTLS.
    pub identity: Option<ClientIdentity>,
    /// A user's name and password.
    pub user: Option<(String, String)>,
}

impl Access {
    fn error(&self, detail: impl ToString) -> EtcdError {
        EtcdError::BadEndpoint {
            endpoint: self.url.clone(),
            detail: detail.to_string(),
        }
    }

    async fn verifier(&self) -> Result<Option<Arc<dyn ServerCertVerifier>>, EtcdError> {
        let verifier = match &self.trust {
            _ if !self.url.starts_with("https://") => return Ok(None),
            Trust::System => {
                let system = rustls_platform_verifier::Verifier::new(Arc::new(
                    aws_lc_rs::default_provider(),
                ));
                return Ok(Some(Arc::new(system.map_err(|error| self.error(error))?)));
            }
            Trust::File(path) => trust::in_certificates(&read_pem(path).await?),
            Trust::Any => trust::verifier(&[], Verification::Skipped),
        };
        verifier.map(Some).map_err(|error| self.error(error))
    }

    /// Connects, and logs in if there is a user and v3 authentication is enabled. Its token expires after some
    /// minutes.
    ///
    /// # Errors
    ///
    /// If a file cannot be used, or the login fails.
    pub async fn connect(&self) -> Result<MemberClient, EtcdError> {
        if let Some((name, password)) = &self.user {
            match self
                .open(ConnectOptions::new().with_user(name, password))
                .await
            {
                // As with etcdctl. The user may be one of the v2 API.
                Err(error)
                    if error.to_string().contains("authentication is not enabled") => {}
                opened => return opened,
            }
        }
        self.open(ConnectOptions::new()).await
    }

    async fn open(&self, options: ConnectOptions) -> Result<MemberClient, EtcdError> {
        let tls = self
            .verifier()
            .await?
            .map(|verifier| (verifier, self.identity.as_ref()));
        let limits = CallLimits::default();
        let opened = tokio::time::timeout(
            limits.quorum,
            MemberClient::open(&self.url, tls, limits, options),
        );
        Box::pin(opened)
            .await
            .map_err(|_| self.error("the login got no answer"))?
            .map(|client| client.bound_to(None))
    }

    /// The same TLS settings for HTTP requests. `None` without TLS.
    ///
    /// # Errors
    ///
    /// If a file cannot be used.
    pub async fn tls_config(&self) -> Result<Option<ClientConfig>, EtcdError> {
        let Some(verifier) = self.verifier().await? else {
            return Ok(None);
        };
        let config = trust::client_config_with(verifier, self.identity.as_ref()).await;
        config
            .map(Some)
            .ok_or_else(|| self.error("the client certificate and key cannot be used"))
    }
}

impl MemberClient {
    /// Each user and role, with its grants in a form that is only fit for comparing.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
    pub async fn grants(&self) -> Result<BTreeSet<(String, String)>, EtcdError> {
        let mut auth = self.client.auth_client();
        let all = async {
            let mut grants = BTreeSet::new();
            for user in auth.user_list().await?.users() {
                grants.insert((
                    format!("user {user}"),
                    format!("{:?}", auth.user_get(user).await?.roles()),
                ));
            }
            for role in auth.role_list().await?.roles() {
                grants.insert((
                    format!("role {role}"),
                    format!("{:?}", auth.role_get(role).await?.permissions()),
                ));
            }
            Ok(grants)
        };
        self.bounded("user list", self.limits.hash, all).await
    }

    /// The IDs of all leases.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
    pub async fn lease_ids(&self) -> Result<BTreeSet<i64>, EtcdError> {
        let mut leases = self.client.lease_client();
        let list = self
            .bounded("lease list", self.limits.hash, leases.leases())
            .await?;
        Ok(list
            .leases()
            .iter()
            .map(etcd_client::LeaseStatus::id)
            .collect())
    }

    /// The granted and the remaining seconds of a lease. The latter are negative if it has ended.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
    pub async fn lease_seconds(&self, lease: i64) -> Result<(i64, i64), EtcdError> {
        let mut leases = self.client.lease_client();
        let answer = self
            .bounded(
                "lease timetolive",
                self.limits.quorum,
                leases.time_to_live(lease, None),
            )
            .await?;
        Ok((answer.granted_ttl(), answer.ttl()))
    }

    /// Whether any key starts with a prefix.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
    pub async fn has_prefix(&self, prefix: &str) -> Result<bool, EtcdError> {
        let options = GetOptions::new().with_prefix().with_count_only();
        let mut kv = self.client.kv_client();
        Ok(self
            .bounded("range", self.limits.quorum, kv.get(prefix, Some(options)))
            .await?
            .count()
            > 0)
    }
}
