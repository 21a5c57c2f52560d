//! The rows of the progress display for a status.

use etcd_api::ServiceStatus;
use etcd_api::codes::WaitingKind::{self, Exceptional, Pending, Queued, Working};
use etcd_api::status::{ClusterState, PodStatus, Role, Waiting};
use etcd_conditions::Code;

use super::progress::Row;

/// A row for each member. The service and the plan get one while they wait.
pub(crate) fn rows(status: &ServiceStatus, plan: &str) -> Vec<Row> {
    let row = |name: &str, waiting: &Waiting| {
        Row::new(name, WaitingKind::of(&waiting.code), &waiting.text)
    };
    let of_service = status.waiting.iter().map(|waiting| row("service", waiting));
    let plans = status
        .plans
        .iter()
        .filter(|summary| summary.name == plan && summary.has_work());
    // A restore announces its safety backup before the members that upload it have started.
    let has_begun = |waiting: &&Waiting| {
        waiting.code != "saving_replaced_data"
            || status.cluster.state == ClusterState::Formed
    };
    let of_plan = plans
        .filter_map(|summary| summary.waiting.as_ref())
        .filter(has_begun)
        .map(|waiting| row(plan, waiting));
    of_service
        .chain(of_plan)
        .chain(
            status
                .pods
                .iter()
                .map(|pod| under_quota(status, pod).unwrap_or_else(|| member(pod))),
        )
        .collect()
}

/// A pod's waiting reason knows only the offers. Its condition also has the role's quota.
fn under_quota(status: &ServiceStatus, pod: &PodStatus) -> Option<Row> {
    let conditions = status.all_conditions();
    let quota = conditions
        .iter()
        .find(|condition| condition.code == Code::RoleQuota)?;
    let own = conditions.iter().find(|condition| {
        condition.subject.to_string() == pod.name && condition.remedies == quota.remedies
    })?;
    Some(Row::new(&pod.name, Exceptional, &own.to_string()))
}

fn member(pod: &PodStatus) -> Row {
    let kind = pod
        .waiting
        .as_ref()
        .map(|waiting| WaitingKind::of(&waiting.code));
    let kind = match (kind, pod.role) {
        (Some(Exceptional | Queued), _) => kind,
        (_, Role::Adding | Role::Learner) => Some(Working("copying data")),
        (None, _) if pod.transfer_percent.is_some() => {
            Some(Working("transferring a backup"))
        }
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
