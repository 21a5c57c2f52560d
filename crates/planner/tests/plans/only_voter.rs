//! The only voter may be without service for a while. It is never given up: its data
//! would go with it.

use etcd_planner::model::effect::Effect;
use etcd_planner::model::state::{ReplaceMethod, Replacement};

use super::*;

/// A cluster of one whose member is asked to make room for another.
fn asked(how: ReplaceMethod) -> Model {
    let mut model = service(Parallel, 1);
    model.target.members = 1;
    let pod = model.state.edit_slots().get_mut(SlotName::of(0)).unwrap();
    *pod.edit_replacement() = Replacement::MethodChosen(
        how,
        Replacement::handing_over(NOW)
            .request()
            .filter(|_| how == ReplaceMethod::JoinFirst),
    );
    model
}

/// Nothing is stopped or removed, and why.
#[track_caller]
fn check_kept(model: &Model, index: SlotName, code: &str) {
    let turn = turn_at(NOW);
    let decision = plan(model, &turn);
    let kept = &decision.state.slots()[index];
    assert_eq!(kept.placement(), model.state.slots()[index].placement());
    assert_eq!(kept.membership(), model.state.slots()[index].membership());
    assert!(decision.state.left_volumes().is_empty());
    let harm = decision.effects.iter().find(|effect| {
        matches!(effect, Effect::Kill { .. } | Effect::RemoveMember { .. })
    });
    assert_eq!(harm, None);
    let why = decision.waiting.get(&index).expect("it waits");
    assert_eq!(why.code(), code, "{why}");
}

#[test]
fn it_goes_down_before_its_successor_joins() {
    for how in [
        ReplaceMethod::JoinFirst,
        ReplaceMethod::LeaveFirst,
        ReplaceMethod::InPlace,
    ] {
        let mut model = asked(how);
        fail(&mut model, 0);
        check_kept(&model, SlotName::of(0), "stop_would_cost_quorum");
    }
}

/// It has begun to leave, and its successor has no place yet.
#[test]
fn it_goes_down_while_it_leaves() {
    let mut model = asked(ReplaceMethod::JoinFirst);
    model.update_seen(SlotName::of(0), |it| {
        it.task = Some(TaskSeen {
            task_id: TaskId("task-0".into()),
            epoch: 1,
            state: TaskState::Running,
            at: NOW,
            words: "TASK_RUNNING".into(),
            report: None,
        })
    });
    model.apply(Event::Tick, NOW);
    let leaving = SlotName::of(0).leaving();
    assert!(model.state.slots().has(leaving), "it leaves");
    model.update_seen(leaving, |it| it.set_probe(None));
    let launch = model
        .state
        .edit_slots()
        .get_mut(leaving)
        .unwrap()
        .edit_launch()
        .as_mut();
    launch.unwrap().end = Some(LaunchEnd {
        at: NOW,
        kind: EndKind::Failed,
        why: "TASK_FAILED".into(),
    });
    // It is launched again as soon as its agent offers its place.
    check_kept(&model, leaving, "own_resources_not_offered");
}

/// It was to leave because it was down for long. Then it came back, and the old member left.
#[test]
fn a_successor_that_is_left_alone_serves_on() {
    let decision = plan(&asked(ReplaceMethod::LeaveFirst), &turn_at(NOW));
    assert_eq!(
        *decision.state.slots()[SlotName::of(0)].replacement(),
        Replacement::Idle
    );
}

#[test]
fn the_dry_run_of_its_replacement_names_the_risk() {
    for (members, is_named) in [(1, true), (3, false)] {
        let mut model = service(Parallel, members);
        model.target.members = members;
        let command = etcd_planner::commands::validation::Command::ReplacePod {
            pod: SlotName::of(0),
            how: Default::default(),
        };
        let (_, text) = command.validate(&model, "alice".into()).unwrap();
        assert_eq!(text.unwrap().contains("needs a `reseed`"), is_named);
    }
}
