//! Regression tests for waiting reasons that described the situation wrongly.

use etcd_planner::WaitingReason;

use super::*;

const TWO: SlotName = SlotName::of(2);

fn waiting_reason(model: &Model) -> String {
    let decision = plan(model, &turn_at(NOW));
    decision.waiting[&TWO].to_string()
}

/// Returns a model in which the task of etcd-2 is only known from reconciliation. After a restart
/// of the scheduler, Mesos reports a task's state without the executor's report.
fn reconciled(state: TaskState) -> Model {
    let mut model = service(Parallel, 3);
    let seen = TaskSeen {
        task_id: TaskId("task-2".into()),
        epoch: 1,
        state,
        at: NOW,
        words: "TASK_RUNNING, REASON_RECONCILIATION".into(),
        report: None,
    };
    model.update_seen(TWO, |it| it.task = Some(seen));
    model
}

#[test]
fn a_member_that_ran_before_is_not_starting() {
    let mut model = reconciled(TaskState::Running);
    let mut probe = |answer| {
        let probe = Probe { at: NOW, answer };
        model.update_seen(TWO, |it| it.set_probe(Some(probe)));
        waiting_reason(&model)
    };
    let unreachable_reason = probe(Err("no route to host".into()));
    let why = "etcd is not healthy: no route to host";
    assert_eq!(unreachable_reason, why);
    let leaderless_reason = probe(Ok(MemberAnswer {
        leader: None,
        linearizable: false,
        ..answer(TWO)
    }));
    assert_eq!(
        leaderless_reason,
        "etcd is not healthy: the member has no leader"
    );
}

/// The status `Unreachable` belongs to the pod's previous task, so it says nothing about the new
/// task's agent.
#[test]
fn the_agent_of_a_member_that_was_just_launched_is_not_unreachable() {
    let mut model = reconciled(TaskState::Unreachable);
    model.update_seen(TWO, |it| it.set_probe(None));
    assert!(waiting_reason(&model).contains("agent 10.0.0.2 is unreachable"));
    let launch = model
        .state
        .edit_slots()
        .get_mut(TWO)
        .unwrap()
        .edit_launch()
        .as_mut();
    launch.unwrap().task_id = TaskId("task-new".into());
    let why = "waiting for Mesos to report the task's status";
    assert_eq!(waiting_reason(&model), why);
}

#[test]
fn a_launch_that_is_due_waits_for_no_time() {
    let mut model = service(Parallel, 3);
    fail(&mut model, 2);
    let mut failed_until = |until: u64| {
        let failures = model
            .state
            .edit_slots()
            .get_mut(TWO)
            .unwrap()
            .edit_failures();
        failures.in_a_row = 2;
        failures.last = Some("TASK_FAILED".into());
        failures.retry_at = Some(Timestamp(until));
        waiting_reason(&model)
    };
    let why = "failed 2 times in a row, and is tried again within 5 minutes: TASK_FAILED";
    assert_eq!(failed_until(NOW.0 + 1), why);
    let why = "waiting for agent 10.0.0.2 to offer the pod's reserved resources";
    assert_eq!(failed_until(NOW.0), why);
    // The reason is the same while the scheduler is not connected to a Mesos master.
    model.observed.mesos = MesosLink::default();
    assert_eq!(waiting_reason(&model), why);
}

#[test]
fn a_host_that_nobody_knows_is_not_to_be_brought_back() {
    let reason = WaitingReason::NoAgentLeft { hostname: None };
    let why = "waiting for an agent for the new member. Add an agent";
    assert_eq!(reason.to_string(), why);
}
