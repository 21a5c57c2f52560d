//! Detects that the Mesos master omits roles, tasks or executors that must exist, as it does if the
//! scheduler is not authorized to view them.

use std::collections::BTreeSet;

use mesos_v1::master::response::get_frameworks::Framework;
use mesos_v1::master::response::{GetExecutors, GetTasks};
use mesos_v1::v1;
use serde::Deserialize;

#[derive(Deserialize)]
struct RolesResponse {
    roles: Vec<Role>,
}

#[derive(Deserialize)]
struct Role {
    name: String,
}

/// Whether the response of the master's `/roles` endpoint lacks one of the roles with which a
/// framework is `registered`. The master also omits the reservations of a hidden role from its
/// responses.
pub(crate) fn are_roles_hidden(page: &[u8], registered: &[String]) -> bool {
    let Ok(page) = serde_json::from_slice::<RolesResponse>(page) else {
        return true;
    };
    let shown: BTreeSet<String> = page.roles.into_iter().map(|it| it.name).collect();
    registered.iter().any(|role| !shown.contains(role))
}

/// Whether one of `frameworks` has allocated resources although the master lists none of its tasks.
pub(crate) fn are_tasks_hidden(frameworks: &[Framework], shown: &GetTasks) -> bool {
    let GetTasks {
        tasks,
        unreachable_tasks: lost,
        completed_tasks: ended,
        ..
    } = shown;
    let mut busy = frameworks
        .iter()
        .filter(|it| !it.allocated_resources.is_empty());
    busy.any(|it| {
        let mut shown = tasks.iter().chain(lost).chain(ended);
        !shown.any(|task| Some(&task.framework_id) == it.framework_info.id.as_ref())
    })
}

/// Whether one of `tasks` runs on a reachable agent although the master does not list its executor.
pub(crate) fn are_executors_hidden(tasks: &[v1::Task], shown: &GetExecutors) -> bool {
    let is_reached = |task: &&v1::Task| task.state() != v1::TaskState::TaskUnreachable;
    tasks.iter().filter(is_reached).any(|task| {
        let mut executors = shown.executors.iter().map(|it| &it.executor_info);
        !executors.any(|it| Some(&it.executor_id) == task.executor_id.as_ref())
    })
}
