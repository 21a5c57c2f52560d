//! `/v1/state`: what the SDK shows of its state store.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::Message;
use etcd_api::requests::state::{
    GetFrameworkId, GetProperty, ListProperties, RefreshCache,
};

use super::refusal::Refused;
use super::{ApiState, Authorized, answer};

/// A list with one entry. Cosmos reads it before an uninstall, and a 404 to it
/// means that there is no framework.
pub(crate) async fn framework_id(
    _: Authorized<GetFrameworkId>,
    State(state): State<ApiState>,
) -> Response {
    let persisted = &state.published().state;
    let uninstall = persisted.uninstall();
    let is_removed = uninstall.is_some_and(|uninstall| uninstall.complete);
    match persisted.framework_id().filter(|_| !is_removed) {
        Some(id) => answer::ok(&[&id.0]),
        None => answer::text(
            StatusCode::NOT_FOUND,
            "The scheduler has no framework in Mesos.",
        ),
    }
}

/// The SDK's schedulers store properties. This one has none.
pub(crate) async fn properties(_: Authorized<ListProperties>) -> Response {
    answer::ok(&[""; 0])
}

pub(crate) async fn property(
    Authorized(GetProperty { key }): Authorized<GetProperty>,
) -> Refused {
    Refused::not_found("Property", &key)
}

/// The SDK's schedulers cache their store. This one has nothing to refresh.
pub(crate) async fn refresh(_: Authorized<RefreshCache>) -> Response {
    answer::ok(&Message {
        message: "Received cmd: refresh".to_owned(),
    })
}
