//! Tests of reserving extra memory for a member that needs more than it has to start.

use etcd_launch::{Phase, PodGeneration, Refusal, Report};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::TaskEnd;

use super::resizing::{Run, bundle, whole};
use super::*;

const LAUNCH_DECISION: &str = "accept agent-1 for etcd-1: launch as existing\n\
                        etcd-1: starting: the offer is being accepted";

fn end_task(run: &mut Run, pod: u16, end: TaskEnd, refusal: Option<Refusal>) {
    let status = TaskStatus {
        task_id: TaskId(format!("task-{pod}")),
        agent_id: None,
        verdict: TaskVerdict::Over(end),
        words: String::new(),
        report: refusal.map(|refusal| {
            Report::new(
                SlotName::of(pod),
                PodGeneration::default(),
                Phase::Refused(refusal),
            )
        }),
    };
    run.model.apply(Event::TaskStatus(status), run.now);
}

fn with_long_wal() -> Run {
    let mut run = Run::new(|_| {});
    let refusal = Refusal::TooLittleMemory { needed_mb: 1536 };
    end_task(&mut run, 1, TaskEnd::Failed, Some(refusal));
    run.turn(
        1,
        "etcd-1: etcd needs 1536 MB of memory to replay its WAL, and has 1056 MB. Run `update start \
         --set node.mem=1536`",
    );
    run.wait(2);
    run
}

fn assert_lends_512_mb(run: &mut Run) {
    run.offers(1, bundle(4096), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
         etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wait(2);
    run.offers(1, bundle(0), whole(&needs()).with(&bundle(512)), true);
    run.turn(1, LAUNCH_DECISION);
}

#[test]
fn the_agent_lends_it_for_one_start() {
    let mut run = with_long_wal();
    assert_lends_512_mb(&mut run);
    run.runs(1);
    run.offers(1, bundle(0), bundle(0), false);
    run.turn(1, "");
    assert!(notes(&run.model)[0].starts_with("etcd-1 got 512 MB more memory"));

    run.ends(1);
    run.wait(5);
    run.offers(1, bundle(0), whole(&needs()).with(&bundle(512)), true);
    run.turn(1, LAUNCH_DECISION);
    assert!(
        run.placement(1).over_since.is_some(),
        "no offers would come"
    );
    run.runs(1);
    run.offers(1, bundle(0), bundle(512), false);
    run.turn(1, "accept agent-1 for etcd-1: release 512 MB of memory");
    assert!(notes(&run.model).is_empty());
}

#[test]
fn a_full_agent_lends_nothing() {
    let mut run = with_long_wal();
    run.offers(1, bundle(511), whole(&needs()), true);
    run.turn(1, LAUNCH_DECISION);
    assert!(notes(&run.model).is_empty());
}

/// No member can become healthy without a quorum, so none may wait for another member's update
/// before it gets more memory.
#[test]
fn the_command_helps_all_killed_members_at_once() {
    let mut run = Run::new(|_| {});
    for pod in 0..3 {
        end_task(&mut run, pod, TaskEnd::OutOfMemory, None);
    }
    run.turn(
        1,
        "etcd-1: killed by its memory limit (1056 MB). Run `update start --set node.mem=2048`",
    );
    run.wants(|target| target.needs.mem = Megabytes(1536));
    run.wait(2);
    run.offers(1, bundle(0), whole(&needs()).with(&bundle(512)), true);
    let state = plan(&run.model, &turn_at(run.now)).state;
    let launch = state.slots()[SlotName::of(1)].running().unwrap();
    assert_eq!(launch.lent_mem, Megabytes(512));
}
