//! The HTTP server: connections, limits and the access check in front of the API and the web UI.

mod access_check;
mod body_limit;
mod drain;
mod normalize;
pub(crate) mod server;
mod silence;
pub(crate) mod standby;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::ApiRequest;
use etcd_api::requests::web_ui::PreviewAction;
use tokio::net::TcpListener;

use crate::api::refusal::Refusal;
use crate::api::routes::Routes;
use crate::api::{self, artifact_routes};
pub(crate) use crate::api::{ApiState, access, admin_router};
pub(crate) use crate::controllers::certificates::api_tls as tls;
use crate::state::task::spawn_detached;
use crate::telemetry::metrics::Metrics;
use crate::web_ui;
use tls::Tls;

/// Plan parameters and lists of task names are all that anyone sends.
const BODY_LIMIT_BYTES: usize = 64 * 1024;

/// Answers come from memory, and the event loop takes commands within milliseconds. So a
/// longer wait means that something is wrong.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The same if a client sends a whole database.
const UPLOADED_WITHIN: Duration = Duration::from_secs(2 * 3600);

/// How long open requests may continue when the scheduler stops. Fetches of programs
/// are cut off, because their launch is repeated.
const DRAIN_FOR: Duration = Duration::from_secs(5);

fn routes() -> Routes {
    api::routes(web_ui::routes())
}

/// All routes, behind the access check.
pub(crate) fn router(state: ApiState) -> Router {
    normalize::ignoring_trailing_slash(guarded(routes(), state))
}

fn guarded(routes: Routes, state: ApiState) -> Router {
    routes
        .into_router()
        .fallback(async |uri: Uri| Refusal::NoSuchPath(uri.path().to_owned()))
        .method_not_allowed_fallback(async || Refusal::NoSuchMethod)
        .layer(middleware::from_fn(normalize::bad_request_as_json))
        .layer(middleware::from_fn(body_limit::enforce_body_limits))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&state.store),
            standby::require_active_scheduler,
        ))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&state.access),
            access_check::authorize_request,
        ))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&state.metrics),
            bound_and_count,
        ))
        .with_state(state)
}

/// Serves the API until `stop` is done, and a little longer for requests under
/// way.
///
/// # Errors
///
/// Only what the listener's address lookup gives; failed connections are no
/// errors.
pub(crate) async fn serve_api(
    listener: TcpListener,
    access: Arc<access::Access>,
    router: axum::Router,
    tls: Option<Arc<Tls>>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    spawn_detached(async move { access.announce().await });
    let address = listener.local_addr()?;
    tracing::info!(%address, "the API listens");
    let (stopping, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = server::serve(listener, router, tls, async move {
        stop.await;
        // The receiver is gone if the server ended by itself.
        let _ = stopping.send(());
    });
    tokio::select! {
        () = server => Ok(()),
        () = async {
            let _ = stopped.await;
            tokio::time::sleep(DRAIN_FOR).await;
        } => Ok(()),
    }
}

/// Offers the programs for agents without TLS, for as long as the process runs.
pub(crate) async fn serve_programs(listener: TcpListener, state: ApiState) {
    let forever = std::future::pending();
    server::serve(listener, guarded(artifact_routes(), state), None, forever).await;
}

/// Bounds the time to an answer's first byte, and counts answers.
async fn bound_and_count(
    State(metrics): State<Arc<Metrics>>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    // A client may take its time to send all data. If it stops, the connection ends.
    // The preview of a restore in the web UI reads the whole backup, as `CheckRestore` does.
    let limit = match body_limit::is_upload(&request)
        || request.uri().path() == PreviewAction::ROUTE.path
    {
        true => UPLOADED_WITHIN,
        false => ANSWER_WITHIN,
    };
    let answer = tokio::time::timeout(limit, next.run(request)).await;
    let response =
        answer.unwrap_or_else(|_| Refusal::Timeout(limit.as_secs()).into_response());
    metrics.note_api_request(known(&method), response.status().as_u16());
    response
}

/// Clients can invent methods, and each label of a metric stays for ever.
fn known(method: &Method) -> &str {
    match *method {
        Method::GET | Method::HEAD | Method::POST | Method::PUT | Method::DELETE => {
            method.as_str()
        }
        _ => "other",
    }
}

#[cfg(test)]
pub(crate) mod tests;
