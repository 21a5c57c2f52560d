//! Back to a backup, or to the data of the last member.

use std::time::Duration;

use etcd_launch::{
    ClusterId, FORMAT, LogPosition, Phase, PodGeneration, Report, RoomReport,
    SupersededIdentity,
};
use etcd_planner::Effect;
use etcd_planner::changes::restore::{self, RestoreRefusal};
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::Outcome;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::Bundle;
use etcd_planner::model::state::{
    EndKind, EnrolledMember, Incarnation, Initiator, LaunchEnd, MemberData, MembersPhase,
    Membership, RestoreSource, RestoreStage, VolumeFault,
};
use etcd_planner::model::state::{Shutdown, ShutdownStage};

use super::resizing::Run;
use super::*;
use crate::observing::ObserveAt;

#[test]
fn a_member_gives_its_data_only_if_no_other_can_serve() {
    let mut model = Run::new(|_| {}).model;
    let judge = |model: &Model| restore::validate_reseed(model, SlotName::of(0), &[]);
    assert_eq!(judge(&model), Err(RestoreRefusal::HasQuorum));
    model
        .observed
        .slots
        .values_mut()
        .for_each(|it| it.set_probe(None));
    // The scheduler has restarted, and knows no more than that their tasks run.
    assert_eq!(judge(&model), Err(RestoreRefusal::MajorityStillRunning));
    let task = model
        .seen_mut(SlotName::of(0))
        .and_then(|it| it.task.as_mut())
        .unwrap();
    task.report = Some(Report::new(
        SlotName::of(0),
        PodGeneration::default(),
        Phase::EtcdStarted,
    ));
    for index in [1, 2] {
        let task = model
            .seen_mut(SlotName::of(index))
            .and_then(|it| it.task.as_mut())
            .unwrap();
        task.state = TaskState::Unreachable;
    }
    let refused = judge(&model).unwrap_err().to_string();
    assert!(
        refused.starts_with("etcd-1, etcd-2 may still run"),
        "{refused}"
    );
    let fenced = [SlotName::of(1), SlotName::of(2)];
    assert_eq!(
        restore::validate_reseed(&model, SlotName::of(0), &fenced),
        Ok(())
    );
    // Mesos may notice only later that it does not reach them.
    let mut after = model.clone();
    for task in after
        .observed
        .slots
        .values_mut()
        .flat_map(|it| &mut it.task)
    {
        task.state = TaskState::Running;
    }
    let (pod, by) = (SlotName::of(0), "alice");
    let fenced = fenced.to_vec();
    after.apply(Command::Reseed { pod, fenced }.by(by), NOW);
    let running = |model: &Model| {
        let launches = model.state.slots().values().filter_map(|it| it.launch());
        launches.filter(|launch| launch.end.is_none()).count()
    };
    assert_eq!(running(&after), 3);
    for (pod, task) in model.seen_by_slot(|it| it.task.clone()) {
        after.update_seen(pod, |it| it.task = Some(task));
    }
    after.apply(Event::Tick, NOW);
    assert_eq!(
        running(&after),
        3,
        "a fence waits for the stop of the others"
    );
    let decision = plan(&after, &turn_at(NOW));
    let cluster = decision.state.cluster();
    assert!(cluster.phase() == MembersPhase::Stopping, "{cluster:?}");
    for index in [1, 2] {
        *model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap()
            .edit_launch() = None;
    }
    assert_eq!(judge(&model), Ok(()));
    // A member that is being decommissioned may have the only data.
    model.target.members = 0;
    assert_eq!(judge(&model), Ok(()));
}

/// Mesos repeats what tasks do, and not what executors have reported.
#[test]
fn a_restarted_scheduler_knows_who_has_the_data() {
    let mut model = Run::new(|_| {}).model;
    let alone = MemberAnswer {
        leader: None,
        linearizable: false,
        ..answer(SlotName::of(0))
    };
    model
        .observed
        .slots
        .values_mut()
        .for_each(|it| it.set_probe(None));
    for index in [1, 2] {
        *model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap()
            .edit_launch() = None;
    }
    let judge = |model: &Model| restore::validate_reseed(model, SlotName::of(0), &[]);
    let not_running = Err(RestoreRefusal::NotRunning(SlotName::of(0)));
    assert_eq!(judge(&model), not_running);
    let with_answer = |answer: MemberAnswer| {
        let mut model = model.clone();
        let (pod, answer) = (SlotName::of(0), Ok(answer));
        model.observe_at(Observation::Probe(pod, answer), NOW);
        judge(&model)
    };
    assert_eq!(with_answer(alone.clone()), Ok(()));
    let another = MemberAnswer {
        member_id: member_id(7),
        ..alone
    };
    assert_eq!(with_answer(another), not_running);
    let with_log = |log_end: Option<LogPosition>| {
        let mut model = model.clone();
        let report = RoomReport {
            format: FORMAT,
            pod: SlotName::of(0),
            generation: PodGeneration::default(),
            volume_free_bytes: 1 << 30,
            snapshot_bytes: None,
            log_end,
            data_bytes: None,
            set_aside_bytes: None,
            is_paused: false,
            etcd: None,
        };
        model.apply(Event::RoomTold(report), NOW);
        judge(&model)
    };
    assert_eq!(with_log(None), not_running);
    assert_eq!(with_log(Some(LogPosition { term: 2, index: 8 })), Ok(()));
}

pub(super) fn asked(backup: &str) -> Event {
    Command::Restore {
        backup: backup.into(),
        deletes_old: false,
        without_saving: false,
        fenced: Vec::new(),
    }
    .by("alice")
}

/// Backup 1, asked for at this time.
fn prepared(since: Timestamp) -> Event {
    Event::RestorePrepared {
        since,
        from: RestoreSource::Backup {
            id: "1".into(),
            path: "/artifacts/1/x".into(),
            newer_revisions: 1,
            bytes: 1,
        },
    }
}

/// etcd-0 is down, etcd-1 has no quorum, and etcd-2 is launched again while the backup is checked.
#[test]
fn unsaved_data_is_not_given_up_while_the_quorum_may_return() {
    let after = |launched: u64, seconds: u64, has_quorum: bool| {
        let mut run = Run::new(|_| {});
        run.model.apply(asked("latest"), NOW);
        run.model.apply(prepared(NOW), NOW);
        (0..3).for_each(|pod| run.runs(pod));
        run.ends(0);
        let asked = run.now;
        let restore = run.model.state.edit_cluster().edit_restore();
        (restore.since, restore.without_saving) = (asked, true);
        let two = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(2))
            .unwrap();
        two.edit_launch().as_mut().unwrap().issued =
            asked.plus(Duration::from_secs(launched));
        run.wait(seconds);
        for probe in run.model.observed.probes_mut() {
            probe.answer.as_mut().unwrap().linearizable = has_quorum;
        }
        let decision = plan(&run.model, &turn_at(run.now));
        match (
            decision.state.cluster().phase(),
            decision.state.restore().unwrap().stage.clone(),
        ) {
            (MembersPhase::Formed, RestoreStage::Failed(_)) => "ends",
            (MembersPhase::Formed, _) => decision.service_waiting.unwrap().code(),
            _ => "goes on",
        }
    };
    assert_eq!(after(0, 9, false), "quorum_may_return");
    assert_eq!(after(0, 9, true), "ends");
    assert_eq!(after(0, 10, false), "goes on");
    assert_eq!(
        after(29, 30, false),
        "goes on",
        "launches may fail for ever"
    );
}

/// All volumes are empty, and two pods are launched to check theirs again.
#[test]
fn a_restore_waits_for_pods_that_check_their_volumes() {
    let outcome = |seconds: u64, have_ended: bool| {
        let mut run = Run::new(|_| {});
        run.model.apply(asked("latest"), NOW);
        run.model.apply(prepared(NOW), NOW);
        run.wait(100);
        for pod in (0..3).map(SlotName::of) {
            let id = run.model.state.reservation_of(pod).unwrap().clone();
            run.model
                .state
                .edit_volume(&id)
                .edit_fault()
                .replace(VolumeFault::Missing);
            run.model.update_seen(pod, |seen| seen.set_probe(None));
            let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
            slot.edit_launch().as_mut().unwrap().issued = run.now;
        }
        (0..if have_ended { 3 } else { 1 }).for_each(|pod| run.ends(pod));
        run.wait(seconds);
        let mut before_request = run.model.clone();
        before_request.state.edit_cluster().set_restore(None);
        let is_accepted =
            restore::validate_restore_without_saving(&before_request, &[]).is_ok();
        assert_eq!(is_accepted, seconds < 60);
        let decision = plan(&run.model, &turn_at(run.now));
        let stage = decision.state.restore().unwrap().stage.clone();
        match (decision.state.cluster().phase(), stage) {
            (MembersPhase::Formed, RestoreStage::Failed(_)) => "fails",
            (MembersPhase::Formed, _) => decision.service_waiting.unwrap().code(),
            _ => "continues",
        }
    };
    assert_eq!(outcome(15, false), "quorum_may_return");
    assert_eq!(outcome(15, true), "continues");
    assert_eq!(outcome(60, false), "fails");
}

#[test]
fn a_backup_that_cannot_be_restored_changes_nothing() {
    let mut run = Run::new(|_| {});
    let backup = "latest";
    run.model.apply(asked(backup), NOW);
    let decision = plan(&run.model, &turn_at(NOW));
    let prepares = |effect: &Effect| matches!(effect, Effect::PrepareRestore { .. });
    assert!(decision.effects.iter().any(prepares));
    // Checks take minutes if there is much data.
    let plans = plans(&run.model, &decision.waiting);
    let shown = plans.into_iter().find(|it| it.name == "restore").unwrap();
    let why = shown.waiting.unwrap().to_string();
    assert!(why.starts_with("checking backup latest"), "{why}");
    assert_eq!(decision.state.cluster(), run.model.state.cluster());
    let effects = run.model.absorb(decision, NOW);
    let (id, _) = effects.into_iter().find(|(_, it)| prepares(it)).unwrap();
    let outcome = Outcome::Failed {
        why: "damaged".into(),
    };
    run.model.apply(Event::EffectDone { id, outcome }, NOW);
    let decision = plan(&run.model, &turn_at(NOW));
    assert_eq!(decision.state.cluster(), run.model.state.cluster());
    let plans = etcd_planner::plans::plans(&run.model, &decision.waiting);
    let shown = plans.iter().find(|plan| plan.name == "restore").unwrap();
    assert_eq!((shown.phases.len(), shown.errors.len()), (0, 1));
    let stage = decision.state.restore().unwrap().stage.clone();
    assert_eq!(stage, RestoreStage::Failed("damaged".into()));
}

#[test]
fn a_restore_is_taken_back_with_the_data_from_before() {
    let mut run = Run::new(|_| {});
    let old = run.model.state.identity_of(SlotName::of(2)).unwrap();
    let backup = "1";
    run.model.apply(asked(backup), NOW);
    run.model.apply(prepared(NOW), NOW);
    run.finish_staging();
    let decision = plan(&run.model, &turn_at(NOW));
    assert!(decision.state.cluster().phase() == MembersPhase::Stopping);
    let is_quick = |it: &&Effect| matches!(it, Effect::Kill { is_short: true, .. });
    assert_eq!(decision.effects.iter().filter(is_quick).count(), 3);
    run.model.absorb(decision, NOW);
    (0..3).for_each(|pod| run.ends(pod));
    drop(run.decide_and_absorb());
    let command = PlanCommand {
        verb: PlanVerb::Stop,
        part: PlanPart::plan(PlanName::Restore),
        by: "alice".into(),
    };
    run.model.apply(Event::from(command), NOW);
    let restore = run.model.state.restore().unwrap();
    let Some(RestoreSource::Rollback(MemberData { slot, identity })) = restore.source()
    else {
        panic!("{restore:?}");
    };
    // The first pod deletes its old data when it begins the new cluster.
    assert_eq!(
        (slot.pod().slot(), identity.member_id),
        (SlotName::of(2), old.member_id)
    );
}

/// Whatever was restored, and however far it is: a cluster that has formed goes on.
#[test]
fn to_stop_a_restore_never_stops_a_formed_cluster() {
    let model = Run::new(|_| {}).model;
    let current = model.state.cluster().incarnation().unwrap().clone();
    let identity = model.state.identity_of(SlotName::of(1)).unwrap();
    let member = MemberData {
        slot: model.state.slots()[SlotName::of(1)].id(),
        identity: SupersededIdentity {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
        },
    };
    let Event::RestorePrepared { from: backup, .. } = prepared(NOW) else {
        panic!("not prepared");
    };
    let reseed = RestoreSource::Reseed(member);
    let restoring = |from: &RestoreSource| RestoreStage::Restoring(from.clone());
    let failed = || RestoreStage::Failed("full".into());
    let (complete, preparing) = (RestoreStage::Complete, RestoreStage::Checking(None));
    // Whether there is something to stop, and whether the restore is still known then.
    for (stage, can_stop, is_known) in [
        (preparing, true, false),
        (failed(), true, false),
        (restoring(&backup), true, false),
        (restoring(&reseed), true, false),
        (restoring(&backup), false, true),
        (restoring(&reseed), false, true),
        (complete, false, true),
    ] {
        let mut model = model.clone();
        model.apply(asked("1"), NOW);
        let restore = model.state.edit_cluster().edit_restore();
        restore.stage = stage.clone();
        // Members have the data from before until the new ones vote.
        restore.rollback_sources = vec![member];
        // A restore that cannot be stopped any more has replaced another cluster by this one.
        if !can_stop && restore.is_under_way() {
            *model.state.edit_cluster() =
                Cluster::joining(current.clone(), restore.clone());
        }
        let command = PlanCommand {
            verb: PlanVerb::Stop,
            part: PlanPart::plan(PlanName::Restore),
            by: "alice".into(),
        };
        let judged = plan_commands::judge(&model, &command);
        assert_eq!(judged.is_ok(), can_stop, "{stage:?}");
        // Also if the command was judged before.
        model.apply(Event::from(command), NOW);
        assert_eq!(model.state.restore().is_some(), is_known, "{stage:?}");
        let decision = plan(&model, &turn_at(NOW));
        let kills = |effect: &Effect| matches!(effect, Effect::Kill { .. });
        assert!(!decision.effects.iter().any(kills), "{stage:?}");
        assert_eq!(
            decision.state.cluster().incarnation(),
            Some(&current),
            "{stage:?}"
        );
        assert!(decision.state.cluster().is_formed(), "{stage:?}");
    }
}

/// Release 1.0.0 blocked writes with an alarm for a member that does not exist.
#[test]
fn clients_can_write_again_if_the_members_do_not_stop() {
    let mut run = Run::new(|_| {});
    let members = (0..3).map(member_seen).collect::<Vec<_>>();
    for probe in run.model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        answer.members = members.clone();
        answer.errors = vec!["memberID:7 alarm:CORRUPT ".into()];
    }
    let is_disarmed = |model: &Model| {
        let effects = plan(model, &turn_at(NOW)).effects;
        let disarms = |it: &Effect| matches!(it, Effect::Disarm { .. });
        effects.iter().any(disarms)
    };
    assert!(is_disarmed(&run.model));
    run.model.apply(asked("1"), NOW);
    assert!(is_disarmed(&run.model));
    run.model.state.edit_cluster().edit_restore().stage =
        RestoreStage::Failed("full".into());
    assert!(is_disarmed(&run.model));
}

#[test]
fn the_loss_of_all_data_names_the_way_back() {
    let mut run = Run::new(|_| {});
    run.model
        .observed
        .slots
        .values_mut()
        .for_each(|it| it.set_probe(None));
    let told = |model: &Model| {
        service_text(model, &plan(model, &turn_at(NOW))).unwrap_or_default()
    };
    for index in 0..3 {
        assert!(!told(&run.model).contains("restore BACKUP"), "{index}");
        let pod = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap();
        let member_id = pod.membership().member_id().unwrap();
        let why = "its disk was empty".into();
        (*pod.edit_membership(), *pod.edit_launch()) = (
            Membership::Lost {
                member_id,
                why,
                may_return: None,
            },
            None,
        );
    }
    let all = told(&run.model);
    assert!(all.contains("the data of all members is lost"), "{all}");
    assert!(all.contains("`restore BACKUP`"), "{all}");
    run.model.apply(asked("latest"), NOW);
    assert!(!told(&run.model).contains("restore BACKUP"));
}

#[test]
fn a_backup_that_most_members_cannot_restore_is_given_up() {
    let source = |failing: usize| {
        let mut run = Run::new(|_| {});
        run.model.apply(asked("1"), NOW);
        run.model.apply(prepared(NOW), NOW);
        run.finish_staging();
        let decision = plan(&run.model, &turn_at(NOW));
        run.model.absorb(decision, NOW);
        let state = &mut run.model.state;
        assert_eq!(state.cluster().phase(), MembersPhase::Stopping);
        let attempt = Incarnation {
            first_raft_index: None,
            cluster_id: ClusterId(99),
            ..state.cluster().incarnation().unwrap().clone()
        };
        *state.edit_cluster() =
            Cluster::switching(state.restore().unwrap().clone(), Some(attempt));
        for (number, pod) in state.edit_slots().values_mut().enumerate() {
            *pod.edit_membership() = Membership::InitialMember(EnrolledMember {
                member_id: pod.membership().member_id().unwrap(),
                peer_url: format!("http://10.0.0.{number}:2380"),
                launched: true,
                started: false,
            });
            pod.edit_failures().in_a_row = if number < failing { 3 } else { 0 };
            pod.edit_launch().as_mut().unwrap().end = Some(LaunchEnd {
                at: NOW,
                kind: EndKind::Failed,
                why: "cannot restore the data".into(),
            });
        }
        let restore = plan(&run.model, &turn_at(NOW))
            .state
            .restore()
            .unwrap()
            .clone();
        let is_backup = matches!(restore.source(), Some(RestoreSource::Backup { .. }));
        (is_backup, restore.error.is_some())
    };
    assert_eq!(source(1), (true, false));
    assert_eq!(source(2), (false, true));
}

/// Offers may have come for long, since a verification waits for an agent. They say nothing about
/// places that were in use.
#[test]
fn members_begin_anew_on_their_places() {
    let mut run = Run::new(|_| {});
    run.wait(3600);
    run.model.apply(asked("1"), run.now);
    run.model.apply(prepared(run.now), run.now);
    run.finish_staging();
    let decision = plan(&run.model, &turn_at(run.now));
    run.model.absorb(decision, run.now);
    assert_eq!(run.model.state.cluster().phase(), MembersPhase::Stopping);
    let incarnation = run.model.state.cluster().incarnation().unwrap().clone();
    for index in 0..3 {
        run.ends(index);
        let pod = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap();
        *pod.edit_launch() = None;
        *pod.edit_membership() = Membership::InitialMember(EnrolledMember {
            member_id: pod.membership().member_id().unwrap(),
            peer_url: format!("http://10.0.0.{index}:2380"),
            launched: false,
            started: false,
        });
    }
    let restore = run.model.state.restore().unwrap().clone();
    *run.model.state.edit_cluster() = Cluster::switching(restore, Some(incarnation));
    let placed = |run: &Run| {
        let state = plan(&run.model, &turn_at(run.now)).state;
        state
            .slots()
            .values()
            .filter(|pod| pod.placement().is_some())
            .count()
    };
    assert_eq!(placed(&run), 3);
    run.wait(59);
    assert_eq!(placed(&run), 3);
    run.wait(1);
    assert_eq!(
        placed(&run),
        0,
        "the agents are silent, and any other can have the backup"
    );
}

/// An executor that has just ended still holds the volume, and its agent may return only later.
#[test]
fn a_volume_has_to_be_missing_for_a_minute() {
    let mut run = Run::new(|_| {});
    run.ends(0);
    let mut is_kept_after = |seconds: u64| {
        run.wait(seconds);
        run.offers(0, Bundle::default(), Bundle::default(), false);
        let decision = plan(&run.model, &turn_at(run.now));
        let is_kept = decision.state.slots()[SlotName::of(0)]
            .placement()
            .is_some();
        run.model.absorb(decision, run.now);
        is_kept
    };
    assert!(is_kept_after(600));
    assert!(is_kept_after(5));
    assert!(is_kept_after(54));
    assert!(!is_kept_after(1));
}

/// Only where an operator has set the option, and only if most members have lost their data.
#[test]
fn without_a_quorum_the_newest_data_is_taken_after_a_while() {
    let mut run = Run::new(|target| target.reseed_after_ms = Some(600_000));
    for index in [1, 2] {
        let pod = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap();
        *pod.edit_launch() = None;
        run.model
            .update_seen(SlotName::of(index), |it| it.set_probe(None));
    }
    let task = run
        .model
        .seen_mut(SlotName::of(0))
        .and_then(|it| it.task.as_mut())
        .unwrap();
    task.report = Some(Report::new(
        SlotName::of(0),
        PodGeneration::default(),
        Phase::EtcdStarted,
    ));
    let mut probe = run.model.seen(SlotName::of(0)).probe().cloned().unwrap();
    let answer = probe.answer.as_mut().unwrap();
    (answer.leader, answer.linearizable) = (None, false);
    let by = |run: &mut Run, seconds: u64| {
        run.wait(seconds);
        let observation = Observation::Probe(SlotName::of(0), probe.answer.clone());
        run.model.observe_at(observation, run.now);
        let decision = plan(&run.model, &turn_at(run.now));
        decision.state.restore().map(|restore| restore.by.clone())
    };
    assert_eq!(by(&mut run, 1), None);
    assert_eq!(by(&mut run, 9999), None, "their hosts may come back");
    for index in [1, 2] {
        let pod = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(index))
            .unwrap();
        let member_id = pod.membership().member_id().unwrap();
        let why = "its agent is gone".into();
        *pod.edit_membership() = Membership::Lost {
            member_id,
            why,
            may_return: None,
        };
    }
    // After an operator's stop, a disk that is mounted late looks like this loss.
    for stage in [ShutdownStage::Starting, ShutdownStage::Stopped] {
        let shutdown = Shutdown {
            by: "alice".into(),
            is_forced: false,
            stage,
            since: run.now,
        };
        *run.model.state.edit_cluster().edit_shutdown() = Some(shutdown);
        assert_eq!(by(&mut run, 1), None, "{stage:?}");
    }
    *run.model.state.edit_cluster().edit_shutdown() = None;
    assert_eq!(by(&mut run, 1), Some(Initiator::ReseedPolicy));
    run.model.observed.without_quorum_since = Some(run.now);
    assert_eq!(by(&mut run, 599), None);
}
