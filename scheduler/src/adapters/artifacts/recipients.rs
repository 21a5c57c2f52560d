//! Decides which executors may download a snapshot. Knowing the URL is not enough, because the URL
//! is in `TaskInfo`, which other Mesos users can read.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_planner::model::offer::TaskId;
use tokio::sync::watch;

/// The number of tasks whose keys are remembered. It is several times the number of tasks in the
/// largest service.
const MAX_TASKS: usize = 64;
/// How long a download waits for its key to be announced, since it can arrive before the status
/// update that carries the key.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(25);

/// The public keys that tasks have announced through Mesos, newest first.
#[derive(Debug, Default)]
pub(crate) struct Recipients(watch::Sender<VecDeque<(TaskId, String)>>);

impl Recipients {
    /// Records the public key that a task's executor has announced, replacing the task's earlier
    /// key.
    pub(crate) fn announce_key(&self, task_id: &str, key: &str) {
        self.0.send_modify(|keys| {
            keys.retain(|(id, _)| id.0 != task_id);
            keys.push_front((TaskId(task_id.to_owned()), key.to_owned()));
            keys.truncate(MAX_TASKS);
        });
    }

    /// Whether one of `tasks` has announced this public key. Waits up to `ANNOUNCEMENT_TIMEOUT` for the
    /// announcement.
    pub(crate) async fn admit(&self, tasks: &[TaskId], key: &str) -> bool {
        let mut keys = self.0.subscribe();
        let admitted = keys.wait_for(|keys| {
            keys.iter()
                .any(|(id, announced)| tasks.contains(id) && announced == key)
        });
        tokio::time::timeout(ANNOUNCEMENT_TIMEOUT, admitted)
            .await
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_key_that_the_task_has_announced_is_admitted() {
        let recipients = Recipients::default();
        recipients.announce_key("own", "aa");
        recipients.announce_key("other", "bb");
        for (task, key, expected) in [
            ("own", "aa", true),
            ("own", "bb", false),
            ("silent", "aa", false),
        ] {
            let tasks = [TaskId(task.into())];
            let admitted = recipients.admit(&tasks, key).now_or_never();
            assert_eq!(admitted == Some(true), expected, "{task} {key}");
        }
    }
}
