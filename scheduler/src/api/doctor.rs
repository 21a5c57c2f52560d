//! `/v1/doctor`: the conditions that make the service unfit for production.

use axum::extract::State;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;

use super::{ApiState, answer, conditions};

/// How commands in findings call the CLI.
pub(crate) const CLI: &str = "dcos-etcd";

pub(crate) async fn show(State(state): State<ApiState>) -> Response {
    answer::ok(&DoctorReport::of(
        conditions::all(&state, &state.published()),
        CLI,
    ))
}
