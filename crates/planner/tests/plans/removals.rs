//! Tests of when the quorum guard allows a member's removal, and of the drain that precedes it.

use etcd_planner::Effect;
use etcd_planner::model::command::Command;
use etcd_planner::model::state::{ReplaceLocation, ReplaceOptions, SlotFields};

use super::ticking::{ONE, Service, Sources, answer_of, refuse_connections};
use super::*;

/// Returns a service with five healthy members whose target is `count` members.
fn shrinking_to(count: u16) -> Service {
    let mut service = Service::healthy(5);
    service.run_for(6, |_, _| {});
    service.model.target.members = count;
    service
}

/// Returns the probe results of a cluster whose member list is `listed`, and in which the members
/// in `down` do not answer.
fn probe_results(listed: &[u16], down: &[u16]) -> impl Fn(SlotName, &mut Sources) {
    move |pod, sources| {
        answer_of(sources).members = listed.iter().copied().map(member_seen).collect();
        if down.contains(&pod.pod().0) {
            refuse_connections(sources);
        }
    }
}

fn first_removed_pod(service: &Service) -> Option<u16> {
    service.effects.iter().find_map(|effect| match effect {
        Effect::RemoveMember { pod, .. } => Some(pod.pod().0),
        _ => None,
    })
}

const ALL_PODS: &[u16] = &[0, 1, 2, 3, 4];

#[test]
fn a_serving_member_is_drained_for_three_seconds() {
    let mut service = shrinking_to(3);
    service.run_for(3, probe_results(ALL_PODS, &[]));
    assert_eq!(
        (service.effect_count("drain"), first_removed_pod(&service)),
        (1, None)
    );
    service.run_for(1, probe_results(ALL_PODS, &[]));
    assert_eq!(
        (service.effect_count("drain"), first_removed_pod(&service)),
        (1, Some(4))
    );
}

#[test]
fn a_failure_during_the_drain_stops_the_removal() {
    let mut service = shrinking_to(3);
    service.run_for(2, probe_results(ALL_PODS, &[]));
    service.run_for(30, probe_results(ALL_PODS, &[1, 2]));
    assert_eq!(
        (service.effect_count("drain"), first_removed_pod(&service)),
        (1, None)
    );
    // The executor has ended the first drain by now, so the removal needs a second drain.
    service.run_for(10, probe_results(ALL_PODS, &[]));
    assert_eq!(
        (service.effect_count("drain"), first_removed_pod(&service)),
        (2, Some(4))
    );
}

#[test]
fn a_surplus_member_leaves_first_only_if_it_stays_down() {
    for (seconds, first) in [(2, 4), (22, 3)] {
        let mut service = shrinking_to(3);
        service.run_for(seconds, probe_results(ALL_PODS, &[3]));
        service.run_for(10, probe_results(ALL_PODS, &[]));
        assert_eq!(first_removed_pod(&service), Some(first));
    }
}

#[test]
fn a_lost_member_is_removed_only_by_a_majority() {
    for (down, removed) in [(&[1, 2][..], Some(1)), (&[1, 2, 3], None)] {
        let mut service = shrinking_to(5);
        *service.slot(ONE).edit_membership() = Membership::lost(member_id(1), "gone");
        service.run_for(2, probe_results(ALL_PODS, down));
        assert_eq!(
            (service.effect_count("drain"), first_removed_pod(&service)),
            (0, removed)
        );
    }
}

#[test]
fn a_shrink_keeps_as_many_voters_as_are_wanted() {
    for (listed, removed) in [
        (&[0, 2, 3, 4][..], Some(4)),
        (&[0, 2, 3], None),
        (&[0, 1, 2, 3], Some(3)),
    ] {
        let mut service = shrinking_to(3);
        for pod in ALL_PODS.iter().filter(|pod| !listed.contains(pod)) {
            service.model.state.edit_slots().remove(SlotName::of(*pod));
        }
        service.run_for(10, probe_results(listed, &[]));
        assert_eq!(first_removed_pod(&service), removed, "{listed:?}");
        let mut causes = service.conditions.iter().map(|condition| &condition.cause);
        assert_eq!(
            causes.any(|cause| cause.contains("etcd-1 has to vote first")),
            removed.is_none()
        );
    }
}

#[test]
fn the_last_voter_stays() {
    let mut service = shrinking_to(1);
    for pod in [0, 2, 3, 4] {
        service.model.state.edit_slots().remove(SlotName::of(pod));
    }
    service.run_for(20, probe_results(&[1], &[]));
    assert_eq!(first_removed_pod(&service), None);
    assert!(
        service
            .conditions
            .iter()
            .any(|condition| condition.cause.contains("only 0 of 1 voters"))
    );
}

#[test]
fn a_cancelled_replacement_is_not_complete_while_its_member_stops() {
    let mut service = shrinking_to(5);
    let how = ReplaceOptions {
        place: ReplaceLocation::InPlace,
        force: false,
    };
    service.apply(Command::ReplacePod { pod: ONE, how }.by("alice"));
    service.run_for(1, |_, _| {});
    service.apply(Command::CancelReplace { pod: ONE }.by("alice"));
    assert_eq!(service.effect_count("kill"), 1);
    let recovery = plans(&service.model, &BTreeMap::new())
        .into_iter()
        .find(|plan| plan.name == "recovery");
    assert_eq!(recovery.unwrap().status.as_str(), "PENDING");
}

#[test]
fn a_surplus_member_that_is_down_leaves_before_another_joins() {
    let mut service = shrinking_to(3);
    let absent = SlotFields {
        placement: pod(1).placement().cloned(),
        ..SlotFields::default()
    }
    .into_slot();
    service.model.state.edit_slots().insert(ONE.pod(), absent);
    service.run_for(20, probe_results(&[0, 2, 3, 4], &[4]));
    assert_eq!(first_removed_pod(&service), Some(4));
}
