//! Normalizes request paths before routing, and the format of error responses after it.

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::uri::PathAndQuery;
use axum::http::{StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::route::Content;
use etcd_api::requests::{Method, catalog};

use crate::api::refusal::{Refusal, Refused};
use crate::web_ui;

/// Makes `router` ignore a trailing slash in API paths. The DC/OS SDK's server does the same, and
/// `dcos-deploy` relies on that.
pub(super) fn ignoring_trailing_slash(router: Router) -> Router {
    // The router is wrapped in another one, because a layer on the router itself would run after
    // routing.
    Router::new()
        .fallback_service(router)
        .layer(middleware::map_request(async |mut request: Request| {
            if let Some(uri) = without_trailing_slash(request.uri()) {
                *request.uri_mut() = uri;
            }
            request
        }))
}

fn without_trailing_slash(uri: &Uri) -> Option<Uri> {
    let path = uri.path().strip_suffix('/')?;
    if !path.starts_with("/v1/") && !path.starts_with("/v2/") {
        return None;
    }
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    target.parse::<PathAndQuery>().ok().map(Uri::from)
}

/// Converts the plain-text 400 responses of axum's extractors into the API's JSON error. The web UI
/// and the routes that document a plain-text error, as in the DC/OS SDK, are left alone.
pub(super) async fn bad_request_as_json(request: Request, next: Next) -> Response {
    let method = Method::from_http_method(request.method().as_str());
    let route = request.extensions().get::<MatchedPath>().cloned();
    let response = next.run(request).await;
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_text =
        content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    if response.status() != StatusCode::BAD_REQUEST || !is_text {
        return response;
    }
    let Some(route) = route else {
        return response;
    };
    let documents_text = method
        .and_then(|method| catalog::find(method, route.as_str()))
        .iter()
        .flat_map(|route| route.responses)
        .any(|answer| {
            answer.status == "400" && matches!(answer.bodies, [Content::Text, ..])
        });
    if documents_text || web_ui::owns_route(route.as_str()) {
        return response;
    }
    let (_, message) = Refused::from(response).in_text().await;
    Refusal::BadRequest(message).into_response()
}
