//! Lists the service's tasks, with the etcd cluster ID in their labels, so that the planner can
//! detect an outdated state. If the persisted state does not know a task, the task's etcd is asked
//! for its member list.
//!
//! The master's response has all tasks of all frameworks, so it is requested only when the planner
//! needs it.

use std::sync::Arc;
use std::time::Duration;

use etcd_planner::model::observation::Observation;
use etcd_planner::model::task_list::{LabelledTask, TaskList};
use etcd_planner::{PersistedState, is_unknown_member_task};
use futures_util::future::join_all;
use mesos_v1::OperatorClient;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::adapters::members::client::Client;
use crate::adapters::members::probing;
use crate::adapters::mesos::translate::found;
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::PublishedReceiver;

/// How long to wait after reporting a task list, so that the event loop can process it before the
/// next check.
const DELAY_AFTER_REPORT: Duration = Duration::from_millis(250);

/// The timeout for probing the etcd of an unknown task. Launches wait for the task list, so an
/// unresponsive etcd must not delay it for long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The initial backoff after an error. It doubles with each failure, up to `MAX_BACKOFF`.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// Lists the service's tasks whenever the planner needs them, and reports them to the event loop.
/// Runs until the event loop ends.
pub(crate) async fn watch_tasks(
    master: &OperatorClient,
    mut published: PublishedReceiver,
    facts: &FactSender,
    members: &Client,
) {
    let mut backoff = MIN_BACKOFF;
    while published
        .wait_for(|published| published.needs_task_list)
        .await
        .is_ok()
    {
        let requested_at = clock::monotonic_time();
        let list = match master.get_tasks().await {
            Ok(all) => {
                let current = Arc::clone(&published.borrow());
                let framework = current.state.framework_id();
                let mut tasks = found::labelled_tasks(&all, framework);
                probe_unknown_members(master, members, &current.state, &mut tasks).await;
                TaskList::Listed(tasks)
            }
            Err(error) if error.is_forbidden() => {
                warn!(%error, "the Mesos master does not list its tasks, so an outdated state would go unnoticed");
                TaskList::Unavailable
            }
            Err(error) => {
                warn!(%error, "cannot list the tasks of the service");
                sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
                continue;
            }
        };
        backoff = MIN_BACKOFF;
        facts.observe(requested_at, Observation::Tasks(list)).await;
        sleep(DELAY_AFTER_REPORT).await;
    }
}

/// Probes the etcd of each task that the persisted state does not know, and stores the response in
/// the task. Such a task may be a member that joined after the state was written, and it stays
/// suspect if it does not respond.
async fn probe_unknown_members(
    master: &OperatorClient,
    members: &Client,
    state: &PersistedState,
    tasks: &mut [LabelledTask],
) {
    let unknown: Vec<&mut LabelledTask> = tasks
        .iter_mut()
        .filter(|task| task.is_reachable && is_unknown_member_task(state, task))
        .collect();
    if unknown.is_empty() {
        return;
    }
    let executors = match master.get_executors().await {
        Ok(listed) => listed.executors,
        Err(error) => {
            warn!(%error, "cannot find the addresses of the tasks that the state does not know");
            return;
        }
    };
    let probes = unknown.into_iter().map(async |task| {
        let url = executors
            .iter()
            .map(|listed| &listed.executor_info)
            .filter(|executor| executor.executor_id.value == task.executor_id.0)
            .find_map(found::client_url);
        if let Some(url) = url {
            let answer = timeout(PROBE_TIMEOUT, probing::ask_once(members, url)).await;
            task.member_response = answer.ok().flatten();
        }
    });
    join_all(probes).await;
}
