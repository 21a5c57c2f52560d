//! `backup create --retained`: the request to save a pod's retained volumes.

use axum::Extension;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use etcd_api::Message;
use etcd_conditions::Pod;
use etcd_planner::changes::restore::retained::SaveError;

use super::refusal::{Answer, Refused};
use super::{ApiState, answer, asking};
use crate::state::commands::Actor;

pub(super) async fn save(
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Path(pod): Path<String>,
) -> Answer {
    // The pod may have left the service, so its name need not be a known one.
    let Pod(pod) = Pod::try_from(pod).map_err(Refused::bad_request)?;
    match asking::save_volumes(&state, by, pod).await? {
        Ok(message) => Ok(answer::ok(&Message { message })),
        Err(error) => {
            let status = match error {
                SaveError::NoVolume(_) => StatusCode::NOT_FOUND,
                _ => StatusCode::CONFLICT,
            };
            Err(Refused::in_words(
                status,
                format!("Nothing is saved: {error}"),
            ))
        }
    }
}
