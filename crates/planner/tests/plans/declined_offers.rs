//! No pod waits for the filter of an offer that was declined before the pod needed it.

use etcd_planner::Effect;

use super::resizing::{Run, bundle};
use super::*;

#[test]
fn offers_are_revived_once_for_a_new_need() {
    let revives = |run: &mut Run| run.decides().effects.contains(&Effect::Revive);
    // Its agents can never provide this, so offers keep flowing.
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
