//! The persisted list of operations: the changes that operators have requested, each with its
//! result.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use etcd_launch::{ClusterId, MemberId, SlotName};
use serde::{Deserialize, Serialize};

use super::TargetId;
use crate::model::offer::ReservationId;
use crate::model::offer::{Hostname, TaskId};
use crate::model::overrides::PlanName;
use crate::model::time::Timestamp;

/// How many of the newest operations are kept in the persisted state.
const MAX_OPERATIONS: usize = 50;

/// How many of the newest option updates are kept in addition, so that routine commands do not push
/// them out of the history.
const MAX_UPDATES: usize = 20;

/// The length to which the cause in an operation's result is truncated, which bounds the size of
/// the persisted state.
const MAX_CAUSE_BYTES: usize = 1200;
const MAX_REQUEST_BYTES: usize = 120;

/// The ID of an operation: the time of its request in milliseconds, or the next free number. Using
/// the time ensures that no ID is reused after the persisted state was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OperationId(pub u64);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A change that an operator has requested and the scheduler has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OperationId,
    /// A description of the request, worded as in the event log.
    pub request: String,
    /// The name of the operator who made the request.
    pub author: String,
    pub started_at: Timestamp,
    pub goal: Goal,
    /// When the operation ended, and its result. `None` while it runs.
    pub end: Option<(Timestamp, OperationResult)>,
}

/// The condition under which an operation has succeeded, with the data needed to distinguish that
/// from the state before the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// The operation is complete as soon as its command is persisted.
    Stored,
    /// One pod reaches the given goal.
    Pod(SlotName, PodGoal),
    /// The host is drained, and may be deleted.
    Drain(Hostname),
    /// This plan is complete.
    Plan(PlanName),
    /// The members run with the options of the new target, and serve.
    Update(UpdateGoal),
    /// An update on DC/OS that waits for the scheduler to be restarted with new values of these
    /// options, or of any option if the set is empty. That restart turns the goal into
    /// [`Goal::Update`].
    AnnouncedUpdate(BTreeSet<String>),
    /// This plan, which an operator has resumed or restarted, has brought the members to this
    /// target.
    Rollout(PlanName, TargetId),
    /// The cluster has the data of a restore or reseed.
    Restore {
        /// See [`super::Restore::number`].
        number: u32,
        /// The operator who has started a rollback of the restore, if any.
        stopped_by: Option<String>,
    },
    /// This plan is stopped, and the members that it had stopped serve again.
    Stop(PlanName),
    /// The pods that had these reservations on a host that is gone have new members. The
    /// reservations are recorded because a new host may get the same name.
    GoneHost(Hostname, Vec<SlotName>, Vec<ReservationId>),
    /// The retained volumes of this pod are saved as backups.
    SaveVolumes(SlotName),
    /// No member serves, and each has kept its volume.
    StopCluster,
    /// The members of a stopped cluster serve again.
    StartCluster,
    /// Mesos has removed the framework.
    Uninstall,
    /// A controller of the scheduler does the work outside the planner, and reports the result.
    Job,
    /// The backup service restores the keys under a prefix, and reports the result. The operation
    /// survives a restart of the scheduler.
    PrefixRestore {
        /// The start time that identifies the prefix restore. `None` in state that release 2.0.0
        /// has persisted.
        begun_at_ms: Option<u64>,
    },
}

/// The condition under which an operation on one pod has succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodGoal {
    /// The pod's member serves from a new task.
    Restart {
        /// The pod's latest task at the time of the request.
        old_task: Option<TaskId>,
        /// The pod's member at the time of the request.
        member: Option<MemberId>,
        /// Whether the executor's report is enough as evidence that the member serves.
        is_forced: bool,
    },
    /// The pod has a new member of the same cluster, and that member serves.
    Replace {
        /// The member at the time of the request.
        old_member: Option<MemberId>,
        /// The cluster that the old member belonged to.
        cluster: Option<ClusterId>,
        /// The host that the operator has chosen for the new member, if any.
        host: Option<Hostname>,
    },
    /// After a cancelled replacement, this member serves and has no successor.
    Keep(Option<MemberId>),
    /// The pod's container runs without etcd.
    Pause,
    /// The pod's member serves again after a pause.
    Resume,
}

/// An update from one target to another. The two are equal if an operator only waits for the
/// members to reach the current target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateGoal {
    pub from: TargetId,
    pub to: TargetId,
    /// The names of the options that the update changes. A later update of any of them supersedes
    /// this update. The set is cleared when the operation ends.
    pub options: BTreeSet<String>,
}

/// How an operation has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    Succeeded,
    /// The plan that carried out the operation has ended with these errors.
    PlanFailed(String),
    /// The operation did not reach its goal, for this reason.
    Failed(String),
    /// An operator has cancelled the operation.
    Cancelled {
        /// The operator who cancelled the operation.
        by: String,
        /// A text for operators that describes the state after the cancellation.
        cause: String,
    },
    /// A later operation has replaced this operation.
    Superseded {
        by: OperationId,
        /// A text for operators that explains how the later operation has replaced this one.
        cause: String,
    },
}

impl Operation {
    /// Returns the operation's update goal, if the operation changes the target.
    pub fn update(&self) -> Option<&UpdateGoal> {
        match &self.goal {
            Goal::Update(update) if update.from != update.to => Some(update),
            _ => None,
        }
    }

    /// Turns an announced update into the actual `update`, once the scheduler has been restarted
    /// with the new options.
    pub(crate) fn begin_announced_update(&mut self, update: UpdateGoal) {
        self.request = describe_update(&update.options);
        truncate_text(&mut self.request, MAX_REQUEST_BYTES);
        self.goal = Goal::Update(update);
    }

    /// Ends the operation with `result`. An operation that has already ended keeps its first
    /// result.
    pub(crate) fn finish(&mut self, mut result: OperationResult, now: Timestamp) {
        if let OperationResult::PlanFailed(cause)
        | OperationResult::Failed(cause)
        | OperationResult::Cancelled { cause, .. }
        | OperationResult::Superseded { cause, .. } = &mut result
        {
            truncate_text(cause, MAX_CAUSE_BYTES);
        }
        if let Goal::Update(update) = &mut self.goal {
            update.options.clear();
        }
        self.end.get_or_insert((now, result));
    }
}

/// Formats the operation as in "operation 7 (replace etcd-2, by alice)".
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "operation {} ({}, by {})",
            self.id, self.request, self.author
        )
    }
}

/// Describes an update by the names of the options that it changes. The values are left out, since
/// they may be secret.
pub(crate) fn describe_update(options: &BTreeSet<String>) -> String {
    if options.is_empty() {
        return "change options".to_owned();
    }
    let names: Vec<&str> = options.iter().map(String::as_str).collect();
    format!("change options: {}", names.join(", "))
}

/// Truncates `text` to `limit` bytes plus an ellipsis, and replaces control characters with spaces.
/// In JSON, a control character would take six bytes, whereas a quote or a backslash takes only
/// two.
fn truncate_text(text: &mut String, limit: usize) {
    *text = text.replace(char::is_control, " ");
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
        text.push_str("...");
    }
}

/// The operations in the persisted state, oldest first. The list is behind an `Arc`, because each
/// planner pass copies and compares the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Operation>", into = "Vec<Operation>")]
pub struct Operations(Arc<Vec<Operation>>);

impl From<Vec<Operation>> for Operations {
    fn from(operations: Vec<Operation>) -> Self {
        Operations(Arc::new(operations))
    }
}

impl From<Operations> for Vec<Operation> {
    fn from(operations: Operations) -> Self {
        Arc::unwrap_or_clone(operations.0)
    }
}

impl Operations {
    pub fn all(&self) -> &[Operation] {
        &self.0
    }

    /// The operations that started after `id`, oldest first.
    pub fn after(&self, id: OperationId) -> impl DoubleEndedIterator<Item = &Operation> {
        self.0.iter().filter(move |operation| operation.id > id)
    }

    /// Returns the operation with this ID, or `None` if it never existed or was dropped from the
    /// history.
    pub fn get(&self, id: OperationId) -> Option<&Operation> {
        self.0.iter().find(|operation| operation.id == id)
    }

    pub fn running(&self) -> impl Iterator<Item = &Operation> {
        self.0.iter().filter(|operation| operation.end.is_none())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Operation> {
        Arc::make_mut(&mut self.0).iter_mut()
    }

    pub(crate) fn running_mut(&mut self) -> impl Iterator<Item = &mut Operation> {
        self.iter_mut().filter(|operation| operation.end.is_none())
    }

    pub(crate) fn finish(
        &mut self,
        id: OperationId,
        result: OperationResult,
        now: Timestamp,
    ) {
        if let Some(operation) = self.running_mut().find(|operation| operation.id == id) {
            operation.finish(result, now);
        }
    }

    /// The ID that an operation gets if it is added now.
    pub(crate) fn next_id(&self, now: Timestamp) -> OperationId {
        let after_newest = self.0.last().map_or(0, |newest| newest.id.0 + 1);
        OperationId(now.0.max(after_newest))
    }

    pub(crate) fn add(
        &mut self,
        mut request: String,
        author: String,
        goal: Goal,
        now: Timestamp,
    ) {
        truncate_text(&mut request, MAX_REQUEST_BYTES);
        let id = self.next_id(now);
        Arc::make_mut(&mut self.0).push(Operation {
            id,
            request,
            author,
            started_at: now,
            end: (goal == Goal::Stored).then_some((now, OperationResult::Succeeded)),
            goal,
        });
        self.drop_oldest();
    }

    /// Drops old operations from the history. Running operations and option updates are kept longer
    /// than others, but their numbers are limited too, so that a script that repeats a stuck
    /// command cannot grow the state without bound.
    fn drop_oldest(&mut self) {
        let newest = |count, is_included: fn(&Operation) -> bool| {
            let included = self
                .0
                .iter()
                .rev()
                .filter(move |operation| is_included(operation));
            included.take(count).map(|operation| operation.id)
        };
        let kept: BTreeSet<OperationId> = newest(MAX_OPERATIONS, |_| true)
            .chain(newest(MAX_OPERATIONS, |operation| operation.end.is_none()))
            .chain(newest(MAX_UPDATES, |operation| {
                operation.update().is_some()
            }))
            .collect();
        Arc::make_mut(&mut self.0).retain(|operation| kept.contains(&operation.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1000);

    #[test]
    fn routine_commands_displace_neither_running_work_nor_the_history_of_options() {
        let mut operations = Operations::default();
        let update = Goal::Update(UpdateGoal {
            from: TargetId("a".into()),
            to: TargetId("b".into()),
            options: BTreeSet::new(),
        });
        let mut add = |goal| operations.add(String::new(), "alice".into(), goal, NOW);
        add(Goal::Uninstall);
        add(update);
        (0..200).for_each(|_| add(Goal::Stored));
        operations.finish(OperationId(1001), OperationResult::Succeeded, NOW);
        operations.add(String::new(), "alice".into(), Goal::Stored, NOW);
        let ids: Vec<u64> = operations.all().iter().map(|one| one.id.0).collect();
        assert_eq!(ids[..3], [1000, 1001, 1153]);
        assert_eq!(ids.len(), MAX_OPERATIONS + 2);
    }

    #[test]
    fn the_state_stays_small_whatever_is_asked() {
        let mut operations = Operations::default();
        let long = "\u{1}\"é".repeat(10_000);
        for round in 0..200 {
            let id = operations.next_id(NOW);
            operations.add(long.clone(), "alice".into(), Goal::Job, NOW);
            if round >= 100 {
                operations.finish(id, OperationResult::Failed(long.clone()), NOW);
            }
        }
        assert!(
            (MAX_OPERATIONS + 1..=2 * MAX_OPERATIONS).contains(&operations.all().len())
        );
        let bytes = serde_json::to_vec(&operations).unwrap().len();
        assert!(
            bytes < crate::model::state::STATE_LIMIT_BYTES / 2,
            "{bytes}"
        );
    }
}
