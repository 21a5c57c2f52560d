//! Tests that a restore which an operator has stopped is not reported as successful.

use etcd_planner::model::state::RestoreStage;

use super::resizing::Run;
use super::*;

#[test]
fn a_restore_that_was_stopped_is_an_error() {
    let mut run = Run::restoring(1, |_| {});
    let by = || "alice".to_owned();
    run.finish_staging();
    assert!(!run.decide_and_absorb().state.cluster().is_formed());
    (0..3).for_each(|pod| run.ends(pod));
    drop(run.decide_and_absorb());
    let stop = || {
        Event::from(PlanCommand {
            verb: PlanVerb::Stop,
            part: PlanPart::plan(PlanName::Restore),
            by: by(),
        })
    };
    run.model.apply(stop(), NOW);
    let errors = |run: &Run| {
        let plans = plans(&run.model, &BTreeMap::new());
        let restore = plans.into_iter().find(|plan| plan.name == "restore");
        restore.unwrap().errors
    };
    let expected = ["backup 1 was not restored: alice stopped the restore"];
    assert_eq!(errors(&run), expected);
    // The error stays after the rollback, when the members have their old data again and the plan
    // has nothing left to do.
    let restore = run.model.state.edit_cluster().edit_restore();
    restore.stage = RestoreStage::Complete;
    assert_eq!(errors(&run), expected);
    run.model.apply(stop(), NOW);
    assert_eq!(errors(&run), expected);
}
