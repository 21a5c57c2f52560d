//! Tests in which members serve clients but do not answer the scheduler. The scheduler must not
//! replace them or restore over their data because of that.

use std::time::Duration;

use etcd_launch::{EtcdSigns, FORMAT, LogPosition, PodGeneration, RoomReport};
use etcd_planner::changes::restore::{self, RestoreRefusal};
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::NoAnswer;

use super::resizing::Run;
use super::*;
use crate::observing::ObserveAt;

/// Makes the executor of `pod` report whether its etcd serves clients.
fn report_serving(run: &mut Run, pod: u16, serves: bool) {
    let report = RoomReport {
        format: FORMAT,
        pod: SlotName::of(pod),
        generation: PodGeneration::default(),
        volume_free_bytes: 1 << 30,
        snapshot_bytes: None,
        log_end: (!serves).then_some(LogPosition { term: 2, index: 11 }),
        data_bytes: None,
        set_aside_bytes: None,
        is_paused: false,
        etcd: Some(EtcdSigns {
            serves,
            open_files: None,
        }),
    };
    run.model.apply(Event::RoomTold(report), run.now);
}

/// Makes the probe of `pod` fail. With `wants_user`, etcd rejects it for lack of authentication.
fn fail_probe(run: &mut Run, pod: u16, wants_user: bool) {
    let why = "no answer".to_owned();
    let answer = Err(NoAnswer { why, wants_user });
    run.model
        .observe_at(Observation::Probe(SlotName::of(pod), answer), run.now);
}

/// Returns the members that a restore's refusal names as serving or possibly serving.
fn possibly_serving_members(refused: Result<(), RestoreRefusal>) -> Option<String> {
    match refused {
        Err(
            RestoreRefusal::MayServe(members) | RestoreRefusal::RecentlyServed(members),
        ) => Some(members),
        _ => None,
    }
}

#[test]
fn nothing_is_restored_over_what_clients_are_served_from() {
    let restore_blockers = |run: &Run| {
        possibly_serving_members(restore::validate_backup_restore(&run.model, &[]))
    };
    let unsaved_restore_blockers = |run: &Run| {
        possibly_serving_members(restore::validate_restore_without_saving(
            &run.model,
            &[],
        ))
    };
    let mut run = Run::new(|_| {});
    // A normal restore is allowed, because it saves the current data first.
    assert_eq!(restore_blockers(&run), None);
    assert!(unsaved_restore_blockers(&run).is_some());

    (0..3).for_each(|pod| fail_probe(&mut run, pod, true));
    assert_eq!(
        restore_blockers(&run).as_deref(),
        Some("etcd-0, etcd-1, etcd-2")
    );

    // Silence does not prove that the members serve no clients, so only a restore that tries to
    // save the current data is allowed.
    (0..3).for_each(|pod| fail_probe(&mut run, pod, false));
    assert_eq!(restore_blockers(&run), None);
    let silent_members = "etcd-0 (no answer), etcd-1 (no answer), etcd-2 (no answer)";
    assert_eq!(
        unsaved_restore_blockers(&run).as_deref(),
        Some(silent_members)
    );

    report_serving(&mut run, 1, true);
    assert_eq!(restore_blockers(&run).as_deref(), Some("etcd-1"));
    (0..2).for_each(|pod| report_serving(&mut run, pod, false));
    assert_eq!(unsaved_restore_blockers(&run), None);
    // The executors' reports soon become too old to count as evidence.
    run.wait(60);
    assert!(unsaved_restore_blockers(&run).is_some());
}

/// The only voter of a growing cluster may be serving. A lost learner does not count against its
/// quorum.
#[test]
fn a_lost_learner_is_no_missing_vote() {
    let mut run = Run::new(|_| {});
    run.model.state.edit_slots().remove(SlotName::of(2));
    let learner = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    let member_id = learner.membership().member_id().unwrap();
    let why = "its volume is read-only".to_owned();
    *learner.edit_membership() = Membership::Lost {
        member_id,
        why: why.into(),
        may_return: None,
    };
    *learner.edit_launch() = None;
    fail_probe(&mut run, 0, false);
    assert!(
        possibly_serving_members(restore::validate_restore_without_saving(
            &run.model,
            &[]
        ))
        .is_some()
    );
}

#[test]
fn a_member_that_serves_is_not_down() {
    let mut run = Run::new(|target| target.replace_after_ms = Some(20_000));
    let mut is_replaced = |serves: bool| {
        for _ in 0..10 {
            run.wait(10);
            fail_probe(&mut run, 1, false);
            report_serving(&mut run, 1, serves);
            for pod in [0, 2].map(SlotName::of) {
                run.model
                    .observe_at(Observation::Probe(pod, Ok(answer(pod))), run.now);
            }
            let decision = plan(&run.model, &turn_at(run.now));
            run.model.absorb(decision, run.now);
            if run.model.state.slots()[SlotName::of(1)]
                .replacement()
                .request()
                .is_some()
            {
                return true;
            }
        }
        false
    };
    assert!(!is_replaced(true));
    assert!(is_replaced(false));
}

fn status_text(run: &Run) -> String {
    service_text_at(&run.model, run.now)
}

fn advance_clock(run: &mut Run, seconds: u64) {
    run.now = run.now.plus(std::time::Duration::from_secs(seconds));
    run.model.apply(Event::Tick, run.now);
}

#[test]
fn the_last_report_of_a_dead_host_is_no_evidence() {
    let mut run = Run::new(|_| {});
    (0..3).for_each(|pod| report_serving(&mut run, pod, true));
    advance_clock(&mut run, 1);
    (0..3).for_each(|pod| fail_probe(&mut run, pod, false));
    advance_clock(&mut run, 6);
    assert!(
        status_text(&run).starts_with("not known whether"),
        "{}",
        status_text(&run)
    );
    report_serving(&mut run, 1, true);
    assert!(
        status_text(&run).starts_with("the members have a quorum"),
        "{}",
        status_text(&run)
    );
}

#[test]
fn refusals_advise_nothing_that_cannot_help() {
    let mut run = Run::new(|_| {});
    (0..3).for_each(|pod| fail_probe(&mut run, pod, true));
    let refusal =
        restore::validate_backup_restore(&run.model, &[0, 1, 2].map(SlotName::of))
            .unwrap_err();
    assert!(!refusal.to_string().contains("--fenced"), "{refusal}");
    let refusal =
        etcd_planner::changes::pause::judge(&run.model, SlotName::of(0)).unwrap_err();
    assert!(!refusal.to_string().contains("Bring back"), "{refusal}");
}

/// etcd-0 is the only member left, and its WAL ends at term 2, index 11.
#[test]
fn advice_and_reseed_after_take_the_newest_of_volumes_and_backups() {
    let cluster_id = answer(SlotName::of(0)).cluster_id;
    let backup = |term, index| {
        StoredBackups::Listed(vec![StoredBackup {
            position: Some(LogPosition { term, index }),
            ..StoredBackup::new(cluster_id, "b".into())
        }])
    };
    let member = Some("the data of etcd-0");
    for (newest, advice, restored) in [
        (StoredBackups::default(), "`reseed etcd-0`", member),
        (backup(2, 11), "`reseed etcd-0`", member),
        (
            backup(2, 12),
            "A backup is newer than the remaining data: `restore b --without-saving-present-data`",
            Some("b"),
        ),
        (backup(3, 10), "`restore b ", Some("b")),
        (StoredBackups::Pending, "Reading the newest backup", None),
        (
            StoredBackups::Unreadable("timeout".into()),
            "backup store first",
            None,
        ),
    ] {
        let mut run = Run::new(|_| {});
        (0..3).for_each(|pod| fail_probe(&mut run, pod, false));
        for pod in [1, 2].map(SlotName::of) {
            let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
            *slot.edit_launch() = None;
            slot.edit_placement().notes.host_gone = true;
        }
        report_serving(&mut run, 0, false);
        run.model.observe_at(Observation::Backups(newest), run.now);
        advance_clock(&mut run, 10);
        assert!(status_text(&run).contains(advice), "{}", status_text(&run));
        run.model.target.reseed_after_ms = Some(1000);
        let decision = etcd_planner::plan(&run.model, &turn_at(run.now));
        assert_eq!(
            decision.state.restore().map(|it| it.what.as_str()),
            restored
        );
    }
}

#[test]
fn members_that_return_after_a_long_outage_get_time_for_an_election() {
    let mut run = Run::new(|_| {});
    (0..3).for_each(|pod| fail_probe(&mut run, pod, false));
    advance_clock(&mut run, 600);
    for slot in run.model.state.edit_slots().values_mut() {
        slot.edit_launch().as_mut().unwrap().issued = run.now;
    }
    for (seconds, is_deadlocked) in [(5, false), (300, true)] {
        advance_clock(&mut run, seconds);
        for pod in 0..3 {
            fail_probe(&mut run, pod, false);
            report_serving(&mut run, pod, false);
        }
        let text = service_text(&run.model, &plan(&run.model, &turn_at(run.now)))
            .unwrap_or_default();
        assert_eq!(text.contains("for minutes"), is_deadlocked, "{text}");
    }
}

/// Returns a service in which etcd-0 is the only member left, and the backup store was observed as
/// `backups`.
fn sole_survivor_with(backups: StoredBackups) -> Run {
    let mut run = Run::new(|_| {});
    (0..3).for_each(|pod| fail_probe(&mut run, pod, false));
    for pod in [1, 2].map(SlotName::of) {
        let slot = run.model.state.edit_slots().get_mut(pod).unwrap();
        *slot.edit_launch() = None;
        slot.edit_placement().notes.host_gone = true;
    }
    report_serving(&mut run, 0, false);
    let now = MonotonicTime::new(run.now, Duration::ZERO);
    run.model.observe(Observation::Backups(backups), now, now);
    run.model.target.reseed_after_ms = Some(1000);
    run
}

fn is_recovered_by_policy(run: &Run) -> bool {
    let decision = etcd_planner::plan(&run.model, &turn_at(run.now));
    decision.state.restore().is_some()
}

fn backup_of_current_cluster() -> StoredBackup {
    let run = Run::new(|_| {});
    let cluster = run.model.state.cluster().incarnation().unwrap();
    StoredBackup::new(cluster.cluster_id, "b".into())
}

#[test]
fn the_wait_for_the_backups_ends_with_a_next_step_and_no_automatic_reseed() {
    let unread = StoredBackups::Listed(vec![backup_of_current_cluster()]);
    for backups in [StoredBackups::Pending, unread] {
        let mut run = sole_survivor_with(backups);
        for (seconds, has_next_step) in [(100, false), (30, true)] {
            advance_clock(&mut run, seconds);
            fail_probe(&mut run, 0, false);
            report_serving(&mut run, 0, false);
            let text = status_text(&run);
            assert_eq!(text.contains("`reseed etcd-0`"), has_next_step, "{text}");
            assert_eq!(text.contains("`backup list`"), has_next_step, "{text}");
            assert!(!is_recovered_by_policy(&run));
        }
    }
}

#[test]
fn a_full_store_is_ranked_and_its_repair_comes_first() {
    let mut backup = backup_of_current_cluster();
    backup.position = Some(LogPosition { term: 2, index: 12 });
    backup.unstored_changes = Some("120 MB are free".into());
    let mut run = sole_survivor_with(StoredBackups::Listed(vec![backup]));
    advance_clock(&mut run, 10);
    let text = status_text(&run);
    let (repair, restore) = (text.find("Free space"), text.find("`restore b "));
    assert!(repair.is_some() && repair < restore, "{text}");
    assert!(!is_recovered_by_policy(&run));
}
