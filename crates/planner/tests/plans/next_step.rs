//! Tests of the next step that `status` advises: it belongs to the fault that decides the health
//! verdict, and addresses that fault's most specific cause.

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Code, Verdict};
use etcd_launch::health::CertificateError;
use etcd_launch::{Phase, SlotName};
use etcd_planner::commands::validation::Command;
use etcd_planner::health::serving::{self, Serving};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{Update, UpdateAttempt, VolumeFault};

use super::ticking::{ONE, Service, Sources, no_leader, only_on, refuse_connections};
use super::*;

fn certificate_files(name: &str) -> [String; 2] {
    ["crt", "key"].map(|extension| format!("/{name}.{extension}"))
}

fn with_pre_issued_certificates() -> Service {
    let mut service = Service::healthy(3);
    service.model.target.tuning.certificate = Some(certificate_files("old"));
    for slot in service.model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(service.model.target.launch_config_for(slot));
    }
    service
}

fn reports_wrong_key(sources: &mut Sources) {
    let mut error = CertificateError::default();
    (error.files, error.prevents_start) = (certificate_files("old"), true);
    error.cause = "the key does not match".into();
    sources
        .executor_diagnostics
        .as_mut()
        .unwrap()
        .certificate_error = Some(error);
}

fn fails_with_wrong_key(sources: &mut Sources) {
    reports_wrong_key(sources);
    refuse_connections(sources);
    sources.serves_executor = Some(false);
}

#[test]
fn a_wrong_key_is_no_lost_quorum() {
    let mut service = with_pre_issued_certificates();
    assert_eq!(
        service.run_for(40, |_, sources| fails_with_wrong_key(sources)),
        Verdict::Down
    );
    assert_eq!(service.faults(), [Code::CertificateUnusable]);
    service.assert_next_step(Code::CertificateUnusable, "/old.key on every agent");
    let may_serve = |pod: &SlotName| {
        !matches!(
            serving::of_member(&service.model, *pod),
            Serving::NotServing(_)
        )
    };
    assert!(
        service
            .model
            .state
            .slots()
            .names()
            .filter(may_serve)
            .count()
            >= 2
    );
}

#[test]
fn a_member_that_could_not_start_again_is_not_restarted() {
    for fault in [reports_wrong_key, fails_with_wrong_key] {
        let mut service = with_pre_issued_certificates();
        service.run_for(20, only_on(ONE, fault));
        let refusal = Command::RestartPod { pod: ONE }
            .validate(&service.model, "alice".into())
            .unwrap_err();
        assert!(
            refusal.to_string().contains("the key does not match"),
            "{refusal}"
        );
        assert!(!refusal.to_string().contains("pod replace"), "{refusal}");
    }
}

#[test]
fn only_a_correcting_update_or_a_replacement_stops_it() {
    type Change = fn(&mut Service);
    let rows: [(Change, bool); 3] = [
        (
            |service| service.model.target.tuning.heartbeat_interval_ms += 1,
            false,
        ),
        (
            |service| {
                service.model.target.tuning.certificate = Some(certificate_files("new"))
            },
            true,
        ),
        (
            |service| {
                service.apply(
                    Command::ReplacePod {
                        pod: ONE,
                        how: Default::default(),
                    }
                    .by("alice"),
                )
            },
            true,
        ),
    ];
    for (row, (change, stops)) in rows.into_iter().enumerate() {
        let mut service = with_pre_issued_certificates();
        service.run_for(20, only_on(ONE, fails_with_wrong_key));
        change(&mut service);
        service.run_for(200, only_on(ONE, fails_with_wrong_key));
        assert_eq!(service.effect_count("kill") > 0, stops, "row {row}");
    }
}

#[test]
fn a_slow_disk_explains_only_its_own_member() {
    for (slow, code) in [(0, Code::Degraded), (1, Code::SlowDisk)] {
        let mut service = Service::healthy(3);
        service.run_for(40, only_on(ONE, refuse_connections));
        let components = ComponentFacts {
            slow_disks: vec![(SlotName::of(slow), 109)],
            ..ComponentFacts::default()
        };
        let facts = SchedulerFacts {
            components: Some(components),
            ..SchedulerFacts::default()
        };
        service.conditions =
            etcd_planner::status::status(&service.model, &facts).conditions;
        service.assert_next_step(code, "agent 10.0.0.1");
    }
}

#[test]
fn a_failed_launch_stays_the_cause_until_etcd_starts() {
    let mut service = Service::healthy(3);
    service.relaunch(ONE);
    service.report_phase(ONE, Phase::Preparing);
    service.model.update_seen(ONE, |seen| {
        seen.task.as_mut().unwrap().state = TaskState::Starting
    });
    let failures = service.slot(ONE).edit_failures();
    (failures.in_a_row, failures.last) = (1, Some("Failed to fetch".into()));
    service.run_for(10, only_on(ONE, refuse_connections));
    assert!(service.faults().contains(&Code::BackOff));
    assert_eq!(
        most_urgent(&service.conditions),
        None,
        "the launch may work"
    );
    service.run_for(25, only_on(ONE, refuse_connections));
    service.assert_next_step(Code::BackOff, "Failed to fetch");
    service.assert_next_step(Code::BackOff, "--executor");
    service.report_phase(ONE, Phase::EtcdStarted);
    service.run_for(1, only_on(ONE, refuse_connections));
    assert!(!service.faults().contains(&Code::BackOff));
}

/// The scheduler keeps launching the two pods whose volumes are missing, in case their disks are
/// mounted again.
#[test]
fn a_reseed_is_advised_while_pods_without_data_are_launched_again() {
    let mut service = Service::healthy(3);
    let survivor = SlotName::of(0);
    for pod in [ONE, SlotName::of(2)] {
        let reservation = service.model.state.reservation_of(pod).unwrap().clone();
        service
            .model
            .state
            .edit_volume(&reservation)
            .edit_fault()
            .replace(VolumeFault::Missing);
        let slot = service.slot(pod);
        slot.edit_failures().in_a_row = 1;
        *slot.edit_generation() = slot.generation().next();
        let generation = slot.generation();
        let launch = slot.edit_launch().as_mut().unwrap();
        (launch.generation, launch.seen) = (generation, false);
        service.model.update_seen(pod, |seen| seen.task = None);
    }
    service.run_for(15, |pod, sources| {
        if pod == survivor {
            no_leader(sources);
        } else {
            refuse_connections(sources);
            sources.executor_diagnostics = None;
        }
    });
    service.assert_next_step(Code::NoQuorum, "`pod restart etcd-1`");
    service.assert_next_step(Code::NoQuorum, "`reseed etcd-0`");
}

fn set_task_state(service: &mut Service, state: TaskState) {
    service
        .model
        .update_seen(ONE, |seen| seen.task.as_mut().unwrap().state = state);
}

#[test]
fn an_executor_gets_time_to_report_after_its_agent_has_returned() {
    let silent = |sources: &mut Sources| sources.executor_diagnostics = None;
    let mut service = Service::healthy(3);
    set_task_state(&mut service, TaskState::Unreachable);
    service.run_for(60, only_on(ONE, silent));
    service.assert_next_step(Code::AgentUnreachable, "Its etcd serves");

    set_task_state(&mut service, TaskState::Running);
    service.run_for(3, only_on(ONE, silent));
    assert_eq!(service.faults(), []);
    service.run_for(60, only_on(ONE, silent));
    service.assert_next_step(Code::ExecutorSilent, "etcd-executor");
}

#[test]
fn a_paused_recovery_is_resumed_once_all_agents_are_back() {
    let mut service = Service::healthy(3);
    let pause = Command::TellPlan {
        verb: PlanVerb::Interrupt,
        part: PlanPart::plan(PlanName::Recovery),
    };
    let (paused, _) = pause.validate(&service.model, "alice".into()).unwrap();
    service.apply(paused);
    let end_task = |service: &mut Service, pod| {
        let task_id = service.slot(pod).launch().unwrap().task_id.clone();
        service.apply(Event::TaskStatus(TaskStatus {
            task_id,
            agent_id: None,
            verdict: TaskVerdict::Over(TaskEnd::Gone),
            words: "TASK_GONE".into(),
            report: None,
        }));
    };
    let first_two_remedies = |service: &mut Service| {
        service.run_for(40, |_, sources| {
            refuse_connections(sources);
            sources.executor_diagnostics = None;
        });
        let step = most_urgent(&service.conditions).unwrap();
        assert_eq!(step.code, Code::NoQuorum);
        [0, 1].map(|index| step.remedies[index].text.contains("`plan resume recovery`"))
    };

    end_task(&mut service, SlotName::of(0));
    end_task(&mut service, SlotName::of(2));
    set_task_state(&mut service, TaskState::Unreachable);
    assert_eq!(
        first_two_remedies(&mut service),
        [false, true],
        "a host is late"
    );
    end_task(&mut service, ONE);
    assert_eq!(first_two_remedies(&mut service), [true, false]);
}

#[test]
fn each_attempt_to_defragment_the_leader_asks_for_a_transfer() {
    let mut service = Service::healthy(3);
    let defragment = Command::Maintain {
        pod: Some(SlotName::of(0)),
        keep_revisions: None,
    };
    let (event, _) = defragment.validate(&service.model, "alice".into()).unwrap();
    service.apply(event);
    // The leadership transfer never succeeds.
    service.run_for(200, |_, _| {});
    let transfers = service
        .effects
        .iter()
        .filter(|effect| matches!(effect, etcd_planner::Effect::MoveLeader { .. }));
    assert_eq!(transfers.count(), 3);
}

#[test]
fn a_failed_update_quotes_the_fatal_line_of_etcd() {
    let mut service = Service::healthy(3);
    let previous_config = service.slot(ONE).launch_config().cloned();
    service.model.target.tuning.heartbeat_interval_ms += 1;
    let (launch_config, since) = (
        service.model.target.launch_config(service.model.target.tls),
        service.now,
    );
    let slot = service.slot(ONE);
    *slot.edit_launch_config() = Some(launch_config);
    *slot.edit_update() = Update::Restarting(UpdateAttempt {
        since,
        generation: slot.generation(),
        previous_config,
        previous_needs: None,
    });
    service.relaunch(ONE);
    let exits = |sources: &mut Sources| {
        refuse_connections(sources);
        sources.executor_diagnostics.as_mut().unwrap().exit_reason =
            Some("listener failed".into());
    };
    for crashes in 1..=3 {
        service.report_phase(ONE, super::ticking::crashed_phase(crashes));
        service.run_for(6, only_on(ONE, exits));
    }
    let failure = service.slot(ONE).update_failure().cloned().unwrap();
    assert!(failure.why.contains("listener failed"), "{}", failure.why);
}

#[test]
fn a_member_of_a_new_cluster_names_the_others_that_it_waits_for() {
    let mut service = Service::healthy(3);
    let state = &mut service.model.state;
    *state.edit_cluster() =
        Cluster::bootstrapping(state.cluster().incarnation().unwrap().clone());
    for slot in state.edit_slots().values_mut() {
        *slot.edit_membership() =
            Membership::InitialMember(slot.membership().enrolled().unwrap().clone());
    }
    for pod in (0..3).map(SlotName::of) {
        service.model.update_seen(pod, |seen| seen.set_probe(None));
        let phase = if pod == ONE {
            Phase::EtcdStarted
        } else {
            super::ticking::crashed_phase(1)
        };
        service.report_phase(pod, phase);
    }
    let reason = plan(&service.model, &turn_at(service.now)).waiting[&ONE].to_string();
    assert!(reason.contains("waits for etcd-0, etcd-2"), "{reason}");
}
