//! Limits the size of request bodies that are read into memory, and the time that reading them may
//! take.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use etcd_api::requests::ApiRequest;
use etcd_api::requests::backups::ImportBackup;
use etcd_api::requests::restores::CheckRestore;
use etcd_config::load::DOCUMENT_LIMIT_BYTES;
use futures_util::StreamExt;

use super::{ANSWER_WITHIN, BODY_LIMIT_BYTES};
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::api::refusal::Refusal;

/// The timeout for reading a request body. It is shorter than the timeout for the response, so that
/// a slow client is not reported as a slow scheduler.
const BODY_READ_TIMEOUT: Duration = ANSWER_WITHIN.saturating_sub(Duration::from_secs(2));

/// Whether the request uploads a database. Such a body is streamed, so the limits do not apply to
/// it.
pub(super) fn is_upload(request: &Request) -> bool {
    let path = request.uri().path();
    [ImportBackup::ROUTE.path, CheckRestore::ROUTE.path].contains(&path)
        || request.method() == Method::POST && path.starts_with(ARTIFACT_PATH)
}

pub(super) async fn enforce_body_limits(
    mut request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    if !is_upload(&request) {
        let limit = match request.uri().path() {
            "/v1/configurations/target" => DOCUMENT_LIMIT_BYTES,
            _ => BODY_LIMIT_BYTES,
        };
        let body = tokio::time::timeout(
            BODY_READ_TIMEOUT,
            read_up_to(std::mem::take(request.body_mut()), limit),
        );
        *request.body_mut() = body
            .await
            .map_err(|_| Refusal::SlowBody(BODY_READ_TIMEOUT.as_secs()))??;
    }
    Ok(next.run(request).await)
}

async fn read_up_to(body: Body, limit: usize) -> Result<Body, Refusal> {
    let (mut chunks, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(
            &chunk.map_err(|error| Refusal::BadBody(error.to_string()))?,
        );
        if bytes.len() > limit {
            return Err(Refusal::LargeBody(limit));
        }
    }
    Ok(bytes.into())
}
