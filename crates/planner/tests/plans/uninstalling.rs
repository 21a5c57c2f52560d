//! The removal of the whole service.

use etcd_planner::Effect;
use etcd_planner::model::command::Command;
use etcd_planner::model::state::Slots;

use super::maintenance::Cared;
use super::*;

fn asked(skip_lost_agents: bool) -> Cared {
    let mut cared = Cared::of(3);
    let by = "alice";
    let event = Command::Uninstall {
        skip_lost_agents,
        service: "etcd".into(),
    }
    .by(by);
    cared.model.apply(event, cared.now);
    cared
}

#[track_caller]
fn check_plan(cared: &Cared, expected: &str) {
    let plans = plans(&cared.model, &BTreeMap::new());
    let found: Vec<String> = plans
        .iter()
        .map(|plan| format!("{} {}", plan.name, plan.status.as_str()))
        .collect();
    assert_eq!(found.join(", "), expected);
}

#[test]
fn all_members_stop_at_once() {
    let mut cared = asked(false);
    cared.check(
        "kill etcd-0
         kill etcd-1
         kill etcd-2
         service: uninstalling
         etcd-0: stopping
         etcd-1: stopping
         etcd-2: stopping",
    );
    check_plan(&cared, "deploy IN_PROGRESS");
}

#[test]
fn the_framework_goes_last_and_the_end_stays_the_end() {
    let mut cared = asked(false);
    *cared.model.state.edit_slots() = Slots::default();
    cared.check("remove the framework\nservice: uninstalling");
    // The answer is awaited.
    cared.check("service: uninstalling");
    cared.done();
    cared.check("service: uninstalled");
    check_plan(&cared, "deploy COMPLETE");
    let ended = cared.model.state.clone();
    cared.model.apply(Event::FrameworkRemoved, cared.now);
    assert_eq!(cared.model.state, ended);
}

/// A framework that somebody else has removed can give nothing back.
#[test]
fn what_cannot_be_given_back_is_named() {
    let mut cared = asked(false);
    cared.model.apply(Event::FrameworkRemoved, cared.now);
    cared.check("service: uninstalled");
    let uninstall = cared.model.state.uninstall().unwrap();
    assert_eq!(uninstall.left_behind.len(), 3);
}

#[test]
fn lost_agents_are_waited_for_unless_an_operator_skips_them() {
    #[track_caller]
    fn check(skip_lost_agents: bool, seconds: u64, expected: bool) {
        let mut cared = asked(skip_lost_agents);
        cared.model.observed.agents = Some(BTreeMap::new());
        cared.now = cared.now.plus(std::time::Duration::from_secs(seconds));
        let turn = turn_at(cared.now);
        let decision = plan(&cared.model, &turn);
        let is_removed = decision.effects.contains(&Effect::TearDown);
        assert_eq!(is_removed, expected, "{decision}");
        let uninstall = decision.state.uninstall().unwrap();
        assert_eq!(uninstall.left_behind.is_empty(), !expected);
    }
    check(false, 599, false);
    check(false, 600, true);
    check(true, 0, true);
}
