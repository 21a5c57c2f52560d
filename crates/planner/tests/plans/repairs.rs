//! Tests that `pod restart`, `pod replace` and `defragment --free-space` work whatever state the
//! members are in.

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_planner::Effect;
use etcd_planner::commands::validation::Command;
use etcd_planner::health::member_status;
use etcd_planner::model::member_status::{
    MemberStatus, ObservationGap, PlannedWork, Symptom,
};
use etcd_planner::model::offer::AgentFacts;
use etcd_planner::model::state::{
    MaintenanceRequest, ReplaceLocation, ReplaceOptions, StopCause, VolumeFault,
};

use super::ticking::*;
use super::*;

/// Describes how to bring `etcd-1` into a member status: a change to the service, a change to the
/// member's probe results and reports, and for how many seconds those are observed.
type StatusSetup = (fn(&mut Service), fn(&mut Sources), u64);

fn hangs(sources: &mut Sources) {
    refuse_connections(sources);
    sources.serves_executor = Some(false);
}

fn is_cut_off(sources: &mut Sources) {
    refuse_connections(sources);
    sources.serves_executor = Some(true);
}

fn request_stop(service: &mut Service) {
    service.slot(ONE).edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Roll);
}

fn statuses() -> Vec<(MemberStatus, StatusSetup)> {
    let planned = |operation| MemberStatus::OutOfService { operation };
    let failing = |symptom| MemberStatus::Failing {
        symptom,
        since: NOW,
    };
    let unobserved = |gap| MemberStatus::Unobserved { gap, since: NOW };
    let after_change = |change: fn(&mut Service), seconds| -> StatusSetup {
        (change, refuse_connections, seconds)
    };
    let with_reports = |sources: fn(&mut Sources), seconds| -> StatusSetup {
        (|_| {}, sources, seconds)
    };
    vec![
        (MemberStatus::Serving, with_reports(|_| {}, 6)),
        (
            planned(PlannedWork::Bootstrap),
            after_change(
                |service| {
                    let state = &mut service.model.state;
                    *state.edit_cluster() = Cluster::bootstrapping(
                        state.cluster().incarnation().unwrap().clone(),
                    );
                },
                0,
            ),
        ),
        (
            planned(PlannedWork::Join),
            after_change(|service| service.demote_to_learner(ONE), 1),
        ),
        (
            planned(PlannedWork::Start),
            after_change(|service| service.relaunch(ONE), 1),
        ),
        (planned(PlannedWork::Stop), after_change(request_stop, 1)),
        (
            planned(PlannedWork::Removal),
            after_change(
                |service| {
                    let how = ReplaceOptions {
                        place: ReplaceLocation::InPlace,
                        force: false,
                    };
                    service.run_for(6, |_, _| {});
                    service.apply(Command::ReplacePod { pod: ONE, how }.by("alice"));
                    service.run_for(1, |_, _| {});
                },
                1,
            ),
        ),
        (
            planned(PlannedWork::Pause),
            after_change(
                |service| service.apply(Command::PausePod { pod: ONE }.by("alice")),
                1,
            ),
        ),
        (
            planned(PlannedWork::Defragmentation),
            after_change(
                |service| {
                    service.apply(maintenance_request(Some(ONE), None));
                    let round = service
                        .model
                        .state
                        .edit_maintenance()
                        .round
                        .as_mut()
                        .unwrap();
                    round.steps.get_mut(&ONE).unwrap().stage =
                        etcd_planner::model::state::Stage::Begun {
                            at: service.now,
                            size_before: 0,
                        };
                },
                1,
            ),
        ),
        (
            failing(Symptom::DataLost),
            after_change(
                |service| {
                    fail(&mut service.model, 1);
                    service
                        .slot(ONE)
                        .edit_launch()
                        .as_mut()
                        .unwrap()
                        .end
                        .as_mut()
                        .unwrap()
                        .kind = EndKind::DataMissing;
                },
                1,
            ),
        ),
        (
            failing(Symptom::NotRunning),
            after_change(|service| fail(&mut service.model, 1), 1),
        ),
        (
            failing(Symptom::Crashed),
            after_change(|service| service.report_phase(ONE, crashed_phase(1)), 1),
        ),
        (
            failing(Symptom::DoesNotStart),
            after_change(|service| service.relaunch(ONE), 30),
        ),
        (
            failing(Symptom::DoesNotStop),
            after_change(request_stop, 50),
        ),
        (
            failing(Symptom::ReceivesNoData),
            after_change(|service| service.demote_to_learner(ONE), 30),
        ),
        (failing(Symptom::NoAnswer), with_reports(hangs, 11)),
        (failing(Symptom::NoLeader), with_reports(no_leader, 11)),
        (
            failing(Symptom::CatchingUp),
            with_reports(
                |sources| {
                    let answer = answer_of(sources);
                    answer.linearizable = false;
                    answer.raft_index += 10_000;
                },
                11,
            ),
        ),
        (
            failing(Symptom::AppliesNothing),
            with_reports(|sources| answer_of(sources).raft_applied_index = 11, 13),
        ),
        (
            failing(Symptom::NoReads),
            with_reports(|sources| answer_of(sources).linearizable = false, 11),
        ),
        (
            failing(Symptom::Corrupt),
            with_reports(
                |sources| answer_of(sources).errors.push("CORRUPT".into()),
                1,
            ),
        ),
        (
            failing(Symptom::WrongIdentity),
            with_reports(|sources| answer_of(sources).member_id = member_id(7), 1),
        ),
        (
            failing(Symptom::Recovering(PlannedWork::Start)),
            after_change(
                |service| {
                    service.run_for(11, only_on(ONE, refuse_connections));
                    service.relaunch(ONE);
                },
                1,
            ),
        ),
        (
            unobserved(ObservationGap::NotProbedYet),
            (|_| {}, |sources| sources.answer = None, 0),
        ),
        (
            unobserved(ObservationGap::MissedProbe),
            with_reports(refuse_connections, 1),
        ),
        (
            unobserved(ObservationGap::Election),
            with_reports(no_leader, 1),
        ),
        (
            unobserved(ObservationGap::NoAnswer),
            with_reports(is_cut_off, 11),
        ),
        (
            unobserved(ObservationGap::NoAnswer),
            after_change(
                |service| service.model.update_seen(ONE, |seen| seen.task = None),
                11,
            ),
        ),
        (
            unobserved(ObservationGap::AgentUnreachable),
            after_change(
                |service| {
                    service.model.update_seen(ONE, |seen| {
                        seen.task.as_mut().unwrap().state = TaskState::Unreachable
                    });
                },
                1,
            ),
        ),
    ]
}

fn service_with_member_status(
    expected: MemberStatus,
    (change, sources, seconds): StatusSetup,
    agents: u16,
) -> Service {
    let mut service = Service::healthy(3);
    service.apply(Event::Agents((0..agents).map(agent).collect()));
    change(&mut service);
    service.model.update_seen(ONE, |seen| seen.set_probe(None));
    service.run_for(seconds, only_on(ONE, sources));
    let mut status = member_status::of(&service.model, ONE);
    if let MemberStatus::Failing { since, .. } | MemberStatus::Unobserved { since, .. } =
        &mut status
    {
        *since = NOW;
    }
    assert_eq!(status, expected);
    service
}

fn agent(number: u16) -> AgentFacts {
    AgentFacts {
        id: AgentId(format!("agent-{number}")),
        hostname: Hostname(format!("10.0.0.{number}")),
        address: format!("10.0.0.{number}:5051"),
        attributes: BTreeMap::new(),
        domain: None,
        tells_of_operations: true,
        resizes_volumes: true,
        reservations: BTreeMap::new(),
        unavailable_from: None,
        is_drained: false,
        is_deactivated: false,
    }
}

fn maintenance_request(pod: Option<SlotName>, keep_revisions: Option<u64>) -> Event {
    Event::from(MaintenanceRequest {
        pod,
        keep_revisions,
        by: "alice".into(),
    })
}

fn run_command(service: &mut Service, command: Command) -> Result<(), String> {
    let (event, _) = command
        .validate(&service.model, "alice".into())
        .map_err(|refusal| refusal.to_string())?;
    service.apply(event);
    Ok(())
}

/// Brings `etcd-1` into `status`, runs `command`, and returns the outcome as one word for the
/// table. If `has_quorum` is false, `etcd-2` hangs as well.
fn outcome(
    status: MemberStatus,
    setup: StatusSetup,
    command: Command,
    has_quorum: bool,
    agents: u16,
) -> String {
    let mut service = service_with_member_status(status, setup, agents);
    let fault = |pod: SlotName, sources: &mut Sources| match pod.pod().0 {
        1 => setup.1(sources),
        2 if !has_quorum => hangs(sources),
        _ if !has_quorum && !status.is_serving() => no_leader(sources),
        _ => {}
    };
    if !has_quorum {
        service.run_for(10, fault);
    }
    let expected_effect = if matches!(command, Command::RestartPod { .. }) {
        "kill"
    } else {
        "remove-member"
    };
    if let Err(refusal) = run_command(&mut service, command) {
        let has_remedy = ["`", "Bring back", "End its"]
            .iter()
            .any(|words| refusal.contains(words));
        assert!(has_remedy, "{status:?}: {refusal}");
        return "refused".into();
    }
    if expected_effect == "kill" && service.slot(ONE).running().is_none() {
        return "launches".into();
    }
    service.effects.clear();
    for _ in 0..200 {
        service.run_for(1, fault);
        if service.effect_count(expected_effect) > 0 {
            return "proceeds".into();
        }
    }
    let step = most_urgent(&service.conditions).filter(|step| step.is_fault());
    step.unwrap_or_else(|| {
        panic!("{status:?} waits in silence: {:?}", service.conditions)
    })
    .code
    .to_string()
}

#[test]
fn each_command_proceeds_or_has_a_remedy_in_each_status() {
    let commands = [
        Command::RestartPod { pod: ONE },
        Command::ReplacePod {
            pod: ONE,
            how: ReplaceOptions::default(),
        },
    ];
    let mut table = "Restart, then replace. Each with a quorum and without, and then with a spare agent and without.\n".to_owned();
    for (status, setup) in statuses() {
        let name = format!("{status:?}").replace(&format!(", since: {NOW:?}"), "");
        let mut row = format!("{name:44}");
        for command in &commands {
            for (has_quorum, agents) in [(true, 4), (true, 3), (false, 4), (false, 3)] {
                write!(
                    row,
                    " {:9}",
                    outcome(status, setup, command.clone(), has_quorum, agents)
                )
                .unwrap();
            }
        }
        writeln!(table, "{}", row.trim_end()).unwrap();
    }
    expect_test::expect_file!["repairs.txt"].assert_eq(&table);
}

#[test]
fn a_forced_restart_relies_on_executors_for_one_member_at_a_time() {
    let mut service = Service::healthy(3);
    service.model.observed.membership_asked = Some(service.now);
    service.run_for(10, |_, _| {});
    service.run_for(11, |_, sources| is_cut_off(sources));
    let refusal =
        run_command(&mut service, Command::RestartPod { pod: ONE }).unwrap_err();
    assert!(
        refusal.ends_with("`pod restart etcd-1 --force`"),
        "{refusal}"
    );

    let two = SlotName::of(2);
    for pod in [ONE, two] {
        run_command(&mut service, Command::ForceRestartPod { pod }).unwrap();
    }
    let is_stopped = |service: &mut Service, pod| {
        service.slot(pod).launch().unwrap().stop_asked.is_some()
    };
    service.run_for(10, |_, sources| is_cut_off(sources));
    assert!(is_stopped(&mut service, ONE) && !is_stopped(&mut service, two));

    service.slot(ONE).edit_launch().as_mut().unwrap().stop_asked = None;
    *service.slot(ONE).edit_restart() = None;
    service.relaunch(ONE);
    service.run_for(30, |pod, sources| {
        if pod == ONE {
            hangs(sources)
        } else {
            is_cut_off(sources)
        }
    });
    assert!(!is_stopped(&mut service, two));
    service.run_for(10, |_, sources| is_cut_off(sources));
    assert!(is_stopped(&mut service, two));
}

#[test]
fn no_force_stops_a_member_that_could_not_start_again() {
    let mut service = Service::healthy(3);
    service.run_for(11, |_, sources| is_cut_off(sources));
    let agents = (0..3).map(|number| AgentFacts {
        is_deactivated: number == 1,
        ..agent(number)
    });
    service.apply(Event::Agents(agents.collect()));
    let refusal =
        run_command(&mut service, Command::ForceRestartPod { pod: ONE }).unwrap_err();
    assert!(refusal.contains("deactivated"), "{refusal}");
}

#[test]
fn a_task_that_does_not_stop_holds_up_no_other_restart() {
    let mut service = Service::healthy(5);
    service.apply(Command::RestartPod { pod: ONE }.by("alice"));
    service.run_for(70, only_on(ONE, hangs));
    run_command(
        &mut service,
        Command::RestartPod {
            pod: SlotName::of(2),
        },
    )
    .unwrap();
    service.run_for(10, only_on(ONE, hangs));
    assert!(
        service
            .slot(SlotName::of(2))
            .launch()
            .unwrap()
            .stop_asked
            .is_some()
    );
}

#[test]
fn a_crashing_member_is_not_stopped_for_a_removal_that_has_no_quorum() {
    let mut service = Service::healthy(3);
    let how = etcd_planner::model::state::ReplaceOptions::default();
    service.report_phase(ONE, crashed_phase(2));
    service.run_for(11, |_, sources| refuse_connections(sources));
    service.apply(Command::ReplacePod { pod: ONE, how }.by("alice"));
    let is_killed = |service: &Service| {
        service
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Kill { .. }))
    };
    service.run_for(5, |_, sources| refuse_connections(sources));
    assert!(!is_killed(&service));
    service.run_for(5, only_on(ONE, refuse_connections));
    assert!(is_killed(&service));
}

#[test]
fn a_failing_member_that_does_not_stop_is_removed() {
    for (location, was_restarted, moves) in [
        (ReplaceLocation::Elsewhere, false, true),
        (ReplaceLocation::Elsewhere, true, true),
        (ReplaceLocation::InPlace, false, false),
    ] {
        let mut service = Service::healthy(3);
        let hangs = || only_on(ONE, |sources| answer_of(sources).linearizable = false);
        service.run_for(11, hangs());
        if was_restarted {
            service.apply(Command::RestartPod { pod: ONE }.by("alice"));
            service.run_for(2, hangs());
        }
        let how = ReplaceOptions {
            place: location,
            ..ReplaceOptions::default()
        };
        service.apply(Command::ReplacePod { pod: ONE, how }.by("alice"));
        service.run_for(15, hangs());
        assert!(service.effect_count("remove-member") > 0, "{location:?}");
        let kept = service
            .model
            .state
            .left_volumes()
            .first()
            .map(|old| old.awaits_operator());
        assert_eq!(kept, moves.then_some(true));

        // In an in-place replacement, the new member is only added once the old task has ended.
        let is_removed = |pod, sources: &mut Sources| {
            answer_of(sources).members.remove(1);
            only_on(ONE, refuse_connections)(pod, sources);
        };
        service.run_for(60, is_removed);
        assert_eq!(service.effect_count("add-learner"), 0);
        if !moves {
            service.assert_next_step(Code::Degraded, "end the processes of etcd-1");
            fail(&mut service.model, 1);
            service.run_for(2, is_removed);
            assert!(service.effect_count("add-learner") > 0);
        }
    }
}

#[test]
fn a_full_database_names_the_member_that_its_repair_waits_for() {
    let mut service = Service::healthy(3);
    service.model.target.keeps_history = true;
    let is_full_and_down = |pod, sources: &mut Sources| {
        let answer = answer_of(sources);
        answer.db_size_bytes = 3 << 30;
        answer.errors = vec![format!("memberID:{} alarm:NOSPACE ", member_id(0).0)];
        if pod == ONE {
            refuse_connections(sources);
        }
    };
    service.run_for(6, is_full_and_down);
    service.apply(maintenance_request(None, Some(0)));
    assert_eq!(service.run_for(2, is_full_and_down), Verdict::Down);
    service
        .assert_next_step(Code::NoSpace, "cannot be freed while etcd-1 does not serve");
    service.run_for(30, is_full_and_down);
    assert_eq!(
        (
            service.effect_count("compact"),
            service.effect_count("defragment")
        ),
        (1, 0)
    );
}

#[test]
fn four_of_five_members_free_space_without_the_fifth() {
    let mut service = Service::healthy(5);
    service.model.target.keeps_history = true;
    for second in 0..80 {
        if second == 6 {
            service.apply(maintenance_request(None, Some(0)));
        }
        let (is_freed, has_moved) = (
            service.effect_count("defragment") == 4,
            service.effect_count("move-leader") > 0,
        );
        let is_disarmed = service.effect_count("disarm") > 0;
        service.run_for(1, |pod, sources| {
            let answer = answer_of(sources);
            answer.db_size_bytes = if is_freed { 1 << 20 } else { 3 << 30 };
            answer.leader = Some(member_id(if has_moved { 4 } else { 0 }));
            if !is_disarmed {
                answer.errors =
                    vec![format!("memberID:{} alarm:NOSPACE ", member_id(0).0)];
            }
            sources.serves_executor = Some(true);
            only_on(ONE, hangs)(pod, sources);
        });
    }
    assert_eq!(
        ["compact", "defragment", "disarm"].map(|name| service.effect_count(name)),
        [1, 4, 1]
    );
    let is_outage = |condition: &Condition| condition.impact == Verdict::Down;
    assert!(!service.conditions.iter().any(is_outage));
}

#[test]
fn a_member_whose_kill_has_not_reached_its_agent_is_replaced_although_it_serves() {
    let mut service = Service::healthy(3);
    request_stop(&mut service);
    service.model.update_seen(ONE, |seen| {
        seen.task.as_mut().unwrap().state = TaskState::Unreachable
    });
    service.run_for(6, |_, _| {});
    service.apply(
        Command::ReplacePod {
            pod: ONE,
            how: ReplaceOptions::default(),
        }
        .by("alice"),
    );
    service.run_for(5, |_, _| {});
    assert!(service.effect_count("remove-member") > 0);
}

#[test]
fn a_start_that_hangs_is_a_fault_although_its_status_update_was_lost() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    service.model.update_seen(ONE, |seen| {
        let task = seen.task.as_mut().unwrap();
        (task.state, task.report) = (TaskState::Starting, None);
    });
    // The executor may still be preparing the volume, so this is not yet a fault.
    assert_eq!(service.run_for(30, only_on(ONE, hangs)), Verdict::Changing);
    service.model.update_seen(ONE, |seen| {
        let signs = seen
            .disk_space_report
            .as_mut()
            .unwrap()
            .etcd
            .as_mut()
            .unwrap();
        signs.open_files = Some(etcd_launch::OpenFiles {
            used: 50,
            limit: 1 << 20,
        });
    });
    assert_eq!(
        service.run_for(15, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
}

#[test]
fn a_broken_volume_on_an_unreachable_agent_does_not_hide_the_last_resort() {
    let mut service = Service::healthy(3);
    for pod in (0..3).map(SlotName::of) {
        service.relaunch(pod);
        let id = service.model.state.reservation_of(pod).unwrap().clone();
        service
            .model
            .state
            .edit_volume(&id)
            .edit_fault()
            .replace(VolumeFault::Unusable);
        service.model.update_seen(pod, |seen| {
            seen.task.as_mut().unwrap().state = TaskState::Unreachable
        });
    }
    service.run_for(30, |_, sources| refuse_connections(sources));
    service.assert_next_step(Code::NoQuorum, "agent gone");
}
