//! Forgets operators' commands for steps and plans that have completed.

use etcd_launch::SlotName;

use crate::changes::{self, decommission};
use crate::model::overrides::{Interruption, PlanName};
use crate::quorum_guard::plan_order;
use crate::reconcile::draft::Draft;

/// The same for plans that go through all members, once every member is done.
fn forget_finished_changes(draft: &mut Draft<'_>, wanted: &[SlotName]) {
    for plan in PlanName::ALL.into_iter().filter(|plan| plan.is_for_all()) {
        let is_done =
            |index: &SlotName| changes::is_done(draft.model, &draft.state, plan, *index);
        let has_failed = !changes::of(plan).errors(draft.model).is_empty();
        if !has_failed && wanted.iter().all(is_done) {
            draft.state.overrides_mut().plan_completed(plan);
        }
    }
    if decommission::surplus(&draft.state, &draft.model.target).is_empty() {
        draft
            .state
            .overrides_mut()
            .plan_completed(PlanName::Decommission);
    }
}

/// Notes that every member has gone through a rolling restart.
fn note_restarted(draft: &mut Draft<'_>) {
    let plan = PlanName::RollingRestart;
    let is_done = |index: SlotName| {
        changes::is_done(draft.model, &draft.state, plan, index)
            && draft.status(index).is_serving()
    };
    // A scale-down or a move can be taken back until its members are removed.
    let is_moving = draft.state.slots().names().any(SlotName::is_leaving);
    let surplus = decommission::surplus(&draft.state, &draft.model.target);
    let asked = draft.state.rolling_restart();
    if asked.is_some_and(|asked| !asked.is_complete)
        && draft.wanted_pods().all(is_done)
        && surplus.is_empty()
        && !is_moving
        && let Some(asked) = draft.state.rolling_restart_mut()
    {
        asked.is_complete = true;
    }
}

/// Forgets operators' commands for steps and plans that have completed.
pub(crate) fn forget_completed(draft: &mut Draft<'_>) {
    note_restarted(draft);
    if draft.state.overrides().forced.is_empty()
        && draft.state.overrides().interruptions.is_empty()
    {
        return;
    }
    let wanted: Vec<SlotName> = draft.wanted_pods().collect();
    // A pod that comes back later begins anew.
    let slots = draft.slot_names();
    let is_there = |pod: &SlotName| wanted.contains(pod) || slots.contains(pod);
    let forced = &mut draft.state.overrides_mut().forced;
    forced.retain(|step| is_there(&step.pod));
    let is_well = |draft: &Draft<'_>, index: SlotName| {
        draft.status(index).is_serving() && draft.slot(index).restart().is_none()
    };
    let mut recovered = true;
    for index in draft.slot_names() {
        let (well, deployed) = (is_well(draft, index), draft.slot(index).is_deployed());
        let overrides = draft.state.overrides_mut();
        if deployed {
            overrides.step_completed(PlanName::Deploy, index);
        }
        if well {
            overrides.step_completed(PlanName::Recovery, index);
        }
        recovered &= well || overrides.is_forced(PlanName::Recovery, index);
    }
    forget_finished_changes(draft, &wanted);
    if wanted
        .iter()
        .all(|index| plan_order::is_deployed(&draft.state, *index))
    {
        draft.state.overrides_mut().plan_completed(PlanName::Deploy);
    }
    if recovered {
        // A pause of the whole recovery plan stays, since operators set it before they
        // maintain agents.
        let overrides = draft.state.overrides_mut();
        let is_for_later = |found: &Interruption| found.at.phase.is_none();
        overrides
            .interruptions
            .retain(|found| found.at.plan != PlanName::Recovery || is_for_later(found));
    }
}
