//! The scheduler's access to the members' etcd outside the planner's own steps, such as probes,
//! snapshots and maintenance.

mod auth_state;
pub(crate) mod breaker;
pub(crate) mod client;
mod client_check;
mod growth;
pub(crate) mod hashing;
mod host_errors;
pub(crate) mod maintenance;
pub(crate) mod metrics_page;
mod next_entry;
mod overload;
pub(crate) mod probing;
pub(crate) mod reading;
pub(crate) mod revisions;
pub(crate) mod snapshots;
pub(crate) mod tls;
pub(crate) mod trials;
pub(crate) mod users;

use etcd_admin::EtcdError;
use etcd_planner::model::alarm::{Alarm, AlarmKind};

use crate::state::published::Published;
use etcd_backup_service::DatabaseUsage;
use etcd_planner::health::alarms;

/// Describes an error without the member's URL, so that members which fail in the same way get the
/// same text.
fn describe_error(error: &EtcdError) -> String {
    match error {
        EtcdError::Unreachable { detail, .. } => {
            // Drop tonic's generic "transport error" suffix, which adds no information.
            detail.trim_end_matches(": transport error").to_owned()
        }
        EtcdError::TimedOut { limit, .. } => {
            format!("timeout after {} s", limit.as_secs())
        }
        EtcdError::NoQuorum { message, .. } => message.clone(),
        error => error.to_string(),
    }
}

/// Whether the errors in a member's status include a NOSPACE alarm.
fn reports_no_space(errors: &[String]) -> bool {
    let mut alarms = errors.iter().filter_map(|error| Alarm::parse(error));
    alarms.any(|alarm| alarm.kind == AlarmKind::NoSpace)
}

/// Whether any member has reported a NOSPACE alarm in its last probe.
pub(crate) fn has_no_space_alarm(published: &Published) -> bool {
    let mut answers = published.probes.values().flat_map(|probe| &probe.answer);
    answers.any(|answer| reports_no_space(&answer.errors))
}

/// Returns the smallest memory limit of any member. During an update, some members still have the
/// previous limit.
pub(crate) fn min_memory_limit_bytes(published: &Published) -> u64 {
    let placements = published
        .state
        .slots()
        .values()
        .filter_map(|slot| slot.placement());
    let megabytes = placements.map(|placement| placement.needs.mem.0);
    megabytes.fold(published.target.needs.mem.0, u64::min) << 20
}

/// Returns the database size and quota of each member that has answered its last probe.
pub(crate) fn database_usage(
    published: &Published,
) -> impl Iterator<Item = DatabaseUsage> {
    published.probes.iter().filter_map(|(pod, probe)| {
        let answer = probe.answer.as_ref().ok()?;
        Some(DatabaseUsage {
            pod: *pod,
            file_bytes: answer.db_size_bytes,
            used_bytes: answer.db_size_in_use_bytes,
            quota_bytes: alarms::quota(published.state.slots().get(*pod)?)?,
        })
    })
}

/// Returns the largest in-use database size of any member, which includes the history of the keys.
pub(crate) fn max_db_size_in_use(published: &Published) -> u64 {
    let answers = published.probes.values().flat_map(|probe| &probe.answer);
    answers
        .map(|answer| answer.db_size_in_use_bytes)
        .max()
        .unwrap_or_default()
}
