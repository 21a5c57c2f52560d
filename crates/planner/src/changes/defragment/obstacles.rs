//! What a defragmentation waits for: recovery, updates, restarts, membership changes, and
//! the member before.

use etcd_launch::SlotName;

use super::ATTEMPTS;
use super::reclaim::is_compacting;
use crate::changes::update::rolling;
use crate::changes::{self, decommission, upgrade};
use crate::health::{alarms, defragmenting, member_list};
use crate::model::effect::Effect;
use crate::model::overrides::PlanName;
use crate::model::state::{Failures, Stage};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// Whether the next attempt at a `request` has to wait. Reports the reason.
pub(super) fn has_to_wait(
    draft: &mut Draft<'_>,
    index: SlotName,
    request: &str,
    failures: &Failures,
) -> bool {
    if let Some(until) = failures.retry_at.filter(|at| draft.now() < *at) {
        draft.wait(index, retry_reason(request, index, failures));
        draft.wake_at(until);
        return true;
    }
    if let Some(why) = obstacle(draft, index) {
        draft.poll(index, WaitingReason::WaitingForOthers { why });
        return true;
    }
    false
}

/// The waiting reason between two attempts of a request. The member still runs, so a restart would not help.
fn retry_reason(request: &str, pod: SlotName, failures: &Failures) -> WaitingReason {
    let what = Cause::MaintenanceRetried {
        request: request.to_owned(),
        pod,
        attempt: failures.in_a_row,
        attempts: ATTEMPTS,
        seconds: defragmenting::DEFRAGMENT_AGAIN_AFTER.as_secs(),
        error: failures.last.clone().unwrap_or_default(),
    };
    WaitingReason::Maintenance { what }
}

/// Why a member may not be defragmented yet.
fn obstacle(draft: &Draft<'_>, next: SlotName) -> Option<Cause> {
    // Its snapshot would block the defragmentation, and with it the member.
    let mut issued = draft.effects.iter();
    if is_compacting(draft.model) || issued.any(|it| matches!(it, Effect::Compact { .. }))
    {
        return Some(Cause::Compacting);
    }
    let absent = alarms::absent_members(draft.model);
    if !absent.is_empty() {
        // Clients cannot write, so only the quorum guard holds it back.
        return not_back(draft, next, &absent);
    }
    let mut due = changes::all_due(draft);
    // An upgrade may wait for an alarm that only maintenance clears.
    due.retain(|due| !upgrade::waits_for_alarms(draft, due.pod));
    if let Some(busy) = rolling::current_or_next_pod(draft, &due) {
        return Some(Cause::UpdatedOrRestarted { busy });
    }
    let changes = draft.effects.iter().any(Effect::changes_members)
        || draft.model.is_in_flight(Effect::changes_members);
    if changes {
        return Some(Cause::MembershipChangeRuns);
    }
    let surplus = decommission::surplus(&draft.state, &draft.model.target);
    let overrides = draft.state.overrides();
    let mut leaving = surplus.into_iter().filter(|index| {
        let held = overrides.interruption_over(PlanName::Decommission, *index);
        held.is_none()
    });
    if let Some(leaving) = leaving.next() {
        return Some(Cause::Leaving(leaving));
    }
    for index in draft.wanted_pods().chain(draft.slot_names()) {
        let Some(slot) = draft.state.slots().get(index) else {
            return Some(Cause::NotVoter(index));
        };
        if slot.restart().is_some()
            || slot.is_to_be_replaced()
            || slot.is_stop_requested()
        {
            return Some(Cause::Restarting(index));
        }
        if slot.paused().is_some() {
            return Some(Cause::Paused(index));
        }
        if index.is_leaving() || !slot.votes() {
            return Some(Cause::JoiningOrLeaving(index));
        }
    }
    member_list::not_settled(draft)
        .or_else(|| member_list::lagging(draft.model))
        .or_else(|| not_back(draft, next, &[]))
}

/// A member that was defragmented, or may have been, and has not served since.
fn not_back(draft: &Draft<'_>, next: SlotName, absent: &[SlotName]) -> Option<Cause> {
    let round = draft.state.maintenance().open()?;
    for (index, step) in &round.steps {
        // One that has failed under its own defragmentation still keeps the others from theirs.
        if absent.contains(index)
            && matches!(
                step.stage,
                Stage::Done {
                    size_after: Some(_),
                    ..
                }
            )
        {
            continue;
        }
        let at = match step.stage {
            Stage::Done { at, .. } => at,
            Stage::Begun { at, .. } => at,
            Stage::Pending => match step.failures.retry_at {
                // etcd may have continued after the scheduler's timeout.
                Some(retry_at) => retry_at.minus(defragmenting::DEFRAGMENT_AGAIN_AFTER),
                None => continue,
            },
        };
        if defragmenting::seen_after(draft.model, *index, at).is_none() {
            return Some(Cause::NotBackFromDefragmentation { pod: *index });
        }
        let settled = draft.now().since(at) >= member_list::SETTLED_AFTER;
        if *index != next && !settled {
            return Some(Cause::JustDefragmented { pod: *index });
        }
    }
    None
}
