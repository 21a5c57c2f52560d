//! Tests of restores with a host that is off or with little disk space, and of the volumes that
//! such restores leave behind.

use etcd_planner::Effect;
use etcd_planner::changes::restore::disk_space::{self, RestoreFlags};
use etcd_planner::commands::validation::Command;
use etcd_planner::model::state::{
    Initiator, MembersPhase, Paused, RestoreSource, StopCause, Volume,
};
use etcd_planner::plans::Status;

use super::lost_hosts::{lose_agent_of, offer_of_place, silence};
use super::resizing::Run;
use super::*;

const AWAY_POD: SlotName = SlotName::of(2);
const MB: u64 = 1 << 20;

fn restore(fenced: &[SlotName]) -> Command {
    Command::Restore {
        backup: "1".into(),
        deletes_old: false,
        without_saving: false,
        fenced: fenced.to_vec(),
    }
}

fn send(run: &mut Run, command: Command) {
    let (event, _) = command.validate(&run.model, "alice".into()).unwrap();
    run.model.apply(event, run.now);
}

fn stop_restore(run: &mut Run) {
    send(
        run,
        Command::TellPlan {
            verb: PlanVerb::Stop,
            part: PlanPart::plan(PlanName::Restore),
        },
    );
}

/// Returns a service with a restore that fences the unreachable etcd-2. The backup has passed its
/// check, and the other disks have `free_bytes` free.
fn fenced_restore(free_bytes: u64) -> Run {
    let mut run = Run::new(|_| {});
    (0..2).for_each(|pod| run.report_disk(pod, free_bytes, 0));
    lose_agent_of(&mut run, AWAY_POD);
    silence(&mut run, AWAY_POD);
    send(&mut run, restore(&[AWAY_POD]));
    let from = RestoreSource::Backup {
        id: "1".into(),
        path: "/x".into(),
        newer_revisions: 1,
        bytes: MB,
    };
    run.model
        .apply(Event::RestorePrepared { since: NOW, from }, NOW);
    drop(run.decide_and_absorb());
    run
}

#[test]
fn a_fence_takes_effect_only_when_the_others_have_stopped() {
    let failed = fenced_restore(MB);
    let mut stopped = fenced_restore(1 << 40);
    stopped.ends(0);
    drop(stopped.decide_and_absorb());
    stop_restore(&mut stopped);
    for mut run in [failed, stopped] {
        assert_eq!(run.restore_plan().errors.len(), 1);
        let state = run.decide_and_absorb().state;
        assert!(state.cluster().is_formed() && state.replaced_clusters().is_empty());
        assert_eq!(
            state.identity_of(AWAY_POD),
            Run::new(|_| {}).model.state.identity_of(AWAY_POD)
        );
        assert!(state.slots()[AWAY_POD].runs() && state.left_volumes().is_empty());
    }

    let mut run = fenced_restore(1 << 40);
    let volume = run.model.state.reservation_of(AWAY_POD).cloned().unwrap();
    (0..2).for_each(|pod| run.ends(pod));
    let state = run.decide_and_absorb().state;
    assert!(state.cluster().phase() == MembersPhase::Forming);
    assert_eq!(state.reservation_of(AWAY_POD), None);
    assert_eq!(state.unread_volumes(), [volume].into());
}

#[test]
fn the_remedy_for_a_member_that_cannot_stop_is_a_command() {
    let mut run = Run::restoring(5000 * MB, |_| {});
    drop(run.decide_and_absorb());
    (0..2).for_each(|pod| run.ends(pod));
    lose_agent_of(&mut run, AWAY_POD);
    silence(&mut run, AWAY_POD);
    let decision = run.decide_and_absorb();
    let service_waiting = decision.service_waiting.as_ref();
    let conditions = conditions_with(&run.model, &decision.waiting, service_waiting);
    let stop = conditions
        .iter()
        .flat_map(|condition| &condition.remedies)
        .flat_map(|remedy| &remedy.actions)
        .find(|action| action.to_string() == "`plan stop restore`");
    let stop = stop.unwrap_or_else(|| panic!("{conditions:?}"));
    send(&mut run, etcd_planner::status::command_for(stop).unwrap());
    drop(run.decide_and_absorb());
    assert_eq!(run.restore_plan().errors.len(), 1);
}

#[test]
fn the_request_is_refused_for_what_would_fail_it_later() {
    let mut run = Run::new(|_| {});
    let refusal = |run: &Run, fenced| {
        restore(fenced)
            .validate(&run.model, String::new())
            .unwrap_err()
            .to_string()
    };
    let all = [0, 1, 2].map(SlotName::of);
    assert!(refusal(&run, &all).contains("all members that have it are fenced"));
    for slot in run.model.state.edit_slots().values_mut().skip(1) {
        *slot.edit_paused() = Some(Paused {
            since: NOW,
            by: Initiator::Operator("bob".into()),
        });
    }
    assert!(refusal(&run, &[]).contains("etcd-1 is paused"));
}

#[test]
fn a_volume_from_a_scale_in_is_unread_after_a_restore() {
    let placement = pod(3).placement().cloned().unwrap();
    let volume = placement.reservation_id.clone();
    let mut run = Run::restoring(5000 * MB, |model| {
        model.state.edit_left_volumes().push(
            Volume::left_by(etcd_launch::PodIndex(3), placement, NOW, "decommissioned")
                .retained_for_operator(),
        );
    });
    drop(run.decide_and_absorb());
    (0..3).for_each(|pod| run.ends(pod));
    assert_eq!(
        run.decide_and_absorb().state.unread_volumes(),
        [volume].into()
    );
}

#[test]
fn an_unread_volume_is_destroyed_unsaved_only_if_it_is_discarded() {
    let (mut run, former) = (Run::new(|_| {}), SlotName::of(3));
    let placement = pod(former.pod().0).placement().cloned().unwrap();

    run.model.state.edit_left_volumes().push(
        Volume::left_by(former.pod(), placement, NOW, "fenced")
            .unused()
            .unread(),
    );
    let plan = PlanName::Decommission;
    let resume = Event::from(PlanCommand {
        verb: PlanVerb::Continue,
        part: PlanPart::plan(plan),
        by: "alice".into(),
    });
    for (command, is_destroyed) in [
        (Event::Tick, false),
        (resume, false),
        (Command::DiscardVolumes { pod: former }.by("alice"), true),
    ] {
        run.model.apply(command, NOW);
        run.model
            .apply(Event::Offers(vec![offer_of_place(former, NOW)]), NOW);
        let effects = run.decide_and_absorb().effects;
        assert_eq!(
            effects
                .iter()
                .any(|effect| matches!(effect, Effect::Release { .. })),
            is_destroyed
        );
    }
}

#[test]
fn the_space_check_counts_wal_files_and_the_safety_backup() {
    for (free_mb, deletes_old, without_saving, fits) in [
        (222, false, false, true),
        (221, false, false, false),
        (158, false, true, true),
        (157, false, true, false),
        (132, true, false, true),
        (127, true, false, false),
    ] {
        let mut run = Run::new(|_| {});
        run.report_disk(0, free_mb * MB, 160 * MB);
        let disks = [(
            SlotName::of(0),
            run.model.seen(SlotName::of(0)).disk_space_report.unwrap(),
        )];
        let flags = RestoreFlags {
            fenced: &[],
            deletes_old,
            without_saving,
        };
        assert_eq!(
            disk_space::validate_all(&run.model.target, disks, 30 * MB, flags, true)
                .is_ok(),
            fits,
            "{free_mb} MB"
        );
    }
}

#[test]
fn a_complete_restore_stays_complete_during_an_update() {
    let mut run = Run::restored();
    run.model.state.edit_replaced().clear();
    let slot = run.model.state.edit_slots().get_mut(AWAY_POD).unwrap();
    slot.edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Roll);
    assert_eq!(run.restore_plan().status, Status::Complete);
}

#[test]
fn a_safety_backup_is_pointed_to_only_if_the_cluster_was_down() {
    for responding_members in [3, 0] {
        let mut run = Run::restored();
        run.model
            .state
            .edit_cluster()
            .edit_restore()
            .rollback_sources
            .truncate(responding_members);
        (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
        assert!(run.uploading_pod().is_some());
        run.end_upload(Ok(()));
        assert_eq!(
            run.model
                .state
                .restore()
                .unwrap()
                .saved_newer_data_at
                .is_some(),
            responding_members == 0
        );
    }
}

#[test]
fn a_rollback_does_not_repeat_a_kill_that_was_lost() {
    let mut run = fenced_restore(1 << 40);
    stop_restore(&mut run);
    run.model.in_flight.clear();
    run.wait(11);
    let decision = run.decide_and_absorb();
    assert!(
        !decision
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Kill { .. }))
    );
    assert!(
        decision.state.slots().values().all(|slot| slot
            .running()
            .unwrap()
            .stop_asked
            .is_none())
    );
}

#[test]
fn expendable_data_is_discarded_before_a_restore_gives_up_for_lack_of_space() {
    for is_expendable in [false, true] {
        let mut run = Run::restoring(5000 * MB, |_| {});
        drop(run.decide_and_absorb());
        (0..3).for_each(|pod| run.ends(pod));
        drop(run.decide_and_absorb());
        run.model.state.edit_cluster().edit_restore().deletes_old = true;
        run.copies(0)[0].origin.is_expendable = is_expendable;
        // Two more volumes have copies of the replaced data whose upload has not been tried yet.
        for agent in [3, 4] {
            let mut volume = Volume::left_by(
                etcd_launch::PodIndex(agent),
                pod(agent).placement().cloned().unwrap(),
                NOW,
                "",
            );
            volume.edit_contents().copies = run.copies(0).clone();
            run.model.state.edit_left_volumes().push(volume);
        }
        let replaced = &mut run.model.state.edit_replaced()[0];
        (replaced.failures.in_a_row, replaced.failures.last) =
            (3, Some("read-only".into()));
        assert_eq!(
            run.decide_and_absorb()
                .state
                .restore()
                .unwrap()
                .error
                .is_none(),
            is_expendable
        );
    }
}

/// A member may accept writes between its last probe answer and its stop, so the WAL positions that
/// the executors report decide which data is the newest.
#[test]
fn a_rollback_starts_from_the_longest_reported_log() {
    for (log_ends, newest_pod, was_silent) in [
        ([13, 12, 11], 0, false),
        ([11, 13, 12], 1, false),
        ([11, 12, 13], 2, false),
        ([13, 12, 11], 0, true),
    ] {
        let mut run = Run::restoring(5000 * MB, |_| {});
        drop(run.decide_and_absorb());
        (0..3).for_each(|pod| run.ends(pod));
        drop(run.decide_and_absorb());
        let offers = (0..3).map(|pod| offer_of_place(SlotName::of(pod), NOW));
        run.model.apply(Event::Offers(offers.collect()), NOW);
        drop(run.decide_and_absorb());
        if was_silent {
            let sources = &mut run
                .model
                .state
                .edit_cluster()
                .edit_restore()
                .rollback_sources;
            sources.retain(|source| source.slot.pod().0 != newest_pod);
        }
        for (pod, index) in (0..).zip(log_ends) {
            run.report_set_aside_data(pod, (2, index));
        }
        drop(run.decide_and_absorb());
        stop_restore(&mut run);
        let source = run.model.state.restore().unwrap().source();
        assert!(
            matches!(source, Some(RestoreSource::Rollback(member)) if member.slot.pod().0 == newest_pod),
            "{log_ends:?}: {source:?}"
        );
    }
}
