//! The changes that operators have asked for, each with its result.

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

/// So many of the newest operations are kept.
const KEPT: usize = 50;

/// The newest changes of options are kept too, so that routine commands do not displace their history.
const KEPT_UPDATES: usize = 20;

/// Longer texts are cut, which bounds the size of the state.
const MAX_CAUSE_BYTES: usize = 1200;
const MAX_REQUEST_BYTES: usize = 120;

/// The time of the request in milliseconds, or the next free number. So it is not used again after a loss of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OperationId(pub u64);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One accepted change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Its ID.
    pub id: OperationId,
    /// What was asked for, in the words of the event.
    pub request: String,
    /// The operator.
    pub author: String,
    /// When it was accepted.
    pub started_at: Timestamp,
    /// What has to be reached.
    pub goal: Goal,
    /// When and how it has ended. `None` while it runs.
    pub end: Option<(Timestamp, OperationResult)>,
}

/// What an operation has to reach, with what is needed to tell that from the state before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// Nothing beyond the write that has stored the command.
    Stored,
    /// Something of one pod.
    Pod(SlotName, PodGoal),
    /// This host may be deleted.
    Drain(Hostname),
    /// This plan is complete.
    Plan(PlanName),
    /// The members run with the options of a target, and serve.
    Update(UpdateGoal),
    /// DC/OS starts a scheduler with other values of these options, or of any if none is named. That start turns the
    /// goal into [`Goal::Update`].
    AnnouncedUpdate(BTreeSet<String>),
    /// This plan has brought the members to this target. An operator has resumed or restarted it.
    Rollout(PlanName, TargetId),
    /// The cluster has the data of a restore or reseed.
    Restore {
        /// See [`super::Restore::number`].
        number: u32,
        /// The operator who has started its rollback.
        stopped_by: Option<String>,
    },
    /// This plan is stopped, and the members that it had stopped serve again.
    Stop(PlanName),
    /// These pods, which had these reservations on a host that is gone, have new members. A new host may get the same name.
    GoneHost(Hostname, Vec<SlotName>, Vec<ReservationId>),
    /// The retained volumes of this pod are saved.
    SaveVolumes(SlotName),
    /// No member serves, and each has kept its volume.
    StopCluster,
    /// The members of a stopped cluster serve again.
    StartCluster,
    /// Mesos has removed the framework.
    Uninstall,
    /// A controller of the scheduler does the work, and reports its result.
    Job,
    /// The backup service restores single keys, and reports its result. That outlasts a restart of the scheduler.
    PrefixRestore {
        /// The time that identifies the restore. Release 2.0.0 has not stored it.
        begun_at_ms: Option<u64>,
    },
}

/// What has to become of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodGoal {
    /// Another task serves.
    Restart {
        /// The newest task at the time of the request.
        old_task: Option<TaskId>,
        /// Its member.
        member: Option<MemberId>,
        /// Whether the executor's word is enough.
        is_forced: bool,
    },
    /// Another member of the same cluster serves.
    Replace {
        /// The member at the time of the request.
        old_member: Option<MemberId>,
        /// Its cluster.
        cluster: Option<ClusterId>,
        /// The host that the operator has chosen.
        host: Option<Hostname>,
    },
    /// This member serves, and has no successor.
    Keep(Option<MemberId>),
    /// Its container runs without etcd.
    Pause,
    /// Its member serves again.
    Resume,
}

/// A change from one target to another. They are equal if an operator only waits for the current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateGoal {
    /// The target before.
    pub from: TargetId,
    /// The target after.
    pub to: TargetId,
    /// The options that differ. A later change of one of them supersedes this one. Dropped when it ends.
    pub options: BTreeSet<String>,
}

/// How an operation has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// Its goal was reached.
    Succeeded,
    /// Its plan has ended with these errors.
    PlanFailed(String),
    /// Its goal was not reached, for this cause.
    Failed(String),
    /// An operator has taken it back.
    Cancelled {
        /// Who.
        by: String,
        /// What that has left.
        cause: String,
    },
    /// A later operation has taken its place.
    Superseded {
        /// Which.
        by: OperationId,
        /// How.
        cause: String,
    },
}

impl Operation {
    /// The change of options, if it is one.
    pub fn update(&self) -> Option<&UpdateGoal> {
        match &self.goal {
            Goal::Update(update) if update.from != update.to => Some(update),
            _ => None,
        }
    }

    /// Makes an announced update the one that a start has brought.
    pub(crate) fn deliver(&mut self, update: UpdateGoal) {
        self.request = describe_update(&update.options);
        shorten(&mut self.request, MAX_REQUEST_BYTES);
        self.goal = Goal::Update(update);
    }

    /// The first result stays.
    pub(crate) fn finish(&mut self, mut result: OperationResult, now: Timestamp) {
        if let OperationResult::PlanFailed(cause)
        | OperationResult::Failed(cause)
        | OperationResult::Cancelled { cause, .. }
        | OperationResult::Superseded { cause, .. } = &mut result
        {
            shorten(cause, MAX_CAUSE_BYTES);
        }
        if let Goal::Update(update) = &mut self.goal {
            update.options.clear();
        }
        self.end.get_or_insert((now, result));
    }
}

/// It reads as "operation 7 (replace etcd-2, by alice)".
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "operation {} ({}, by {})",
            self.id, self.request, self.author
        )
    }
}

/// The request of an update that changes these options. It has no values, since those may be secret.
pub(crate) fn describe_update(options: &BTreeSet<String>) -> String {
    if options.is_empty() {
        return "change options".to_owned();
    }
    let names: Vec<&str> = options.iter().map(String::as_str).collect();
    format!("change options: {}", names.join(", "))
}

/// In JSON, a control character takes six bytes, and a quote or a backslash two.
fn shorten(text: &mut String, limit: usize) {
    *text = text.replace(char::is_control, " ");
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
        text.push_str("...");
    }
}

/// The operations that are kept, the oldest first. They are shared, since each pass copies and compares the state.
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
    /// All of them.
    pub fn all(&self) -> &[Operation] {
        &self.0
    }

    /// The operations that started after `id`, oldest first.
    pub fn after(&self, id: OperationId) -> impl DoubleEndedIterator<Item = &Operation> {
        self.0.iter().filter(move |operation| operation.id > id)
    }

    /// `None` if it is unknown, or no longer kept.
    pub fn get(&self, id: OperationId) -> Option<&Operation> {
        self.0.iter().find(|operation| operation.id == id)
    }

    /// Those without a result.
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
        shorten(&mut request, MAX_REQUEST_BYTES);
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

    /// One that runs stays beyond the newest, but a script that repeats a stuck command cannot grow the state.
    fn drop_oldest(&mut self) {
        let newest = |count, is_wanted: fn(&Operation) -> bool| {
            let wanted = self
                .0
                .iter()
                .rev()
                .filter(move |operation| is_wanted(operation));
            wanted.take(count).map(|operation| operation.id)
        };
        let kept: BTreeSet<OperationId> = newest(KEPT, |_| true)
            .chain(newest(KEPT, |operation| operation.end.is_none()))
            .chain(newest(KEPT_UPDATES, |operation| {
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
        assert_eq!(ids.len(), KEPT + 2);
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
        assert!((KEPT + 1..=2 * KEPT).contains(&operations.all().len()));
        let bytes = serde_json::to_vec(&operations).unwrap().len();
        assert!(
            bytes < crate::model::state::STATE_LIMIT_BYTES / 2,
            "{bytes}"
        );
    }
}
