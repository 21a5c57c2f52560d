//! What a master does not show, though it must be there.

use std::collections::BTreeSet;

use mesos_v1::master::response::get_frameworks::Framework;
use mesos_v1::master::response::{GetExecutors, GetTasks};
use mesos_v1::v1;
use serde::Deserialize;

#[derive(Deserialize)]
struct Page {
    roles: Vec<Role>,
}

#[derive(Deserialize)]
struct Role {
    name: String,
}

/// Whether the master's page `/roles` lacks one of these, with which a framework is registered.
/// Reservations for such a role are left out in answers, too.
pub(crate) fn are_roles_hidden(page: &[u8], registered: &[String]) -> bool {
    let Ok(page) = serde_json::from_slice::<Page>(page) else {
        return true;
    };
    let shown: BTreeSet<String> = page.roles.into_iter().map(|it| it.name).collect();
    registered.iter().any(|role| !shown.contains(role))
}

/// Whether one of these frameworks uses resources, and the master shows no task of it.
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

/// Whether one of these tasks runs on an agent that the master reaches, and the master does not show its
/// executor.
pub(crate) fn are_executors_hidden(tasks: &[v1::Task], shown: &GetExecutors) -> bool {
    let is_reached = |task: &&v1::Task| task.state() != v1::TaskState::TaskUnreachable;
    tasks.iter().filter(is_reached).any(|task| {
        let mut executors = shown.executors.iter().map(|it| &it.executor_info);
        !executors.any(|it| Some(&it.executor_id) == task.executor_id.as_ref())
    })
}
