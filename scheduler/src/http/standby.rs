//! The HTTP API of a standby scheduler, which does not hold the ZooKeeper lock. It serves liveness
//! and one metric, and answers other requests with an error that names the active scheduler.

use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use etcd_api::ScrapeTarget;
use serde::Deserialize;
use tokio::sync::watch;

use super::access_check;
use crate::adapters::store::{Store, ZOOKEEPER_REFUSES};
use crate::api::access::Access;
use crate::api::dcos_status::DcosStatus;
use crate::api::metrics::OPENMETRICS;
use crate::telemetry::metrics::standby_page;

/// What a standby knows about the ZooKeeper lock that the active scheduler holds.
#[derive(Clone, Debug)]
pub(crate) enum LockState {
    /// The named scheduler holds the lock.
    HeldBy(String),
    /// No active scheduler is known, and this one is waiting for the lock.
    Pending,
    /// ZooKeeper is reachable, but rejects the standby's credentials.
    CredentialsRejected,
    /// No scheduler is active, and this standby does not take over for the given reason.
    Declined(&'static str),
    /// The state of the lock is unknown because of the given ZooKeeper error.
    Unknown(String),
}

impl IntoResponse for LockState {
    /// Responds with 503 and no API error code, so that every release of the CLI knows that it may
    /// send the command again.
    fn into_response(self) -> Response {
        let detail = match self {
            LockState::HeldBy(active) => format!("The active one is {active}"),
            LockState::CredentialsRejected => {
                format!("It cannot take over: {ZOOKEEPER_REFUSES}")
            }
            LockState::Declined(why) => format!("It cannot take over: {why}"),
            LockState::Pending => "It is waiting for the lock in ZooKeeper".to_owned(),
            LockState::Unknown(error) => format!(
                "Members keep running, but no scheduler is active without ZooKeeper: {error}"
            ),
        };
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("This scheduler is standing by. {detail}."),
        )
            .into_response()
    }
}

type LockStateExtractor = State<watch::Receiver<LockState>>;

pub(crate) fn router(access: Arc<Access>, lock: watch::Receiver<LockState>) -> Router {
    let metrics = async || ([(header::CONTENT_TYPE, OPENMETRICS)], standby_page());
    Router::new()
        .route("/v1/livez", get(livez))
        .route("/v1/dcos-status", get(async || DcosStatus::Initializing))
        .route("/v1/metrics/prometheus", get(metrics))
        .route("/v1/metrics/targets", get(scrape_targets))
        .fallback(async |lock: LockStateExtractor| lock.borrow().clone())
        .layer(middleware::from_fn_with_state(
            access,
            access_check::authorize_request,
        ))
        // This route is added after the access check, because a browser has no token to send for
        // it.
        .route("/", get(async || LockState::Pending))
        .with_state(lock)
}

#[derive(Deserialize)]
struct LivenessQuery {
    #[serde(default)]
    standby: bool,
}

/// Fails the liveness check unless the query has `standby=true`, because the CLI and load balancers
/// use the plain check to find the active scheduler.
async fn livez(Query(query): Query<LivenessQuery>) -> Result<&'static str, LockState> {
    if query.standby {
        Ok("ok")
    } else {
        Err(LockState::Pending)
    }
}

/// Serves an empty list of Prometheus scrape targets if another scheduler is active, because that
/// scheduler lists them. Otherwise responds with an error, so that Prometheus keeps its current
/// targets.
async fn scrape_targets(
    lock: LockStateExtractor,
) -> Result<Json<[ScrapeTarget; 0]>, LockState> {
    match lock.borrow().clone() {
        LockState::HeldBy(_) => Ok(Json([])),
        state => Err(state),
    }
}

/// Middleware that answers as a standby once another scheduler may have taken over the lock.
/// Without it, requests that queued up while the process was paused would get the outdated state
/// from before the pause.
pub(super) async fn require_active_scheduler(
    State(store): State<Arc<Store>>,
    request: Request,
    next: Next,
) -> Result<Response, LockState> {
    store.check_term().map_err(|_| LockState::Pending)?;
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn a_standby_is_alive_but_does_not_look_active() {
        let held = || LockState::HeldBy("host-b".to_owned());
        let unknown = || LockState::Unknown("timeout".to_owned());
        let authenticated = || Access::Tokens(Vec::new());
        for (access, lock, path, status, text) in [
            (authenticated(), held(), "/v1/livez", 503, "standing by"),
            (authenticated(), held(), "/v1/livez?standby=true", 200, "ok"),
            (authenticated(), held(), "/v1/dcos-status", 318, ""),
            (
                authenticated(),
                held(),
                "/v1/metrics/prometheus",
                401,
                "token",
            ),
            (authenticated(), held(), "/v1/status", 401, "token"),
            (
                Access::Open,
                held(),
                "/v1/metrics/prometheus",
                200,
                "_active 0\n",
            ),
            (Access::Open, held(), "/v1/status", 503, "host-b"),
            (Access::Open, held(), "/v1/metrics/targets", 200, "[]"),
            (
                Access::Open,
                unknown(),
                "/v1/metrics/targets",
                503,
                "timeout",
            ),
        ] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            let response = router(Arc::new(access), watch::channel(lock).1)
                .oneshot(request)
                .await
                .unwrap();
            assert_eq!(response.status(), status, "{path}");
            let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
            assert!(
                String::from_utf8_lossy(&body).contains(text),
                "{path}: {body:?}"
            );
        }
    }
}
