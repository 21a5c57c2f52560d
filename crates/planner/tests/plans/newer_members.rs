//! Tests in which the scheduler starts with an outdated copy of its state, from before a scale-out
//! or a replacement.

use std::time::Duration;

use etcd_conditions::Code;
use etcd_planner::Effect;
use etcd_planner::model::adoption::FoundTask;
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::task_list::{LabelledTask, TaskList};

use super::resizing::Run;
use super::*;

/// The number of the member, pod and agent that the outdated state does not know.
const NEWER_MEMBER: u16 = 3;

/// How an etcd member responds to a probe.
#[derive(Clone, Copy, Debug)]
enum Reply {
    Silent,
    /// The member answers. The fields are whether it has a quorum, and how many members it lists.
    Lists(bool, u16),
}

use Reply::{Lists, Silent};

fn answer_for(member: u16, reply: Reply) -> Option<MemberAnswer> {
    let Lists(linearizable, members) = reply else {
        return None;
    };
    Some(MemberAnswer {
        linearizable,
        members: (0..members).map(member_seen).collect(),
        ..answer(SlotName::of(member))
    })
}

fn stray_task_id() -> TaskId {
    TaskId("not-in-the-state".into())
}

fn report_stray(run: &mut Run, verdict: TaskVerdict) {
    let status = TaskStatus {
        task_id: stray_task_id(),
        agent_id: Some(AgentId("agent-3".into())),
        verdict,
        words: String::new(),
        report: None,
    };
    run.model.apply(Event::TaskStatus(status), run.now);
}

fn observe_task_list(run: &mut Run, list: TaskList) {
    let now = MonotonicTime::new(run.now, Duration::ZERO);
    run.model.observe(Observation::Tasks(list), now, now);
}

/// Returns a service whose members in the persisted state all respond with `persisted_reply`, and
/// for which Mesos has reported a task that the state does not know.
fn with_stray(persisted_reply: Reply) -> Run {
    let mut run = Run::new(|_| {});
    for member in 0..3 {
        let answer = answer_for(member, persisted_reply).ok_or("no answer".into());
        let probe = Probe { at: NOW, answer };
        run.model
            .update_seen(SlotName::of(member), |seen| seen.set_probe(Some(probe)));
    }
    observe_task_list(&mut run, TaskList::Pending);
    report_stray(&mut run, TaskVerdict::Alive(TaskState::Running));
    run
}

/// Returns the master's task list with only the unknown task. The task runs `member` on the volume
/// of `agent`, and its etcd responds with `stray_reply`.
fn stray_task_list(member: u16, agent: u16, stray_reply: Reply) -> TaskList {
    let found = FoundTask {
        reservation_id: pod(agent).placement().cloned().unwrap().reservation_id,
        task_id: stray_task_id(),
        executor_id: ExecutorId(stray_task_id().0),
        agent_id: AgentId("agent-3".into()),
        since: NOW,
        has_answered: true,
    };
    let mut task = LabelledTask::new(&found, SlotName::of(member), ClusterId(1));
    task.member_response = answer_for(member, stray_reply);
    TaskList::Listed(vec![task])
}

#[derive(Debug, PartialEq, Eq)]
enum StrayOutcome {
    Killed,
    /// The scheduler changes no member, because its state may be outdated.
    Held,
    Neither,
}

use StrayOutcome::{Held, Killed, Neither};

fn stray_outcome(run: &Run) -> StrayOutcome {
    let decision = run.decide_without_absorbing();
    let mut effects = decision.effects.iter();
    let reason = decision.service_waiting.as_ref();
    if effects.any(|effect| matches!(effect, Effect::Kill { .. })) {
        Killed
    } else if reason.is_some_and(|reason| reason.condition_code() == Code::OtherCluster) {
        Held
    } else {
        Neither
    }
}

#[test]
fn a_task_of_a_member_that_the_state_has_never_had_holds_the_scheduler() {
    // Each row has the reply of the members in the persisted state; the unknown task's member,
    // volume and reply; and the expected outcome.
    for (persisted_reply, (member, agent, stray_reply), expected) in [
        (
            Lists(true, 4),
            (NEWER_MEMBER, NEWER_MEMBER, Lists(true, 4)),
            Held,
        ),
        (Lists(true, 4), (NEWER_MEMBER, NEWER_MEMBER, Silent), Held),
        (Lists(false, 4), (NEWER_MEMBER, NEWER_MEMBER, Silent), Held),
        (
            Lists(false, 3),
            (NEWER_MEMBER, NEWER_MEMBER, Lists(true, 4)),
            Held,
        ),
        (Silent, (NEWER_MEMBER, NEWER_MEMBER, Lists(false, 4)), Held),
        (Silent, (NEWER_MEMBER, NEWER_MEMBER, Silent), Held),
        // The unknown member has replaced etcd-1 in place, on the same volume.
        (Silent, (NEWER_MEMBER, 1, Lists(true, 4)), Held),
        // The unknown member has been removed from the cluster, and has not noticed.
        (
            Lists(true, 3),
            (NEWER_MEMBER, NEWER_MEMBER, Lists(false, 4)),
            Killed,
        ),
        (Lists(true, 3), (NEWER_MEMBER, NEWER_MEMBER, Silent), Killed),
        // The task is only a restart of a member in the persisted state. The fourth member was
        // added by hand.
        (Lists(true, 4), (1, 1, Lists(true, 4)), Killed),
        (Silent, (1, 1, Silent), Killed),
    ] {
        let mut run = with_stray(persisted_reply);
        assert_eq!(
            stray_outcome(&run),
            Neither,
            "before the master has listed it"
        );
        observe_task_list(&mut run, stray_task_list(member, agent, stray_reply));
        assert_eq!(
            stray_outcome(&run),
            expected,
            "{persisted_reply:?} {member} {stray_reply:?}"
        );
    }
}

#[test]
fn a_reader_or_a_task_from_before_an_adoption_proves_nothing() {
    let mut run = with_stray(Lists(true, 4));
    observe_task_list(&mut run, TaskList::Listed(Vec::new()));
    assert_eq!(stray_outcome(&run), Killed);

    let mut run = with_stray(Silent);
    *run.model.state.edit_adopted() = Some(NOW.plus(Duration::from_secs(1)));
    observe_task_list(
        &mut run,
        stray_task_list(NEWER_MEMBER, NEWER_MEMBER, Lists(false, 4)),
    );
    assert_eq!(stray_outcome(&run), Killed);
}

#[test]
fn the_hold_ends_with_the_task_and_with_an_uninstall() {
    let held = || {
        let mut run = with_stray(Lists(true, 4));
        observe_task_list(
            &mut run,
            stray_task_list(NEWER_MEMBER, NEWER_MEMBER, Lists(true, 4)),
        );
        run
    };
    let mut run = held();
    run.wait(10);
    assert!(etcd_planner::needs_task_list(&run.model));
    report_stray(&mut run, TaskVerdict::Over(TaskEnd::Gone));
    assert_eq!(stray_outcome(&run), Neither);

    let mut run = held();
    let uninstall = Command::Uninstall {
        skip_lost_agents: false,
        service: "etcd".into(),
    }
    .by("alice");
    run.model.apply(uninstall, run.now);
    assert_eq!(stray_outcome(&run), Killed);
}
