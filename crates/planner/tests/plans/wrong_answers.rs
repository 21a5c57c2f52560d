//! Tests in which a probe returns a wrong answer, once or for a long time.

use etcd_conditions::{Code, Verdict};
use etcd_planner::health::{member_status, quorum};
use etcd_planner::model::member_status::{MemberStatus, Symptom};
use etcd_planner::model::observed::MemberSeen;

use super::ticking::*;
use super::*;

/// The pod that gives the wrong answers. Among equally recent answers, the planner prefers that of
/// the highest member ID.
const TWO: SlotName = SlotName::of(2);

fn unknown_member() -> MemberSeen {
    MemberSeen {
        member_id: MemberId(0xf00),
        ..member_seen(9)
    }
}

/// Returns a healthy service whose launches record their member IDs. Without these, the planner
/// would never stop a task for belonging to a former member.
fn healthy_with_member_ids() -> Service {
    let mut service = Service::healthy(3);
    for slot in service.model.state.edit_slots().values_mut() {
        slot.edit_launch().as_mut().unwrap().member_id = slot.membership().member_id();
    }
    service
}

fn persisted_voter_count(service: &Service) -> usize {
    quorum::voter_count(&service.model.state)
}

#[test]
fn a_list_that_lacks_members_who_serve_stops_nobody() {
    for (list, is_reported) in [
        (vec![unknown_member()], true),
        (vec![member_seen(2)], true),
        (vec![member_seen(0), member_seen(2)], false),
        (vec![], false),
    ] {
        let mut service = healthy_with_member_ids();
        service.run_for(
            30,
            only_on(TWO, |sources| answer_of(sources).members.clone_from(&list)),
        );
        assert_eq!(
            (
                persisted_voter_count(&service),
                service.effect_count("kill")
            ),
            (3, 0),
            "{list:?}"
        );
        assert_eq!(
            service.faults().contains(&Code::MemberListDisputed),
            is_reported,
            "{list:?}"
        );
        assert_eq!(service.run_for(1, |_, _| {}), Verdict::Healthy);
    }
}

#[test]
fn a_majority_is_taken_for_removed_only_when_its_executors_agree() {
    let mut service = healthy_with_member_ids();
    let removed = |serves_executor| {
        move |pod, sources: &mut Sources| {
            if pod == TWO {
                answer_of(sources).members = vec![member_seen(2)];
            } else {
                refuse_connections(sources);
                sources.serves_executor = serves_executor;
            }
        }
    };
    for serves_executor in [None, Some(true)] {
        service.run_for(30, removed(serves_executor));
        assert_eq!(
            (
                persisted_voter_count(&service),
                service.effect_count("kill")
            ),
            (3, 0)
        );
        assert!(service.faults().contains(&Code::MemberListDisputed));
    }
    service.run_for(1, removed(Some(false)));
    assert_eq!(
        (
            persisted_voter_count(&service),
            service.effect_count("kill")
        ),
        (1, 2)
    );
}

#[test]
fn a_member_that_is_down_is_taken_for_removed_at_the_second_answer() {
    let mut service = healthy_with_member_ids();
    service.run_for(3, only_on(ONE, refuse_connections));
    let unlisted = |pod, sources: &mut Sources| match pod {
        ONE => refuse_connections(sources),
        TWO => answer_of(sources).members = vec![member_seen(0), member_seen(2)],
        _ => {}
    };
    service.run_for(1, unlisted);
    assert_eq!(persisted_voter_count(&service), 3);
    service.run_for(1, unlisted);
    assert_eq!(persisted_voter_count(&service), 2);
}

#[test]
fn another_cluster_at_a_members_address_is_reported_and_not_believed() {
    let mut service = healthy_with_member_ids();
    service.model.target.replace_after_ms = Some(10_000);
    let leader = quorum::leader(&service.model);
    service.run_for(
        40,
        only_on(ONE, |sources| {
            sources.serves_executor = Some(true);
            let answer = answer_of(sources);
            (answer.cluster_id, answer.member_id) =
                (ClusterId(0xbad), unknown_member().member_id);
            (answer.leader, answer.raft_term, answer.linearizable) =
                (Some(answer.member_id), 99, false);
            answer.errors = vec!["memberID:3840 alarm:CORRUPT ".into()];
        }),
    );
    let status = member_status::of(&service.model, ONE);
    assert!(
        matches!(
            status,
            MemberStatus::Failing {
                symptom: Symptom::WrongIdentity,
                ..
            }
        ),
        "{status:?}"
    );
    assert_eq!(quorum::leader(&service.model), leader);
    assert!(!service.faults().contains(&Code::CorruptAlarm));
    assert!(!service.slot(ONE).is_to_be_replaced());
    service.assert_next_step(Code::Degraded, "Stop the other etcd");
}
