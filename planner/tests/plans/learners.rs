//! A new member that receives a large database applies nothing of the log until it has all of it.

use etcd_launch::{FORMAT, PodGeneration, RoomReport};

use super::lost_hosts::take_turn;
use super::resizing::Run;
use super::*;

const TWO: PodIndex = PodIndex(2);

fn received(run: &mut Run, bytes: u64) {
    let report = RoomReport {
        format: FORMAT,
        pod: TWO,
        generation: PodGeneration::default(),
        volume_free_bytes: 1 << 40,
        snapshot_bytes: None,
        log_end: None,
        data_bytes: Some(bytes),
        is_paused: false,
        etcd: None,
    };
    run.model.apply(Event::RoomTold(report), run.now);
}

#[test]
fn only_a_learner_that_receives_nothing_is_replaced() {
    let mut run = Run::new(|_| {});
    let pod = run.model.record.seats.get_mut(TWO).unwrap();
    let Membership::Voter(enrolled) = pod.membership.clone() else {
        unreachable!()
    };
    pod.membership = Membership::Learner(enrolled);
    let answers = run.model.observed.probes_mut();
    for answer in answers.filter_map(|probe| probe.answer.as_mut().ok()) {
        answer.members[2].is_learner = true;
        answer.is_learner = answer.member_id == member_id(2);
    }
    let silent = Err("it receives the database".into());
    run.model
        .seen_mut(TWO)
        .and_then(|it| it.probe.as_mut())
        .unwrap()
        .answer = silent;
    let mut is_replaced = |bytes| {
        run.wait(100);
        received(&mut run, bytes);
        run.model.apply(Event::Tick, run.now);
        take_turn(&mut run);
        run.model.record.seats[TWO].duty.way().is_some()
    };
    for gigabytes in 1..=8 {
        assert!(!is_replaced(gigabytes << 30), "{gigabytes} GB have arrived");
    }
    assert!(!is_replaced(8 << 30));
    assert!(!is_replaced(8 << 30));
    assert!(is_replaced(8 << 30));
}
