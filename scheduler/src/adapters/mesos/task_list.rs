//! Asks the Mesos master which clusters the service's tasks name in their labels, and asks the etcd of each task that
//! the state does not know who its members are.
//!
//! The answer has all tasks of all frameworks, so the master is asked only when the planner needs it.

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

/// The event loop has taken in an answer after this time.
const AFTER_ANSWER: Duration = Duration::from_millis(250);

/// Launches wait for the list, so a silent etcd must not hold it up for long.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The pause after an error doubles from the first of these to the second.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(120);

/// Runs until the event loop ends.
pub(crate) async fn watch_tasks(
    master: &OperatorClient,
    mut published: PublishedReceiver,
    facts: &FactSender,
    members: &Client,
) {
    let mut pause = SHORTEST_PAUSE;
    while published
        .wait_for(|published| published.needs_task_list)
        .await
        .is_ok()
    {
        let asked_at = clock::monotonic_time();
        let list = match master.get_tasks().await {
            Ok(all) => {
                let now = Arc::clone(&published.borrow());
                let framework = now.state.framework_id();
                let mut tasks = found::labelled_tasks(&all, framework);
                ask_unknown_members(master, members, &now.state, &mut tasks).await;
                TaskList::Listed(tasks)
            }
            Err(error) if error.is_forbidden() => {
                warn!(%error, "the Mesos master does not list its tasks, so an outdated state would go unnoticed");
                TaskList::Unavailable
            }
            Err(error) => {
                warn!(%error, "cannot list the tasks of the service");
                sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
                continue;
            }
        };
        pause = SHORTEST_PAUSE;
        facts.observe(asked_at, Observation::Tasks(list)).await;
        sleep(AFTER_ANSWER).await;
    }
}

/// Adds the answers of the tasks that may be newer members than the state has. A task without an answer stays in doubt.
async fn ask_unknown_members(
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
    let asked = unknown.into_iter().map(async |task| {
        let url = executors
            .iter()
            .map(|listed| &listed.executor_info)
            .filter(|executor| executor.executor_id.value == task.executor_id.0)
            .find_map(found::client_url);
        if let Some(url) = url {
            let answer = timeout(ANSWER_WITHIN, probing::ask_once(members, url)).await;
            task.answer = answer.ok().flatten();
        }
    });
    join_all(asked).await;
}
