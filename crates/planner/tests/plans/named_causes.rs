//! Tests that a fault's condition names the real cause, and that planned work is not reported as a
//! fault.

use etcd_conditions::{Code, Verdict};
use etcd_launch::health::LinkState;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::VolumeFault;

use super::ticking::{ONE, Service, only, refused};

#[test]
fn a_dead_etcd_with_a_silent_executor_names_the_executor_at_once() {
    let mut service = Service::healthy(3);
    service.pass(30, only(ONE, |sources| sources.executor = None));
    let member = service.slot(ONE).membership().member_id().unwrap();
    service.pass(15, |pod, sources| {
        if pod == ONE {
            refused(sources);
            sources.executor = None;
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
    service.pass(5, only(ONE, refused));
    service.assert_next_step(Code::VolumeUnusable, "`pod reset etcd-1`");
}

#[test]
fn a_restart_that_the_executor_announces_is_counted_and_is_a_fault_only_once_overdue() {
    let mut service = Service::healthy(3);
    service.pass(20, |_, _| {});
    let member = service.slot(ONE).membership().member_id().unwrap();
    let is_away = |pod, sources: &mut _| {
        if pod == ONE {
            refused(sources);
        } else {
            sources
                .links
                .outgoing
                .insert(member, LinkState::Down("connection refused".to_owned()));
        }
    };
    service.observe(Observation::AnnouncedRestart(ONE));
    assert_eq!(
        service.pass(12, is_away),
        Verdict::Changing,
        "{:?}",
        service.faults()
    );
    assert_eq!(service.model.restarts(ONE).count, 1);
    assert_eq!(service.pass(20, is_away), Verdict::Degraded);
}
