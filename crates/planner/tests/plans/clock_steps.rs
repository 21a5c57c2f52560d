//! Tests in which the wall clock of the scheduler's host jumps, while the scheduler is running or
//! while it is down.

use std::time::Duration;

use etcd_conditions::{Code, Verdict};
use etcd_planner::model::offer::FrameworkId;
use etcd_planner::model::state::{AvoidedAgent, RollingRestart};

use super::ticking::*;
use super::*;

const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = 86_400_000;

fn etcd_is_down(sources: &mut Sources) {
    refuse_connections(sources);
    sources.serves_executor = Some(false);
}

/// Returns a service in which etcd-1 has been down for 30 s, and is replaced automatically after 60
/// s.
fn half_way_to_a_replacement() -> Service {
    let mut service = Service::healthy(3);
    service.model.target.replace_after_ms = Some(60_000);
    service.run_for(30, only_on(ONE, etcd_is_down));
    assert!(service.slot(ONE).down_since().is_some());
    service
}

/// Starts a new scheduler from the persisted state, with its wall clock at `now`.
fn restart_scheduler(service: &mut Service, now: Timestamp) {
    let old = &service.model;
    let stored = old.in_calendar_time(&old.state).into_owned();
    service.model = Model::new(old.target_id.clone(), old.target.clone(), stored);
    (service.now, service.clock_step_ms) = (now, 0);
    service.apply(Event::Subscribed {
        epoch: 1,
        framework_id: FrameworkId("framework".into()),
        master_region: None,
    });
    for pod in (0..3).map(SlotName::of) {
        service.report_phase(pod, answering_phase(pod));
    }
}

#[test]
fn a_step_neither_hastens_nor_delays_a_replacement() {
    for step in [DAY_MS, -600_000] {
        let mut service = half_way_to_a_replacement();
        service.clock_step_ms = step;
        service.run_for(20, only_on(ONE, etcd_is_down));
        assert!(!service.slot(ONE).is_to_be_replaced(), "{step}");
        service.run_for(30, only_on(ONE, etcd_is_down));
        assert!(service.slot(ONE).is_to_be_replaced(), "{step}");
    }
}

#[test]
fn downtime_that_this_scheduler_has_not_measured_does_not_count() {
    let mut service = half_way_to_a_replacement();
    let tomorrow = service.now.plus(DAY);
    restart_scheduler(&mut service, tomorrow);
    service.run_for(55, only_on(ONE, etcd_is_down));
    assert!(!service.slot(ONE).is_to_be_replaced());
    service.run_for(10, only_on(ONE, etcd_is_down));
    assert!(service.slot(ONE).is_to_be_replaced());
}

#[test]
fn the_skew_check_and_stored_times_follow_the_calendar() {
    let mut service = half_way_to_a_replacement();
    service.clock_step_ms = DAY_MS;
    service.run_for(1, only_on(ONE, etcd_is_down));
    assert!(service.faults().contains(&Code::ClockSkew));
    let model = &service.model;
    let stored = model.in_calendar_time(&model.state);
    let (slot, stored) = (&model.state.slots()[ONE], &stored.slots()[ONE]);
    assert_eq!(
        stored.down_since(),
        slot.down_since().map(|since| since.plus(DAY))
    );
    // The launch time is not shifted, because an earlier scheduler has already stored it as
    // wall-clock time.
    assert_eq!(stored.launch(), slot.launch());

    service.clock_step_ms = 0;
    assert_eq!(service.run_for(2, |_, _| {}), Verdict::Healthy);
}

#[test]
fn times_from_the_future_are_clamped_at_load_and_keep_their_order() {
    let mut service = Service::healthy(3);
    let (now, future_time) = (service.now, service.now.plus(DAY));
    let agent = AgentId("spare".into());
    let avoided = AvoidedAgent {
        failures: 1,
        until: future_time,
        why: "its learner did not start".into(),
    };
    service
        .model
        .state
        .edit_avoided()
        .insert(agent.clone(), avoided);
    service.slot(ONE).edit_launch().as_mut().unwrap().issued = future_time;
    *service.model.state.edit_rolling_restart() = Some(RollingRestart {
        since: future_time.plus(DAY),
        by: "alice".into(),
        is_complete: false,
    });
    restart_scheduler(&mut service, now);
    let state = &service.model.state;
    assert!(state.avoided_agents()[&agent].until <= now.plus(Duration::from_secs(300)));
    let requested_at = state.rolling_restart().unwrap().since;
    assert!(
        state.slots()[ONE].launch().unwrap().issued < requested_at && requested_at < now
    );
}
