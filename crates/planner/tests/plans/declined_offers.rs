//! Tests that offers are revived when a pod newly needs resources, so that it does not wait for the
//! filter of an earlier declined offer to expire.

use etcd_planner::Effect;

use super::resizing::{Run, bundle};
use super::*;

#[test]
fn offers_are_revived_once_for_a_new_need() {
    let revives =
        |run: &mut Run| run.decide_and_absorb().effects.contains(&Effect::Revive);
    // No agent can ever provide 8 CPUs, so the scheduler keeps receiving offers.
    let mut run = Run::new(|target| target.needs.cpus = MilliCpus(8000));
    for _ in 0..3 {
        run.offers(0, bundle(1), bundle(0), false);
        assert!(!revives(&mut run) && !revives(&mut run));
    }
    run.wants(|target| target.members = 5);
    assert!(revives(&mut run));
    run.offers(0, bundle(1), bundle(0), false);
    assert!(!revives(&mut run) && !revives(&mut run));
}

#[test]
fn offers_are_revived_once_when_the_resources_for_a_relaunch_are_free() {
    let mut model = service(Parallel, 3);
    let slot = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
    let launch = slot.edit_launch().take().unwrap();
    let revives = |model: &mut Model| {
        let decision = plan(model, &turn_at(NOW));
        let effects = model.absorb(decision, NOW);
        effects.iter().any(|(_, effect)| *effect == Effect::Revive)
    };
    revives(&mut model);
    assert!(!revives(&mut model));

    let executor_has_ended = Event::Failure {
        agent_id: launch.agent_id,
        executor_id: Some(launch.executor_id),
    };
    model.apply(executor_has_ended, NOW);
    assert!(revives(&mut model));
    assert!(!revives(&mut model));
}
