//! Tests that a wait is reported as a fault once it passes its deadline, as is a call that etcd
//! keeps refusing.

use etcd_conditions::Code;
use etcd_planner::Outcome;

use super::ticking::*;
use super::*;

fn overdue_pods(service: &Service) -> Vec<SlotName> {
    let overdue = service
        .conditions
        .iter()
        .filter(|condition| condition.code == Code::Overdue);
    overdue.filter_map(|condition| condition.pod()).collect()
}

#[test]
fn only_the_head_of_a_queue_is_overdue_and_nothing_is_aborted() {
    let mut service = Service::healthy(3);
    (
        service.model.target.members,
        service.model.target.deploy_strategy,
    ) = (5, Serial);
    let three_members = |_, sources: &mut Sources| answer_of(sources).members.truncate(3);
    service.run_for(119, three_members);
    assert_eq!(service.faults(), []);
    service.run_for(3, three_members);
    service.assert_next_step(
        Code::Overdue,
        "no agent has offered resources yet. Read `debug offers`",
    );

    service.effects.clear();
    service.run_for(300, three_members);
    assert_eq!(overdue_pods(&service), [SlotName::of(3)]);
    assert!(service.effect_count("revive") > 0);

    service.model.target.members = 3;
    service.run_for(12, three_members);
    assert_eq!(service.faults(), []);
}

/// In this test, etcd confirms the learner's promotion, but the member list never shows it.
#[test]
fn a_deadline_grows_with_the_database_and_restarts_with_progress() {
    for (gibibytes, lag, is_overdue) in [(0, 0, true), (4, 0, false), (0, 100_000, false)]
    {
        let mut service = Service::healthy(3);
        service.demote_to_learner(ONE);
        service.run_for(400, |pod, sources| {
            let answer = answer_of(sources);
            answer.db_size_in_use_bytes = gibibytes << 30;
            if pod != ONE {
                answer.raft_index += lag;
                answer.raft_applied_index += lag;
            }
        });
        assert_eq!(
            service.faults(),
            Vec::from_iter(is_overdue.then_some(Code::Overdue)),
            "{gibibytes} GiB, {lag} behind"
        );
    }
}

#[test]
fn a_refused_promotion_backs_off_unless_it_is_early() {
    for (lag, attempts, is_fault) in [(0, 12, true), (500, 50, false)] {
        let mut service = Service::healthy(3);
        service.membership_outcome = Outcome::Failed {
            why: "etcd's own words".into(),
        };
        service.demote_to_learner(ONE);
        service.run_for(
            100,
            only_on(ONE, move |sources| {
                answer_of(sources).raft_applied_index -= lag
            }),
        );
        assert_eq!(service.effect_count("promote"), attempts);
        assert_eq!(
            service.faults(),
            Vec::from_iter(is_fault.then_some(Code::OperationRefused))
        );
        if is_fault {
            service.assert_next_step(Code::OperationRefused, "etcd's own words");
            service.membership_outcome = Outcome::Done;
            service.run_for(21, |_, _| {});
            assert!(!service.faults().contains(&Code::OperationRefused));
        }
    }
}
