//! Tests in which Mesos refuses an offer operation, and offers the same resources again at once.

use etcd_conditions::Code;
use etcd_planner::Effect;
use etcd_planner::model::event::{OperationStatus, OperationVerdict};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::Bundle;
use etcd_planner::model::state::Volume;

use super::resizing::{Run, whole};
use super::*;
use crate::observing::ObserveAt;

#[test]
fn attempts_slow_down_and_the_first_reason_is_shown() {
    for refuses_destroy in [true, false] {
        let mut run = Run::new(|_| {});
        let slot = &run.model.state.slots()[SlotName::of(2)];
        let mut former = slot.placement().cloned().unwrap();
        former.reservation_id = ReservationId("former".into());
        former.volume_id = VolumeId("former".into());
        run.model.state.edit_left_volumes().push(
            Volume::left_by(etcd_launch::PodIndex(2), former.clone(), NOW, "it moved")
                .unused(),
        );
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
            offer_former_reservation(&mut run, &former, refuses_destroy);
            let decision = plan(&run.model, &turn_at(run.now));
            for (id, effect) in run.model.absorb(decision, run.now) {
                let outcome = etcd_planner::Outcome::Done;
                run.model.apply(Event::EffectDone { id, outcome }, run.now);
                if !matches!(effect, Effect::Release { .. }) {
                    continue;
                }
                attempts.push(second);
                for (id, message) in &refusals {
                    let status = OperationStatus {
                        id: id.clone(),
                        verdict: OperationVerdict::Failed,
                        words: (*message).into(),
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
        let conditions = conditions_with(&run.model, &BTreeMap::new(), None);
        let mut conditions = conditions.iter();
        let refused =
            conditions.find(|condition| condition.code == Code::OperationRefused);
        assert!(
            refused.unwrap().cause.ends_with("not authorized"),
            "{refused:?}"
        );
    }
}

#[test]
fn another_kind_of_operation_continues_the_backoff_and_the_fault() {
    let (mut run, pod) = (Run::new(|_| {}), SlotName::of(2));
    let mut elsewhere = run.model.state.slots()[pod].placement().cloned().unwrap();
    elsewhere.reservation_id = ReservationId("never granted".into());
    let mut reserve = Some(Effect::Accept {
        pod,
        generation: etcd_launch::PodGeneration::default(),
        offer_id: etcd_planner::model::offer::OfferId("elsewhere".into()),
        agent_id: elsewhere.agent_id.clone(),
        operations: vec![etcd_planner::model::effect::OfferOperation::Reserve(
            elsewhere,
        )],
    });
    let mut attempts = Vec::new();
    for second in 0..80 {
        run.wait(1);
        if second >= 60 {
            fail(&mut run.model, 2);
            run.model
                .state
                .edit_slots()
                .get_mut(pod)
                .unwrap()
                .edit_failures()
                .retry_at = None;
            run.offers(2, Bundle::default(), whole(&needs()), true);
        }
        let mut decision = plan(&run.model, &turn_at(run.now));
        decision.effects.extend(reserve.take());
        for (id, effect) in run.model.absorb(decision, run.now) {
            let outcome = etcd_planner::Outcome::Done;
            run.model.apply(Event::EffectDone { id, outcome }, run.now);
            attempts.extend(matches!(effect, Effect::Accept { .. }).then_some(second));
        }
    }
    assert_eq!(attempts, [0, 60, 71]);
    run.model.apply(Event::MasterHeard, run.now);
    for pod in [0, 1].map(SlotName::of) {
        let report = etcd_launch::health::HealthReport {
            format: etcd_launch::FORMAT,
            pod,
            generation: run.model.state.slots()[pod].generation(),
            links: Default::default(),
            is_data_deleted: false,
            diagnostics: Default::default(),
        };
        run.model.apply(Event::HealthReported(report), run.now);
        run.model
            .observe_at(Observation::ClientCheck(pod, Ok(())), run.now);
    }
    let conditions = conditions_with(&run.model, &BTreeMap::new(), None);
    let mut remedies = conditions.iter().flat_map(|condition| &condition.remedies);
    assert!(
        remedies.any(|remedy| remedy.text.contains("master's log")),
        "{conditions:?}"
    );
}

/// Makes the agent of etcd-2 offer the reservation `former`, with its volume if `has_volume` is
/// set.
fn offer_former_reservation(run: &mut Run, former: &Placement, has_volume: bool) {
    let swap = |run: &mut Run, placement| {
        let slot = run
            .model
            .state
            .edit_slots()
            .get_mut(SlotName::of(2))
            .unwrap();
        std::mem::replace(slot.edit_placement(), placement)
    };
    let current = swap(run, former.clone());
    let mut reserved = whole(&former.needs);
    if !has_volume {
        reserved = former.amounts();
    }
    run.offers(2, Bundle::default(), reserved, has_volume);
    swap(run, current);
}
