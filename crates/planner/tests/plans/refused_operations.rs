//! Mesos refuses to give back a reservation, and offers it again at once.

use etcd_conditions::Code;
use etcd_planner::Effect;
use etcd_planner::event::{OperationStatus, OperationVerdict};
use etcd_planner::offer::Bundle;
use etcd_planner::record::{AbandonedPlacement, Fate};

use super::resizing::{Run, whole};
use super::*;

#[test]
fn attempts_slow_down_and_the_first_reason_is_shown() {
    for refuses_destroy in [true, false] {
        let mut run = Run::new(|_| {});
        let seat = &run.model.record.seats[PodIndex(2)];
        let mut former = seat.placement.clone().unwrap();
        former.reservation_id = ReservationId("former".into());
        former.volume_id = VolumeId("former".into());
        run.model.record.abandoned.push(AbandonedPlacement {
            pod: PodIndex(2),
            placement: former.clone(),
            since: NOW,
            why: "it moved".into(),
            fate: Fate::GiveBack,
            superseded: Default::default(),
            partial_since: None,
            absent_since: None,
        });
        let refusals = if refuses_destroy {
            vec![
                (former.destroy_operation(), "not authorized"),
                (former.unreserve_operation(), "it has a volume"),
            ]
        } else {
            vec![(former.unreserve_operation(), "not authorized")]
        };
        let mut attempts = Vec::new();
        for second in 0..600 {
            run.wait(1);
            offer(&mut run, &former, refuses_destroy);
            let decision = plan(&run.model, &turn_at(run.now));
            for (id, effect) in run.model.absorb(decision, run.now) {
                let outcome = etcd_planner::Outcome::Done;
                run.model.apply(Event::EffectDone { id, outcome }, run.now);
                if !matches!(effect, Effect::Release { .. }) {
                    continue;
                }
                attempts.push(second);
                for (id, words) in &refusals {
                    let status = OperationStatus {
                        id: id.clone(),
                        verdict: OperationVerdict::Failed,
                        words: (*words).into(),
                    };
                    run.model.apply(Event::OperationStatus(status), run.now);
                }
            }
        }
        let each_minute = (63..600).step_by(60);
        assert_eq!(
            attempts,
            Vec::from_iter([0, 1, 3, 7, 15, 31].into_iter().chain(each_minute))
        );
        let conditions =
            etcd_planner::conditions::all(&run.model, &BTreeMap::new(), None, &[]);
        let mut conditions = conditions.iter();
        let refused =
            conditions.find(|condition| condition.code == Code::OperationRefused);
        assert!(
            refused.unwrap().cause.ends_with("not authorized"),
            "{refused:?}"
        );
    }
}

/// The agent of etcd-2 offers this former reservation.
fn offer(run: &mut Run, former: &Placement, has_volume: bool) {
    let swap = |run: &mut Run, placement| {
        let seat = run.model.record.seats.get_mut(PodIndex(2)).unwrap();
        seat.placement.replace(placement).unwrap()
    };
    let current = swap(run, former.clone());
    let mut reserved = whole(&former.needs);
    if !has_volume {
        reserved = former.amounts();
    }
    run.offers(2, Bundle::default(), reserved, has_volume);
    swap(run, current);
}
