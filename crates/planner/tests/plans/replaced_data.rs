//! When the executors delete the data that a restore has replaced, once it has a safety backup.

use etcd_conditions::Code;
use etcd_planner::conditions;
use etcd_planner::model::backup_proof::{BackupCheck, Storage};
use etcd_planner::model::observation::Observation;
use etcd_planner::view::volumes;

use super::resizing::Run;
use super::*;
use crate::observing::ObserveAt;

const DURABLE: BackupCheck = BackupCheck::Restorable(Storage::Durable);

/// The copy of etcd-1 is the newest, and has just been saved.
fn saved() -> Run {
    let mut run = Run::restored();
    for (pod, index) in [(0, 19), (1, 20), (2, 19)] {
        run.keeps(pod, (2, index));
    }
    assert_eq!(run.exporter(), Some(1));
    run.upload_ends(Ok(()));
    run
}

/// The catalog changes without a successful listing.
fn check_backups(run: &mut Run, check: &BackupCheck) {
    let ids = run.model.state.backups_of_copies();
    let checks = ids.map(|id| (id.clone(), check.clone())).collect();
    run.model
        .observe_at(Observation::VolumeBackups(checks), run.now);
}

fn codes(run: &Run) -> Vec<Code> {
    let waiting = BTreeMap::new();
    let all = conditions::all(&run.model, &waiting, None, &plans(&run.model, &waiting));
    all.iter().map(|condition| condition.code).collect()
}

#[test]
fn copies_go_only_while_a_proof_lasts() {
    let mut run = saved();
    assert!(run.told_to_delete().is_empty());
    run.lists_store(&DURABLE);
    assert_eq!(run.told_to_delete(), [0, 1, 2]);

    run.wait(56);
    assert!(run.told_to_delete().is_empty());
    run.lists_store(&DURABLE);
    assert_eq!(run.told_to_delete(), [0, 1, 2]);
}

#[test]
fn a_failed_listing_ends_the_proof_and_causes_no_second_backup() {
    let mut run = saved();
    run.lists_store(&DURABLE);
    assert!(!codes(&run).contains(&Code::MemberNote));
    check_backups(&mut run, &BackupCheck::Unconfirmed("no answer".to_owned()));
    assert!(run.requests().is_empty());
    assert!(codes(&run).contains(&Code::MemberNote));
    let outlook = volumes::rows(&run.model)[0].outlook;
    assert!(
        outlook.contains("until the backup store can be listed"),
        "{outlook}"
    );

    check_backups(&mut run, &DURABLE);
    assert!(run.told_to_delete().is_empty());
}

#[test]
fn a_copy_that_is_reported_after_a_listing_needs_another() {
    let mut run = Run::restored();
    (0..2).for_each(|pod| run.keeps(pod, (2, 20)));
    run.wait(60);
    assert!(run.exporter().is_some());
    run.upload_ends(Ok(()));
    run.lists_store(&DURABLE);
    run.keeps(2, (2, 19));
    assert_eq!(run.told_to_delete(), [0, 1]);
    run.lists_store(&DURABLE);
    assert_eq!(run.told_to_delete(), [0, 1, 2]);
}
