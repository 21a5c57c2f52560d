//! Converts the service's status into the rows of the progress display.

use etcd_api::ServiceStatus;
use etcd_api::status::{ClusterState, PodStatus, RestorePhase, Role, Waiting};
use etcd_conditions::Progress::{Exceptional, Pending, Queued, Working};
use etcd_conditions::{Code, Pod};

use super::progress::{Row, progress_of};

/// Returns a progress row for each member, preceded by a row each for the service and for `plan`
/// while they have a waiting reason.
pub(crate) fn rows(status: &ServiceStatus, plan: &str) -> Vec<Row> {
    let row = |name: &str, waiting: &Waiting| {
        Row::new(name, progress_of(&waiting.code), &waiting.text)
    };
    let service_row = status.waiting.iter().map(|waiting| row("service", waiting));
    let plans = status
        .plans
        .iter()
        .filter(|summary| summary.name == plan && summary.has_work());
    // A restore reports that it waits for its safety backup even before the members that upload it
    // have started. Hide that reason until the cluster has formed.
    let is_relevant = |waiting: &&Waiting| {
        waiting.code != "saving_replaced_data"
            || status.cluster.state == ClusterState::Formed
    };
    let plan_row = plans
        .filter_map(|summary| summary.waiting.as_ref())
        .filter(is_relevant)
        .map(|waiting| row(plan, waiting));
    service_row
        .chain(plan_row)
        .chain(
            status
                .pods
                .iter()
                .map(|pod| quota_row(status, pod).unwrap_or_else(|| member_row(pod))),
        )
        .collect()
}

/// Returns the row for a pod that is blocked by the quota of the service's Mesos role. The text
/// comes from the pod's condition, because its waiting reason mentions only the offers and not the
/// quota.
fn quota_row(status: &ServiceStatus, pod: &PodStatus) -> Option<Row> {
    let conditions = &status.conditions;
    let quota = conditions
        .iter()
        .find(|condition| condition.code == Code::RoleQuota)?;
    let pod_condition = conditions.iter().find(|condition| {
        condition.subject.to_string() == pod.name && condition.remedies == quota.remedies
    })?;
    Some(Row::new(&pod.name, Exceptional, &pod_condition.to_string()))
}

fn member_row(pod: &PodStatus) -> Row {
    let kind = pod
        .waiting
        .as_ref()
        .map(|waiting| progress_of(&waiting.code));
    let is_starting_or_idle = pod
        .waiting
        .as_ref()
        .is_none_or(|waiting| waiting.condition_code() == Code::Launching);
    let restore = if is_starting_or_idle {
        restore_phase(pod)
    } else {
        None
    };
    let is_old_member =
        Pod::try_from(pod.name.clone()).is_ok_and(|pod| pod.0.is_leaving());
    let kind = match (kind, pod.role) {
        (Some(Pending | Queued), _) if is_old_member && pod.healthy => {
            Some(Working("waiting for its successor"))
        }
        (Some(Exceptional | Queued), _) => kind,
        _ if restore.is_some() => restore.map(Working),
        (_, Role::Adding | Role::Learner) => Some(Working("copying data")),
        (None, _) if !pod.healthy => Some(Pending),
        _ => kind,
    };
    let reason = pod.waiting.as_ref().map_or("", |waiting| &waiting.text);
    Row {
        kind,
        percent: pod.transfer_percent,
        ..Row::new(&pod.name, Pending, reason)
    }
}

fn restore_phase(pod: &PodStatus) -> Option<&'static str> {
    match pod.member.as_ref()?.restore_phase? {
        RestorePhase::Downloading => Some("downloading the backup"),
        RestorePhase::Building => Some("running etcdutl"),
        RestorePhase::Staged => Some("staged"),
        RestorePhase::Restoring => Some("restoring the data"),
        RestorePhase::ApplyingWal => Some("applying the previous WAL"),
        RestorePhase::Uploading => Some("uploading the previous data"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_old_member_shows_that_it_waits_for_its_successor() {
        let mut pod = crate::samples::status().pods.remove(0);
        pod.waiting = Some(Waiting {
            code: Code::MembershipUnsettled.name().to_owned(),
            text: String::new(),
        });
        let phase = Some(Working("waiting for its successor"));
        assert_ne!(member_row(&pod).kind, phase);
        pod.name += "-leaving";
        assert_eq!(member_row(&pod).kind, phase);
    }

    #[test]
    fn a_member_shows_the_phase_of_a_restore_unless_it_waits_for_something_else() {
        for (phase, waiting, percent, expected) in [
            (
                Some("downloading"),
                None,
                Some(5),
                Some("downloading the backup"),
            ),
            (Some("building"), None, None, Some("running etcdutl")),
            (Some("staged"), None, None, Some("staged")),
            (Some("staged"), Some("stopping"), None, Some("stopping")),
            (
                Some("restoring"),
                Some("launching"),
                None,
                Some("restoring the data"),
            ),
            (None, Some("launching"), None, Some("starting")),
            (
                Some("applying_wal"),
                None,
                None,
                Some("applying the previous WAL"),
            ),
            (
                Some("uploading"),
                None,
                Some(5),
                Some("uploading the previous data"),
            ),
            (Some("of_a_later_release"), None, None, None),
        ] {
            let mut pod = crate::samples::status().pods.remove(0);
            (pod.role, pod.healthy, pod.transfer_percent) = (Role::Voter, true, percent);
            pod.member = serde_json::from_value(json!({"restore_phase": phase})).unwrap();
            pod.waiting = waiting.map(|code: &str| Waiting {
                code: code.to_owned(),
                text: String::new(),
            });
            let row = member_row(&pod);
            assert_eq!((row.kind, row.percent), (expected.map(Working), percent));
        }
    }
}
