//! A restore that an operator has stopped is not called complete.

use etcd_planner::record::{RestoreSource, RestoreStage};

use super::resizing::Run;
use super::*;

#[test]
fn a_restore_that_was_stopped_is_an_error() {
    let mut run = Run::new(|_| {});
    let by = || "alice".to_owned();
    run.model.apply(
        Event::RestoreAsked {
            backup: "1".into(),
            deletes_old: false,
            without_saving: false,
            fenced: Vec::new(),
            by: by(),
        },
        NOW,
    );
    let from = RestoreSource::Backup {
        id: "1".into(),
        path: "/artifacts/1/x".into(),
        newer_revisions: 1,
        bytes: 1,
    };
    let prepared = Event::RestorePrepared {
        since: NOW,
        from,
        is_saved: true,
    };
    run.model.apply(prepared, NOW);
    // The members stop.
    let decision = plan(&run.model, &turn_at(NOW));
    run.model.absorb(decision, NOW);
    let stop = || {
        Event::PlanCommand(PlanCommand {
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
    // The members have their data from before, and the plan has nothing left to do.
    let restore = run.model.record.restore.as_mut().unwrap();
    restore.stage = RestoreStage::Complete;
    assert_eq!(errors(&run), expected);
    run.model.apply(stop(), NOW);
    assert_eq!(errors(&run), expected);
}
