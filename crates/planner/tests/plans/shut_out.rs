//! The scheduler gets no answer from members that serve clients. It gives up nothing for that.

use etcd_launch::{EtcdSigns, FORMAT, LogPosition, PodGeneration, RoomReport};
use etcd_planner::changes::restore::{self, RestoreRefusal};
use etcd_planner::observed::NoAnswer;

use super::resizing::Run;
use super::*;

/// What the executor of a pod sees of its etcd.
fn tell(run: &mut Run, pod: u16, serves: bool) {
    let report = RoomReport {
        format: FORMAT,
        pod: PodIndex(pod),
        generation: PodGeneration::default(),
        volume_free_bytes: 1 << 30,
        snapshot_bytes: None,
        log_end: (!serves).then_some(LogPosition { term: 2, index: 11 }),
        data_bytes: None,
        is_paused: false,
        etcd: Some(EtcdSigns {
            serves,
            open_files: None,
        }),
    };
    run.model.apply(Event::RoomTold(report), run.now);
}

fn silence(run: &mut Run, pod: u16, wants_user: bool) {
    let why = "no answer".to_owned();
    let answer = Err(NoAnswer { why, wants_user });
    let (pod, at) = (PodIndex(pod), run.now);
    let probe = Probe { at, answer };
    run.model.apply(Event::Probed { pod, probe }, run.now);
}

fn may_serve(refused: Result<(), RestoreRefusal>) -> Option<String> {
    match refused {
        Err(RestoreRefusal::MayServe(members)) => Some(members),
        _ => None,
    }
}

#[test]
fn nothing_is_restored_over_what_clients_are_served_from() {
    let judge = |run: &Run| may_serve(restore::judge(&run.model, &[]));
    let judge_unsaved = |run: &Run| may_serve(restore::judge_unsaved(&run.model, &[]));
    let mut run = Run::new(|_| {});
    // Its data is saved before.
    assert_eq!(judge(&run), None);
    assert!(judge_unsaved(&run).is_some());

    (0..3).for_each(|pod| silence(&mut run, pod, true));
    assert_eq!(judge(&run).as_deref(), Some("etcd-0, etcd-1, etcd-2"));

    // Silence alone is no proof that nobody is served. So it is tried to save the data.
    (0..3).for_each(|pod| silence(&mut run, pod, false));
    assert_eq!(judge(&run), None);
    let known = "etcd-0 (no answer), etcd-1 (no answer), etcd-2 (no answer)";
    assert_eq!(judge_unsaved(&run).as_deref(), Some(known));

    tell(&mut run, 1, true);
    assert_eq!(judge(&run).as_deref(), Some("etcd-1"));
    (0..2).for_each(|pod| tell(&mut run, pod, false));
    assert_eq!(judge_unsaved(&run), None);
    // What was seen is soon too old to count.
    run.wait(60);
    assert!(judge_unsaved(&run).is_some());
}

/// The only voter of a growing cluster serves. A learner was lost.
#[test]
fn a_lost_learner_is_no_missing_vote() {
    let mut run = Run::new(|_| {});
    run.model.record.seats.remove(PodIndex(2));
    let learner = run.model.record.seats.get_mut(PodIndex(1)).unwrap();
    let member_id = learner.membership.member_id().unwrap();
    let why = "its volume is read-only".to_owned();
    learner.membership = Membership::Lost {
        member_id,
        why,
        may_return: None,
    };
    learner.launch = None;
    silence(&mut run, 0, false);
    assert!(may_serve(restore::judge_unsaved(&run.model, &[])).is_some());
}

#[test]
fn a_member_that_serves_is_not_down() {
    let mut run = Run::new(|target| target.replace_after_ms = Some(20_000));
    let mut is_replaced = |serves: bool| {
        for _ in 0..10 {
            run.wait(10);
            silence(&mut run, 1, false);
            tell(&mut run, 1, serves);
            for pod in [0, 2].map(PodIndex) {
                let probe = Probe {
                    at: run.now,
                    answer: Ok(answer(pod)),
                };
                run.model.apply(Event::Probed { pod, probe }, run.now);
            }
            let decision = plan(&run.model, &turn_at(run.now));
            run.model.absorb(decision, run.now);
        }
        run.model.record.seats[PodIndex(1)].duty.request().is_some()
    };
    assert!(!is_replaced(true));
    assert!(is_replaced(false));
}
