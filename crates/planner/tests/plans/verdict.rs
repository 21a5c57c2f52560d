//! Tests of the health verdict, which is `healthy` only with recent evidence. Each test lets one
//! member or source of observations fail, second by second.

use etcd_conditions::{Code, Condition, Verdict};
use etcd_launch::Phase;
use etcd_launch::health::{Diagnostics, ProcessState};
use etcd_planner::Effect;
use etcd_planner::health::{member_status, quorum};
use etcd_planner::model::command::Command;
use etcd_planner::model::evidence::{AuthState, ClientCheckError};
use etcd_planner::model::member_status::{MemberStatus, PlannedWork, Symptom};
use etcd_planner::model::observation::Observation;

use super::ticking::*;
use super::*;

#[test]
fn each_source_expires_and_comes_back() {
    type Fault = fn(&mut Sources);
    let cases: [(Fault, Code, Verdict); 5] = [
        (
            |sources| sources.answer = None,
            Code::Degraded,
            Verdict::Degraded,
        ),
        (
            |sources| sources.client_check = None,
            Code::ClientCheckFailed,
            Verdict::Degraded,
        ),
        (
            |sources| sources.executor_diagnostics = None,
            Code::ExecutorSilent,
            Verdict::Attention,
        ),
        // Each probe gets an answer, but its Raft index never advances.
        (
            |sources| sources.answer = Some(Ok(answer(ONE))),
            Code::Degraded,
            Verdict::Degraded,
        ),
        (no_leader, Code::Degraded, Verdict::Degraded),
    ];
    for (fault, code, verdict) in cases {
        let mut service = Service::healthy(3);
        assert_eq!(service.run_for(45, only_on(ONE, fault)), verdict, "{code}");
        service.assert_next_step(code, "");
        assert_eq!(service.run_for(1, |_, _| {}), Verdict::Healthy, "{code}");
    }
}

#[test]
fn a_missed_probe_does_not_hide_a_failed_client_check() {
    let mut service = Service::healthy(3);
    service.run_for(45, only_on(ONE, |sources| sources.client_check = None));
    assert_eq!(
        service.run_for(1, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
    service.assert_next_step(Code::ClientCheckFailed, "");
}

#[test]
fn the_survivor_of_a_lost_quorum_gets_no_advice() {
    let mut service = Service::healthy(3);
    for pod in [0, 2] {
        service.report_phase(SlotName::of(pod), crashed_phase(1));
    }
    let verdict = service.run_for(45, |pod, sources| {
        if pod == ONE {
            no_leader(sources);
        } else {
            refuse_connections(sources);
            sources.executor_diagnostics = None;
        }
    });
    assert_eq!(verdict, Verdict::Down);
    let advised = service
        .conditions
        .iter()
        .filter(|condition| !condition.remedies.is_empty());
    let pods: Vec<_> = advised.filter_map(Condition::pod).collect();
    assert!(
        pods.contains(&SlotName::of(0)) && !pods.contains(&ONE),
        "{:?}",
        service.conditions
    );
}

#[test]
fn a_silent_master_is_named_instead_of_the_executors() {
    let mut service = Service::healthy(3);
    service.is_master_silent = true;
    assert_eq!(service.run_for(45, |_, _| {}), Verdict::Attention);
    assert_eq!(service.faults(), [Code::MasterSilent]);
}

#[test]
fn without_a_master_each_member_says_why_it_is_unconfirmed() {
    let mut service = Service::healthy(3);
    service.is_master_silent = true;
    let why = "connection refused".to_owned();
    service.apply(Event::Disconnected { why });
    service.run_for(45, |_, _| {});
    assert_eq!(service.faults(), [Code::NotConnected]);
    let unconfirmed = service.conditions.iter().filter(|condition| {
        condition.pod().is_some() && condition.cause.ends_with("without a Mesos master")
    });
    assert_eq!(unconfirmed.count(), 3, "{:?}", service.conditions);
}

#[test]
fn a_failed_client_check_affects_the_verdict_and_not_the_guard() {
    let mut service = Service::healthy(3);
    service.model.target.replace_after_ms = Some(10_000);
    let verdict = service.run_for(60, |_, sources| {
        sources.client_check = Some(Err(ClientCheckError::CaExpired))
    });
    assert_eq!(verdict, Verdict::Down);
    service.assert_next_step(Code::CaExpired, "`plan start rotate-ca`");
    let model = &service.model;
    assert_eq!(quorum::may_stop(model, &model.state, ONE), Ok(()));
    assert!(
        model
            .state
            .slots()
            .values()
            .all(|slot| !slot.is_to_be_replaced())
    );
}

#[test]
fn an_election_is_no_fault_and_a_longer_outage_is_down() {
    let mut service = Service::healthy(3);
    service.run_for(5, |_, sources| no_leader(sources));
    assert_eq!(service.faults(), []);
    assert_eq!(
        service.run_for(5, |_, sources| no_leader(sources)),
        Verdict::Down
    );
    service.assert_next_step(Code::NoQuorum, "has no leader");
}

#[test]
fn a_start_excuses_only_its_member_and_only_until_that_has_served() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    assert_eq!(
        service.run_for(15, only_on(ONE, refuse_connections)),
        Verdict::Changing
    );
    let operation = PlannedWork::Start;
    assert_eq!(
        member_status::of(&service.model, ONE),
        MemberStatus::OutOfService { operation }
    );
    service.report_phase(ONE, answering_phase(ONE));
    assert_eq!(service.run_for(1, |_, _| {}), Verdict::Healthy);
    assert_eq!(
        service.run_for(10, only_on(ONE, no_leader)),
        Verdict::Degraded
    );

    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    let verdict = service.run_for(10, |pod, sources| {
        if pod == ONE {
            refuse_connections(sources)
        } else {
            no_leader(sources)
        }
    });
    assert_eq!(verdict, Verdict::Down);
    assert!(service.faults().contains(&Code::NoQuorum));
}

#[test]
fn a_start_without_progress_is_a_fault() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    assert_eq!(
        service.run_for(40, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
    service.assert_next_step(Code::Degraded, "does not finish its start");
}

#[test]
fn a_stop_does_not_excuse_a_start_that_has_not_served() {
    let mut service = Service::healthy(3);
    service.run_for(1, |_, _| {});
    service.relaunch(ONE);
    assert_eq!(
        service.run_for(15, only_on(ONE, refuse_connections)),
        Verdict::Changing
    );
    service.slot(ONE).edit_launch().as_mut().unwrap().stop_asked =
        Some(etcd_planner::model::state::StopCause::Restart);
    assert_eq!(
        service.run_for(2, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
}

#[test]
fn a_first_answer_is_no_progress() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    service.run_for(15, only_on(ONE, refuse_connections));
    let applies_nothing = only_on(ONE, |sources| {
        let answer = answer_of(sources);
        (answer.linearizable, answer.raft_applied_index) = (false, 11);
    });
    assert_eq!(service.run_for(15, applies_nothing), Verdict::Degraded);
}

#[test]
fn a_slow_start_has_a_next_step_only_beside_a_fault() {
    let mut service = Service::healthy(5);
    service.relaunch(ONE);
    service.report_phase(ONE, Phase::Preparing);
    assert_eq!(
        service.run_for(31, only_on(ONE, refuse_connections)),
        Verdict::Changing
    );
    service.run_for(7, |pod, sources| {
        if [ONE, SlotName::of(2)].contains(&pod) {
            refuse_connections(sources);
        }
    });
    service.assert_next_step(Code::MemberChanging, "does not serve yet");
}

#[test]
fn the_restart_of_a_failed_member_is_no_planned_work() {
    let mut service = Service::healthy(3);
    service.run_for(9, only_on(ONE, no_leader));
    service.relaunch(ONE);
    assert_eq!(
        service.run_for(1, only_on(ONE, refuse_connections)),
        Verdict::Degraded
    );
}

#[test]
fn the_planned_restart_of_the_only_voter_is_down_without_a_fault() {
    let mut service = Service::healthy(1);
    service.relaunch(SlotName::of(0));
    assert_eq!(
        service.run_for(3, |_, sources| refuse_connections(sources)),
        Verdict::Down
    );
    assert_eq!(service.faults(), []);
}

#[test]
fn silence_is_no_outage_unless_somebody_sees_one() {
    let mut service = Service::healthy(3);
    assert_eq!(
        service.run_for(10, |_, sources| refuse_connections(sources)),
        Verdict::Degraded
    );
    let verdict = service.run_for(1, |pod, sources| {
        if pod == ONE {
            no_leader(sources)
        } else {
            refuse_connections(sources)
        }
    });
    assert_eq!(verdict, Verdict::Down);
    service.assert_next_step(Code::ShutOut, "etcd-1 has no leader");
}

#[test]
fn only_a_member_that_applies_entries_is_catching_up() {
    let symptom_after = |applied: fn(u64) -> u64| {
        let mut service = Service::healthy(3);
        service.run_for(15, |pod, sources| {
            let answer = answer_of(sources);
            answer.raft_index += 10_000;
            answer.linearizable = pod != ONE;
            answer.raft_applied_index = if pod == ONE {
                applied(answer.raft_applied_index)
            } else {
                answer.raft_index
            };
        });
        match member_status::of(&service.model, ONE) {
            MemberStatus::Failing { symptom, .. } => symptom,
            status => panic!("{status:?}"),
        }
    };
    assert_eq!(symptom_after(|index| index), Symptom::CatchingUp);
    assert_eq!(symptom_after(|_| 11), Symptom::AppliesNothing);
}

#[test]
fn the_source_is_quoted() {
    type Diagnose = fn(&mut Diagnostics);
    let cases: [(Option<Phase>, Diagnose, &str); 3] = [
        (
            Some(crashed_phase(1)),
            |diagnostics| diagnostics.exit_reason = Some("permission denied".into()),
            "permission denied",
        ),
        (
            None,
            |diagnostics| diagnostics.repeated_error = Some("failed to dial".into()),
            "failed to dial",
        ),
        (
            None,
            |diagnostics| diagnostics.process = Some(ProcessState::BlockedOnIo),
            "Repair the disk under etcd-1",
        ),
    ];
    for (phase, diagnose, expected_text) in cases {
        let mut service = Service::healthy(3);
        phase
            .into_iter()
            .for_each(|phase| service.report_phase(ONE, phase));
        service.run_for(
            31,
            only_on(ONE, |sources| {
                refuse_connections(sources);
                diagnose(sources.executor_diagnostics.as_mut().unwrap());
            }),
        );
        service.assert_next_step(Code::Degraded, expected_text);
    }
}

#[test]
fn a_crash_at_the_installation_names_the_extra_flags() {
    let mut service = Service::healthy(3);
    let flags = vec!["--unknown=true".to_owned()];
    let state = &mut service.model.state;
    let mut incarnation = state.cluster().incarnation().unwrap().clone();
    incarnation.since = service.now;
    *state.edit_cluster() = Cluster::bootstrapping(incarnation);
    for slot in state.edit_slots().values_mut() {
        slot.edit_launch_config()
            .as_mut()
            .unwrap()
            .tuning
            .extra_flags
            .clone_from(&flags);
    }
    service.model.target.tuning.extra_flags = flags;
    for pod in (0..3).map(SlotName::of) {
        service.report_phase(pod, crashed_phase(8));
    }
    service.run_for(31, |_, sources| {
        refuse_connections(sources);
        sources.executor_diagnostics.as_mut().unwrap().exit_reason =
            Some("not defined: -unknown".into());
    });
    let step = etcd_api::next_step::most_urgent(&service.conditions).unwrap();
    assert!(
        step.remedies[0]
            .text
            .contains("-unknown\". If etcd.extra_flags"),
        "{step}"
    );
}

#[test]
fn repeated_crashes_leave_a_warning_for_five_minutes() {
    let mut service = Service::healthy(3);
    for (crash, verdict_after_crash) in [
        (1, Verdict::Healthy),
        (2, Verdict::Healthy),
        (3, Verdict::Attention),
    ] {
        service.report_phase(ONE, crashed_phase(crash));
        assert_eq!(
            service.run_for(1, only_on(ONE, refuse_connections)),
            Verdict::Degraded
        );
        service.report_phase(ONE, answering_phase(ONE));
        assert_eq!(service.run_for(11, |_, _| {}), verdict_after_crash);
    }
    service.run_for(280, |_, _| {});
    service.assert_next_step(
        Code::RepeatedCrashes,
        "3 times in the last minutes: exited with code 2",
    );
    assert_eq!(service.run_for(10, |_, _| {}), Verdict::Healthy);
    assert_eq!(service.model.restarts(ONE).count, 3);
}

fn enable_mutual_tls(service: &mut Service) {
    let target = &mut service.model.target;
    (target.tls, target.tuning.client_cert_auth) = (etcd_launch::TlsStage::On, true);
    let launch_config = target.launch_config(target.tls);
    for slot in service.model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(launch_config.clone());
    }
}

#[test]
fn no_member_is_stopped_that_would_get_no_certificates_because_of_a_clock() {
    let mut service = Service::healthy(3);
    enable_mutual_tls(&mut service);
    let clock_is_behind = |_, sources: &mut Sources| {
        let clock = sources
            .executor_diagnostics
            .as_mut()
            .unwrap()
            .clock_ms
            .as_mut()
            .unwrap();
        *clock -= 600_000;
    };
    service.run_for(1, clock_is_behind);
    service.apply(Command::RestartPod { pod: ONE }.by("alice"));
    service.run_for(20, clock_is_behind);
    service.assert_next_step(
        Code::ClockSkew,
        "10 min ahead of those of the members' hosts",
    );
    assert!(
        service.model.state.slots()[ONE]
            .launch()
            .unwrap()
            .stop_asked
            .is_none()
    );
    service.run_for(10, |_, _| {});
    assert!(
        service.model.state.slots()[ONE]
            .launch()
            .unwrap()
            .stop_asked
            .is_some()
    );
}

#[test]
fn only_disabled_authentication_is_repaired_unasked() {
    let repair = Effect::SwitchAuthentication {
        on: true,
        revokes: false,
        password: None,
    };
    for (is_on, state, expected_text, repairs) in [
        (true, AuthState::Disabled, "`etcdctl auth enable`", true),
        (
            true,
            AuthState::RootPasswordDiffers,
            "`etcdctl user passwd root`",
            false,
        ),
        (false, AuthState::Enabled, "etcd.auth_enabled=true", false),
    ] {
        let mut service = Service::healthy(3);
        enable_mutual_tls(&mut service);
        let (model, password) =
            (&mut service.model, is_on.then(|| "/password".to_owned()));
        model.target.authentication = is_on;
        *model.state.edit_authentication() = is_on;
        model.target.root_password = password.clone();
        *model.state.edit_root_password() = password;
        service.observe(Observation::Authentication(state));
        service.run_for(1, |_, _| {});
        service.assert_next_step(Code::SettingDiffers, expected_text);
        let switches = service
            .effects
            .iter()
            .filter(|effect| matches!(effect, Effect::SwitchAuthentication { .. }));
        assert_eq!(
            Vec::from_iter(switches),
            Vec::from_iter(repairs.then_some(&repair)),
            "{state:?}"
        );
    }
}

#[test]
fn a_peer_url_that_was_changed_by_hand_is_reported() {
    let mut service = Service::healthy(3);
    service.run_for(1, |_, sources| {
        answer_of(sources).members[1].peer_urls = vec!["http://elsewhere:2380".into()]
    });
    service.assert_next_step(Code::SettingDiffers, "--peer-urls=http://10.0.0.1:2380`");
}

#[test]
fn an_error_from_before_the_fault_is_not_quoted() {
    let mut service = Service::healthy(3);
    service.run_for(1, |_, sources| {
        sources
            .executor_diagnostics
            .as_mut()
            .unwrap()
            .repeated_error = Some("an old error".into());
    });
    let verdict = service.run_for(
        8,
        only_on(ONE, |sources| {
            refuse_connections(sources);
            sources.executor_diagnostics = None;
        }),
    );
    assert_eq!(verdict, Verdict::Degraded);
    assert!(!format!("{:?}", service.conditions).contains("an old error"));
}

#[test]
fn the_entries_of_the_checks_do_not_keep_the_state_store_busy() {
    let mut service = Service::healthy(3);
    let mut writes_in = |seconds, revision: Option<i64>| {
        let changes = (0..seconds).filter(|_| {
            let before = service.model.state.clone();
            if let Some(revision) = revision {
                service.observe(Observation::Revision(revision));
            }
            service.run_for(1, |_, _| {});
            service.model.state != before
        });
        changes.count()
    };
    writes_in(20, Some(7));
    assert_eq!(writes_in(300, Some(7)), 0);
    assert_eq!(writes_in(300, Some(8)), 2);
    assert_eq!(writes_in(60, None), 6);
}

#[test]
fn disabled_authentication_is_repaired_while_a_voter_is_down() {
    let mut service = Service::healthy(3);
    enable_mutual_tls(&mut service);
    service.model.target.authentication = true;
    *service.model.state.edit_authentication() = true;
    service.run_for(20, only_on(ONE, refuse_connections));
    service.observe(Observation::Authentication(AuthState::Disabled));
    service.run_for(1, only_on(ONE, refuse_connections));
    assert!(
        service.effects.iter().any(|effect| matches!(
            effect,
            Effect::SwitchAuthentication { on: true, .. }
        ))
    );
}

#[test]
fn a_paused_pod_does_not_suspend_the_deadline_of_authentication() {
    let mut service = Service::healthy(3);
    enable_mutual_tls(&mut service);
    service.apply(Command::PausePod { pod: ONE }.by("alice"));
    service.slot(ONE).edit_launch().as_mut().unwrap().paused = true;
    service.model.target.authentication = true;
    service.run_for(70, only_on(ONE, refuse_connections));
    service.assert_next_step(Code::Overdue, "Resume, repair or replace etcd-1 first");
}
