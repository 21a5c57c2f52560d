//! The API of a scheduler without the lock: liveness, one metric, and where to go instead.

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
use crate::told::metrics::standby_page;

/// What a standby knows about the lock.
#[derive(Clone, Debug)]
pub(crate) enum LockState {
    HeldBy(String),
    Pending,
    /// ZooKeeper answers, and refuses the credentials.
    Refused,
    /// No scheduler is active, and this is why this one is not.
    Declined(&'static str),
    /// With ZooKeeper's error.
    Unknown(String),
}

impl IntoResponse for LockState {
    /// Without an error code, so that every release of the CLI knows that it may send a command again.
    fn into_response(self) -> Response {
        let detail = match self {
            LockState::HeldBy(active) => format!("The active one is {active}"),
            LockState::Refused => format!("It cannot take over: {ZOOKEEPER_REFUSES}"),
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

type Lock = State<watch::Receiver<LockState>>;

pub(crate) fn router(access: Arc<Access>, lock: watch::Receiver<LockState>) -> Router {
    let metrics = async || ([(header::CONTENT_TYPE, OPENMETRICS)], standby_page());
    Router::new()
        .route("/v1/livez", get(livez))
        .route("/v1/dcos-status", get(async || DcosStatus::Initializing))
        .route("/v1/metrics/prometheus", get(metrics))
        .route("/v1/metrics/targets", get(targets))
        .fallback(async |lock: Lock| lock.borrow().clone())
        .layer(middleware::from_fn_with_state(access, access_check::check))
        // A browser has no token to send here.
        .route("/", get(async || LockState::Pending))
        .with_state(lock)
}

#[derive(Deserialize)]
struct LivenessQuery {
    #[serde(default)]
    standby: bool,
}

/// The CLI and load balancers find the active scheduler by the plain liveness check, so a standby fails it.
async fn livez(Query(query): Query<LivenessQuery>) -> Result<&'static str, LockState> {
    query.standby.then_some("ok").ok_or(LockState::Pending)
}

/// After an error Prometheus keeps its targets, which is right unless another scheduler lists them.
async fn targets(lock: Lock) -> Result<Json<[ScrapeTarget; 0]>, LockState> {
    match lock.borrow().clone() {
        LockState::HeldBy(_) => Ok(Json([])),
        state => Err(state),
    }
}

/// Requests that have queued up during a pause must not get the state from before it.
pub(super) async fn check_term(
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
        let closed = || Access::Tokens(Vec::new());
        for (access, lock, path, status, text) in [
            (closed(), held(), "/v1/livez", 503, "standing by"),
            (closed(), held(), "/v1/livez?standby=true", 200, "ok"),
            (closed(), held(), "/v1/dcos-status", 318, ""),
            (closed(), held(), "/v1/metrics/prometheus", 401, "token"),
            (closed(), held(), "/v1/status", 401, "token"),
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
