//! Tests of when a member that does not answer counts as down, and when its executor or peers show
//! that only the scheduler cannot reach it.

use std::time::Duration;

use etcd_conditions::{Action, Code};
use etcd_launch::health::{LinkState, ProcessState};
use etcd_planner::changes::replacement;
use etcd_planner::health::{assess, member_status};
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::{PlanCommand, PlanVerb};
use etcd_planner::model::programs::ExecutorProgram;
use etcd_planner::model::state::{
    MaintenanceRequest, ReplaceCause, ReplaceOptions, Stage,
};

use super::ticking::{
    ONE, Service, Sources, answer_of, crashed_phase, no_leader, only_on,
    refuse_connections,
};
use super::*;

const LEADER: SlotName = SlotName::of(0);

/// Returns a healthy service that replaces a member after 30 s of downtime. There is no spare
/// agent, so the replacement of a member on an unreachable agent has to wait.
fn with_auto_replacement() -> Service {
    let mut service = Service::healthy(3);
    service.model.target.replace_after_ms = Some(30_000);
    service.apply(Event::Agents(
        (0..3).map(super::lost_hosts::facts).collect(),
    ));
    service
}

fn is_fully_silent(sources: &mut Sources) {
    refuse_connections(sources);
    sources.executor_diagnostics = None;
}

fn serves_only_executor(sources: &mut Sources) {
    refuse_connections(sources);
    sources
        .executor_diagnostics
        .as_mut()
        .unwrap()
        .serving_for_ms = Some(600_000);
}

fn set_task_state(service: &mut Service, pod: SlotName, state: TaskState) {
    service
        .model
        .update_seen(pod, |seen| seen.task.as_mut().unwrap().state = state);
}

#[test]
fn only_witnessed_downtime_leads_to_a_replacement() {
    let is_replaced = |pod, fault: fn(&mut Sources)| {
        let mut service = with_auto_replacement();
        (0..60).any(|_| {
            service.run_for(1, only_on(pod, fault));
            service.slot(pod).is_to_be_replaced()
        })
    };
    assert!(
        is_replaced(ONE, is_fully_silent),
        "no peer has a link to it"
    );
    assert!(is_replaced(ONE, no_leader), "it takes no part in Raft");
    assert!(
        !is_replaced(LEADER, is_fully_silent),
        "the others follow it"
    );
    assert!(!is_replaced(ONE, serves_only_executor));
}

#[test]
fn an_operator_can_replace_a_member_whose_downtime_has_no_witness() {
    let mut service = with_auto_replacement();
    service.run_for(20, only_on(ONE, serves_only_executor));
    let how = ReplaceOptions::default();
    replacement::validate(&assess(&service.model), ONE, how, ReplaceCause::Operator)
        .unwrap();
    service.apply(Command::ReplacePod { pod: ONE, how }.by("alice"));
    service.run_for(3, only_on(ONE, serves_only_executor));
    assert_eq!(service.effect_count("kill"), 1);
}

#[test]
fn time_without_a_majority_does_not_count() {
    let mut service = with_auto_replacement();
    service.run_for(100, |pod, sources| {
        if pod != LEADER {
            is_fully_silent(sources);
        }
    });
    service.run_for(25, only_on(ONE, is_fully_silent));
    assert!(!service.slot(ONE).is_to_be_replaced());
    service.run_for(8, only_on(ONE, is_fully_silent));
    assert!(service.slot(ONE).is_to_be_replaced());
}

#[test]
fn a_member_whose_agent_returns_gets_time_to_answer_and_stays() {
    let mut service = with_auto_replacement();
    set_task_state(&mut service, ONE, TaskState::Unreachable);
    service.run_for(60, only_on(ONE, is_fully_silent));
    assert!(service.slot(ONE).is_to_be_replaced());
    set_task_state(&mut service, ONE, TaskState::Running);
    service.run_for(5, only_on(ONE, is_fully_silent));
    service.run_for(20, |_, _| {});
    assert!(!service.slot(ONE).is_to_be_replaced());
    assert_eq!(service.effect_count("kill"), 0);
}

#[test]
fn a_probe_that_spans_a_pause_is_discarded() {
    let mut service = Service::healthy(3);
    let [before, after] = [0, 20]
        .map(|seconds| MonotonicTime::new(service.now, Duration::from_secs(seconds)));
    service.model.observe(Observation::Pause, before, after);
    service.model.observe(
        Observation::Probe(ONE, Err("timeout".into())),
        before,
        after,
    );
    assert!(member_status::awaits_first_probe(&service.model, ONE));

    service.now = after.timestamp();
    service.run_for(1, |_, sources| sources.client_check = None);
    assert_eq!(service.faults(), [Code::SchedulerHost]);
    service.run_for(50, |_, _| {});
    assert_eq!(service.faults(), []);
}

fn run_overloaded_for(service: &mut Service, seconds: u64) {
    for _ in 0..seconds {
        service.observe(Observation::Overload);
        service.observe(Observation::ProbeDiscarded(ONE));
        service.run_for(1, only_on(ONE, |sources| sources.answer = None));
    }
}

#[test]
fn a_member_whose_probe_was_discarded_does_not_count_for_the_quorum() {
    let mut service = Service::healthy(3);
    run_overloaded_for(&mut service, 1);
    let pod = SlotName::of(2);
    service.apply(Command::RestartPod { pod }.by("alice"));
    run_overloaded_for(&mut service, 3);
    assert_eq!(service.effect_count("kill"), 0);
    assert_eq!(service.faults(), []);
    service.run_for(15, |_, _| {});
    assert_ne!(service.effect_count("kill"), 0);
}

#[test]
fn a_long_overload_is_named_and_ends_the_proof_of_health() {
    let mut service = Service::healthy(3);
    service.run_for(15, |_, _| {});
    run_overloaded_for(&mut service, 2);
    assert!(service.model.seen(ONE).healthy_since().is_some());
    run_overloaded_for(&mut service, 15);
    assert_eq!(service.model.seen(ONE).healthy_since(), None);
    service.assert_next_step(Code::SchedulerHost, "Reduce the requests");
}

/// The kernel of a frozen host keeps the Raft streams open. Only the leader notices that its heartbeats get no answer.
#[test]
fn an_open_stream_is_no_proof_of_life_if_requests_get_no_answer() {
    for leader_gets_answers in [true, false] {
        let mut service = with_auto_replacement();
        set_task_state(&mut service, ONE, TaskState::Unreachable);
        service.run_for(60, |pod, sources| {
            if pod == ONE {
                return is_fully_silent(sources);
            }
            sources.links.outgoing.insert(member_id(1), LinkState::Up);
            if pod == LEADER && !leader_gets_answers {
                let diagnostics = sources.executor_diagnostics.as_mut().unwrap();
                diagnostics.silent_peers.insert(member_id(1));
            }
        });
        assert_eq!(service.slot(ONE).is_to_be_replaced(), !leader_gets_answers);
    }
}

fn advises_stop(service: &Service) -> bool {
    let remedies = service
        .conditions
        .iter()
        .flat_map(|condition| &condition.remedies);
    let mut actions = remedies.flat_map(|remedy| &remedy.actions);
    actions.any(|action| {
        matches!(
            action,
            Action::RestartPod { .. } | Action::ReplacePod { .. }
        )
    })
}

fn advises_network_check(service: &Service) -> bool {
    let step = etcd_api::next_step::most_urgent(&service.conditions).unwrap();
    step.remedies[0].actions.contains(&Action::CheckNetwork)
}

fn answered_by_other_cluster(sources: &mut Sources) {
    answer_of(sources).cluster_id = ClusterId(99);
    sources
        .executor_diagnostics
        .as_mut()
        .unwrap()
        .serving_for_ms = Some(600_000);
}

fn answered_by_other_member(sources: &mut Sources) {
    answer_of(sources).member_id = member_id(2);
    sources
        .executor_diagnostics
        .as_mut()
        .unwrap()
        .serving_for_ms = Some(600_000);
}

#[test]
fn a_member_that_a_witness_sees_serve_gets_only_advice_about_the_network() {
    type Fault = fn(&mut Sources);
    let faults: [(SlotName, Fault); 4] = [
        (ONE, serves_only_executor),
        (LEADER, is_fully_silent),
        (ONE, answered_by_other_cluster),
        (ONE, answered_by_other_member),
    ];
    for (pod, fault) in faults {
        let mut service = with_auto_replacement();
        service.run_for(90, only_on(pod, fault));
        assert!(
            advises_network_check(&service) && !advises_stop(&service),
            "{:#?}",
            service.conditions
        );
        assert!(!service.slot(pod).is_to_be_replaced());
    }
}

#[test]
fn a_fault_of_the_member_keeps_its_remedies() {
    let faults: [fn(&mut Sources); 3] = [
        is_fully_silent,
        |sources| {
            no_leader(sources);
            sources
                .executor_diagnostics
                .as_mut()
                .unwrap()
                .serving_for_ms = Some(600_000);
        },
        // An answer from a different member does not show that this member is alive.
        |sources| {
            answer_of(sources).member_id = member_id(2);
            sources.executor_diagnostics = None;
        },
    ];
    for fault in faults {
        let mut service = Service::healthy(3);
        service.run_for(90, only_on(ONE, fault));
        assert!(advises_stop(&service), "{:#?}", service.conditions);
    }
}

/// Simulates that neither the scheduler nor Mesos hears from etcd-1, while its peers still reach
/// it.
fn lose_return_route(pod: SlotName, sources: &mut Sources) {
    if pod == ONE {
        is_fully_silent(sources);
    } else {
        sources.links.outgoing.insert(member_id(1), LinkState::Up);
    }
}

#[test]
fn a_member_that_its_peers_reach_is_not_given_up() {
    let mut service = with_auto_replacement();
    set_task_state(&mut service, ONE, TaskState::Unreachable);
    service.run_for(90, lose_return_route);
    assert!(
        advises_network_check(&service) && !advises_stop(&service),
        "{:#?}",
        service.conditions
    );
}

#[test]
fn what_the_running_etcd_logs_comes_before_an_earlier_crash() {
    let mut service = Service::healthy(3);
    service.run_for(6, only_on(ONE, refuse_connections));
    service.report_phase(ONE, crashed_phase(1));
    service.report_phase(ONE, etcd_launch::Phase::EtcdStarted);
    service.run_for(
        45,
        only_on(ONE, |sources| {
            refuse_connections(sources);
            let diagnostics = sources.executor_diagnostics.as_mut().unwrap();
            diagnostics.repeated_error =
                Some("db file is flocked by another process".into());
            diagnostics.awaits_database_lock = true;
        }),
    );
    service.assert_next_step(Code::Degraded, "flocked by another process");
    let step = etcd_api::next_step::most_urgent(&service.conditions).unwrap();
    assert!(
        step.remedies[0].text.starts_with("End the program"),
        "{step}"
    );
    assert!(!step.to_string().contains("pod restart"), "{step}");
}

#[test]
fn an_outage_names_the_members_that_are_suspended() {
    let mut service = Service::healthy(3);
    service.run_for(40, |pod, sources| {
        if pod == LEADER {
            return no_leader(sources);
        }
        refuse_connections(sources);
        sources.serves_executor = Some(false);
        sources.executor_diagnostics.as_mut().unwrap().process =
            Some(ProcessState::Suspended);
    });
    service.assert_next_step(Code::NoQuorum, "the etcd process is suspended");
}

#[test]
fn an_agent_that_is_lost_again_and_again_is_one_lasting_fault() {
    // The agent ping timeouts, in seconds, of a local test cluster, of plain Mesos and of DC/OS.
    for reachable_for in [15, 75, 300] {
        let mut service = with_auto_replacement();
        for loss in 1..=4 {
            set_task_state(&mut service, ONE, TaskState::Unreachable);
            service.run_for(5, |_, _| {});
            set_task_state(&mut service, ONE, TaskState::Running);
            for second in 0..reachable_for {
                service.run_for(1, |_, _| {});
                assert_eq!(
                    service.faults() == [Code::AgentUnreachable],
                    loss > 1 || second <= 20
                );
            }
        }
        service.assert_next_step(Code::AgentUnreachable, "5051");
        assert!(!advises_stop(&service));
        service.run_for(50, |_, _| {});
        assert_eq!(service.faults(), []);
    }
}

#[test]
fn a_long_loss_does_not_interrupt_the_fault_of_an_agent() {
    // An agent registers again after a random delay, which doubles up to a minute.
    let mut service = with_auto_replacement();
    for lost_for in [1, 4, 10, 60, 1] {
        for (state, seconds) in
            [(TaskState::Unreachable, lost_for), (TaskState::Running, 2)]
        {
            set_task_state(&mut service, ONE, state);
            for _ in 0..seconds {
                service.run_for(1, |_, _| {});
                assert_eq!(service.faults(), [Code::AgentUnreachable], "{lost_for} s");
            }
        }
    }
    service.run_for(50, |_, _| {});
    assert_eq!(service.faults(), []);
}

fn master_awaits_agent(service: &mut Service, pod: SlotName) {
    let now = MonotonicTime::new(service.now, Duration::ZERO);
    let agent = super::lost_hosts::facts(pod.pod().0).id;
    service
        .model
        .observe(Observation::RecoveredAgents([agent].into()), now, now);
}

#[test]
fn a_host_that_a_new_master_still_waits_for_is_neither_up_nor_down() {
    let mut service = with_auto_replacement();
    for _ in 0..4 {
        master_awaits_agent(&mut service, ONE);
        service.run_for(30, only_on(ONE, is_fully_silent));
    }
    assert!(!service.slot(ONE).is_to_be_replaced());
    // The master no longer answers, so its list of the agents that it waits for expires.
    service.run_for(100, only_on(ONE, is_fully_silent));
    assert!(service.slot(ONE).is_to_be_replaced());

    let mut service = with_auto_replacement();
    master_awaits_agent(&mut service, ONE);
    fail(&mut service.model, 0);
    fail(&mut service.model, 2);
    service.run_for(1, |_, sources| is_fully_silent(sources));
    service.assert_next_step(Code::NoQuorum, "0 of 3 voters are up");
}

#[test]
fn status_says_why_the_timer_stands_still() {
    type Fault = fn(&mut Service);
    let faults: [(Fault, Option<&str>); 7] = [
        (
            |service| _ = service.run_for(20, only_on(ONE, is_fully_silent)),
            None,
        ),
        (
            |service| _ = service.run_for(20, only_on(ONE, serves_only_executor)),
            Some("its executor sees"),
        ),
        (
            |service| _ = service.run_for(20, only_on(LEADER, is_fully_silent)),
            Some("as their leader"),
        ),
        (
            |service| {
                set_task_state(service, ONE, TaskState::Unreachable);
                service.run_for(20, lose_return_route);
            },
            Some("still reach it"),
        ),
        (
            |service| {
                master_awaits_agent(service, ONE);
                service.run_for(20, only_on(ONE, is_fully_silent));
            },
            Some("still waits for its agent"),
        ),
        (
            |service| _ = service.run_for(20, |_, sources| no_leader(sources)),
            Some("no majority"),
        ),
        (
            |service| {
                service.apply(Event::from(PlanCommand {
                    verb: PlanVerb::Interrupt,
                    part: PlanPart::plan(PlanName::Recovery),
                    by: "alice".to_owned(),
                }));
                service.run_for(60, only_on(ONE, is_fully_silent));
            },
            Some("plan resume recovery"),
        ),
    ];
    for (fault, expected) in faults {
        let mut service = with_auto_replacement();
        fault(&mut service);
        let mut conditions = service.conditions.iter();
        let on_hold =
            conditions.find(|condition| condition.code == Code::ReplacementOnHold);
        match (on_hold, expected) {
            (None, None) => {}
            (Some(on_hold), Some(text)) if on_hold.cause.contains(text) => {}
            _ => panic!("{expected:?} is not in {:#?}", service.conditions),
        }
    }
}

fn request_maintenance(service: &mut Service, keep_revisions: Option<u64>) {
    let by = "alice".to_owned();
    service.apply(Event::from(MaintenanceRequest {
        pod: None,
        keep_revisions,
        by,
    }));
}

#[test]
fn a_full_database_gives_up_no_member_that_serves() {
    let mut service = Service::healthy(3);
    request_maintenance(&mut service, Some(0));
    service.run_for(40, |pod, sources| {
        if pod == ONE {
            return serves_only_executor(sources);
        }
        answer_of(sources).errors =
            vec![format!("memberID:{} alarm:NOSPACE ", member_id(0).0)];
    });
    service.assert_next_step(Code::NoSpace, "check the network");
    assert!(!advises_stop(&service), "{:#?}", service.conditions);
}

#[test]
fn a_long_defragmentation_of_the_only_voter_has_a_next_step() {
    let mut service = Service::healthy(1);
    request_maintenance(&mut service, None);
    let round = service
        .model
        .state
        .edit_maintenance()
        .round
        .as_mut()
        .unwrap();
    round.steps.get_mut(&LEADER).unwrap().stage = Stage::Begun {
        at: service.now,
        size_before: 1 << 30,
    };
    service.run_for(40, |_, sources| {
        refuse_connections(sources);
        sources.serves_executor = Some(false);
    });
    service.assert_next_step(Code::MemberChanging, "still defragments");
}

/// A leader whose client port hangs can still run Raft, so the other members keep following it.
#[test]
fn a_leader_that_hangs_keeps_its_remedies() {
    let mut service = Service::healthy(3);
    service.run_for(
        90,
        only_on(LEADER, |sources| {
            refuse_connections(sources);
            sources.serves_executor = Some(false);
        }),
    );
    assert!(advises_stop(&service), "{:#?}", service.conditions);
}

#[test]
fn a_host_can_be_given_up_while_the_leader_cannot_report_a_frozen_peer() {
    let mut service = with_auto_replacement();
    service.model.target.program.executor = Some(ExecutorProgram {
        sha256: "e".repeat(64).parse().unwrap(),
        uri: None,
    });
    set_task_state(&mut service, ONE, TaskState::Unreachable);
    service.run_for(90, lose_return_route);
    assert!(advises_stop(&service), "{:#?}", service.conditions);
    assert!(!service.slot(ONE).is_to_be_replaced());
}

#[test]
fn a_host_that_stays_away_is_not_lost_again_and_again() {
    let keeps_losing = |service: &Service| {
        service
            .conditions
            .iter()
            .any(|condition| condition.cause.contains("keeps losing"))
    };
    let mut service = Service::healthy(1);
    set_task_state(&mut service, LEADER, TaskState::Unreachable);
    service.run_for(20, |_, sources| is_fully_silent(sources));
    let task = service.model.seen_mut(LEADER).unwrap().task.take();
    service.run_for(2, |_, sources| is_fully_silent(sources));
    service.model.update_seen(LEADER, |seen| seen.task = task);
    service.run_for(2, |_, sources| is_fully_silent(sources));
    assert!(!keeps_losing(&service));

    set_task_state(&mut service, LEADER, TaskState::Running);
    service.run_for(10, |_, _| {});
    set_task_state(&mut service, LEADER, TaskState::Unreachable);
    service.run_for(10, |_, sources| is_fully_silent(sources));
    assert!(keeps_losing(&service));
    service.run_for(60, |_, sources| is_fully_silent(sources));
    assert!(!keeps_losing(&service));
}

#[test]
fn earlier_losses_of_its_agent_do_not_hide_a_fault_of_the_member() {
    let mut service = Service::healthy(3);
    for _ in 0..2 {
        set_task_state(&mut service, ONE, TaskState::Unreachable);
        service.run_for(5, |_, _| {});
        set_task_state(&mut service, ONE, TaskState::Running);
        service.run_for(15, |_, _| {});
    }
    service.run_for(35, only_on(ONE, is_fully_silent));
    service.assert_next_step(Code::Degraded, "pod restart");
}

#[test]
fn a_suspended_process_does_not_serve_its_executor() {
    let mut service = with_auto_replacement();
    service.run_for(
        60,
        only_on(ONE, |sources| {
            answered_by_other_member(sources);
            sources.serves_executor = Some(true);
            sources.executor_diagnostics.as_mut().unwrap().process =
                Some(ProcessState::Suspended);
        }),
    );
    assert!(service.slot(ONE).is_to_be_replaced() || service.effect_count("kill") > 0);
}

#[test]
fn earlier_gaps_are_no_reason_to_replace_a_member_that_only_the_scheduler_misses() {
    let mut service = Service::healthy(3);
    for _ in 0..2 {
        service.run_for(6, only_on(ONE, is_fully_silent));
        service.run_for(4, |_, _| {});
    }
    service.run_for(
        20,
        only_on(ONE, |sources| {
            refuse_connections(sources);
            sources
                .executor_diagnostics
                .as_mut()
                .unwrap()
                .serving_for_ms = Some(3_000);
        }),
    );
    assert!(service.faults().contains(&Code::Flapping));
    assert!(!advises_stop(&service), "{:#?}", service.conditions);
}

#[test]
fn a_lack_of_file_descriptors_decides_the_next_step() {
    for (used, is_the_cause) in [(12, true), (10, false)] {
        let mut service = Service::healthy(3);
        service.run_for(60, only_on(ONE, no_leader));
        let report = etcd_launch::RoomReport {
            format: etcd_launch::FORMAT,
            pod: ONE,
            generation: service.slot(ONE).generation(),
            volume_free_bytes: 1 << 40,
            snapshot_bytes: None,
            log_end: None,
            data_bytes: None,
            set_aside_bytes: None,
            is_paused: false,
            etcd: Some(etcd_launch::EtcdSigns {
                serves: false,
                open_files: Some(etcd_launch::OpenFiles { used, limit: 12 }),
            }),
        };
        service.apply(Event::RoomTold(report));
        service.run_for(1, only_on(ONE, no_leader));
        let step = etcd_api::next_step::most_urgent(&service.conditions).unwrap();
        assert_eq!(
            step.remedies[0].text.contains("LimitNOFILE"),
            is_the_cause,
            "{step:?}"
        );
        assert_eq!(advises_network_check(&service), !is_the_cause);
    }
}
