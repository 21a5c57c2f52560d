//! Asks etcd whether authentication is enabled, and whether `root` has the configured password.

use etcd_admin::EtcdError;
use etcd_admin::watching::AuthStatus;
use etcd_planner::model::evidence::AuthState;

use super::client::{Client, Connection};
use super::probing;
use crate::state::published::Published;

impl Connection {
    /// Returns whether authentication is enabled, and the revision of the users and roles. If the
    /// `AuthStatus` request is unsupported or unsafe on the cluster's etcd versions, a login
    /// attempt is used instead, and the revision is 0.
    pub(crate) async fn authentication(&self) -> Result<AuthStatus, EtcdError> {
        match self.auth_status().await {
            Err(EtcdError::NotSupported { .. } | EtcdError::NotSent { .. }) => {
                Ok(AuthStatus {
                    is_enabled: self.requires_login().await?,
                    revision: 0,
                })
            }
            status => status,
        }
    }
}

/// Reads etcd's authentication state. It caches the result of the last login, because each login
/// costs etcd a bcrypt hash and a token.
#[derive(Default)]
pub(super) struct AuthReader {
    last_login: Option<CachedLogin>,
}

struct CachedLogin {
    cluster_id: Option<etcd_launch::ClusterId>,
    auth_revision: u64,
    password: String,
    state: AuthState,
}

impl AuthReader {
    /// Returns the authentication state from the first healthy member that answers, or `None` if no
    /// member answers. Other conditions report unreachable members.
    pub(super) async fn read(
        &mut self,
        client: &Client,
        published: &Published,
        password: Option<&str>,
    ) -> Option<AuthState> {
        for (pod, url) in probing::running_members(published) {
            if published.status.health.healthy.contains(&pod)
                && let Ok(client) = client.connect(&url).await
                && let Ok(state) = self.read_from(&client, published, password).await
            {
                return Some(state);
            }
        }
        None
    }

    async fn read_from(
        &mut self,
        client: &Connection,
        published: &Published,
        password: Option<&str>,
    ) -> Result<AuthState, EtcdError> {
        let (is_enabled, revision) = match client.authentication().await {
            Ok(status) => (
                status.is_enabled,
                Some(status.revision).filter(|revision| *revision > 0),
            ),
            Err(EtcdError::Permission { .. }) => return Ok(AuthState::Enabled),
            Err(error) => return Err(error),
        };
        if !is_enabled {
            return Ok(AuthState::Disabled);
        }
        let Some(password) = password else {
            return Ok(AuthState::Enabled);
        };
        let cluster_id = published.state.cluster().reported_id();
        if let Some(login) = &self.last_login
            && (login.cluster_id, Some(login.auth_revision)) == (cluster_id, revision)
            && login.password == password
        {
            return Ok(login.state);
        }
        let state = match client.refuses_root_password(password).await {
            Ok(true) => AuthState::RootPasswordDiffers,
            Ok(false) => AuthState::Enabled,
            Err(EtcdError::NotSent { .. }) => return Ok(AuthState::Enabled),
            Err(error) => return Err(error),
        };
        self.last_login = revision.map(|auth_revision| CachedLogin {
            cluster_id,
            auth_revision,
            password: password.to_owned(),
            state,
        });
        Ok(state)
    }
}
