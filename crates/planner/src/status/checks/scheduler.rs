//! Checks for faults of the scheduler's own process.

use std::fmt;
use std::time::Duration;

use etcd_conditions::{Code, Condition, Remedy, Verdict};

use crate::status::facts::{ComponentFacts, DeletedState, PROBER_TASK};
use crate::status::health::{self, NOT_CHECKED_MESSAGE};
use crate::status::input::Input;

/// The age at which the last planner pass counts as overdue. The event loop runs a pass at least
/// every 5 s.
const PASS_OVERDUE_THRESHOLD: Duration = Duration::from_secs(6);

/// How long the event loop may publish nothing before it counts as stalled. It normally publishes
/// at least every 5 s, even while it waits for the state store.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn event_loop_conditions(input: &Input<'_>) -> Vec<Condition> {
    let mut conditions = expired_probe_conditions(input);
    // A stall is reported only with a Mesos session, because the event loop may not have started
    // before the first subscription.
    if input.model.session().is_some() && input.facts.publication_age >= STALL_TIMEOUT {
        let cause = "the scheduler's event loop hangs, so all else here is outdated";
        let remedy = Remedy::manual("Restart the scheduler. The members keep running");
        conditions.push(
            Condition::of_service(Code::SchedulerStalled, cause).with_remedies([remedy]),
        );
    }
    if input.facts.is_maintenance_hidden {
        let cause = "Mesos announces the maintenance of a member's agent but hides the schedule, so the member stays";
        let remedy = Remedy::manual(
            "Give the service's principal the Mesos permission get_maintenance_schedules",
        );
        conditions.push(
            Condition::of_service(Code::OperationRefused, cause).with_remedies([remedy]),
        );
    }
    conditions
}

/// Reports the members that were healthy in the last planner pass, but whose probe responses have
/// expired since.
fn expired_probe_conditions(input: &Input<'_>) -> Vec<Condition> {
    let (model, age) = (input.model, input.facts.assessment_age);
    let expired = || health::pods_with_expired_probes(model, age);
    let unchecked = expired().filter(|pod| model.status(*pod).is_serving());
    let mut conditions = Vec::from_iter(
        unchecked
            .map(|pod| Condition::new(Code::MemberChanging, pod, NOT_CHECKED_MESSAGE)),
    );
    if age > PASS_OVERDUE_THRESHOLD && expired().next().is_some() {
        let cause = format!(
            "the scheduler has not checked the members for {} s, so their health is unknown",
            age.as_secs()
        );
        conditions.push(Condition {
            impact: Verdict::Degraded,
            ..Condition::of_service(Code::SchedulerHost, cause)
        });
    }
    conditions
}

pub(super) fn process_conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let mut tasks = Vec::from_iter(facts.process.crashed_tasks.iter().copied());
    // Sort the prober first, because the first of these conditions is used to explain missing
    // probes.
    tasks.sort_by_key(|task| *task != PROBER_TASK);
    let deleted = facts.process.deleted_state.as_ref().map(deleted_state);
    tasks.into_iter().map(crashed_task).chain(deleted).collect()
}

/// Returns the condition for a crashed background task. The panic message appears only in the log,
/// because it may contain sensitive data.
fn crashed_task(name: &str) -> Condition {
    let cause = format!(
        "The scheduler's task {name} has ended unexpectedly, and is being restarted"
    );
    let remedy = Remedy::manual(
        "The scheduler's log has the cause. This is a bug, so please report it. If the task keeps failing, restart the scheduler",
    );
    Condition::of_service(Code::TaskCrashed, cause).with_remedies([remedy])
}

fn deleted_state(state: &DeletedState) -> Condition {
    let cause = format!(
        "The state file {} was deleted or replaced. Only this scheduler's process still has the state, with the CAs",
        state.path.display()
    );
    let remedy = format!(
        "Do not restart the scheduler yet. On its host and as its user, copy its open files back with `{}`, and start it again",
        state.rescue_command
    );
    Condition::of_service(Code::StateDeleted, cause)
        .with_remedies([Remedy::manual(remedy)])
}

/// Formats the fault for the scheduler's log, because an operator who is about to restart the
/// scheduler may read only the log.
impl fmt::Display for DeletedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        deleted_state(self).fmt(f)
    }
}
