//! Runs the test restore of a backup as a Mesos task, which the planner launches on unreserved resources.

use std::time::Duration;

use etcd_backup_service::{VerificationError, VerificationRequest};
use etcd_launch::SNAPSHOT_FILE;
use etcd_launch::fault::Fault;
use etcd_launch::verification::{VerificationFailure, Verified};
use etcd_planner::Event;
use etcd_planner::health::alarms::megabytes;
use etcd_planner::model::observed::Verification;
use etcd_planner::model::offer::{Megabytes, TaskId};
use mesos_v1::v1::{self, TaskState};
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::state::facts::{Fact, FactSender};
use crate::state::published::PublishedReceiver;

/// An agent downloads the archive, and etcd reads all of it.
const ENDED_WITHIN: Duration = Duration::from_secs(3600);

/// What Mesos has reported of a task.
#[derive(Clone, PartialEq)]
enum Progress {
    NotStarted,
    Running,
    /// The task has this result, or has none for this reason.
    Ended(Result<Verified, String>),
}

/// The verifying task. The backup service asks for one at a time.
pub(crate) struct VerificationTasks {
    published: PublishedReceiver,
    facts: FactSender,
    current: watch::Sender<Option<(Verification, Progress)>>,
}

/// Ends a verification when it is dropped, which also happens if the service cancels its job.
struct EndGuard<'a>(&'a VerificationTasks, TaskId);

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        let EndGuard(tasks, task_id) = self;
        tasks.current.send_replace(None);
        tasks
            .facts
            .send_detached(Fact::Event(Event::VerificationEnded(task_id.clone())));
    }
}

impl VerificationTasks {
    pub(crate) fn new(published: PublishedReceiver, facts: FactSender) -> Self {
        VerificationTasks {
            published,
            facts,
            current: watch::Sender::default(),
        }
    }

    /// Asks the planner for a task, and waits for its result.
    pub(super) async fn run(
        &self,
        request: VerificationRequest,
    ) -> Result<Verified, VerificationError> {
        // Whoever knows the path can read all data.
        let secret = Uuid::new_v4().simple();
        let asked = Verification {
            task_id: TaskId(format!("verification__{}", Uuid::new_v4())),
            backup: request.backup,
            from: format!("{ARTIFACT_PATH}{secret}/{SNAPSHOT_FILE}"),
            revision: request.revision,
            database: Megabytes(megabytes(request.database_bytes)),
            launched_on: None,
        };
        let _end = EndGuard(self, asked.task_id.clone());
        self.current
            .send_replace(Some((asked.clone(), Progress::NotStarted)));
        // This fails only when the event loop is gone.
        let _ = self.facts.send_event(Event::VerificationAsked(asked)).await;

        let within = request.start_timeout;
        if self
            .progress_beyond(within, |progress| *progress == Progress::NotStarted)
            .await
            .is_none()
        {
            let needs = &self.published.borrow().target.needs;
            let cpus = (needs.cpus.0 + needs.executor_cpus.0) as f64 / 1000.0;
            return Err(VerificationError::NotStarted(format!(
                "no agent had {cpus} cpus and {} MB of memory free within {within:?}",
                needs.mem.0
            )));
        }
        match self
            .progress_beyond(ENDED_WITHIN, |progress| *progress == Progress::Running)
            .await
        {
            Some(Progress::Ended(result)) => result.map_err(VerificationError::Failed),
            _ => Err(VerificationError::TimedOut(format!(
                "it took longer than {ENDED_WITHIN:?}"
            ))),
        }
    }

    /// Waits until the task has left a stage. `None` if it has not done so in time.
    async fn progress_beyond(
        &self,
        within: Duration,
        is_stage: impl Fn(&Progress) -> bool,
    ) -> Option<Progress> {
        let mut current = self.current.subscribe();
        let has_left = current.wait_for(|current| {
            current
                .as_ref()
                .is_some_and(|(_, progress)| !is_stage(progress))
        });
        let (_, progress) = timeout(within, has_left).await.ok()?.ok()?.clone()?;
        Some(progress)
    }

    /// The backup whose snapshot an agent may get at this path, and the task that it is for.
    pub(crate) fn served_at(&self, path: &str) -> Option<(String, TaskId)> {
        let current = self.current.borrow();
        let (asked, _) = current.as_ref().filter(|(asked, _)| asked.from == path)?;
        Some((asked.backup.clone(), asked.task_id.clone()))
    }

    /// Takes a status update of any task.
    pub(crate) fn note_status(&self, status: &v1::TaskStatus) {
        let is_verifying = |(asked, _): &(Verification, Progress)| {
            asked.task_id.0 == status.task_id.value
        };
        if !self.current.borrow().as_ref().is_some_and(is_verifying) {
            return;
        }
        let progress = match TaskState::try_from(status.state) {
            Ok(
                TaskState::TaskStaging
                | TaskState::TaskStarting
                | TaskState::TaskRunning
                | TaskState::TaskKilling,
            ) => Progress::Running,
            Ok(TaskState::TaskFinished) => Progress::Ended(
                serde_json::from_slice(status.data()).map_err(|error| error.to_string()),
            ),
            Ok(state) => {
                let why = format!("{}: {}", state.as_str_name(), status.message());
                let fault = serde_json::from_slice::<VerificationFailure>(status.data())
                    .map_or(Fault::Unknown, |failure| failure.fault);
                Progress::Ended(Err(fault.annotate(why)))
            }
            Err(_) => return,
        };
        self.advance(progress);
    }

    /// Ends the verification, since its task cannot be launched.
    pub(crate) fn not_launched(&self, why: String) {
        self.advance(Progress::Ended(Err(why)));
    }

    fn advance(&self, newest: Progress) {
        self.current.send_modify(|current| match current {
            // The first end counts.
            None | Some((_, Progress::Ended(_))) => {}
            Some((_, progress)) => *progress = newest,
        });
    }
}
