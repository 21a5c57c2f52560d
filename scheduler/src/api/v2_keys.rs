//! `/v1/v2-keys`: the part of a migration that no snapshot has. The CLI may not reach the members itself.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use etcd_admin::EtcdError;
use etcd_api::backups::V2Node;
use etcd_keys::restoring::Write;
use serde::Deserialize;
use serde_json::{Value, json};

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, answer};
use crate::adapters::members::{self, metrics_page, snapshots};

/// Enough for the largest value that a member takes.
const BODY_LIMIT_BYTES: usize = 16 << 20;
const WRITE_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("no healthy member can be reached")]
    NoMember,
    #[error("a key was not created: {0}")]
    Refused(String),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Fenced(#[from] crate::adapters::store::LockNotHeld),
}

#[derive(Deserialize)]
struct Destination {
    prefix: Option<String>,
}

pub(crate) fn routes() -> Routes {
    Routes::new().post("/v1/v2-keys", create)
}

async fn create(
    State(state): State<ApiState>,
    Query(destination): Query<Destination>,
    body: Body,
) -> Answer {
    let body = axum::body::to_bytes(body, BODY_LIMIT_BYTES).await.ok();
    let nodes = body.and_then(|body| serde_json::from_slice::<Vec<V2Node>>(&body).ok());
    let nodes = nodes
        .ok_or_else(|| Refused::bad_request("The body must be a JSON list of keys."))?;
    let members = snapshots::watchable(&state.published());
    let write = async {
        match (members.first(), destination.prefix) {
            (None, _) => Err(WriteError::NoMember),
            (Some(member), Some(prefix)) => {
                Box::pin(write_v3(&member.url, &prefix, nodes)).await
            }
            (Some(member), None) => write_v2(&member.url, nodes).await,
        }
    };
    let written = state
        .store
        .fence()
        .run(write)
        .await
        .unwrap_or_else(|error| Err(error.into()));
    Ok(match written {
        Ok(()) => answer::ok(&json!({"message": "The keys were created."})),
        Err(error) => answer::json(
            StatusCode::CONFLICT,
            &json!({"code": "not_now", "message": error.to_string()}),
        ),
    })
}

async fn write_v3(url: &str, prefix: &str, nodes: Vec<V2Node>) -> Result<(), WriteError> {
    let member = members::connect(url).await?;
    let mut leases = BTreeMap::from([(None, 0)]);
    let mut writes = Vec::new();
    for V2Node { key, value, ttl } in
        nodes.into_iter().filter(|node| node.value.is_some())
    {
        if let Some(seconds) = ttl.filter(|_| !leases.contains_key(&ttl)) {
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
        .write_unchanged(&writes)
        .await?
        .map_err(|remark| WriteError::Refused(remark.to_string()))
}

async fn write_v2(url: &str, nodes: Vec<V2Node>) -> Result<(), WriteError> {
    let client = metrics_page::http_client(url, WRITE_TIMEOUT)
        .await
        .ok_or(WriteError::NoMember)?;
    let failed =
        |error: reqwest::Error| WriteError::Refused(error.without_url().to_string());
    for node in nodes {
        let mut url = reqwest::Url::parse(url).map_err(|_| WriteError::NoMember)?;
        url.path_segments_mut()
            .map_err(|()| WriteError::NoMember)?
            .extend(["v2", "keys"])
            .extend(node.key.split('/').skip(1));
        // The form is encoded like a query.
        url.query_pairs_mut()
            .append_pair("prevExist", "false")
            .extend_pairs([node
                .value
                .as_deref()
                .map_or(("dir", "true"), |value| ("value", value))])
            .extend_pairs(node.ttl.map(|ttl| ("ttl", ttl.to_string())));
        let form = url.query().unwrap_or_default().to_owned();
        url.set_query(None);
        let response = client
            .put(url)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form)
            .send()
            .await;
        let body = response
            .and_then(reqwest::Response::error_for_status)
            .map_err(failed)?
            .bytes()
            .await
            .map_err(failed)?;
        let stored = serde_json::from_slice::<Value>(&body).unwrap_or_default();
        if stored["node"]["key"] != node.key
            || stored["node"]["value"].as_str() != node.value.as_deref()
        {
            return Err(WriteError::Refused(
                "the member has stored something else".to_owned(),
            ));
        }
    }
    Ok(())
}
