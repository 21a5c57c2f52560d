//! Tests of flapping: faults that come and go.

use std::time::Duration;

use etcd_conditions::{Code, Verdict};
use etcd_planner::commands::validation::Command;
use etcd_planner::model::evidence::ClientCheckError;
use etcd_planner::model::observation::Observation;

use super::ticking::{
    ONE, Service, Sources, answer_of, no_leader, only_on, refuse_connections,
};
use super::*;

/// Applies `fault` `gaps` times, each time for `seconds` and followed by five healthy seconds.
/// Returns the health verdict at the end.
fn flap(
    service: &mut Service,
    gaps: usize,
    seconds: u64,
    fault: impl Fn(SlotName, &mut Sources),
) -> Verdict {
    for _ in 0..gaps {
        service.run_for(seconds, &fault);
        service.run_for(5, |_, _| {});
    }
    Verdict::from_conditions(&service.conditions)
}

#[test]
fn gaps_count_if_they_are_many_and_long_enough() {
    for (gaps, seconds, verdict) in [
        (2, 20, Verdict::Healthy),
        (3, 3, Verdict::Healthy),
        (3, 4, Verdict::Degraded),
        (10, 1, Verdict::Degraded),
    ] {
        assert_eq!(
            flap(
                &mut Service::healthy(3),
                gaps,
                seconds,
                only_on(ONE, refuse_connections)
            ),
            verdict,
            "{gaps} of {seconds} s"
        );
    }
}

#[test]
fn the_fault_outlasts_the_gaps_and_then_clears() {
    let mut service = Service::healthy(3);
    flap(&mut service, 4, 5, |_, sources| no_leader(sources));
    assert_eq!(service.run_for(40, |_, _| {}), Verdict::Degraded);
    assert_eq!(service.faults(), [Code::Flapping]);
    service.assert_next_step(Code::Flapping, "gaps in service: 4");
    service.assert_next_step(Code::Flapping, "the members' agents");
    assert_eq!(service.run_for(2, |_, _| {}), Verdict::Healthy);
}

#[test]
fn slow_answers_are_gaps() {
    let stall = |sources: &mut Sources| {
        sources.client_check =
            Some(Err(ClientCheckError::Stalled(Duration::from_secs(3))))
    };
    let mut service = Service::healthy(3);
    assert_eq!(
        flap(&mut service, 4, 1, only_on(ONE, stall)),
        Verdict::Degraded
    );
    service.assert_next_step(Code::Flapping, "agent 10.0.0.1");
}

#[test]
fn the_fourth_election_is_a_fault() {
    let mut service = Service::healthy(3);
    for elections in 1..=4 {
        // Each election raises the Raft term by several, as happens after split votes.
        let verdict = service.run_for(10, |_, sources| {
            answer_of(sources).raft_term = 5 * elections
        });
        assert_eq!(verdict == Verdict::Degraded, elections == 4);
    }
}

#[test]
fn it_starts_no_replacement_and_blocks_no_restart() {
    let mut service = Service::healthy(3);
    service.model.target.replace_after_ms = Some(10_000);
    assert_eq!(
        flap(&mut service, 12, 4, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
    assert!(!service.slot(ONE).is_to_be_replaced());
    let (event, _) = Command::RestartPod {
        pod: SlotName::of(2),
    }
    .validate(&service.model, "alice".into())
    .unwrap();
    service.apply(event);
    service.run_for(1, |_, _| {});
    assert_eq!(service.effect_count("kill"), 1);
}

#[test]
fn the_wait_for_a_start_is_no_gap() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    service.run_for(2, only_on(ONE, refuse_connections));
    let result = Err(ClientCheckError::Stalled(Duration::from_secs(2)));
    service.observe(Observation::ClientCheck(ONE, result));
    service.run_for(5, |_, _| {});
    assert_eq!(
        flap(&mut service, 2, 10, only_on(ONE, refuse_connections)),
        Verdict::Healthy
    );
}

#[test]
fn a_serving_member_is_not_the_next_step_while_another_one_is_down() {
    let mut service = Service::healthy(3);
    flap(&mut service, 4, 5, only_on(ONE, refuse_connections));
    let remedies = |service: &Service| {
        let mut conditions = service.conditions.iter();
        let flapping = conditions.find(|condition| condition.code == Code::Flapping);
        flapping.unwrap().remedies.len()
    };
    assert_ne!(remedies(&service), 0);
    service.run_for(20, only_on(SlotName::of(2), refuse_connections));
    assert_eq!(remedies(&service), 0);
}
