//! Tests that a fault's condition names the real cause, and that planned work is not reported as a
//! fault.

use etcd_conditions::{Code, Verdict};
use etcd_launch::health::LinkState;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::VolumeFault;

use super::ticking::{ONE, Service, only_on, refuse_connections};

#[test]
fn a_dead_etcd_with_a_silent_executor_names_the_executor_at_once() {
    let mut service = Service::healthy(3);
    service.run_for(
        30,
        only_on(ONE, |sources| sources.executor_diagnostics = None),
    );
    let member = service.slot(ONE).membership().member_id().unwrap();
    service.run_for(15, |pod, sources| {
        if pod == ONE {
            refuse_connections(sources);
            sources.executor_diagnostics = None;
        } else {
            sources
                .links
                .outgoing
                .insert(member, LinkState::Down("connection refused".to_owned()));
        }
    });
    service.assert_next_step(Code::Degraded, "its process etcd-executor runs");
}

#[test]
fn another_members_data_on_a_volume_advises_a_reset() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    let id = service.model.state.reservation_of(ONE).unwrap().clone();
    service
        .model
        .state
        .edit_volume(&id)
        .edit_fault()
        .replace(VolumeFault::Foreign);
    service.run_for(5, only_on(ONE, refuse_connections));
    service.assert_next_step(Code::VolumeUnusable, "`pod reset etcd-1`");
}

#[test]
fn a_restart_that_the_executor_announces_is_counted_and_is_a_fault_only_once_overdue() {
    let mut service = Service::healthy(3);
    service.run_for(20, |_, _| {});
    let member = service.slot(ONE).membership().member_id().unwrap();
    let is_away = |pod, sources: &mut _| {
        if pod == ONE {
            refuse_connections(sources);
        } else {
            sources
                .links
                .outgoing
                .insert(member, LinkState::Down("connection refused".to_owned()));
        }
    };
    service.observe(Observation::AnnouncedRestart(ONE));
    assert_eq!(
        service.run_for(12, is_away),
        Verdict::Changing,
        "{:?}",
        service.faults()
    );
    assert_eq!(service.model.restarts(ONE).count, 1);
    assert_eq!(service.run_for(20, is_away), Verdict::Degraded);
}
