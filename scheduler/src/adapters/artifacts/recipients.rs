//! Who may download a snapshot. Its URL is in `TaskInfo`, which others can read, so the URL is not enough.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_planner::offer::TaskId;
use tokio::sync::watch;

/// Several times the tasks of the largest service.
const TASKS_KEPT: usize = 64;
/// A download can overtake the status update with its key.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(25);

/// The keys that tasks have announced through Mesos. Executors before 1.1.0 report without one.
#[derive(Debug, Default)]
pub(crate) struct Recipients(watch::Sender<VecDeque<(TaskId, Option<String>)>>);

impl Recipients {
    /// Takes a status update that an executor has sent.
    pub(crate) fn note(&self, task_id: &str, key: Option<&str>) {
        self.0.send_modify(|known| {
            known.retain(|(id, _)| id.0 != task_id);
            known.push_front((TaskId(task_id.to_owned()), key.map(str::to_owned)));
            known.truncate(TASKS_KEPT);
        });
    }

    /// Whether one of the tasks has announced this key, or has an executor that cannot. `None` asks for plaintext.
    pub(crate) async fn admit(&self, tasks: &[TaskId], key: Option<String>) -> bool {
        let mut known = self.0.subscribe();
        let admitted = known.wait_for(|known| {
            known.iter().any(|(id, announced)| {
                tasks.contains(id) && (announced.is_none() || *announced == key)
            })
        });
        tokio::time::timeout(ANNOUNCED_WITHIN, admitted)
            .await
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_announced_key_is_admitted_unless_the_executor_is_old() {
        let recipients = Recipients::default();
        recipients.note("new", Some("aa"));
        recipients.note("other", Some("bb"));
        recipients.note("old", None);
        for (task, key, expected) in [
            ("new", Some("aa"), true),
            ("new", Some("bb"), false),
            ("new", None, false),
            ("silent", None, false),
            ("old", Some("cc"), true),
            ("old", None, true),
        ] {
            let tasks = [TaskId(task.into())];
            let admitted = recipients
                .admit(&tasks, key.map(str::to_owned))
                .now_or_never();
            assert_eq!(admitted == Some(true), expected, "{task} {key:?}");
        }
    }
}
