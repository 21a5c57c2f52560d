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
