//! The middleware that authenticates and authorizes each request.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use etcd_api::requests::Scope;
use futures_util::StreamExt;

use super::tls::Shown;
use crate::adapters::credential_file;
use crate::api::access::{
    Access, given_token, judge_scope, needed_scope, scope_of_certificate,
};
use crate::api::admin_router::PROBE_HEADER;
use crate::api::answer;
use crate::api::refusal::Refusal;
use crate::web_ui;

/// Authenticates and authorizes a request. This middleware runs before every route, including
/// unknown ones, and passes the caller's identity and scope to the handlers as request extensions.
pub(crate) async fn authorize_request(
    State(access): State<Arc<Access>>,
    mut request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    let route = route.map(MatchedPath::as_str);
    let required_scope = needed_scope(request.method(), route);
    let is_web_ui = route.is_some_and(web_ui::owns_route);
    let is_change = !matches!(*request.method(), Method::GET | Method::HEAD);
    // The path and headers are cloned, because a `Request` is not `Sync` and so cannot be borrowed
    // while Admin Router is queried.
    let (path, headers) = (request.uri().path().to_owned(), request.headers().clone());
    let mut token = given_token(&headers).map(str::to_owned);
    if token.is_none() && is_web_ui {
        token = web_ui::token(&headers);
    }
    let certified_client = request.extensions().get::<Shown>().cloned();
    // If the API requires no authentication, a token does not identify the caller.
    let is_authenticated = !matches!(*access, Access::Open)
        && (certified_client.is_some() || token.is_some());
    let uses_token_file = certified_client.is_none() && access.token_file().is_some();
    let revocable_token = if uses_token_file { token.clone() } else { None };
    let authorized = match certified_client {
        _ if required_scope != Scope::Public && headers.contains_key(PROBE_HEADER) => {
            Err(Refusal::NoSuchPath(path.clone()))
        }
        // Rejects cross-site request forgery: Admin Router adds the logged-in user's token even to
        // requests that other sites trigger.
        _ if is_change && is_cross_origin(&headers) => Err(Refusal::OtherSite),
        _ if !is_web_ui && is_browser_command(required_scope, &headers) => {
            Err(Refusal::WebPage)
        }
        Some(Shown(actor)) => {
            let scope = scope_of_certificate(&actor.to_string());
            judge_scope(scope, required_scope).map(|()| (actor, scope))
        }
        None => access.judge(required_scope, &path, token.as_deref()).await,
    };
    let authorized = authorized.and_then(|(actor, mut scope)| {
        if is_web_ui && !is_authenticated {
            scope = scope.min(Scope::Read);
        }
        if is_web_ui {
            authorize_web_ui(scope, required_scope, is_change, &headers)?;
        }
        Ok((actor, scope))
    });
    match authorized {
        Ok((actor, scope)) => {
            request.extensions_mut().insert(actor);
            request.extensions_mut().insert(scope);
            let response = next.run(request).await;
            match revocable_token {
                Some(token) if is_event_stream(&response) => end_stream_when(
                    response,
                    wait_until_revoked(access, required_scope, token),
                ),
                _ => response,
            }
        }
        Err(refusal) if is_web_ui => {
            let location =
                web_ui::Location::from_request(request.method(), request.uri());
            web_ui::error_page_at(&location, &refusal.to_string(), refuse(refusal, &path))
        }
        Err(refusal) => refuse(refusal, &path),
    }
}

fn is_event_stream(response: &Response) -> bool {
    response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind == "text/event-stream")
}

fn end_stream_when(
    response: Response,
    end: impl Future<Output = ()> + Send + 'static,
) -> Response {
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(end)))
}

async fn wait_until_revoked(access: Arc<Access>, required_scope: Scope, token: String) {
    let mut changes = credential_file::Changes::subscribe();
    while access.judge(required_scope, "", Some(&token)).await.is_ok() {
        changes.next_or_retry().await;
    }
}

fn refuse(refusal: Refusal, path: &str) -> Response {
    match refusal {
        Refusal::NoToken => {
            with_www_authenticate(refusal, "Bearer realm=\"etcd-scheduler\"")
        }
        Refusal::WrongToken => {
            tracing::warn!(path, "refused an API request with an unknown token");
            with_www_authenticate(
                refusal,
                "Bearer realm=\"etcd-scheduler\", error=\"invalid_token\"",
            )
        }
        refusal => refusal.into_response(),
    }
}

/// Authorizes a request to the web UI. The UI accepts commands only from authenticated users and
/// only from its own pages, because otherwise a page of another site could send them.
fn authorize_web_ui(
    scope: Scope,
    required_scope: Scope,
    is_change: bool,
    headers: &HeaderMap,
) -> Result<(), Refusal> {
    if required_scope > scope {
        return Err(Refusal::WebPage);
    }
    match is_change && !is_same_origin(headers) {
        true => Err(Refusal::OtherSite),
        false => Ok(()),
    }
}

/// Whether a web page of another origin, including another subdomain or port of the same site, has
/// sent the request. Browsers send `Origin` with every request that changes something, and over
/// plain HTTP they send no `Sec-Fetch-Site`. Other clients send neither header.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    web_ui::reports_cross_site(headers)
        || (headers.contains_key(header::ORIGIN) && !is_same_origin(headers))
}

/// Whether the request comes from a web page with the scheduler's own origin. Admin Router passes
/// `Host` on unchanged. Proxies that rewrite it keep the original in `X-Forwarded-Host`, which a
/// web page cannot set.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let forwarded_host = headers.get("x-forwarded-host").and_then(|hosts| {
        let first = hosts.to_str().ok()?.split(',').next()?;
        HeaderValue::from_str(first.trim()).ok()
    });
    let Some(forwarded_host) = forwarded_host else {
        return web_ui::reports_same_origin(headers);
    };
    let mut headers = headers.clone();
    headers.insert(header::HOST, forwarded_host);
    web_ui::reports_same_origin(&headers)
}

/// Whether a web page in an operator's browser has sent a command without a token. The browser may
/// add the operator's client certificate automatically, but never a token. Browsers send `Origin`
/// with such requests, whereas the CLI and curl do not.
fn is_browser_command(required_scope: Scope, headers: &HeaderMap) -> bool {
    headers.contains_key(header::ORIGIN)
        && !headers.contains_key(header::AUTHORIZATION)
        && required_scope > Scope::Read
}

/// Adds the `WWW-Authenticate` header to a refusal. RFC 9110 requires a 401 response to state which
/// kind of credentials is needed.
fn with_www_authenticate(refusal: Refusal, challenge: &'static str) -> Response {
    let challenge = HeaderValue::from_static(challenge);
    let header = (header::WWW_AUTHENTICATE, challenge);
    answer::with_headers(refusal.into_response(), [header])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::retired_secrets::RevokedSecrets;

    #[tokio::test]
    async fn an_event_stream_ends_with_its_token() {
        use std::time::Duration;

        use axum::response::sse::{Event, Sse};
        use futures_util::FutureExt;
        use tower::ServiceExt;

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "read:0123456789abcdef").unwrap();
        let access =
            Arc::new(Access::from_file(file.path(), RevokedSecrets::default()).unwrap());
        let endless =
            async || Sse::new(futures_util::stream::pending::<Result<Event, !>>());
        let router = axum::Router::new()
            .route("/v1/events", axum::routing::get(endless))
            .layer(axum::middleware::from_fn_with_state(
                access,
                authorize_request,
            ));
        let request =
            Request::get("/v1/events").header("authorization", "Bearer 0123456789abcdef");
        let response = router
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        let mut events = response.into_body().into_data_stream();
        assert!(
            events.next().now_or_never().is_none(),
            "it has ended too early"
        );
        std::fs::write(file.path(), "").unwrap();
        credential_file::reload();
        assert!(
            tokio::time::timeout(Duration::from_secs(60), events.next())
                .await
                .unwrap()
                .is_none()
        );
    }

    /// A token check must not trigger another token check in a loop. The test server acts both as a
    /// misconfigured Admin Router, which strips too little of the path, and as the scheduler behind
    /// it.
    #[tokio::test]
    async fn a_token_check_causes_no_other() {
        use std::sync::atomic::{AtomicUsize, Ordering};

        use crate::api::admin_router::AdminRouter;

        static PROBES: AtomicUsize = AtomicUsize::new(0);
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let access = Access::Dcos(AdminRouter::new(&url, "team/b", None, false).unwrap());
        let count = async |request: Request, next: Next| {
            let is_probe = request.uri().path().ends_with("/livez");
            if is_probe && PROBES.fetch_add(1, Ordering::Relaxed) > 3 {
                return axum::http::StatusCode::BAD_GATEWAY.into_response();
            }
            next.run(request).await
        };
        let router = axum::Router::new()
            .fallback(async || "ok")
            .layer(axum::middleware::from_fn_with_state(
                Arc::new(access),
                authorize_request,
            ))
            .layer(axum::middleware::from_fn(count));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let response = client
            .get(format!("{url}/b/v1/status"))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 503);
        assert_eq!(PROBES.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn web_pages_send_no_commands() {
        let mut headers = HeaderMap::new();
        assert!(!is_browser_command(Scope::Operate, &headers));
        headers.insert(header::ORIGIN, HeaderValue::from_static("http://x.example"));
        assert!(is_browser_command(Scope::Operate, &headers));
        assert!(!is_browser_command(Scope::Read, &headers));
        // A request with a token is allowed, because only a web page that knows the token can send
        // it.
        headers.insert(header::AUTHORIZATION, HeaderValue::from_static("token=x"));
        assert!(!is_browser_command(Scope::Operate, &headers));
    }
}
