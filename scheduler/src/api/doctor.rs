//! `/v1/doctor`: the conditions that make the service unfit for production.

use axum::extract::State;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;
use etcd_api::requests::service::GetDoctorReport;

use super::{ApiState, Authorized, answer, conditions};

/// How commands in findings call the CLI.
pub(crate) const CLI: &str = "dcos-etcd";

pub(crate) async fn show(
    _: Authorized<GetDoctorReport>,
    State(state): State<ApiState>,
) -> Response {
    answer::ok(&DoctorReport::of(
        conditions::all(&state, &state.published()),
        CLI,
    ))
}
