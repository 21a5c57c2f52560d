//! Tests of faults that healthy client ports hide, such as broken peer links, as far as the
//! simulation cannot cover them.

use etcd_launch::health::{HealthReport, LinkState, PeerLinks};
use etcd_launch::{FORMAT, PodGeneration};
use etcd_planner::health::quorum;
use etcd_planner::health::tolerance::tolerated_failures;
use etcd_planner::model::command::Command;
use etcd_planner::model::state::VolumeFault;

use super::resizing::Run;
use super::*;

fn report_link(run: &mut Run, from: u16, to: u16, state: LinkState) {
    let links = PeerLinks {
        outgoing: [(member_id(to), state)].into(),
        rejected: Some("10.0.0.99: bad certificate".into()),
    };
    let report = HealthReport {
        format: FORMAT,
        pod: SlotName::of(from),
        generation: PodGeneration::default(),
        links,
        is_data_deleted: false,
        diagnostics: Default::default(),
    };
    run.model.apply(Event::HealthReported(report), run.now);
}

#[test]
fn the_member_between_two_that_do_not_meet_is_not_stopped() {
    let mut run = Run::new(|_| {});
    run.wait(10);
    let may_stop = |run: &Run| {
        [0, 1, 2].map(|pod| {
            quorum::may_stop(&run.model, &run.model.state, SlotName::of(pod)).is_ok()
        })
    };
    report_link(&mut run, 1, 2, LinkState::Down("EOF".into()));
    assert_eq!(
        service_text_at(&run.model, run.now),
        "etcd-1 cannot connect to etcd-2 at http://10.0.0.2:2380 (EOF). Allow connections from agent \
         10.0.0.1 to port 2380 of agent 10.0.0.2"
    );
    assert_eq!(
        (tolerated_failures(&run.model), may_stop(&run)),
        (1, [true; 3])
    );
    report_link(&mut run, 2, 1, LinkState::Down("EOF".into()));
    assert_eq!(
        (tolerated_failures(&run.model), may_stop(&run)),
        (0, [false, true, true])
    );
    let reason = service_text_at(&run.model, run.now);
    assert!(
        reason.contains("etcd-1 last rejected 10.0.0.99: bad certificate"),
        "{reason}"
    );
}

#[test]
fn a_voter_that_was_added_by_hand_counts_as_up_once_all_are_connected() {
    let mut run = Run::new(|_| {});
    for probe in run.model.observed.probes_mut() {
        probe.answer.as_mut().unwrap().members.push(member_seen(7));
    }
    let _ = run.decide_and_absorb();
    for pod in 0..3 {
        assert_eq!(
            run.decide_and_absorb().service_waiting.unwrap().code(),
            "unmanaged_member"
        );
        assert!(quorum::may_stop(&run.model, &run.model.state, SlotName::of(0)).is_err());
        report_link(&mut run, pod, 7, LinkState::Up);
    }
    assert_eq!(
        (
            run.decide_and_absorb().service_waiting,
            tolerated_failures(&run.model)
        ),
        (None, 1)
    );
}

#[test]
fn a_learner_is_promoted_by_its_own_index() {
    for (lag, is_promoted) in [(1_000_000, false), (10, true)] {
        let mut run = Run::new(|_| {});
        let slot = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(2))
            .unwrap();
        *slot.edit_membership() =
            Membership::Learner(slot.membership().enrolled().unwrap().clone());
        for probe in run.model.observed.probes_mut() {
            let answer = probe.answer.as_mut().unwrap();
            (answer.members[2].is_learner, answer.is_learner) =
                (true, answer.member_id == member_id(2));
            answer.raft_index = 1 << 40;
            answer.raft_applied_index =
                answer.raft_index - lag * u64::from(answer.is_learner);
        }
        assert_eq!(
            run.decide_and_absorb()
                .to_string()
                .contains("promote etcd-2"),
            is_promoted
        );
    }
}

#[test]
fn an_update_waits_until_a_new_voter_is_healthy() {
    let mut run = Run::new(|_| {});
    *run.model
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap()
        .edit_deployed() = false;
    let is_active = |run: &Run| {
        plans(&run.model, &BTreeMap::new())
            .iter()
            .any(|plan| plan.name == "update" && plan.is_active())
    };
    assert!(is_active(&run));
    let _ = run.decide_and_absorb();
    assert!(!is_active(&run));
}

#[test]
fn an_uninstall_leaves_an_unwritable_volume() {
    let mut run = Run::new(|_| {});
    run.ends(1);
    run.model
        .state
        .edit_volume(&ReservationId("r-1".into()))
        .edit_fault()
        .replace(VolumeFault::Unwritable);
    run.model.apply(
        Command::Uninstall {
            skip_lost_agents: false,
            service: "etcd".into(),
        }
        .by("alice"),
        run.now,
    );
    let left_behind = run
        .decide_and_absorb()
        .state
        .uninstall()
        .unwrap()
        .left_behind
        .clone();
    assert_eq!(Vec::from_iter(left_behind), [Hostname("10.0.0.1".into())]);
}

#[test]
fn a_lost_link_counts_only_once_its_target_has_answered_again() {
    let mut run = Run::new(|_| {});
    run.wait(60);
    report_link(&mut run, 0, 1, LinkState::Up);
    report_link(&mut run, 0, 1, LinkState::Down("unexpected EOF".into()));
    let reason = |run: &mut Run| {
        run.decide_and_absorb()
            .service_waiting
            .map(|reason| reason.code())
    };
    assert_eq!(reason(&mut run), None);
    run.wait(2);
    assert_eq!(reason(&mut run), Some("peer_link_down"));
}
