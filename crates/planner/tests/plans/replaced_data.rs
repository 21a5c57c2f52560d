//! Tests of when the executors delete the data that a restore has replaced, once a safety backup of
//! that data exists.

use std::time::Duration;

use etcd_conditions::Code;
use etcd_planner::Effect;
use etcd_planner::changes::restore::disk_space;
use etcd_planner::model::backup_proof::{BackupCheck, Storage};
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::state::{RestoreSource, Volume};
use etcd_planner::status::volumes;

use super::lost_hosts::offer_of_place;
use super::resizing::Run;
use super::*;
use crate::observing::ObserveAt;

const DURABLE: BackupCheck = BackupCheck::Restorable(Storage::Durable);
const PINNED_IN_SANDBOX: BackupCheck =
    BackupCheck::Restorable(Storage::Sandbox { is_pinned: true });
const UNPINNED_IN_SANDBOX: BackupCheck =
    BackupCheck::Restorable(Storage::Sandbox { is_pinned: false });
const MB: u64 = 1 << 20;

/// Returns a restored service in which etcd-1 has the newest copy of the replaced data, and has
/// just uploaded it as the safety backup.
fn with_safety_backup() -> Run {
    let mut run = Run::restored();
    for (pod, index) in [(0, 19), (1, 20), (2, 19)] {
        run.report_set_aside_data(pod, (2, index));
    }
    assert_eq!(run.uploading_pod(), Some(1));
    run.end_upload(Ok(()));
    run
}

/// Sets the catalog's state of every safety backup to `check`, without a successful listing of the
/// backup store.
fn set_backup_checks(run: &mut Run, check: &BackupCheck) {
    let ids = run.model.state.backups_of_copies();
    let checks = ids.map(|id| (id.clone(), check.clone())).collect();
    run.model
        .observe_at(Observation::VolumeBackups(checks), run.now);
}

fn condition_codes(run: &Run) -> Vec<Code> {
    let waiting = BTreeMap::new();
    let all = conditions_with(&run.model, &waiting, None);
    all.iter().map(|condition| condition.code).collect()
}

#[test]
fn copies_go_only_while_a_proof_lasts() {
    let mut run = with_safety_backup();
    assert!(run.pods_asked_to_delete().is_empty());
    run.list_store(&DURABLE);
    assert_eq!(run.pods_asked_to_delete(), [0, 1, 2]);

    run.wait(56);
    assert!(run.pods_asked_to_delete().is_empty());
    run.list_store(&DURABLE);
    assert_eq!(run.pods_asked_to_delete(), [0, 1, 2]);
}

#[test]
fn a_failed_listing_ends_the_proof_and_causes_no_second_backup() {
    let mut run = with_safety_backup();
    run.list_store(&DURABLE);
    assert!(!condition_codes(&run).contains(&Code::MemberNote));
    set_backup_checks(&mut run, &BackupCheck::Unconfirmed("no answer".to_owned()));
    assert!(run.volume_requests().is_empty());
    assert!(condition_codes(&run).contains(&Code::MemberNote));
    let outlook = volumes::rows(&run.model)[0].outlook;
    assert!(
        outlook.contains("until the backup store can be listed"),
        "{outlook}"
    );

    set_backup_checks(&mut run, &DURABLE);
    assert!(run.pods_asked_to_delete().is_empty());
}

#[test]
fn a_copy_that_is_reported_after_a_listing_needs_another() {
    let mut run = Run::restored();
    (0..2).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
    run.wait(60);
    assert!(run.uploading_pod().is_some());
    run.end_upload(Ok(()));
    run.list_store(&DURABLE);
    run.report_set_aside_data(2, (2, 19));
    assert_eq!(run.pods_asked_to_delete(), [0, 1]);
    run.list_store(&DURABLE);
    assert_eq!(run.pods_asked_to_delete(), [0, 1, 2]);
}

/// Returns a restored service whose safety backup is only in the scheduler's sandbox, so that
/// etcd-1 keeps its copy of the replaced data as a spare.
fn with_spare_copy() -> Run {
    let mut run = with_safety_backup();
    run.list_store(&PINNED_IN_SANDBOX);
    assert_eq!(run.pods_asked_to_delete(), [0, 2]);
    for pod in [0, 2] {
        run.report_volume(pod, |report| report.kept = Some(Vec::new()));
    }
    assert!(run.volume_requests().is_empty());
    run
}

/// Makes the executor of etcd-1 report these sizes, in MB. Its volume has 5120 MB.
fn report_disk(run: &mut Run, free: u64, data: u64, set_aside: u64) {
    let pod = SlotName::of(1);
    let report = etcd_launch::RoomReport {
        format: etcd_launch::FORMAT,
        pod,
        generation: run.model.state.slots()[pod].generation(),
        volume_free_bytes: free * MB,
        snapshot_bytes: Some(free * MB),
        log_end: None,
        data_bytes: Some(data * MB),
        set_aside_bytes: Some(set_aside * MB),
        is_paused: false,
        etcd: None,
    };
    run.model.apply(Event::RoomTold(report), run.now);
}

#[test]
fn the_spare_copy_is_listed_and_nothing_waits_for_it() {
    let run = with_spare_copy();
    let outlook = volumes::rows(&run.model)[1].outlook;
    assert!(
        outlook.contains("only in the scheduler's sandbox"),
        "{outlook}"
    );
    assert_eq!(condition_codes(&run), condition_codes(&Run::new(|_| {})));
    assert!(!run.restore_plan().is_active());
    assert_eq!(run.model.needs_listing_after(), None);
}

#[test]
fn the_spare_copy_goes_with_the_pin_or_for_a_durable_store() {
    for check in [UNPINNED_IN_SANDBOX, DURABLE] {
        let mut run = with_spare_copy();
        set_backup_checks(&mut run, &check);
        assert!(run.pods_asked_to_delete().is_empty());
        run.list_store(&check);
        assert_eq!(run.pods_asked_to_delete(), [1], "{check:?}");
    }
}

#[test]
fn the_spare_copy_is_saved_again_unless_its_backup_was_deleted_on_purpose() {
    for (check, is_deleted) in [
        (BackupCheck::Lost("it is missing".to_owned()), false),
        (BackupCheck::Deleted, true),
    ] {
        let mut run = with_spare_copy();
        set_backup_checks(&mut run, &check);
        let request = run.volume_requests().remove(&1).unwrap();
        assert_eq!(request.releases.len(), usize::from(is_deleted), "{check:?}");
        assert_eq!(request.export.is_some(), !is_deleted, "{check:?}");
    }
}

#[test]
fn the_spare_copy_goes_when_its_member_needs_the_space() {
    for (free, data, set_aside, is_deleted_now) in [
        (100_000, 1000, 1000, false),
        // With the spare copy, the volume has no space for a defragmentation.
        (100_000, 1900, 1000, true),
        // Other files have filled the agent's disk.
        (1400, 1000, 1000, true),
    ] {
        let mut run = with_spare_copy();
        report_disk(&mut run, free, data, set_aside);
        run.list_store(&PINNED_IN_SANDBOX);
        let request = run.volume_requests().remove(&1).unwrap_or_default();
        assert_eq!(
            (!request.releases.is_empty(), request.needs_space),
            (is_deleted_now, is_deleted_now),
            "{free} {data}"
        );
    }
}

#[test]
fn the_spare_copy_goes_before_its_volume_shrinks() {
    const POD: SlotName = SlotName::of(1);
    let waits = |run: &mut Run| {
        let decision = run.decide_and_absorb();
        let reason = decision.waiting.get(&POD).map(ToString::to_string);
        reason.is_some_and(|reason| reason.contains("the new node.disk"))
    };
    // The member's data and the spare copy have 1000 MB each.
    for (size, is_deleted_now, is_awaited) in [
        (4000, false, false),
        (3000, true, false),
        (1800, true, true),
    ] {
        let mut run = with_spare_copy();
        report_disk(&mut run, 100_000, 1000, 1000);
        // The other members' volumes already have the new size.
        for pod in [0, 2].map(SlotName::of) {
            let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
            slot.edit_placement().needs.volume = Megabytes(size);
        }
        run.wants(|target| target.needs.volume = Megabytes(size));
        assert_eq!(waits(&mut run), is_awaited, "{size}");
        assert_eq!(
            run.model.needs_listing_after().is_some(),
            is_deleted_now,
            "{size}"
        );
        if is_awaited {
            run.list_store(&PINNED_IN_SANDBOX);
            let request = run.volume_requests().remove(&1).unwrap();
            assert!(request.needs_space && request.releases.len() == 1);
            assert!(waits(&mut run));
            run.report_volume(1, |report| report.kept = Some(Vec::new()));
            assert!(!waits(&mut run));
        }
    }
}

#[test]
fn another_volume_keeps_the_spare_copy_if_the_best_has_no_space() {
    let mut run = with_safety_backup();
    report_disk(&mut run, 100, 1000, 1000);
    run.list_store(&PINNED_IN_SANDBOX);
    assert_eq!(run.pods_asked_to_delete(), [0, 1]);
}

/// Returns a service with a second restore requested, whose backup of `megabytes` MB has passed its
/// check. The disk of etcd-1 has 1000 MB free, and holds a spare copy of 1500 MB.
fn next_restore(megabytes: u64) -> Run {
    let mut run = with_spare_copy();
    let restore = Command::Restore {
        backup: "2".into(),
        deletes_old: false,
        without_saving: false,
        fenced: Vec::new(),
    };
    run.model.apply(restore.by("alice"), run.now);
    (0..3).for_each(|pod| run.report_disk(pod, 1 << 40, 0));
    report_disk(&mut run, 1000, 100, 1500);
    let from = super::staged_restore::backup("2", megabytes * MB);
    run.model.apply(
        Event::RestorePrepared {
            since: run.now,
            from,
        },
        run.now,
    );
    run
}

#[test]
fn the_next_restore_takes_the_space_of_the_spare_copy_only_if_it_needs_it() {
    let mut small = next_restore(10);
    small.list_store(&PINNED_IN_SANDBOX);
    let request = small.volume_requests().remove(&1).unwrap();
    assert!(request.stage.is_some() && request.releases.is_empty());

    let mut large = next_restore(1100);
    let disk = disk_space::available_space(&large.model, SlotName::of(1)).unwrap();
    assert_eq!(disk.free_bytes, 2500 * MB);
    large.list_store(&PINNED_IN_SANDBOX);
    let request = large.volume_requests().remove(&1).unwrap();
    assert!(
        request.stage.is_none() && request.needs_space && request.releases.len() == 1
    );
    large.report_volume(1, |report| report.kept = Some(Vec::new()));
    large.finish_staging();
    let phase = large.decide_and_absorb().state.cluster().phase();
    assert_eq!(phase, etcd_planner::model::state::MembersPhase::Stopping);
}

#[test]
fn a_restore_does_not_wait_for_a_deletion_that_does_not_come() {
    let mut run = next_restore(1100);
    drop(run.decide_and_absorb());
    run.wait(70);
    let outcome = run.restore_outcome();
    assert!(
        outcome.contains("has space for a backup of 1000 MB"),
        "{outcome}"
    );
}

/// Returns a restored service whose safety backup is stored. A voter was replaced before the
/// restore, and its old volume has not been offered since.
fn with_earlier_voter() -> Run {
    let mut run = Run::restored();
    let member = etcd_launch::SupersededIdentity {
        cluster_id: ClusterId(1),
        member_id: member_id(5),
    };
    let placement = pod(5).placement().cloned().unwrap();
    let left =
        Volume::left_by(etcd_launch::PodIndex(1), placement, NOW, "").used_by(member);
    run.model.state.edit_left_volumes().push(left);
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
    assert!(run.uploading_pod().is_some());
    run.end_upload(Ok(()));
    run.wait(10);
    drop(run.decide_and_absorb());
    run
}

#[test]
fn the_volume_of_an_earlier_voter_goes_if_the_safety_backup_was_deleted_on_purpose() {
    let lost = BackupCheck::Lost("it is missing".to_owned());
    for (check, is_deleted_now) in [(BackupCheck::Deleted, true), (lost.clone(), false)] {
        let mut run = with_earlier_voter();
        run.list_store(&DURABLE);
        (0..3).for_each(|pod| {
            run.report_volume(pod, |report| report.kept = Some(Vec::new()))
        });
        drop(run.decide_and_absorb());
        set_backup_checks(&mut run, &check);
        drop(run.decide_and_absorb());

        // After a restart, the scheduler no longer knows why the backup is gone.
        run.restart();
        set_backup_checks(&mut run, &lost);
        for pod in (0..3).map(SlotName::of) {
            run.model
                .update_seen(pod, |seen| seen.set_healthy_since(Some(Timestamp(1))));
        }
        let offer = offer_of_place(SlotName::of(5), run.now);
        run.model.apply(Event::Offers(vec![offer]), run.now);
        let decision = run.decide_and_absorb();
        let mut effects = decision.effects.iter();
        let is_released = effects.any(|effect| matches!(effect, Effect::Release { .. }));
        assert_eq!(is_released, is_deleted_now, "{check:?}: {decision}");
    }
}

#[test]
fn the_volume_of_an_earlier_voter_relies_on_the_safety_backup_of_its_cluster() {
    let mut run = with_earlier_voter();
    let row = |run: &Run| volumes::rows(&run.model).pop().unwrap();
    assert!(
        row(&run).outlook.contains("a listing of the backup store"),
        "{:?}",
        row(&run)
    );
    set_backup_checks(&mut run, &BackupCheck::Lost("it is missing".to_owned()));
    assert!(!row(&run).is_deletable);
}

/// Returns a service in which a restore with `--delete-old-data` has saved the replaced data, and
/// no member of the new cluster has started yet.
fn waiting_for_space() -> Run {
    let mut run = Run::restoring(5000 * MB, |_| {});
    drop(run.decide_and_absorb());
    (0..3).for_each(|pod| run.ends(pod));
    drop(run.decide_and_absorb());
    run.model.state.edit_cluster().edit_restore().deletes_old = true;
    let offers = (0..3).map(|pod| offer_of_place(SlotName::of(pod), NOW));
    run.model.apply(Event::Offers(offers.collect()), NOW);
    drop(run.decide_and_absorb());
    for (pod, index) in [(0, 19), (1, 20), (2, 19)] {
        let launch = run.model.state.slots()[SlotName::of(pod)].launch().unwrap();
        let status = TaskStatus {
            task_id: launch.task_id.clone(),
            agent_id: None,
            verdict: TaskVerdict::Alive(TaskState::Running),
            words: "TASK_RUNNING".into(),
            report: None,
        };
        run.model.apply(Event::TaskStatus(status), run.now);
        run.report_set_aside_data(pod, (2, index));
    }
    assert_eq!(run.uploading_pod(), Some(1));
    run.end_upload(Ok(()));
    drop(run.decide_and_absorb());
    run
}

#[test]
fn members_that_wait_for_space_roll_back_if_the_safety_backup_gets_no_proof() {
    let fails: fn(&mut Run) =
        |run| set_backup_checks(run, &BackupCheck::Unconfirmed("no answer".to_owned()));
    let is_slow: fn(&mut Run) = |run| {
        let listing = super::hosts::listing(
            &run.model,
            Timestamp(run.now.0 - 70_000),
            Duration::from_secs(70),
            &DURABLE,
        );
        run.model.observe_at(listing, run.now);
    };
    let hangs: fn(&mut Run) = |_| {};
    for (list, cause) in [
        (fails, "no answer"),
        (is_slow, "takes more than 50 s"),
        (hangs, "takes more than 50 s"),
    ] {
        let mut run = waiting_for_space();
        run.wait(100);
        list(&mut run);
        assert!(run.pods_asked_to_delete().is_empty());
        assert_eq!(run.model.state.restore().unwrap().error, None);

        run.wait(20);
        assert!(run.pods_asked_to_delete().is_empty());
        let restore = run.model.state.restore().unwrap();
        assert!(
            matches!(restore.source(), Some(RestoreSource::Rollback(member)) if member.slot.pod().0 == 1),
            "{cause}: {restore:?}"
        );
        let error = restore.error.as_ref().unwrap();
        assert!(error.contains(cause), "{error}");

        // The backup store recovers only after the rollback has begun, so no data may be deleted.
        set_backup_checks(&mut run, &DURABLE);
        run.list_store(&DURABLE);
        assert!(run.pods_asked_to_delete().is_empty());
        assert!((0..3).all(|pod| run.copies(pod)[0].found.is_some()));
    }
}

#[test]
fn a_restore_does_not_roll_back_to_data_that_it_has_released() {
    let mut run = waiting_for_space();
    run.list_store(&DURABLE);
    assert_eq!(run.pods_asked_to_delete(), [0, 1, 2]);
    assert!(
        run.model
            .state
            .restore()
            .unwrap()
            .rollback_sources
            .is_empty()
    );

    set_backup_checks(&mut run, &BackupCheck::Unconfirmed("no answer".to_owned()));
    drop(run.decide_and_absorb());
    run.wait(120);
    assert_eq!(run.decide_and_absorb().state.restore().unwrap().error, None);
}
