//! Passes requests on to the schedulers, and to the real Mesos master and agents.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::{TryStreamExt, stream};
use serde_json::Value;

use super::routes::Routes;
use super::{Gateway, text_of};

/// Headers that are about one connection. Others must not get the token of the
/// gateway.
const NOT_PASSED_ON: [HeaderName; 5] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::CONTENT_LENGTH,
    header::UPGRADE,
    header::AUTHORIZATION,
];

/// Larger requests are passed on in pieces, as they come.
const WHOLE_UP_TO: usize = 1 << 20;

/// Admin Router keeps the default `proxy_read_timeout` of nginx for services.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request to another address, and passes the answer on as it comes.
pub(super) async fn forward(
    client: &reqwest::Client,
    request: Request,
    url: &str,
    token: Option<&str>,
) -> Response {
    let (parts, body) = request.into_parts();
    let length = text_of(&parts.headers, header::CONTENT_LENGTH).parse();
    let is_stream = parts.headers.contains_key(header::TRANSFER_ENCODING)
        || length.is_ok_and(|length: usize| length > WHOLE_UP_TO);
    let mut sending = client
        .request(parts.method, url)
        .headers(without_connection(parts.headers));
    if let Some(token) = token {
        sending = sending.bearer_auth(token);
    }
    if is_stream {
        sending = sending.body(reqwest::Body::wrap_stream(body.into_data_stream()));
    } else {
        match axum::body::to_bytes(body, WHOLE_UP_TO).await {
            Ok(bytes) => sending = sending.body(bytes),
            Err(_) => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
        }
    }
    match sending.send().await {
        Ok(answer) => {
            let (status, headers) = (answer.status(), answer.headers().clone());
            let length = headers.get(header::CONTENT_LENGTH).cloned();
            let mut headers = without_connection(headers);
            headers.extend(length.map(|length| (header::CONTENT_LENGTH, length)));
            (status, headers, Body::from_stream(answer.bytes_stream())).into_response()
        }
        Err(error) => {
            let why = format!("{url} does not answer: {}\n", error.without_url());
            (StatusCode::BAD_GATEWAY, why).into_response()
        }
    }
}

fn without_connection(mut headers: HeaderMap) -> HeaderMap {
    for name in NOT_PASSED_ON {
        headers.remove(name);
    }
    headers
}

/// Older clients ask for `state.json`, which Mesos now calls `state`.
fn with_query(path: &str, request: &Request) -> String {
    let path = path.strip_suffix(".json").unwrap_or(path);
    match request.uri().query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    }
}

/// `/service/NAME/...`: the name may have slashes.
pub(super) async fn to_service(
    State(gateway): State<Gateway>,
    request: Request,
) -> Response {
    // Not decoded: the scheduler does that.
    let path = request
        .uri()
        .path()
        .trim_start_matches("/service/")
        .to_owned();
    // Admin Router adds the last slash only to a name without a folder.
    if !path.contains('/') {
        let location = [(header::LOCATION, format!("/service/{path}/"))];
        return (StatusCode::MOVED_PERMANENTLY, location).into_response();
    }
    let routes = match gateway.services.strict {
        Some(_) => gateway.cached_routes.borrow().clone(),
        None => Routes::current(&gateway.services),
    };
    let Some(route) = routes.find(&path) else {
        let why = "404 Not Found: service not found.";
        return (StatusCode::NOT_FOUND, why).into_response();
    };
    let query = request.uri().query().map(|query| format!("?{query}"));
    let url = format!("{}/{}{}", route.url, route.rest, query.unwrap_or_default());
    let client = &gateway.service_client;
    let mut response = forward(client, request, &url, Some(&gateway.token)).await;
    let location = text_of(response.headers(), header::LOCATION);
    if let Some(location) = rewritten_location(route.name, location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response.map(|body| with_read_timeout(body, READ_TIMEOUT))
}

/// Admin Router prefixes every redirect to an absolute path.
fn rewritten_location(service: &str, location: &str) -> Option<header::HeaderValue> {
    let path = location.strip_prefix('/')?;
    format!("/service/{service}/{path}").parse().ok()
}

/// Aborts a response that is idle for `timeout`.
fn with_read_timeout(body: Body, timeout: Duration) -> Body {
    let chunks =
        stream::try_unfold(body.into_data_stream(), move |mut chunks| async move {
            let chunk = tokio::time::timeout(timeout, chunks.try_next()).await?;
            let chunk = chunk.map_err(io::Error::other)?;
            Ok::<_, io::Error>(chunk.map(|chunk| (chunk, chunks)))
        });
    Body::from_stream(chunks)
}

/// `/mesos/...`
pub(super) async fn to_master(
    State(gateway): State<Gateway>,
    Path(path): Path<String>,
    request: Request,
) -> Response {
    let url = gateway.master_url(&with_query(&path, &request));
    forward(&gateway.client, request, &url, None).await
}

/// `/agent/ID/...`
pub(super) async fn to_agent(
    State(gateway): State<Gateway>,
    Path((id, path)): Path<(String, String)>,
    request: Request,
) -> Response {
    let Some(agent) = gateway.agent(&id).await else {
        return (StatusCode::NOT_FOUND, "Mesos has no such agent.\n").into_response();
    };
    let url = format!("http://{agent}/{}", with_query(&path, &request));
    forward(&gateway.client, request, &url, None).await
}

impl Gateway {
    pub(super) fn master_url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.layout.master_address())
    }

    /// Asks for JSON. `None` if there is no answer.
    pub(super) async fn ask(&self, url: String) -> Option<Value> {
        let answer = self.client.get(url).send().await.ok()?;
        serde_json::from_slice(&answer.bytes().await.ok()?).ok()
    }

    /// The state of Mesos, as the master tells it.
    pub(super) async fn mesos_state(&self) -> Option<Value> {
        self.ask(self.master_url("master/state")).await
    }

    /// The address of an agent: `host:port`.
    pub(super) async fn agent(&self, id: &str) -> Option<String> {
        let state = self.ask(self.master_url("master/slaves")).await?;
        let mut agents = state["slaves"].as_array()?.iter();
        let agent = agents.find(|agent| agent["id"] == *id)?;
        let (_, address) = agent["pid"].as_str()?.split_once('@')?;
        Some(address.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot that is restored from a URL comes with its length.
    #[tokio::test]
    async fn large_requests_are_passed_on() {
        let size = async |body: axum::body::Bytes| body.len().to_string();
        let router = axum::Router::new()
            .route("/", axum::routing::post(size))
            .layer(axum::extract::DefaultBodyLimit::disable());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        for length in [0, WHOLE_UP_TO, 3 * WHOLE_UP_TO] {
            let request = Request::post("/")
                .header(header::CONTENT_LENGTH, length)
                .body(Body::from(vec![7; length]))
                .unwrap();
            let answer = forward(&client, request, &url, None).await;
            assert_eq!(answer.status(), StatusCode::OK);
            let body = axum::body::to_bytes(answer.into_body(), 100).await.unwrap();
            assert_eq!(body, length.to_string());
        }
    }

    #[test]
    fn only_redirects_to_absolute_paths_are_rewritten() {
        assert_eq!(rewritten_location("a/b", "/ui").unwrap(), "/service/a/b/ui");
        assert_eq!(rewritten_location("a/b", "../ui"), None);
    }

    #[tokio::test]
    async fn an_idle_response_is_aborted() {
        let idle = Body::from_stream(stream::pending::<io::Result<Vec<u8>>>());
        for (body, completes) in [(Body::from("data"), true), (idle, false)] {
            let body = with_read_timeout(body, Duration::from_millis(10));
            assert_eq!(axum::body::to_bytes(body, 100).await.is_ok(), completes);
        }
    }
}
