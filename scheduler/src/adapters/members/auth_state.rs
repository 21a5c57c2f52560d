//! Reads back whether etcd's authentication is enabled, and whether `root` has the configured password.

use etcd_admin::{EtcdError, MemberClient};
use etcd_planner::model::evidence::AuthState;

use super::{connect, probing};
use crate::state::published::Published;

/// Remembers the last login, since each one costs etcd a bcrypt hash and a token.
#[derive(Default)]
pub(super) struct AuthReader {
    last_login: Option<Login>,
}

struct Login {
    cluster_id: Option<etcd_launch::ClusterId>,
    auth_revision: u64,
    password: String,
    state: AuthState,
}

impl AuthReader {
    /// `None` if no member can tell. That has conditions of its own.
    pub(super) async fn read(
        &mut self,
        published: &Published,
        password: Option<&str>,
    ) -> Option<AuthState> {
        if published.store_failure().is_some() {
            return None;
        }
        for (pod, url) in probing::running_members(published) {
            if published.healthy.contains(&pod)
                && let Ok(client) = connect(&url).await
                && let Ok(state) = self.read_from(&client, published, password).await
            {
                return Some(state);
            }
        }
        None
    }

    async fn read_from(
        &mut self,
        client: &MemberClient,
        published: &Published,
        password: Option<&str>,
    ) -> Result<AuthState, EtcdError> {
        let (is_enabled, revision) = match client.auth_status().await {
            Ok(status) => (status.is_enabled, Some(status.revision)),
            Err(EtcdError::NotSupported { .. }) => (client.requires_login().await?, None),
            Err(EtcdError::Permission { .. }) => return Ok(AuthState::Enabled),
            Err(error) => return Err(error),
        };
        if !is_enabled {
            return Ok(AuthState::Disabled);
        }
        let Some(password) = password else {
            return Ok(AuthState::Enabled);
        };
        let incarnation = published.record.cluster.incarnation();
        let cluster_id = incarnation.map(|cluster| cluster.cluster_id);
        if let Some(login) = &self.last_login
            && (login.cluster_id, Some(login.auth_revision)) == (cluster_id, revision)
            && login.password == password
        {
            return Ok(login.state);
        }
        let state = if client.refuses_root_password(password).await? {
            AuthState::RootPasswordDiffers
        } else {
            AuthState::Enabled
        };
        self.last_login = revision.map(|auth_revision| Login {
            cluster_id,
            auth_revision,
            password: password.to_owned(),
            state,
        });
        Ok(state)
    }
}
