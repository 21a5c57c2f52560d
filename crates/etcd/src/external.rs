//! Connects to an external etcd cluster, with the same TLS and authentication options as `etcdctl`.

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
    /// Accepts certificates that are signed by a CA in the system's trust store.
    System,
    /// Accepts certificates that are signed by a CA in this PEM file.
    File(PathBuf),
    /// Accepts every certificate, without verification.
    Any,
}

/// The URL, TLS settings and credentials for connecting to one member of an external cluster.
#[derive(Clone)]
pub struct MemberAccess {
    /// The member's client URL.
    pub url: String,
    /// Which server certificates to accept. Used only for `https://` URLs.
    pub trust: Trust,
    /// The client certificate and key for mTLS.
    pub identity: Option<ClientIdentity>,
    /// A user's name and password.
    pub user: Option<(String, String)>,
}

impl MemberAccess {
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
            Trust::File(path) => trust::verifier_from_pem(&read_pem(path).await?),
            Trust::Any => trust::verifier(&[], Verification::Skipped),
        };
        verifier.map(Some).map_err(|error| self.error(error))
    }

    /// Connects to the member, and logs in if a user is given and v3 authentication is enabled. The
    /// auth token from the login expires after some minutes.
    ///
    /// # Errors
    ///
    /// If a certificate or key file cannot be used, or the login fails.
    pub async fn connect(&self) -> Result<MemberClient, EtcdError> {
        if let Some((name, password)) = &self.user {
            match self
                .open(ConnectOptions::new().with_user(name, password))
                .await
            {
                // Continue without a login, as etcdctl does. The user may exist only for the v2
                // API.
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

    /// Returns a rustls configuration for HTTP requests to the member, with the TLS settings of the
    /// gRPC connection. Returns `None` unless the URL is `https://`.
    ///
    /// # Errors
    ///
    /// If a certificate or key file cannot be used.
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
    /// Returns every user with its roles, and every role with its permissions, as text that is only
    /// suitable for comparisons.
    ///
    /// # Errors
    ///
    /// If a request to etcd fails.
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

    /// Returns the IDs of all leases.
    ///
    /// # Errors
    ///
    /// If the request to etcd fails.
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

    /// Returns the granted and the remaining TTL of a lease, in seconds. The remaining TTL is
    /// negative if the lease has expired or was revoked.
    ///
    /// # Errors
    ///
    /// If the request to etcd fails.
    pub async fn lease_ttls(&self, lease: i64) -> Result<(i64, i64), EtcdError> {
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

    /// Returns whether any key starts with `prefix`.
    ///
    /// # Errors
    ///
    /// If the request to etcd fails.
    pub async fn has_key_with_prefix(&self, prefix: &str) -> Result<bool, EtcdError> {
        let options = GetOptions::new().with_prefix().with_count_only();
        let mut kv = self.client.kv_client();
        Ok(self
            .bounded("range", self.limits.quorum, kv.get(prefix, Some(options)))
            .await?
            .count()
            > 0)
    }
}
