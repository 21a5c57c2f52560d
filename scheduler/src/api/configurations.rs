//! `/v1/configurations`: the stored targets, as the SDK writes a service's
//! specification, and changes of the present one.

use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use etcd_api::ServiceSpec;
use etcd_api::requests::configurations::{
    GetConfiguration, GetTarget, GetTargetId, ListConfigurations,
};
use etcd_planner::model::state::TargetId;
use spec::service_spec;

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, from_store};

pub(crate) mod cancel;
pub(crate) mod options;
mod preview;
mod refusals;
mod spec;
pub(crate) mod update;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(list)
        .add(target)
        .add(update::put)
        .add(options::show)
        .add(options::diff)
        .add(target_id)
        .add(show)
}

async fn list(
    _: Authorized<ListConfigurations>,
    State(state): State<ApiState>,
) -> Answer {
    let ids = from_store(&state, |store| store.targets()).await?;
    let ids: Vec<String> = ids.into_iter().map(|id| id.0).collect();
    Ok(answer::ok(&ids))
}

/// A list with one entry, as with the SDK.
async fn target_id(
    _: Authorized<GetTargetId>,
    State(state): State<ApiState>,
) -> Response {
    let id = &state.published().target_id;
    answer::with_headers(answer::ok(&[&id.0]), etag(id))
}

async fn target(_: Authorized<GetTarget>, State(state): State<ApiState>) -> Answer {
    let id = state.published().target_id.clone();
    answer_with(&state, id).await
}

async fn show(
    Authorized(GetConfiguration { id }): Authorized<GetConfiguration>,
    State(state): State<ApiState>,
) -> Answer {
    answer_with(&state, understood(&id)?).await
}

/// The id that was written. Ids are always written like this one; other spellings
/// of a UUID would find nothing.
pub(super) fn understood(id: &str) -> Result<TargetId, Refused> {
    if uuid::Uuid::try_parse(id).is_err() {
        return Err(Refused::bad_request(format!(
            "{id:?} is not a configuration id. /v1/configurations lists the ids."
        )));
    }
    Ok(TargetId(id.to_ascii_lowercase()))
}

async fn answer_with(state: &ApiState, id: TargetId) -> Answer {
    let wanted = id.clone();
    let stored = from_store(state, move |store| store.target(&wanted)).await?;
    let published = state.published();
    let spec: ServiceSpec = match stored {
        Some(stored) => service_spec(&stored.target, &stored.options),
        // The stored entry is lost, but the event loop still knows the current target.
        None if id == published.target_id => {
            service_spec(&published.target, &serde_json::Value::Null)
        }
        None => return Err(Refused::not_found("Configuration", &id.0)),
    };
    Ok(answer::with_headers(answer::ok(&spec), etag(&id)))
}

/// The id of a configuration, as HTTP names a version.
fn etag(id: &TargetId) -> [(HeaderName, HeaderValue); 1] {
    let quoted = format!("\"{}\"", id.0);
    // An id is a UUID, or what a test calls one.
    let value = HeaderValue::from_str(&quoted);
    [(
        header::ETAG,
        value.unwrap_or_else(|_| HeaderValue::from_static("\"\"")),
    )]
}
