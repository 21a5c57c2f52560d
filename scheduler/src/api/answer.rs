//! How answers are written.

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use etcd_api::DryRun;
use etcd_api::operations::OPERATION_ID_HEADER;
use etcd_planner::model::state::OperationId;
use serde::Serialize;

const JSON: &str = "application/json";

/// JSON with two spaces, as the SDK writes it, for people read it too.
pub(crate) fn json<T: Serialize>(status: StatusCode, value: &T) -> Response {
    from_bytes(status, to_bytes(value))
}

/// 200 with JSON.
pub(crate) fn ok<T: Serialize>(value: &T) -> Response {
    json(StatusCode::OK, value)
}

/// The body of [`json`]. `None` if the value cannot be written.
pub(crate) fn to_bytes<T: Serialize>(value: &T) -> Option<Bytes> {
    let mut body = serde_json::to_vec_pretty(value)
        .inspect_err(
            |error| tracing::error!(%error, "cannot write an API answer as JSON"),
        )
        .ok()?;
    body.push(b'\n');
    Some(body.into())
}

/// An answer with such a body, or 500 without one.
pub(crate) fn from_bytes(status: StatusCode, body: Option<Bytes>) -> Response {
    match body {
        Some(body) => (status, [(header::CONTENT_TYPE, JSON)], body).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// 200 with the result of a command, which says so if it was a dry run.
pub(crate) fn result<T: Serialize>(value: &T, is_dry_run: bool) -> Response {
    if is_dry_run {
        ok(&DryRun::new(value))
    } else {
        ok(value)
    }
}

/// The result of a dry run that has only a message.
pub(crate) fn would(message: &str) -> Response {
    let message = message.to_owned();
    result(&etcd_api::Message { message }, true)
}

/// Names the operation that the request has started, if it has.
pub(crate) fn with_operation(
    mut response: Response,
    id: Option<OperationId>,
) -> Response {
    if let Some(id) = id {
        response
            .headers_mut()
            .insert(OPERATION_ID_HEADER, id.0.into());
    }
    response
}

/// An answer with more headers.
pub(crate) fn with_headers<const N: usize>(
    mut response: Response,
    headers: [(HeaderName, HeaderValue); N],
) -> Response {
    response.headers_mut().extend(headers);
    response
}

/// Plain text, where the SDK has it, and to the letter: clients compare whole
/// bodies with texts they know, so no line end is added.
pub(crate) fn text(status: StatusCode, text: impl Into<String>) -> Response {
    (status, text.into()).into_response()
}
