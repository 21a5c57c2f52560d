//! The wanted options are tried beside a member before it is touched.

use etcd_launch::{FORMAT, PodGeneration, TrialAnswer, TrialVerdict};
use etcd_planner::Effect;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::{PlanCommand, PlanVerb};
use etcd_planner::waiting::WaitingReason;

use super::changes::untried;
use super::*;

/// The pods beside which options are to be tried, the pods that are to be stopped, and
/// why etcd-1 waits.
fn turn(model: &mut Model, now: Timestamp) -> String {
    let turn = Turn {
        now,
        entropy: 7,
        identify_initial_members: |_, _| Err("nobody is to be founded here".into()),
    };
    let decision = plan(model, &turn);
    let reason = decision.waiting.get(&SlotName::of(1));
    let reason = reason.map_or("nothing", WaitingReason::code);
    let mut told: Vec<String> = Vec::new();
    for (_, effect) in model.absorb(decision.clone(), now) {
        match effect {
            Effect::RunTrial { pod, id, .. } => told.push(format!("try {pod} {id}")),
            Effect::Kill { pod: Some(pod), .. } => told.push(format!("kill {pod}")),
            _ => {}
        }
    }
    told.push(format!("waits for {reason}"));
    told.join(", ")
}

fn answer(model: &mut Model, id: &str, verdict: TrialVerdict) {
    let answer = TrialAnswer {
        format: FORMAT,
        id: id.into(),
        pod: SlotName::of(1),
        generation: PodGeneration::default(),
        verdict,
    };
    model.apply(Event::Tried(answer), NOW);
}

fn later(seconds: u64) -> Timestamp {
    Timestamp(NOW.0 + seconds * 1000)
}

#[test]
fn a_member_is_touched_once_its_etcd_takes_the_options() {
    let mut model = untried(service(Parallel, 3), Serial);
    let asked = "try etcd-1 t2/0, waits for trying_options";
    let waits = "waits for trying_options";
    assert_eq!(turn(&mut model, NOW), asked);
    assert_eq!(turn(&mut model, later(1)), waits, "once is enough");
    assert_eq!(turn(&mut model, later(10)), asked, "it may have been lost");
    answer(&mut model, "t1/0", TrialVerdict::Taken);
    assert_eq!(turn(&mut model, later(11)), waits, "about something else");
    answer(&mut model, "t2/0", TrialVerdict::Taken);
    assert_eq!(
        turn(&mut model, later(12)),
        "kill etcd-1, waits for stopping"
    );
}

#[test]
fn nothing_is_touched_for_options_that_are_refused() {
    let mut model = untried(service(Parallel, 3), Serial);
    turn(&mut model, NOW);
    let why = "bad flag".to_owned();
    answer(&mut model, "t2/0", TrialVerdict::Refused { why });
    turn(&mut model, later(1));
    assert_eq!(turn(&mut model, later(2)), "waits for update_failed");
    check(
        model,
        "continue update",
        "continue update: Command has already been reported or completed
        deploy (serial): COMPLETE
          agents (parallel): COMPLETE: COMPLETE COMPLETE COMPLETE
        update (serial): ERROR
          agents (serial): ERROR: PENDING ERROR PENDING
        etcd-0: update_stopped
        etcd-1: update_failed
        etcd-2: update_stopped",
    );
}

/// An operator who has mended something and wants the same again gets another try.
#[test]
fn what_was_refused_is_tried_again_after_another_target() {
    let before = service(Parallel, 3);
    let mut model = untried(before.clone(), Serial);
    let refused = (model.target.clone(), model.target_id.clone());
    turn(&mut model, NOW);
    let why = "bad flag".to_owned();
    answer(&mut model, "t2/0", TrialVerdict::Refused { why });
    turn(&mut model, later(1));
    assert_eq!(turn(&mut model, later(60)), "waits for update_failed");
    (model.target, model.target_id) = (before.target, before.target_id);
    turn(&mut model, later(61));
    (model.target, model.target_id) = refused;
    let asked = "try etcd-1 t2/0, waits for trying_options";
    assert_eq!(turn(&mut model, later(62)), asked);
}

/// A new scheduler may probe the members before Mesos reports their tasks.
#[test]
fn a_move_waits_for_its_trial_also_while_the_task_is_unknown() {
    let mut model = untried(service(Parallel, 3), Serial);
    model.target.user = "nobdy".into();
    model.update_seen(SlotName::of(1), |seen| seen.task = None);
    assert!(turn(&mut model, NOW).starts_with("try etcd-1"));
    assert!(!model.state.slots()[SlotName::of(1)].is_to_be_replaced());
}

#[test]
fn a_late_retry_waits_for_a_new_answer() {
    let mut model = untried(service(Parallel, 3), Serial);
    turn(&mut model, NOW);
    answer(
        &mut model,
        "t2/0",
        TrialVerdict::Refused {
            why: "bad flag".into(),
        },
    );
    assert!(turn(&mut model, later(600)).starts_with("try etcd-1"));
    assert_eq!(turn(&mut model, later(601)), "waits for trying_options");
}

/// The next launch may not get it either.
#[test]
fn nothing_is_touched_for_an_etcd_that_cannot_be_had() {
    let mut model = untried(service(Parallel, 3), Serial);
    for minute in 0..10 {
        let asked = "try etcd-1 t2/0, waits for trying_options";
        assert_eq!(turn(&mut model, later(60 * minute)), asked);
        let why = "404".to_owned();
        answer(&mut model, "t2/0", TrialVerdict::NotHad { why });
    }
}

#[test]
fn an_operator_can_go_on_without_an_etcd_that_only_the_fetcher_gets() {
    let mut model = untried(service(Parallel, 3), Serial);
    let uri = "https://user:secret@example.org/etcd.tar.gz".to_owned();
    let sha256 = "a".repeat(64).parse().unwrap();
    model.target.program.archive =
        Some(etcd_planner::model::programs::Archive { uri, sha256 });
    turn(&mut model, NOW);
    let why = "connection refused".to_owned();
    answer(&mut model, "t2/0", TrialVerdict::NotHad { why });

    let decision = plan(
        &model,
        &Turn {
            now: later(1),
            entropy: 7,
            identify_initial_members: |_, _| Err(String::new()),
        },
    );
    let reason = decision.waiting[&SlotName::of(1)].to_string();
    for part in [
        "example.org/etcd.tar.gz: connection refused",
        "`plan resume update`",
    ] {
        assert!(
            reason.contains(part) && !reason.contains("secret"),
            "{reason}"
        );
    }
    let command = PlanCommand {
        verb: PlanVerb::Continue,
        part: PlanPart::plan(PlanName::Update),
        by: "alice".into(),
    };
    etcd_planner::commands::plan_commands::judge(&model, &command).unwrap();
    model.apply(Event::from(command), later(1));
    assert!(!turn(&mut model, later(2)).contains("trying_options"));
}

/// An executor that knows no trials must not hold up updates for ever.
#[test]
fn silence_ends_the_trial() {
    let mut model = untried(service(Parallel, 3), Serial);
    turn(&mut model, NOW);
    assert!(turn(&mut model, later(179)).contains("trying_options"));
    assert_eq!(
        turn(&mut model, later(180)),
        "kill etcd-1, waits for stopping"
    );
}

#[test]
fn the_approval_of_a_canary_waives_no_trial() {
    let mut model = untried(service(Parallel, 3), SerialCanary);
    turn(&mut model, NOW);
    answer(
        &mut model,
        "t2/0",
        TrialVerdict::NotHad { why: "404".into() },
    );
    let launch_config = Some(model.target.launch_config(model.target.tls));
    *model
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap()
        .edit_launch_config() = launch_config;
    let command = PlanCommand {
        verb: PlanVerb::Continue,
        part: PlanPart::plan(PlanName::Update),
        by: "alice".into(),
    };
    model.apply(Event::from(command), NOW);
    assert_eq!(turn(&mut model, later(1)), "waits for trying_options");
}

#[test]
fn a_retry_runs_a_new_trial_at_once() {
    let mut model = untried(service(Parallel, 3), Serial);
    turn(&mut model, NOW);
    let why = "the key is missing".to_owned();
    answer(&mut model, "t2/0", TrialVerdict::Refused { why });
    turn(&mut model, later(1));
    let command = PlanCommand {
        verb: PlanVerb::Restart,
        part: PlanPart::plan(PlanName::Update),
        by: "alice".into(),
    };
    model.apply(Event::from(command), later(2));
    assert_eq!(
        turn(&mut model, later(2)),
        "try etcd-1 t2/0, waits for trying_options"
    );
}

/// A service without TLS, whose target switches it on with pre-issued files.
fn with_new_certificate_files() -> Model {
    let mut model = untried(service(Parallel, 3), Serial);
    model.target.tls = etcd_launch::TlsStage::On;
    model.target.tuning.certificate = Some(["/member.crt".into(), "/member.key".into()]);
    model
}

fn answer_of(model: &mut Model, pod: u16, verdict: TrialVerdict) {
    let answer = TrialAnswer {
        format: FORMAT,
        id: "t2/0".into(),
        pod: SlotName::of(pod),
        generation: PodGeneration::default(),
        verdict,
    };
    model.apply(Event::Tried(answer), NOW);
}

#[test]
fn every_agent_tries_its_certificate_files_before_the_first_member_stops() {
    let mut model = with_new_certificate_files();
    let decision = plan(&model, &turn_at(NOW));
    let has_files = |effect: &&Effect| matches!(effect, Effect::RunTrial { tuning, .. } if tuning.certificate.is_some());
    assert_eq!(decision.effects.iter().filter(has_files).count(), 3);
    turn(&mut model, NOW);
    for pod in [1, 0] {
        answer_of(&mut model, pod, TrialVerdict::Taken);
        assert_eq!(turn(&mut model, later(1)), "waits for trying_options");
    }

    let mut refused = model.clone();
    answer_of(
        &mut refused,
        2,
        TrialVerdict::Refused {
            why: "not valid for 10.0.0.2".into(),
        },
    );
    assert!(!turn(&mut refused, later(12)).contains("kill"));
    assert!(
        refused.state.slots()[SlotName::of(2)]
            .update_failure()
            .is_some()
    );
    assert!(!turn(&mut refused, later(13)).contains("kill"));

    answer_of(&mut model, 2, TrialVerdict::Taken);
    assert_eq!(
        turn(&mut model, later(12)),
        "kill etcd-1, waits for stopping"
    );
}
