//! `/v1/doctor`: the conditions that make the service unfit for production.

use axum::extract::State;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;
use etcd_api::requests::service::GetDoctorReport;

use super::{ApiState, Authorized, answer};

/// The name of the CLI in the commands that findings suggest.
pub(crate) const CLI_NAME: &str = "dcos-etcd";

pub(crate) async fn show(
    _: Authorized<GetDoctorReport>,
    State(state): State<ApiState>,
) -> Response {
    answer::ok(&DoctorReport::from_conditions(
        state.status_of(&state.published()).conditions,
        CLI_NAME,
    ))
}
