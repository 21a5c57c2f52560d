//! `/v1/v2-keys`: writes the etcd v2 keys of a migration, which a snapshot does not contain. The
//! scheduler does this for the CLI, which may be unable to reach the members.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use etcd_admin::EtcdError;
use etcd_api::backups::V2Node;
use etcd_api::requests::restores::CreateV2Keys;
use etcd_keys::restoring::Write;
use serde_json::json;

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer};
use crate::adapters::members::client::Connection;
use crate::adapters::members::snapshots;

/// The size limit of the request body. It is enough for the largest value that etcd accepts.
const BODY_LIMIT_BYTES: usize = 16 << 20;

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("no healthy member can be reached")]
    NoMember,
    #[error("a key was not created: {0}")]
    Refused(String),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
}

pub(crate) fn routes() -> Routes {
    Routes::new().add(create)
}

async fn create(
    Authorized(CreateV2Keys { prefix }): Authorized<CreateV2Keys>,
    State(state): State<ApiState>,
    body: Body,
) -> Answer {
    state.require_not_stopped()?;
    let body = axum::body::to_bytes(body, BODY_LIMIT_BYTES).await.ok();
    let nodes = body.and_then(|body| serde_json::from_slice::<Vec<V2Node>>(&body).ok());
    let nodes = nodes
        .ok_or_else(|| Refused::bad_request("The body must be a JSON list of keys."))?;
    let members = snapshots::watchable(&state.published());
    let write = async {
        let url = &members.first().ok_or(WriteError::NoMember)?.url;
        let member = state.etcd_client.connect(url).await?;
        match prefix {
            Some(prefix) => write_as_v3_keys(&member, &prefix, nodes).await,
            None => Ok(member.create_v2_keys(&nodes).await?),
        }
    };
    Ok(match Box::pin(write).await {
        Ok(()) => answer::ok(&json!({"message": "The keys were created."})),
        Err(error) => answer::json(
            StatusCode::CONFLICT,
            &json!({"code": "not_now", "message": error.to_string()}),
        ),
    })
}

async fn write_as_v3_keys(
    member: &Connection,
    prefix: &str,
    nodes: Vec<V2Node>,
) -> Result<(), WriteError> {
    let mut leases = BTreeMap::from([(None, 0)]);
    let mut writes = Vec::new();
    for V2Node { key, value, ttl } in
        nodes.into_iter().filter(|node| node.value.is_some())
    {
        if let Some(seconds) = ttl
            && !leases.contains_key(&ttl)
        {
            leases.insert(ttl, member.grant_lease(seconds).await?);
        }
        let key = format!("{}{key}", prefix.trim_end_matches('/'));
        writes.push(Write {
            key: key.into(),
            mod_revision: 0,
            value: value.map(Into::into),
            lease: leases[&ttl],
        });
    }
    member
        .write_if_unchanged(&writes)
        .await?
        .map_err(|remark| WriteError::Refused(remark.to_string()))
}
