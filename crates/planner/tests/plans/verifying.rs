//! The task that verifies a backup.

use std::time::Duration;

use etcd_planner::Effect;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::Verification;
use etcd_planner::model::offer::Bundle;

use super::resizing::Run;
use super::*;

fn asked() -> Event {
    Event::VerificationAsked(Verification {
        task_id: TaskId("verification__1".into()),
        backup: "1".into(),
        from: "/artifacts/1/x".into(),
        revision: 7,
        database: Megabytes(100),
        launched_on: None,
    })
}

fn free(disk: u64) -> Bundle {
    Bundle {
        cpus: MilliCpus(4000),
        mem: Megabytes(8192),
        disk: Megabytes(disk),
        ..Bundle::default()
    }
}

#[test]
fn it_is_launched_once_where_there_is_room() {
    let mut run = Run::new(|_| {});
    run.model.apply(asked(), NOW);
    let decision = plan(&run.model, &turn_at(NOW));
    assert!(!decision.effects.contains(&Effect::Suppress));
    // The data is there three times.
    run.offers(0, free(299), Bundle::default(), false);
    run.turn(0, "");
    run.offers(0, free(4096), Bundle::default(), false);
    run.turn(0, "accept agent-0 to verify backup 1");
    run.offers(0, free(4096), Bundle::default(), false);
    run.turn(0, "");

    // Its task is no stray one until nobody waits for it.
    let status = TaskStatus {
        task_id: TaskId("verification__1".into()),
        agent_id: Some(AgentId("agent-0".into())),
        verdict: TaskVerdict::Alive(TaskState::Running),
        words: "TASK_RUNNING".into(),
        report: None,
    };
    run.model.apply(Event::TaskStatus(status.clone()), NOW);
    run.turn(0, "");
    let ended = |id: &str| Event::VerificationEnded(TaskId(id.into()));
    run.model.apply(ended("verification__0"), NOW);
    run.turn(0, "");
    run.model.apply(ended("verification__1"), NOW);
    run.turn(0, "kill stray verification__1");
}

/// A member that looks for a place has the first choice.
#[test]
fn members_come_first() {
    let mut run = Run::new(|_| {});
    let pod = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap();
    (
        *pod.edit_membership(),
        *pod.edit_volume(),
        *pod.edit_launch(),
    ) = (Membership::Absent, None, None);
    run.model.apply(asked(), NOW);
    run.now = run.now.plus(Duration::from_secs(1));
    run.offers(0, free(4096), Bundle::default(), false);
    let decision = plan(&run.model, &turn_at(run.now));
    let verifies = |effect: &Effect| matches!(effect, Effect::VerifyBackup { .. });
    assert!(!decision.effects.iter().any(verifies));
}
