//! What the plans show that change what runs: update, rolling restart, decommission.

use etcd_launch::TrialVerdict;
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::Trial;
use etcd_planner::model::state::{FailureCause, FailureOutcome};

use super::*;
use crate::observing::ObserveAt;

/// The same service with another heartbeat interval wanted, which etcd would take.
pub(super) fn changed(model: Model, update_strategy: DeployStrategy) -> Model {
    let mut model = untried(model, update_strategy);
    taken_by_all(&mut model);
    model
}

/// What is wanted was tried beside every member, whose etcds would take it.
pub(super) fn taken_by_all(model: &mut Model) {
    for index in model.state.slots().clone().names() {
        let trial = Trial {
            id: "t2/0".into(),
            first_asked: NOW,
            last_asked: NOW,
            verdict: Some(TrialVerdict::Taken),
        };
        model.update_seen(index, |it| it.trial = Some(trial));
    }
}

/// The same service with another heartbeat interval wanted.
pub(super) fn untried(mut model: Model, update_strategy: DeployStrategy) -> Model {
    let mut target = Box::new(model.target.clone());
    target.tuning.heartbeat_interval_ms = 150;
    target.update_strategy = update_strategy;
    let id = TargetId("t2".into());
    model.apply(
        Command::ChangeTarget {
            id,
            target,
            options: Default::default(),
            previous: Default::default(),
            from: None,
        }
        .by("alice"),
        NOW,
    );
    settle(&mut model);
    model
}

/// Load balancers have dropped the member.
pub(super) fn drained(model: &mut Model, pod: SlotName) {
    let since = Timestamp(model.clock.0 - 3_000);
    model.update_seen(pod, |seen| seen.drain_requested_at = Some(since));
}

/// All have answered for a minute.
pub(super) fn settle(model: &mut Model) {
    let since = Timestamp(NOW.0 - 60_000);
    for index in model.state.slots().clone().names() {
        model.update_seen(index, |it| it.set_answering_since(Some(since)));
        model.update_seen(index, |it| it.set_healthy_since(Some(since)));
        let pod = &model.state.slots()[index];
        let launch = pod.launch().unwrap();
        let seen = TaskSeen {
            task_id: launch.task_id.clone(),
            epoch: 1,
            state: TaskState::Running,
            at: since,
            words: "TASK_RUNNING".into(),
            report: None,
        };
        model.update_seen(index, |it| it.task = Some(seen));
    }
}

#[test]
fn an_update_goes_through_followers_first() {
    // etcd-0 leads.
    check(
        changed(service(Parallel, 3), Serial),
        "continue update",
        "continue update: Command has already been reported or completed
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
    check(
        changed(service(Parallel, 3), Serial),
        "interrupt update",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): WAITING
          agents (serial): PENDING: PENDING PENDING PENDING
        etcd-0: interrupted
        etcd-1: interrupted
        etcd-2: interrupted",
    );
    check(
        changed(service(Parallel, 3), Serial),
        "interrupt update agents etcd-1",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING WAITING STARTING
        etcd-0: one_at_a_time
        etcd-1: interrupted
        etcd-2: stopping",
    );
}

/// It cannot hear that it is to stop, and nothing else is begun meanwhile.
#[test]
fn an_update_names_an_agent_that_cannot_be_reached() {
    let mut model = changed(service(Parallel, 3), Serial);
    model.observe_at(
        Observation::Probe(SlotName::of(1), Err("timeout".into())),
        NOW,
    );
    model
        .seen_mut(SlotName::of(1))
        .and_then(|it| it.task.as_mut())
        .unwrap()
        .state = TaskState::Unreachable;
    check(
        model,
        "forceComplete update agents etcd-0",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        recovery (parallel): STARTING
          etcd-1 (serial): STARTING: STARTING
        update (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: COMPLETE STARTING PENDING
          undone: etcd-0 runs with older options
        etcd-1: agent_unreachable
        etcd-2: one_at_a_time",
    );
}

/// What was passed over in one change is not passed over in the next.
#[test]
fn a_change_supersedes_the_last_one() {
    let mut model = changed(service(Parallel, 3), Serial);
    let command = PlanCommand {
        verb: PlanVerb::ForceComplete,
        part: part(&["update"]),
        by: "alice".into(),
    };
    model.apply(Event::from(command), NOW);
    let mut target = Box::new(model.target.clone());
    target.tuning.heartbeat_interval_ms = 200;
    let id = TargetId("t3".into());
    model.apply(
        Command::ChangeTarget {
            id,
            target,
            options: Default::default(),
            previous: Default::default(),
            from: None,
        }
        .by("alice"),
        NOW,
    );
    check(
        model,
        "interrupt update",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): WAITING
          agents (serial): PENDING: PENDING PENDING PENDING
        etcd-0: interrupted
        etcd-1: interrupted
        etcd-2: interrupted",
    );
}

#[test]
fn an_update_waits_for_whoever_is_not_well() {
    let mut model = changed(service(Parallel, 3), Serial);
    model.update_seen(SlotName::of(2), |it| it.set_answering_since(Some(NOW)));
    check(
        model,
        "forceComplete update agents etcd-0",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: COMPLETE PENDING PENDING
          undone: etcd-0 runs with older options
        etcd-1: others_not_well
        etcd-2: one_at_a_time",
    );
}

#[test]
fn a_canary_is_approved_only_once_it_is_healthy() {
    let mut model = changed(service(Parallel, 3), SerialCanary);
    for _ in 0..2 {
        model.state = plan(&model, &turn_at(NOW)).state;
    }
    let mut slots = model.state.slots().values();
    assert!(slots.any(|slot| slot.update_attempt().is_some()));
    let waiting = plan(&model, &turn_at(NOW)).waiting;
    let codes: Vec<&str> = waiting.values().map(|reason| reason.code()).collect();
    assert_eq!(codes.len(), 3);
    assert!(!codes.contains(&"awaits_approval"), "{codes:?}");
}

#[test]
fn a_new_member_gets_the_previous_options_until_the_canary_is_approved() {
    // How many of the three members are updated, whether that is approved, and the restarts that two added members need.
    for (updated, is_approved, restarts) in [
        (1, false, [1, 1]),
        (1, true, [0, 0]),
        // The first one is the canary.
        (0, false, [0, 1]),
        // After `update cancel`, only the former canary differs.
        (2, false, [0, 0]),
    ] {
        let mut model = changed(service(Parallel, 3), SerialCanary);
        model.target.members = 5;
        let config = model.target.launch_config(model.target.tls);
        for slot in model.state.edit_slots().values_mut().take(updated) {
            *slot.edit_launch_config() = Some(config.clone());
        }
        model.state.edit_overrides().update_approved =
            is_approved.then(|| model.target_id.clone());
        let members = etcd_planner::changes::rollout::preview_offline(&model).members;
        let restarts_of = |pod| {
            let added = members
                .iter()
                .find(|member| member.pod == SlotName::of(pod));
            added.map_or(0, |member| member.restarts)
        };
        assert_eq!([3, 4].map(restarts_of), restarts, "{updated} are updated");
    }
}

#[test]
fn the_canary_of_an_update() {
    let after_the_first = || {
        let mut model = changed(service(Parallel, 3), SerialCanary);
        let launch_config = Some(model.target.launch_config(model.target.tls));
        *model
            .state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap()
            .edit_launch_config() = launch_config;
        model
    };
    check(
        after_the_first(),
        "",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        etcd-0: awaits_approval
        etcd-2: awaits_approval",
    );
    check(
        after_the_first(),
        "continue update",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): IN_PROGRESS
          agents (serial-canary): IN_PROGRESS: PENDING COMPLETE STARTING
        etcd-0: one_at_a_time
        etcd-2: stopping",
    );
}

/// The update stops at the first member that fails, which goes back; nothing but
/// another target, or being told to, makes it try again.
#[test]
fn an_update_that_fails() {
    let failed = |is_rolled_back: bool| {
        let mut model = changed(service(Parallel, 3), Serial);
        let target = model.target_id.clone();
        *model
            .state
            .edit_slots()
            .get_mut(SlotName::of(1))
            .unwrap()
            .edit_update_failure() = Some(UpdateFailure {
            target,
            why: "it was not well within 600 s".into(),
            cause: FailureCause::Configuration,
            outcome: if is_rolled_back {
                FailureOutcome::RolledBack
            } else {
                FailureOutcome::Halted
            },
        });
        model
    };
    check(
        failed(true),
        "forceComplete update agents etcd-2",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): ERROR
          agents (serial): ERROR: PENDING ERROR COMPLETE
          undone: etcd-2 runs with older options
        etcd-0: update_stopped
        etcd-1: update_failed",
    );
    check(
        failed(true),
        "restart update agents etcd-1",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
}

/// Gives etcd-1 a second slot.
fn hand_over(model: &mut Model) {
    model.state.edit_slots().hand_over(SlotName::of(1), NOW);
    model
        .state
        .edit_slots()
        .insert(etcd_launch::PodIndex(1), Slot::default());
}

/// As long as the failure counts, its successor would not get the wanted options.
#[test]
fn a_step_of_an_update_also_stands_for_the_member_that_leaves() {
    let mut model = changed(service(Parallel, 3), Serial);
    hand_over(&mut model);
    let old = model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1).leaving())
        .unwrap();
    *old.edit_update_failure() = Some(UpdateFailure {
        target: model.target_id.clone(),
        why: "3 launches failed in a row".into(),
        cause: FailureCause::Configuration,
        outcome: FailureOutcome::RolledBack,
    });
    let has_failed = |model: &Model| {
        let all = plans(model, &BTreeMap::new());
        let update = all.iter().find(|plan| plan.name == "update");
        !update.unwrap().errors.is_empty()
    };
    assert!(has_failed(&model));

    for verb in [PlanVerb::Restart, PlanVerb::ForceComplete] {
        let mut model = model.clone();
        let (part, by) = (part(&["update", "agents", "etcd-1"]), "alice".into());
        let command = PlanCommand { verb, part, by };
        plan_commands::judge(&model, &command).unwrap();
        model.apply(Event::from(command), NOW);
        assert!(!has_failed(&model), "{verb:?}");
    }
}

/// The new options may be what a failing member needs, so it gets them although it leaves.
#[test]
fn a_paused_step_of_an_update_also_holds_the_member_that_leaves() {
    let mut model = changed(service(Parallel, 3), Serial);
    fail(&mut model, 1);
    hand_over(&mut model);
    let is_updated = |model: &Model| {
        let state = plan(model, &turn_at(NOW)).state;
        state.slots()[SlotName::of(1).leaving()]
            .update_attempt()
            .is_some()
    };
    assert!(is_updated(&model));
    let (part, by) = (part(&["update", "agents", "etcd-1"]), "alice".into());
    let verb = PlanVerb::Interrupt;
    model.apply(Event::from(PlanCommand { verb, part, by }), NOW);
    assert!(!is_updated(&model));
}

#[test]
fn a_rolling_restart_is_started_and_stopped() {
    let settled = || {
        let mut model = service(Parallel, 3);
        settle(&mut model);
        model
    };
    let idle = "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rolling-restart (serial): WAITING
          agents (serial): WAITING: PENDING PENDING PENDING";
    check(settled(), "stop rolling-restart", idle);
    check(
        settled(),
        "start rolling-restart",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rolling-restart (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
    check(
        settled(),
        "start rolling-restart\nstop rolling-restart",
        idle,
    );
}

/// The update may be taken back, and then the restarts are still to be made.
#[test]
fn a_rolling_restart_is_not_complete_because_an_update_comes_first() {
    check(
        changed(service(Parallel, 3), Serial),
        "start rolling-restart",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        rolling-restart (serial): IN_PROGRESS
          agents (serial): IN_PROGRESS: PENDING STARTING PENDING
        etcd-0: one_at_a_time
        etcd-1: stopping
        etcd-2: one_at_a_time",
    );
    check(
        changed(service(Parallel, 3), Serial),
        "interrupt update\nstart rolling-restart\ninterrupt rolling-restart",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): WAITING
          agents (serial): PENDING: PENDING PENDING PENDING
        rolling-restart (serial): WAITING
          agents (serial): PENDING: PENDING PENDING PENDING
        etcd-0: interrupted
        etcd-1: interrupted
        etcd-2: interrupted",
    );
}

#[test]
fn members_that_are_not_wanted_leave_the_last_first() {
    let smaller = || {
        let mut model = service(Parallel, 3);
        let mut target = Box::new(model.target.clone());
        target.members = 1;
        let id = TargetId("t2".into());
        model.apply(
            Command::ChangeTarget {
                id,
                target,
                options: Default::default(),
                previous: Default::default(),
                from: None,
            }
            .by("alice"),
            NOW,
        );
        settle(&mut model);
        drained(&mut model, SlotName::of(2));
        model
    };
    check(
        smaller(),
        "continue decommission",
        "continue decommission: Command has already been reported or completed
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE
        decommission (serial): PENDING
          etcd-2 (serial): PENDING: PENDING
          etcd-1 (serial): PENDING: PENDING
        etcd-1: one_at_a_time
        etcd-2: removing_lost_member",
    );
    check(
        smaller(),
        "interrupt decommission",
        "deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE
        decommission (serial): WAITING
          etcd-2 (serial): PENDING: PENDING
          etcd-1 (serial): PENDING: PENDING
        etcd-1: one_at_a_time
        etcd-2: interrupted",
    );
}
