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
pub(crate) fn are_roles_hidden(response: &[u8], registered: &[String]) -> bool {
    let Ok(response) = serde_json::from_slice::<RolesResponse>(response) else {
        return true;
    };
    let visible: BTreeSet<String> =
        response.roles.into_iter().map(|it| it.name).collect();
    registered.iter().any(|role| !visible.contains(role))
}

/// Whether one of `frameworks` has allocated resources although the master lists none of its tasks.
pub(crate) fn are_tasks_hidden(frameworks: &[Framework], listed: &GetTasks) -> bool {
    let GetTasks {
        tasks,
        unreachable_tasks: lost,
        completed_tasks: ended,
        ..
    } = listed;
    let mut busy = frameworks
        .iter()
        .filter(|it| !it.allocated_resources.is_empty());
    busy.any(|it| {
        let mut listed = tasks.iter().chain(lost).chain(ended);
        !listed.any(|task| Some(&task.framework_id) == it.framework_info.id.as_ref())
    })
}

/// Whether one of `tasks` runs on a reachable agent although the master does not list its executor.
pub(crate) fn are_executors_hidden(tasks: &[v1::Task], listed: &GetExecutors) -> bool {
    let is_reachable = |task: &&v1::Task| task.state() != v1::TaskState::TaskUnreachable;
    tasks.iter().filter(is_reachable).any(|task| {
        let mut executors = listed.executors.iter().map(|it| &it.executor_info);
        !executors.any(|it| Some(&it.executor_id) == task.executor_id.as_ref())
    })
}
