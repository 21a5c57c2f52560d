//! What has to be before the first member gets another etcd, and who gets which.

use etcd_launch::{Phase, PodGeneration, Report};
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::{Effect, EffectId, InFlight, Outcome};
use etcd_planner::model::programs::{EtcdVersion, Programs};
use etcd_planner::model::state::{
    FailureCause, FailureOutcome, SnapshotTaken, Update, UpdateAttempt, UpdateFailure,
};

use super::changes::{settle, taken_by_all};
use super::*;

fn etcd(version: &str) -> Programs {
    let sum = version.bytes().map(|byte| format!("{byte:02x}"));
    let sum = format!("{:0>64}", sum.collect::<String>());
    let mut programs = target(Parallel).program;
    programs
        .checksums
        .insert("etcd".into(), sum.parse().unwrap());
    programs.version = EtcdVersion::parse(version);
    programs
}

/// Members run these versions, the first one leads, and another one is wanted.
fn wanting(version: &str, running: [&str; 3]) -> Model {
    let mut model = service(Parallel, 3);
    for (index, version) in (0..).map(SlotName::of).zip(running) {
        let pod = model.state.edit_slots().get_mut(index).unwrap();
        pod.edit_launch_config().as_mut().unwrap().program = etcd(version);
        says(&mut model, index, |answer| answer.version = version.into());
    }
    let mut target = Box::new(model.target.clone());
    target.program = etcd(version);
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
    taken_by_all(&mut model);
    model
}

const OLD: [&str; 3] = ["3.4.23"; 3];

fn says(model: &mut Model, index: SlotName, change: impl FnOnce(&mut MemberAnswer)) {
    let probe = model.seen_mut(index).and_then(|it| it.probe_mut()).unwrap();
    change(probe.answer.as_mut().unwrap());
}

/// For longer than an election takes.
fn loses_leader_for_long(model: &mut Model, pod: SlotName) {
    says(model, pod, |answer| answer.leader = None);
    model.update_seen(pod, |seen| {
        seen.set_silent_since(Some(Timestamp(NOW.0 - 9_000)))
    });
}

fn snapshot_at(model: &mut Model, at: Timestamp) {
    let taken = SnapshotTaken {
        precedes: None,
        target: model.target_id.clone(),
        path: "snapshots/1.db".into(),
        revision: 7,
        bytes: 20_480,
        at,
    };
    model.apply(Event::SnapshotTaken(taken), NOW);
}

/// The first effect of a turn that is about etcd or a task, and why pods wait.
#[track_caller]
fn check_turn(model: &Model, expected: &str) {
    let turn = turn_at(NOW);
    let decision = plan(model, &turn);
    let mut found = String::new();
    let shown = |effect: &&Effect| {
        matches!(
            effect,
            Effect::TakeSnapshot { .. }
                | Effect::EnableDowngrade { .. }
                | Effect::CancelDowngrade
                | Effect::Kill { .. }
                | Effect::MoveLeader { .. }
        )
    };
    for effect in decision.effects.iter().filter(shown) {
        writeln!(found, "{effect}").unwrap();
    }
    for (pod, reason) in &decision.waiting {
        if reason.code() != "one_at_a_time" {
            writeln!(found, "{pod}: {reason}").unwrap();
        }
    }
    let expected: Vec<&str> = expected.lines().map(str::trim).collect();
    assert_eq!(found.trim(), expected.join("\n").trim());
}

const BEGUN: &str = "kill etcd-1\netcd-1: etcd is stopping";

#[test]
fn a_snapshot_comes_first() {
    let mut model = wanting("3.5.30", OLD);
    let wanted = "take a snapshot
        etcd-1: before the upgrade: taking a snapshot of all data";
    check_turn(&model, wanted);
    let effect = Effect::TakeSnapshot {
        target: model.target_id.clone(),
    };
    let in_flight = InFlight { effect, since: NOW };
    model.in_flight.insert(EffectId(90), in_flight);
    check_turn(
        &model,
        "etcd-1: before the upgrade: taking a snapshot of all data",
    );
    let outcome = Outcome::Failed {
        why: "etcd-2: no space left on device".into(),
    };
    let id = EffectId(90);
    let (mut refused, failure) = (model.clone(), Event::EffectDone { id, outcome });
    refused.apply(failure.clone(), NOW);
    check_turn(
        &refused,
        "etcd-1: before the upgrade: the snapshot of all data failed, and is tried again: etcd-2: no space left on device",
    );
    let long_ago = Timestamp(NOW.0 - 15_000);
    model.apply(failure, long_ago);
    model.apply(Event::Tick, NOW);
    check_turn(&model, wanted);
    snapshot_at(&mut model, Timestamp(NOW.0 - 601_000));
    check_turn(&model, wanted);
    snapshot_at(&mut model, Timestamp(NOW.0 - 600_000));
    check_turn(&model, BEGUN);
    // One that was taken before another change.
    model.state.edit_snapshot().as_mut().unwrap().target = TargetId("t1".into());
    check_turn(&model, wanted);
}

#[test]
fn a_failure_begins_no_further_step_even_after_a_restart() {
    let mut model = wanting("3.6.18", ["3.6.18"; 3]);
    model.target.later_programs = vec![etcd("3.7.5")];
    let restarted = |model: &Model| {
        let model = Model::new(
            model.target_id.clone(),
            model.target.clone(),
            model.state.clone(),
        );
        model.target.program.version
    };
    assert_eq!(restarted(&model), EtcdVersion::parse("3.7.5"));
    let (target, slot) = (
        model.target_id.clone(),
        model.state.edit_slots().get_mut(SlotName::of(1)).unwrap(),
    );
    *slot.edit_update_failure() = Some(UpdateFailure {
        target,
        cause: FailureCause::Configuration,
        why: "etcd keeps exiting".into(),
        outcome: FailureOutcome::RolledBack,
    });
    assert_eq!(restarted(&model), EtcdVersion::parse("3.6.18"));
}

#[test]
fn everything_is_well_first() {
    #[track_caller]
    fn check(change: impl FnOnce(&mut Model), expected: &str) {
        let mut model = wanting("3.5.30", OLD);
        snapshot_at(&mut model, NOW);
        change(&mut model);
        check_turn(&model, expected);
    }
    check(|_| {}, BEGUN);
    check(
        |model| {
            let alarm = "memberID:3 alarm:NOSPACE ".to_owned();
            says(model, SlotName::of(2), |answer| answer.errors.push(alarm));
        },
        "etcd-1: before the upgrade: waiting until alarm NOSPACE of member 3 is cleared",
    );
    check(
        |model| {
            for index in (0..3).map(SlotName::of) {
                says(model, index, |answer| answer.members[1].is_learner = true);
            }
        },
        "etcd-1: before the upgrade: waiting until learner 2 votes or is removed",
    );
    check(
        |model| says(model, SlotName::of(0), |it| it.version = "3.4.20".into()),
        "etcd-1: before the upgrade: the members run different versions: \
         3.4.20 and 3.4.23",
    );
    // One that is not well would come first.
    check(
        |model| loses_leader_for_long(model, SlotName::of(2)),
        "etcd-2: before the upgrade: waiting for etcd-2 to be healthy",
    );
}

#[test]
fn a_change_that_was_begun_goes_on() {
    check_turn(&wanting("3.5.30", ["3.5.30", "3.4.23", "3.4.23"]), BEGUN);
    check_turn(
        &wanting("3.4.23", ["3.4.23", "3.4.23", "3.5.30"]),
        "kill etcd-2\netcd-2: etcd is stopping",
    );
    // The third one has to begin anew, but may be what was left of the second.
    let mut left = wanting("3.5.30", ["3.4.23", "3.4.23", "3.5.16"]);
    loses_leader_for_long(&mut left, SlotName::of(2));
    snapshot_at(&mut left, NOW);
    check_turn(&left, "kill etcd-2\netcd-2: etcd is stopping");
}

#[test]
fn what_members_run_decides_and_not_what_they_were_given() {
    let refused = "etcd-1: the member cannot get the wanted etcd: ";
    let mut model = wanting("3.6.14", OLD);
    check_turn(
        &model,
        &format!(
            "{refused}etcd upgrades one minor version at a time, and a member runs 3.4.23. \
             Upgrade to the newest 3.5 first, then to 3.6.14"
        ),
    );
    for index in (0..3).map(SlotName::of) {
        says(&mut model, index, |answer| answer.version = "3.5.36".into());
    }
    snapshot_at(&mut model, NOW);
    check_turn(&model, BEGUN);
    let mut model = wanting("3.4.23", ["3.4.23"; 3]);
    // Somebody has put another one in its place.
    model.target.program = etcd("3.4.20");
    for index in (0..3).map(SlotName::of) {
        says(&mut model, index, |answer| answer.version = "3.5.30".into());
    }
    check_turn(
        &model,
        &format!(
            "{refused}all members run 3.5.30 or later, and etcd cannot downgrade to 3.4. Only etcd 3.6 and later can downgrade"
        ),
    );
}

/// Another executor, or another tunable, is no other etcd.
#[test]
fn other_changes_need_no_snapshot() {
    let mut model = wanting("3.4.23", OLD);
    model.target.tuning.heartbeat_interval_ms = 150;
    model.target.program.executor =
        Some(etcd_planner::model::programs::ExecutorProgram {
            sha256: "e".repeat(64).parse().unwrap(),
            uri: None,
        });
    check_turn(&model, BEGUN);
}

fn crash_again_and_again(model: &mut Model, pods: &[u16]) {
    for index in pods.iter().copied().map(SlotName::of) {
        model.update_seen(index, |it| it.set_probe(None));
        let crashed = Phase::Crashed {
            exit: "exit status 2".into(),
            last_log_lines: Vec::new(),
            crashes: 3,
            restart_in_ms: 2_000,
        };
        model
            .seen_mut(index)
            .and_then(|it| it.task.as_mut())
            .unwrap()
            .report = Some(Report::new(index, PodGeneration::default(), crashed));
    }
}

/// etcd 3.4 panics at every start on an entry that only 3.5 knows.
#[test]
fn members_that_crash_in_an_upgrade_follow_the_member_that_waits_for_them() {
    let mut model = wanting("3.5.36", ["3.5.36", "3.4.23", "3.4.23"]);
    crash_again_and_again(&mut model, &[1, 2]);
    let first = model.state.edit_slots().get_mut(SlotName::of(0)).unwrap();
    *first.edit_update() = Update::Restarting(UpdateAttempt {
        since: NOW,
        generation: PodGeneration::default(),
        previous_config: None,
        previous_needs: None,
    });
    first.edit_launch().as_mut().unwrap().generation = PodGeneration(7);
    let kills = |model: &Model| {
        let effects = plan(model, &turn_at(NOW)).effects;
        let is_kill = |effect: &&Effect| matches!(effect, Effect::Kill { .. });
        effects.iter().filter(is_kill).count()
    };
    says(&mut model, SlotName::of(0), |answer| answer.leader = None);
    assert_eq!(kills(&model), 1);
    // Nothing shows that the new etcd does better than the old one.
    model.update_seen(SlotName::of(0), |seen| seen.set_probe(None));
    assert_eq!(kills(&model), 0);
}

#[test]
fn an_upgrade_that_was_rolled_back_without_quorum_can_be_finished() {
    let mut model = wanting("3.5.36", OLD);
    crash_again_and_again(&mut model, &[0, 1, 2]);
    check_turn(
        &model,
        "etcd-0: before the upgrade: waiting for etcd-0 to be healthy",
    );
    snapshot_at(&mut model, Timestamp::default());
    check_turn(&model, "kill etcd-0\netcd-0: etcd is stopping");
}

#[test]
fn the_snapshot_of_an_earlier_upgrade_does_not_waive_the_next() {
    let mut model = wanting("3.5.36", ["3.5.36"; 3]);
    snapshot_at(&mut model, Timestamp::default());
    model.target = wanting("3.6.14", ["3.5.36"; 3]).target;
    crash_again_and_again(&mut model, &[0, 1, 2]);
    check_turn(
        &model,
        "etcd-0: before the upgrade: waiting for etcd-0 to be healthy",
    );
}

/// A bug of etcd may be what takes the quorum, and another patch what brings it back.
#[test]
fn members_that_end_again_and_again_get_a_patch() {
    #[track_caller]
    fn check(wanted: &str, down: &[u16], expected: &str) {
        let mut model = wanting(wanted, ["3.5.35"; 3]);
        crash_again_and_again(&mut model, down);
        check_turn(&model, expected);
    }
    check("3.5.36", &[1, 2], "kill etcd-1\netcd-1: etcd is stopping");
    // The others have quorum, and a copy of all data comes first.
    check(
        "3.5.36",
        &[2],
        "take a snapshot
        etcd-2: before the upgrade: taking a snapshot of all data",
    );
    check(
        "3.6.14",
        &[1, 2],
        "etcd-1: before the upgrade: waiting for etcd-1 to be healthy",
    );
}

/// One that cannot become well with what it has gets what else is wanted at once.
#[test]
fn a_member_that_is_not_well_is_not_kept_from_the_rest() {
    let mut model = wanting("3.5.30", OLD);
    loses_leader_for_long(&mut model, SlotName::of(2));
    model.target.tuning.heartbeat_interval_ms = 150;
    let turn = turn_at(NOW);
    let state = plan(&model, &turn).state;
    let launch_config = state.slots()[SlotName::of(2)]
        .launch_config()
        .cloned()
        .unwrap();
    assert_eq!(launch_config.tuning, model.target.tuning);
    assert_eq!(launch_config.program, etcd("3.4.23"));
}

/// The member that failed goes back to its own program, unless that is gone, or the
/// cluster may have gone on without it.
#[test]
fn going_back_takes_a_program() {
    let failed = |at_hand: bool, others: &str| {
        let mut model = wanting("3.5.30", [others, "3.4.23", others]);
        if !at_hand {
            let why = "no copy".to_owned();
            model.observed.not_at_hand.push((etcd("3.4.23"), why));
        }
        // This scheduler has only just started to measure.
        model.target.update_timeout_ms = 0;
        let launch_config = Some(model.target.launch_config(model.target.tls));
        let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
        let from = std::mem::replace(pod.edit_launch_config(), launch_config);
        *pod.edit_generation() = pod.generation().next();
        pod.edit_launch().as_mut().unwrap().generation = pod.generation();
        pod.edit_failures().in_a_row = 3;
        *pod.edit_update() = Update::Restarting(UpdateAttempt {
            since: Timestamp(1),
            generation: etcd_launch::PodGeneration::default(),
            previous_config: from,
            previous_needs: None,
        });
        let turn = turn_at(NOW);
        says(&mut model, SlotName::of(1), |answer| answer.leader = None);
        let state = plan(&model, &turn).state;
        let pod = &state.slots()[SlotName::of(1)];
        let version = pod.launch_config().unwrap().program.version.unwrap();
        let is_rolled_back = pod.update_failure().unwrap().is_rolled_back();
        (version.to_string(), is_rolled_back)
    };
    assert_eq!(failed(true, "3.4.23"), ("3.4.23".into(), true));
    assert_eq!(failed(false, "3.4.23"), ("3.5.30".into(), false));
    assert_eq!(failed(true, "3.5.30"), ("3.5.30".into(), false));
}

const NEW: [&str; 3] = ["3.6.14"; 3];

/// What all members say of the version of their data, and of a downgrade.
fn tell_versions(model: &mut Model, data: &str, downgrade_to: Option<&str>) {
    for index in (0..3).map(SlotName::of) {
        says(model, index, |answer| {
            answer.storage_version = EtcdVersion::parse(data);
            answer.downgrade_to = downgrade_to.and_then(EtcdVersion::parse);
        });
    }
}

/// Members of 3.6 are to get a 3.5, and a snapshot has been taken.
fn going_back() -> Model {
    let mut model = wanting("3.5.30", NEW);
    tell_versions(&mut model, "3.6.0", None);
    snapshot_at(&mut model, NOW);
    model
}

#[test]
fn etcd_makes_its_data_ready_before_members_go_back() {
    let before = "before the upgrade:";
    let mut model = going_back();
    // The copy of all data comes before any change of *it.
    *model.state.edit_snapshot() = None;
    check_turn(
        &model,
        &format!("take a snapshot\netcd-1: {before} taking a snapshot of all data"),
    );
    snapshot_at(&mut model, NOW);
    let enable = format!(
        "enable the downgrade to 3.5\netcd-1: {before} asking etcd to enable the \
         downgrade to 3.5"
    );
    check_turn(&model, &enable);
    let effect = Effect::EnableDowngrade {
        to: EtcdVersion::new(3, 5, 30),
    };
    let in_flight = InFlight { effect, since: NOW };
    model.in_flight.insert(EffectId(90), in_flight);
    check_turn(
        &model,
        &format!("etcd-1: {before} asking etcd to enable the downgrade to 3.5"),
    );
    let mut refused = model.clone();
    let outcome = Outcome::Failed {
        why: "no quorum".into(),
    };
    let id = EffectId(90);
    let (mut refused_earlier, failure) =
        (refused.clone(), Event::EffectDone { id, outcome });
    refused.apply(failure.clone(), NOW);
    let why = format!(
        "etcd-1: {before} etcd did not enable the downgrade to 3.5, and is asked again: no quorum"
    );
    check_turn(&refused, &why);
    let long_ago = Timestamp(NOW.0 - 15_000);
    refused_earlier.apply(failure, long_ago);
    refused_earlier.apply(Event::Tick, NOW);
    check_turn(&refused_earlier, &enable);

    let id = EffectId(90);
    let outcome = Outcome::Done;
    model.apply(Event::EffectDone { id, outcome }, NOW);
    // What members said before etcd had answered is no reason to ask again.
    check_turn(
        &model,
        &format!("etcd-1: {before} waiting for the current member list"),
    );
    model.observed.membership_asked = None;
    tell_versions(&mut model, "3.6.0", Some("3.5.0"));
    let behind = |pod: &str| {
        format!("etcd-1: {before} waiting for {pod} to convert its data for etcd 3.5")
    };
    check_turn(&model, &behind("etcd-0"));
    tell_versions(&mut model, "3.5.0", Some("3.5.0"));
    // It does not know yet.
    says(&mut model, SlotName::of(2), |answer| {
        answer.storage_version = None
    });
    check_turn(&model, &behind("etcd-2"));
    tell_versions(&mut model, "3.5.0", Some("3.5.0"));
    check_turn(&model, BEGUN);
}

/// The first one has gone back. Data that is not ready keeps the others from it, whoever
/// has interfered.
#[test]
fn data_of_a_newer_version_keeps_an_older_etcd_away() {
    let mut model = wanting("3.5.30", ["3.5.30", "3.6.14", "3.6.14"]);
    tell_versions(&mut model, "3.5.0", None);
    check_turn(&model, BEGUN);
    tell_versions(&mut model, "3.6.0", None);
    check_turn(
        &model,
        "etcd-1: before the upgrade: the data of etcd-1 is for etcd 3.6, and not yet for 3.5",
    );
}

#[test]
fn a_downgrade_that_nobody_wants_is_taken_back() {
    #[track_caller]
    fn check(running: [&str; 3], downgrade_to: Option<&str>, expected: &str) {
        let mut model = wanting("3.6.14", running);
        tell_versions(&mut model, "3.5.0", downgrade_to);
        check_turn(&model, expected);
    }
    check(NEW, None, "");
    check(NEW, Some("3.5.0"), "cancel the downgrade");
    // Somebody is launched with the older etcd yet.
    let half = ["3.6.14", "3.5.30", "3.6.14"];
    check(half, None, BEGUN);
    check(half, Some("3.5.0"), BEGUN);
    // One that is wanted.
    let mut model = going_back();
    tell_versions(&mut model, "3.5.0", Some("3.5.0"));
    check_turn(&model, BEGUN);
}
