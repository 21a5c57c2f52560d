//! `/v1/doctor`: gathers the facts for the production check.

mod checks;
mod scheduler;
#[cfg(test)]
mod tests;

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;

use super::access::Access;
use super::{ApiState, answer};
use checks::Facts;
use scheduler::SchedulerFacts;

pub(crate) async fn show(State(state): State<ApiState>) -> Response {
    answer::ok(&report(&state))
}

pub(crate) fn report(state: &ApiState) -> DoctorReport {
    let (published, backups) = (state.published(), &state.backups);
    let mut options = etcd_config::Options::clone(&state.options);
    options.backup = backups.repository.config().options.clone();
    checks::run(&Facts {
        published: &published,
        options: &options,
        is_on_dcos: state.started.marathon.app.is_some(),
        samples: &state.history.up_to(&published),
        has_backup: backups.newest().is_some(),
        unsaved_for: backups
            .newest()
            .map(|at| Duration::from_millis(published.at.0.saturating_sub(at))),
        backup_failure: backups
            .monitor
            .warnings()
            .iter()
            .find(|warning| warning.is_failure())
            .map(ToString::to_string),
        last_verification: backups.repository.catalog().last_verification(),
        ca_expiry: state.certificates.warning(&published.record.authority),
        api_expiry: state.tls.as_ref().and_then(|tls| tls.warning()),
        scheduler: SchedulerFacts {
            ca_failure: state.ca_failure(),
            is_api_open: matches!(*state.access, Access::Open),
            is_state_world_writable: state
                .store
                .zookeeper()
                .is_some_and(|zookeeper| zookeeper.is_world_writable()),
            standbys: state.store.standbys(),
        },
    })
}
