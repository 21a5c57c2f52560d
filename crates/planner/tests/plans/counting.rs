//! Who counts, and for how long: small rules that a change may break without any other
//! test noticing.

use etcd_launch::SupersededIdentity;
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::state::{Cluster, PlacementStage, StopCause};

use super::changes::settle;
use super::*;

const ONE: SlotName = SlotName::of(1);

fn healthy() -> Model {
    let mut model = service(Parallel, 3);
    settle(&mut model);
    model
}

/// The effects of one turn.
fn effects(model: &mut Model, now: Timestamp) -> Vec<String> {
    let turn = Turn {
        now,
        entropy: 7,
        identify_initial_members: |_, _| Err("nobody is to be founded here".into()),
    };
    let decision = plan(model, &turn);
    let effects = model.absorb(decision, now);
    effects
        .iter()
        .map(|(_, effect)| effect.to_string())
        .collect()
}

#[test]
fn a_voter_that_has_been_silent_for_ten_seconds_does_not_count() {
    let check = |age_ms: u64, expected: bool| {
        let mut model = healthy();
        model.apply(Command::RestartPod { pod: ONE }.by("alice"), NOW);
        let at = Timestamp(NOW.0 - age_ms);
        model
            .seen_mut(SlotName::of(2))
            .and_then(|it| it.probe_mut())
            .unwrap()
            .at = at;
        let stops = effects(&mut model, NOW).contains(&"kill etcd-1".to_owned());
        assert_eq!(stops, expected, "{age_ms} ms");
    };
    check(10_000, true);
    check(10_001, false);
}

#[test]
fn a_cluster_with_a_quorum_is_not_given_up_for_a_lost_initial_member() {
    let mut model = healthy();
    let born = model.state.cluster().incarnation().unwrap().clone();
    *model.state.edit_cluster() = Cluster::bootstrapping(born.clone());
    let lost = model.state.edit_slots().get_mut(ONE).unwrap();
    lost.edit_placement().stage = PlacementStage::GivenUp;
    effects(&mut model, NOW);
    assert_eq!(model.state.cluster(), &Cluster::formed(born));
}

#[test]
fn a_learner_votes_once_it_is_in_sync() {
    let check = |members: u16, behind: u64, stops: bool, expected: bool| {
        let mut model = service(Parallel, members);
        settle(&mut model);
        let first = model.state.edit_slots().get_mut(SlotName::of(0)).unwrap();
        let launch = first.edit_launch().as_mut().unwrap();
        launch.stop_asked = stops.then_some(StopCause::Pause);
        let pod = model.state.edit_slots().get_mut(ONE).unwrap();
        let Membership::Voter(enrolled) = pod.membership().clone() else {
            unreachable!()
        };
        *pod.edit_membership() = Membership::Learner(enrolled);
        for (index, probe) in (0..).map(SlotName::of).zip(model.observed.probes_mut()) {
            let answer = probe.answer.as_mut().unwrap();
            answer.raft_index = 20_000;
            answer.members[1].is_learner = true;
            answer.is_learner = index == ONE;
            let behind = if index == ONE { behind } else { 0 };
            answer.raft_applied_index = 20_000 - behind;
        }
        let promote = format!("promote etcd-1 ({})", member_id(1));
        let promotes = effects(&mut model, NOW).contains(&promote);
        assert_eq!(promotes, expected, "{members}: {behind} entries behind");
    };
    check(4, 5_000, false, true);
    check(4, 5_001, false, false);
    // etcd's own check is relative, and passes any learner after a restore.
    check(3, 5_001, false, false);
    // Two voters would be needed, and the first one was told to stop.
    check(2, 0, false, true);
    check(2, 0, true, false);
}

/// Both are called `etcd-1-node`; the one that was succeeded goes.
#[test]
fn the_old_of_two_members_with_one_name_is_removed() {
    let mut model = healthy();
    model.state.edit_slots().hand_over(ONE, NOW);
    let mut new = pod(3);
    *new.edit_superseded() = [SupersededIdentity {
        cluster_id: ClusterId(1),
        member_id: member_id(9),
    }]
    .into();
    model.state.edit_slots().insert(ONE.pod(), new);
    let mut members: Vec<MemberSeen> = (0..4).map(member_seen).collect();
    members[3].name = members[1].name.clone();
    for index in [0, 2, 3] {
        let answer = MemberAnswer {
            members: members.clone(),
            ..answer(SlotName::of(index))
        };
        let at = if index == 3 { ONE } else { SlotName::of(index) };
        let answer = Ok(answer);
        model.update_seen(at, |it| it.set_probe(Some(Probe { at: NOW, answer })));
    }
    let of_old = Ok(MemberAnswer {
        members,
        ..answer(ONE)
    });
    let probe = Probe {
        at: NOW,
        answer: of_old,
    };
    model.update_seen(ONE.leaving(), |it| it.set_probe(Some(probe)));
    settle(&mut model);
    super::changes::drained(&mut model, ONE.leaving());
    let removed = effects(&mut model, NOW);
    let expected = format!("remove etcd-1-leaving ({})", member_id(1));
    assert!(removed.contains(&expected), "{removed:?}");
}

#[test]
fn failures_are_forgotten_after_a_minute_of_health() {
    let check = |healthy_for_s: u64, expected: u32| {
        let mut model = healthy();
        let pod = model.state.edit_slots().get_mut(ONE).unwrap();
        pod.edit_failures().in_a_row = 3;
        let since = Timestamp(NOW.0 - healthy_for_s * 1_000);
        model.update_seen(ONE, |it| it.set_answering_since(Some(since)));
        effects(&mut model, NOW);
        let status = TaskStatus {
            task_id: TaskId("task-1".into()),
            agent_id: None,
            verdict: TaskVerdict::Over(TaskEnd::Failed),
            words: "TASK_FAILED".into(),
            report: None,
        };
        model.apply(Event::TaskStatus(status), NOW);
        let failures = model.state.slots()[ONE].failures().in_a_row;
        assert_eq!(failures, expected, "{healthy_for_s} s");
    };
    check(59, 4);
    check(60, 1);
}
