//! Tests of when the quorum guard delays a member's stop although the quorum would survive it, and
//! when it does not.

use etcd_planner::model::command::Command;
use etcd_planner::model::state::StopCause;

use super::ticking::{ONE, Service, only_on, refuse_connections};
use super::*;

const TWO: SlotName = SlotName::of(2);

/// Requests a restart of etcd-1, and returns the code of its waiting reason in the next planner
/// pass.
fn restart_waiting_code(service: &mut Service, is_forced: bool) -> String {
    service.apply(if is_forced {
        Command::ForceRestartPod { pod: ONE }.by("alice")
    } else {
        Command::RestartPod { pod: ONE }.by("alice")
    });
    plan(&service.model, &turn_at(service.now)).waiting[&ONE]
        .code()
        .to_owned()
}

#[test]
fn a_stop_waits_until_the_last_membership_change_has_shown() {
    for is_forced in [false, true] {
        let mut service = Service::healthy(3);
        service.model.observed.membership_asked = Some(service.now);
        assert_eq!(
            restart_waiting_code(&mut service, is_forced),
            "membership_unsettled"
        );
        service.run_for(1, |_, _| {});
        assert_eq!(service.effect_count("kill"), 1);
    }
}

#[test]
fn one_of_five_stops_at_a_time() {
    let mut service = Service::healthy(5);
    service.slot(TWO).edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Roll);
    assert_eq!(restart_waiting_code(&mut service, false), "one_at_a_time");
}

#[test]
fn a_member_that_was_not_probed_yet_is_not_called_unhealthy() {
    let mut service = Service::healthy(3);
    service.run_for(6, only_on(TWO, refuse_connections));
    assert_eq!(
        restart_waiting_code(&mut service, false),
        "stop_would_cost_quorum"
    );
    let mut service = Service::healthy(3);
    service.model.update_seen(TWO, |seen| seen.set_probe(None));
    assert_eq!(restart_waiting_code(&mut service, false), "others_not_well");
}

#[test]
fn the_task_of_a_former_member_needs_no_quorum() {
    let mut service = Service::healthy(3);
    service.slot(ONE).edit_launch().as_mut().unwrap().member_id = Some(MemberId(99));
    service.run_for(1, only_on(TWO, refuse_connections));
    assert_eq!(service.effect_count("kill"), 1);
}

#[test]
fn a_restarted_member_holds_up_the_next_stop_until_it_serves_or_has_failed() {
    for (seconds, failures, reason) in [
        (2, 0, "one_at_a_time"),
        (15, 0, "one_at_a_time"),
        (2, 1, "stopping"),
        (40, 0, "stopping"),
    ] {
        let mut service = Service::healthy(5);
        service.relaunch(TWO);
        service.slot(TWO).edit_failures().in_a_row = failures;
        service.run_for(seconds, only_on(TWO, refuse_connections));
        assert_eq!(
            restart_waiting_code(&mut service, false),
            reason,
            "{seconds} s, {failures} failures"
        );
    }
}

#[test]
fn so_does_one_that_had_failed_before_its_restart() {
    let mut service = Service::healthy(5);
    service.run_for(20, only_on(TWO, refuse_connections));
    service.relaunch(TWO);
    service.run_for(2, only_on(TWO, refuse_connections));
    assert_eq!(restart_waiting_code(&mut service, false), "one_at_a_time");
}

#[test]
fn a_restart_is_accepted_while_another_member_returns_by_itself() {
    let mut service = Service::healthy(3);
    service.relaunch(TWO);
    service.run_for(2, only_on(TWO, refuse_connections));
    assert_eq!(
        etcd_planner::changes::restart::judge(&service.model, ONE),
        Ok(())
    );
}
