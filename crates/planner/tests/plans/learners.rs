//! Tests of when a learner is promoted, and when it is replaced instead.

use etcd_launch::{FORMAT, Phase, PodGeneration, Report, RoomReport};
use etcd_planner::Effect;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::state::{ReplaceMethod, Replacement, StopCause};

use super::lost_hosts::take_turn;
use super::resizing::{Run, bundle, whole};
use super::*;

const TWO: SlotName = SlotName::of(2);

fn report_received_bytes(run: &mut Run, bytes: u64) {
    let report = RoomReport {
        format: FORMAT,
        pod: TWO,
        generation: PodGeneration::default(),
        volume_free_bytes: 1 << 40,
        snapshot_bytes: None,
        log_end: None,
        data_bytes: Some(bytes),
        set_aside_bytes: None,
        is_paused: false,
        etcd: None,
    };
    run.model.apply(Event::RoomTold(report), run.now);
}

/// Returns a service with two voters and a learner, etcd-2, that has caught up.
fn with_a_learner() -> Run {
    let mut run = Run::new(|_| {});
    let pod = run.model.state.edit_slots().get_mut(TWO).unwrap();
    let Membership::Voter(enrolled) = pod.membership().clone() else {
        unreachable!()
    };
    *pod.edit_membership() = Membership::Learner(enrolled);
    let answers = run.model.observed.probes_mut();
    for answer in answers.filter_map(|probe| probe.answer.as_mut().ok()) {
        answer.members[2].is_learner = true;
        answer.is_learner = answer.member_id == member_id(2);
    }
    run
}

/// If the learner were promoted, the pending kill could arrive when the other members need its vote
/// for a quorum.
#[test]
fn a_learner_that_is_told_to_stop_is_not_promoted() {
    for stop in [None, Some(StopCause::Restart), Some(StopCause::Roll)] {
        let mut run = with_a_learner();
        let pod = run.model.state.edit_slots().get_mut(TWO).unwrap();
        pod.edit_launch().as_mut().unwrap().stop_asked = stop;
        let effects = plan(&run.model, &turn_at(run.now)).effects;
        let promotes = effects
            .iter()
            .any(|it| matches!(it, Effect::Promote { .. }));
        assert_eq!(promotes, stop.is_none(), "{stop:?}");
    }
}

/// A lost learner must not be reinstated, because it would come back as a voter that etcd does not
/// know.
#[test]
fn only_a_voter_that_has_left_may_return() {
    for (mut run, is_voter) in [(Run::new(|_| {}), true), (with_a_learner(), false)] {
        fail(&mut run.model, 2);
        let pod = run.model.state.edit_slots().get_mut(TWO).unwrap();
        pod.edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Replace);
        *pod.edit_replacement() = Replacement::MethodChosen(
            ReplaceMethod::InPlace,
            Replacement::handing_over(NOW).request(),
        );
        take_turn(&mut run);
        let membership = run.model.state.slots()[TWO].membership();
        let Membership::Lost { may_return, .. } = membership else {
            panic!("it has not left: {membership:?}");
        };
        assert_eq!(may_return.is_some(), is_voter);
    }
}

/// A learner that is receiving a large database applies no Raft entries until the transfer is
/// complete, so the received bytes count as progress.
#[test]
fn only_a_learner_that_receives_nothing_is_replaced() {
    let mut run = with_a_learner();
    let silent = Err("it receives the database".into());
    run.model
        .seen_mut(TWO)
        .and_then(|it| it.probe_mut())
        .unwrap()
        .answer = silent;
    let mut is_replaced = |bytes| {
        run.wait(100);
        report_received_bytes(&mut run, bytes);
        run.model.apply(Event::Tick, run.now);
        take_turn(&mut run);
        run.model.state.slots()[TWO]
            .replacement()
            .method()
            .is_some()
    };
    for gigabytes in 1..=8 {
        assert!(!is_replaced(gigabytes << 30), "{gigabytes} GB have arrived");
    }
    assert!(!is_replaced(8 << 30));
    assert!(!is_replaced(8 << 30));
    assert!(is_replaced(8 << 30));
}

#[test]
fn a_learner_that_crashes_after_the_member_list_has_changed_is_replaced() {
    for has_changed in [false, true] {
        let mut run = with_a_learner();
        run.wait(1);
        let answers = run.model.observed.probes_mut();
        for answer in answers.filter_map(|probe| probe.answer.as_mut().ok()) {
            answer
                .members
                .retain(|member| !has_changed || member.member_id != member_id(1));
        }
        if has_changed {
            // etcd exits when its member is removed.
            run.model
                .update_seen(SlotName::of(1), |seen| seen.set_probe(None));
        }
        let launch = run.model.state.slots()[TWO].launch().cloned().unwrap();
        let status = TaskStatus {
            task_id: launch.task_id,
            agent_id: None,
            verdict: TaskVerdict::Alive(TaskState::Running),
            words: "TASK_RUNNING".into(),
            report: Some(Report::new(
                TWO,
                launch.generation,
                Phase::Crashed {
                    exit: "exited with code 1".into(),
                    last_log_lines: Vec::new(),
                    crashes: 1,
                    restart_in_ms: 1000,
                },
            )),
        };
        run.model.apply(Event::TaskStatus(status), run.now);
        take_turn(&mut run);
        take_turn(&mut run);
        let is_replaced = matches!(
            run.model.state.slots()[TWO].replacement(),
            Replacement::MethodChosen(ReplaceMethod::InPlace, _)
        );
        assert_eq!(is_replaced, has_changed);
    }
}

/// etcd accepts only one learner at a time, so a learner that cannot start would keep the other
/// pods from joining.
#[test]
fn no_learner_is_added_on_an_agent_that_is_away() {
    for (agents, is_added) in [(3, true), (2, false)] {
        let mut run = Run::new(|_| {});
        let slot = run.model.state.edit_slots().get_mut(TWO).unwrap();
        (*slot.edit_membership(), *slot.edit_launch()) = (Membership::Absent, None);
        run.model.update_seen(TWO, |seen| seen.set_probe(None));
        for probe in run.model.observed.probes_mut() {
            probe.answer.as_mut().unwrap().members.truncate(2);
        }
        let listed = (0..agents).map(super::lost_hosts::facts);
        run.model.apply(Event::Agents(listed.collect()), run.now);
        let effects = run.decide_and_absorb().effects;
        let adds = effects
            .iter()
            .any(|effect| matches!(effect, Effect::AddLearner { .. }));
        assert_eq!(adds, is_added, "{effects:?}");
    }
}

#[test]
fn a_learner_that_was_never_launched_is_given_up_a_minute_after_its_agent_is_lost() {
    for (agents, is_lost) in [(3, false), (2, true)] {
        let mut run = with_a_learner();
        *run.model
            .state
            .edit_slots()
            .get_mut(TWO)
            .unwrap()
            .edit_launch() = None;
        run.model.update_seen(TWO, |seen| seen.set_probe(None));
        let listed = (0..agents).map(super::lost_hosts::facts);
        run.model.apply(Event::Agents(listed.collect()), run.now);
        let mut is_replaced_after = |seconds| {
            run.wait(seconds);
            run.model.apply(Event::Tick, run.now);
            take_turn(&mut run);
            let slot = &run.model.state.slots()[TWO];
            slot.is_to_be_replaced()
                || !matches!(slot.membership(), Membership::Learner(_))
        };
        assert!(!is_replaced_after(59));
        assert_eq!(is_replaced_after(2), is_lost);
    }
}

#[test]
fn an_offer_that_comes_just_before_the_member_list_is_held_for_a_second() {
    let mut run = with_a_learner();
    let slot = run.model.state.edit_slots().get_mut(TWO).unwrap();
    *slot.edit_launch() = None;
    let Membership::Learner(enrolled) = slot.edit_membership() else {
        unreachable!()
    };
    enrolled.started = false;
    run.model.observed.membership_asked = Some(run.now);
    let reserved = whole(&run.model.target.needs);
    run.offers(2, bundle(0), reserved, true);
    let uses_offer = |run: &Run| {
        let effects = plan(&run.model, &turn_at(run.now)).effects;
        effects.iter().find_map(|effect| match effect {
            Effect::Accept { .. } => Some("accept"),
            Effect::Decline { .. } => Some("decline"),
            _ => None,
        })
    };
    assert_eq!(uses_offer(&run), None);
    run.now = run.now.plus(std::time::Duration::from_secs(1));
    assert_eq!(uses_offer(&run), Some("decline"));
}
