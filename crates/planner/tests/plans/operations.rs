//! Tests of the operation that tracks each command: its result when the work succeeds, fails, is
//! cancelled, is superseded, or outlasts a restart of the scheduler.

use etcd_planner::commands::operations::{
    self, FailureMode, GoalStage, Relation, StartupOptionsChange,
};
use etcd_planner::model::command::Command;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{
    Goal, OperationId, OperationResult, ReplaceLocation, TargetId, UpdateGoal,
};
use etcd_planner::status::{SchedulerFacts, status};

use super::ticking::{ONE, Service, answering_phase, only_on, refuse_connections};
use super::*;

fn send(service: &mut Service, command: Command, by: &str) -> OperationId {
    service.apply(command.by(by));
    service.model.state.operations().all().last().unwrap().id
}

fn result(service: &Service, id: OperationId) -> Option<OperationResult> {
    let operation = service.model.state.operations().get(id).unwrap();
    operation.end.clone().map(|(_, result)| result)
}

fn assert_ended(service: &Service, id: OperationId, expected: &str) {
    let result = format!("{:?}", result(service, id));
    assert!(result.contains(expected), "{result}");
}

fn plan_command(verb: PlanVerb, plan: PlanName) -> Command {
    Command::TellPlan {
        verb,
        part: PlanPart::plan(plan),
    }
}

/// Returns a command that changes the target only in options that the planner does not see.
fn change_target(service: &Service, id: &str, options: &[&str]) -> Command {
    Command::ChangeTarget {
        from: None,
        id: TargetId(id.to_owned()),
        target: Box::new(service.model.target.clone()),
        previous: Default::default(),
        options: options.iter().map(ToString::to_string).collect(),
    }
}

fn restore() -> Command {
    Command::Restore {
        backup: "b1".to_owned(),
        deletes_old: false,
        without_saving: false,
        fenced: Vec::new(),
    }
}

#[test]
fn a_restart_succeeds_only_once_another_task_serves() {
    let mut service = Service::healthy(3);
    let id = send(&mut service, Command::RestartPod { pod: ONE }, "alice");
    service.run_for(15, |_, _| {});
    assert_eq!(
        (service.effect_count("kill") > 0, result(&service, id)),
        (true, None)
    );

    let slot = service.slot(ONE);
    *slot.edit_restart() = None;
    let launch = slot.edit_launch().as_mut().unwrap();
    (launch.task_id.0, launch.stop_asked) = ("next".to_owned(), None);
    service.relaunch(ONE);
    service.run_for(3, only_on(ONE, refuse_connections));
    assert_eq!(result(&service, id), None);
    service.report_phase(ONE, answering_phase(ONE));
    service.run_for(3, |_, _| {});
    assert_eq!(result(&service, id), Some(OperationResult::Succeeded));
}

#[test]
fn a_replacement_fails_with_its_cause() {
    let mut service = Service::healthy(3);
    let id = send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::Elsewhere),
        "alice",
    );
    service.run_for(5, |_, _| {});
    assert_eq!(result(&service, id), None);
    service.run_for(70, |_, _| {});
    assert_ended(&service, id, "Failed(\"etcd-1 was not replaced: ");
}

#[test]
fn a_later_command_ends_the_operation_in_the_same_write() {
    let replace = || Command::replace(ONE, ReplaceLocation::Any);
    let defragment = || Command::Maintain {
        pod: None,
        keep_revisions: None,
    };
    let uninstall = Command::Uninstall {
        service: "etcd".to_owned(),
        skip_lost_agents: false,
    };
    let (cancelled, superseded) = ("Cancelled { by: \"bob\"", "Superseded");
    for (first, second, expected) in [
        (replace(), Command::CancelReplace { pod: ONE }, cancelled),
        (replace(), uninstall, superseded),
        (
            replace(),
            Command::CancelReplace {
                pod: SlotName::of(2),
            },
            "None",
        ),
        (
            Command::RestartPod { pod: ONE },
            plan_command(PlanVerb::ForceComplete, PlanName::Recovery),
            cancelled,
        ),
        (
            Command::PausePod { pod: ONE },
            Command::ResumePod { pod: ONE },
            superseded,
        ),
        (
            defragment(),
            plan_command(PlanVerb::Stop, PlanName::Maintenance),
            cancelled,
        ),
        (
            defragment(),
            plan_command(PlanVerb::Interrupt, PlanName::Maintenance),
            "None",
        ),
        (
            plan_command(PlanVerb::Start, PlanName::RollingRestart),
            plan_command(PlanVerb::Stop, PlanName::RollingRestart),
            cancelled,
        ),
        (
            restore(),
            plan_command(PlanVerb::Stop, PlanName::Restore),
            cancelled,
        ),
        (restore(), restore(), superseded),
    ] {
        let mut service = Service::healthy(3);
        let id = send(&mut service, first, "alice");
        send(&mut service, second, "bob");
        assert_ended(&service, id, expected);
    }
}

#[test]
fn a_later_update_ends_an_earlier_one_only_if_it_undoes_a_change() {
    let first_id = Service::healthy(3).model.target_id.0;
    for (later, options, expected) in [
        ("c", ["etcd.quota"], "Succeeded"),
        ("c", ["node.cpus"], "Superseded"),
        (first_id.as_str(), ["node.cpus"], "Cancelled"),
    ] {
        let mut service = Service::healthy(3);
        let (first, second) = (
            change_target(&service, "b", &["node.cpus"]),
            change_target(&service, later, &options),
        );
        let (first, second) = (
            send(&mut service, first, "alice"),
            send(&mut service, second, "bob"),
        );
        service.run_for(2, |_, _| {});
        assert_ended(&service, first, expected);
        assert_ended(&service, second, "Succeeded");
    }
}

#[test]
fn an_update_waits_for_a_quorum_but_not_for_a_failed_member() {
    let mut service = Service::healthy(3);
    service.run_for(20, |_, sources| refuse_connections(sources));
    let id = send(&mut service, Command::AwaitTarget, "alice");
    service.run_for(2, |_, sources| refuse_connections(sources));
    let operation = service.model.state.operations().get(id).unwrap();
    assert_eq!(
        operations::progress(&service.model, operation).stage,
        GoalStage::AwaitingQuorum
    );
    service.run_for(3, only_on(ONE, refuse_connections));
    assert_eq!(result(&service, id), Some(OperationResult::Succeeded));
}

#[test]
fn a_restart_of_the_scheduler_fails_only_the_jobs_of_its_controllers() {
    let mut service = Service::healthy(3);
    let replacement = send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::Any),
        "alice",
    );
    let backup = operations::add(
        &mut service.model,
        "take backup b1".to_owned(),
        "alice",
        Goal::Job,
    );
    let stored = serde_json::to_string(&service.model.state).unwrap();
    service.model.state = serde_json::from_str(&stored).unwrap();
    operations::record_start(
        &mut service.model.state,
        StartupOptionsChange::SameOptions,
        "DC/OS",
        service.now,
    );
    assert_eq!(result(&service, replacement), None);
    // The restart has already failed the job, and a later result does not overwrite that.
    operations::finish_job(&mut service.model, backup, Ok(()));
    assert_ended(
        &service,
        backup,
        "a restart of the scheduler has interrupted it",
    );
}

fn announce_update(service: &mut Service, option: &str, by: &str) -> OperationId {
    send(
        service,
        Command::AnnounceUpdate([option.to_owned()].into()),
        by,
    )
}

/// Records that a scheduler has started on DC/OS with a changed value of `option`.
fn start_with_changed_option(service: &mut Service, option: &str) {
    let update = UpdateGoal {
        from: service.model.target_id.clone(),
        to: TargetId(option.to_owned()),
        options: [option.to_owned()].into(),
    };
    let started = StartupOptionsChange::Update(update);
    operations::record_start(&mut service.model.state, started, "DC/OS", service.now);
}

#[test]
fn an_update_through_dcos_is_one_operation_with_its_author_and_options() {
    let mut service = Service::healthy(3);
    let id = announce_update(&mut service, "etcd.quota", "alice");
    service.run_for(3, |_, _| {});
    assert_eq!(result(&service, id), None);
    start_with_changed_option(&mut service, "etcd.quota");
    service.run_for(3, |_, _| {});

    let [operation] = service.model.state.operations().all() else {
        panic!("{:?}", service.model.state.operations());
    };
    assert_eq!(
        operation.to_string(),
        format!("operation {id} (change options: etcd.quota, by alice)")
    );
    assert!(operation.update().is_some());
    assert_ended(&service, id, "Succeeded");
}

#[test]
fn an_announcement_lends_its_author_to_no_other_update_and_expires() {
    let mut service = Service::healthy(3);
    let id = announce_update(&mut service, "etcd.quota", "alice");
    start_with_changed_option(&mut service, "node.cpus");
    assert_eq!(
        service
            .model
            .state
            .operations()
            .all()
            .last()
            .unwrap()
            .author,
        "DC/OS"
    );
    service.run_for(302, |_, _| {});
    assert_ended(&service, id, "DC/OS has not restarted the scheduler");

    let id = announce_update(&mut service, "etcd.quota", "alice");
    let refused =
        StartupOptionsChange::Refusals(vec!["etcd.quota is too small".to_owned()]);
    operations::record_start(&mut service.model.state, refused, "DC/OS", service.now);
    assert_ended(&service, id, "refused the options: etcd.quota is too small");
}

#[test]
fn an_approval_or_a_wait_is_superseded_with_its_target() {
    let commands = [
        plan_command(PlanVerb::Continue, PlanName::Update),
        plan_command(PlanVerb::Continue, PlanName::SwitchTls),
        plan_command(PlanVerb::Restart, PlanName::Update),
        Command::AwaitTarget,
    ];
    for command in commands {
        for is_on_dcos in [false, true] {
            let mut service = Service::healthy(3);
            let id = send(&mut service, command.clone(), "alice");
            send(&mut service, Command::AwaitTarget, "carol");
            assert_eq!(result(&service, id), None, "{command}");
            if is_on_dcos {
                start_with_changed_option(&mut service, "etcd.quota");
            } else {
                let later = change_target(&service, "b", &["etcd.quota"]);
                send(&mut service, later, "bob");
            }
            assert_ended(&service, id, "Superseded");
        }
    }
}

#[test]
fn the_operation_of_a_gone_host_waits_only_for_its_own_pods() {
    let mut service = Service::healthy(5);
    let stuck = SlotName::of(4);
    let host = service.slot(ONE).placement().unwrap().hostname.clone();
    let id = send(&mut service, Command::AgentGone { host }, "alice");
    let goal = &service.model.state.operations().get(id).unwrap().goal;
    assert!(
        matches!(goal, Goal::GoneHost(_, pods, _) if *pods == [ONE]),
        "{goal:?}"
    );

    // The operation succeeds once its pod's new member serves, even on another host with the same
    // name.
    let mut service = Service::healthy(5);
    service.run_for(40, only_on(stuck, refuse_connections));
    let host = service.slot(ONE).placement().unwrap().hostname.clone();
    let gone = |pod| Goal::GoneHost(host.clone(), vec![pod], Vec::new());
    let [moved, waiting] = [ONE, stuck].map(|pod| {
        operations::add(&mut service.model, String::new(), "alice", gone(pod))
    });
    service.run_for(3, only_on(stuck, refuse_connections));
    assert_ended(&service, moved, "Succeeded");
    assert_eq!(result(&service, waiting), None);
}

#[test]
fn a_prefix_restore_never_gets_the_result_of_a_later_one() {
    let mut service = Service::healthy(3);
    let [first, second, third] = [1, 2, 3].map(|time| {
        let goal = Goal::PrefixRestore {
            begun_at_ms: Some(time),
        };
        operations::add(&mut service.model, String::new(), "alice", goal)
    });
    operations::finish_prefix_restore(
        &mut service.model,
        Some(2),
        &OperationResult::Succeeded,
    );
    assert_ended(&service, first, "its result is not known");
    assert_ended(&service, second, "Succeeded");
    assert_eq!(result(&service, third), None);
}

#[test]
fn a_defragmentation_whose_member_has_left_has_not_succeeded() {
    let mut service = Service::healthy(3);
    let id = send(
        &mut service,
        Command::Maintain {
            pod: Some(ONE),
            keep_revisions: None,
        },
        "alice",
    );
    service.demote_to_learner(ONE);
    service.run_for(3, |_, _| {});
    assert_ended(&service, id, "were not defragmented");
}

#[test]
fn a_healthy_member_that_is_being_replaced_is_not_restarted() {
    let mut service = Service::healthy(3);
    let validate = |service: &Service| {
        Command::RestartPod { pod: ONE }.validate(&service.model, String::new())
    };
    send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::Any),
        "alice",
    );
    let refusal = validate(&service).unwrap_err().to_string();
    assert!(
        refusal.contains("its member is being replaced"),
        "{refusal}"
    );
    send(&mut service, Command::CancelReplace { pod: ONE }, "alice");
    assert!(validate(&service).is_ok());
    // An in-place replacement removes the old member first anyway, so a restart is allowed.
    send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::InPlace),
        "alice",
    );
    assert!(validate(&service).is_ok());
}

#[test]
fn a_resumed_plan_and_a_stopped_restore_have_operations_of_their_own() {
    let mut service = Service::healthy(3);
    send(&mut service, restore(), "alice");
    let rollback = send(
        &mut service,
        plan_command(PlanVerb::Stop, PlanName::Restore),
        "bob",
    );
    service.run_for(2, |_, _| {});
    assert_ended(&service, rollback, "Succeeded");

    send(
        &mut service,
        plan_command(PlanVerb::Start, PlanName::RollingRestart),
        "alice",
    );
    send(
        &mut service,
        plan_command(PlanVerb::Interrupt, PlanName::RollingRestart),
        "alice",
    );
    let resumed = send(
        &mut service,
        plan_command(PlanVerb::Continue, PlanName::RollingRestart),
        "alice",
    );
    service.run_for(2, |_, _| {});
    assert_eq!(result(&service, resumed), None);
}

#[test]
fn a_stopped_plan_is_waited_for_until_its_member_is_back() {
    let mut service = Service::healthy(3);
    send(
        &mut service,
        plan_command(PlanVerb::Start, PlanName::RollingRestart),
        "alice",
    );
    service.run_for(15, |_, _| {});
    assert_ne!(service.effect_count("kill"), 0);
    let stop = send(
        &mut service,
        plan_command(PlanVerb::Stop, PlanName::RollingRestart),
        "bob",
    );
    service.run_for(2, |_, _| {});
    assert_eq!(result(&service, stop), None);
}

#[test]
fn a_restart_is_superseded_if_its_member_is_replaced_instead() {
    let mut service = Service::healthy(3);
    let restart = send(&mut service, Command::RestartPod { pod: ONE }, "alice");
    send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::InPlace),
        "bob",
    );
    let member = service.slot(ONE).membership().member_id().unwrap();
    *service.slot(ONE).edit_membership() = Membership::lost(member, "replaced");
    service.run_for(3, |_, _| {});
    assert_ended(&service, restart, "etcd-1 gets a new member instead");
}

#[test]
fn a_preview_names_the_operation_whose_plan_is_held_up_or_skipped() {
    let mut service = Service::healthy(3);
    let update = change_target(&service, "b", &["node.cpus"]);
    send(&mut service, update, "alice");
    for (command, expected) in [
        (
            plan_command(PlanVerb::Interrupt, PlanName::Update),
            &[Relation::Paused][..],
        ),
        (
            plan_command(PlanVerb::Stop, PlanName::Update),
            &[Relation::Paused],
        ),
        (
            plan_command(PlanVerb::ForceComplete, PlanName::Update),
            &[Relation::MayFail(FailureMode::StepsSkipped)],
        ),
        (
            plan_command(PlanVerb::Interrupt, PlanName::Maintenance),
            &[],
        ),
        (
            change_target(&service, "c", &["etcd.quota"]),
            &[Relation::Merged],
        ),
    ] {
        let overlaps =
            operations::overlaps(&service.model.state, &service.model.target, &command);
        let relations: Vec<Relation> =
            overlaps.iter().map(|overlap| overlap.relation).collect();
        assert_eq!(relations, expected, "{command}");
    }
}

#[test]
fn a_refusal_and_a_wait_name_the_operation_that_is_in_the_way() {
    let mut service = Service::healthy(3);
    let first = send(
        &mut service,
        Command::replace(ONE, ReplaceLocation::Any),
        "alice",
    );
    let expected_suffix =
        format!("In the way: operation {first} (replace etcd-1, by alice)");
    let again = Command::replace(ONE, ReplaceLocation::Any)
        .validate(&service.model, "bob".to_owned());
    let refusal = again.unwrap_err().to_string();
    assert!(refusal.ends_with(&expected_suffix), "{refusal}");

    let two = SlotName::of(2);
    service.run_for(1, |_, _| {});
    send(
        &mut service,
        Command::replace(two, ReplaceLocation::Any),
        "bob",
    );
    let facts = SchedulerFacts {
        waiting: [(two, WaitingReason::OneAtATime { busy: ONE })].into(),
        ..SchedulerFacts::default()
    };
    let report = status(&service.model, &facts);
    assert!(
        report.waiting[&two].to_string().ends_with(&expected_suffix),
        "{:?}",
        report.waiting
    );
    assert!(
        report
            .conditions
            .iter()
            .any(|condition| condition.cause.ends_with(&expected_suffix))
    );
}
