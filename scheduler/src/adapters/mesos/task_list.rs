//! Asks the Mesos master which clusters the service's tasks name in their labels.
//!
//! The answer has all tasks of all frameworks, so the master is asked only when the planner needs it.

use std::time::Duration;

use etcd_planner::model::observation::Observation;
use etcd_planner::model::task_list::TaskList;
use mesos_v1::OperatorClient;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use crate::adapters::mesos::translate::found;
use crate::state::clock;
use crate::state::observer::Observer;
use crate::state::published::PublishedReceiver;

/// The event loop has taken in an answer after this time.
const AFTER_ANSWER: Duration = Duration::from_millis(250);

/// The pause after an error doubles from the first of these to the second.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(120);

/// Runs until the event loop ends.
pub(crate) async fn watch_tasks(
    master: &OperatorClient,
    mut is_needed: watch::Receiver<bool>,
    published: PublishedReceiver,
    observer: Observer,
) {
    let mut pause = SHORTEST_PAUSE;
    while is_needed.wait_for(|is_needed| *is_needed).await.is_ok() {
        let asked_at = clock::monotonic_time();
        let list = match master.get_tasks().await {
            Ok(all) => {
                let framework = published.borrow().record.framework_id.clone();
                TaskList::Listed(found::labelled_tasks(&all, framework.as_ref()))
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
        observer.send(asked_at, Observation::Tasks(list)).await;
        sleep(AFTER_ANSWER).await;
    }
}
